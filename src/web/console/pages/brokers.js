// Brokers with their disks, the quorum of controllers, and one broker's settings and log levels.

import { call } from "./api.js";
import { every, h, later, link, panel, tabs } from "./dom.js";
import { bytes, duration, number, time } from "./format.js";
import { settings } from "./settings.js";
import { table } from "./table.js";

const TABS = [["settings", "Settings"], ["loggers", "Log levels"]];
/** The free shares of a disk below which it is shown in yellow, and in red. */
const [FREE_WARN, FREE_BAD] = [0.2, 0.05];

/** @param {Cluster} cluster */
function quorum({ quorum }) {
  if (quorum.error) return h("p", { class: "faint" }, quorum.message);
  /** @type {(name: string) => (one: Voter) => Voter & { role: string }} */
  const role = (name) => (one) => ({ ...one, role: one.replicaId === quorum.leaderId ? "leader" : name });
  const rows = [...quorum.currentVoters.map(role("voter")), ...quorum.observers.map(role("observer"))];
  /** @param {Voter} one */
  const silence = (one) => (one.lastFetchTimestamp > 0 ? duration(Math.max(0, Date.now() - one.lastFetchTimestamp)) : "–");
  /** @type {Column<Voter & { role: string }>[]} */
  const columns = [
    { title: "Node", value: (one) => one.replicaId, number: true },
    { title: "Role", value: (one) => one.role },
    { title: "Log end", value: (one) => one.logEndOffset, number: true },
    { title: "Behind", value: (one) => Math.max(0, quorum.highWatermark - one.logEndOffset), number: true },
    { title: "Last fetch", value: (one) => one.lastFetchTimestamp,
      show: (one) => h("span", { title: time(one.lastFetchTimestamp) }, silence(one)), number: true },
  ];
  return [h("p", {}, `Epoch ${quorum.leaderEpoch}, high watermark ${number(quorum.highWatermark)}`),
    table({ label: "nodes of the quorum", columns, rows })];
}

/**
 * @param {BrokerDisks} broker
 * @param {LogDir} dir
 */
function disk(broker, dir) {
  const free = dir.total > 0 ? Number(dir.usable) / Number(dir.total) : null;
  const meter = free !== null && h("meter", { min: 0, max: 1, low: FREE_BAD, high: FREE_WARN, optimum: 1, value: free, "aria-label": "Free" });
  const kind = free !== null && free < FREE_WARN && (free < FREE_BAD ? "bad" : "warn");
  return h("tr", {}, h("td", { class: "number" }, broker.id),
    h("td", { class: "text mono" }, dir.path, " ", dir.error && h("span", { class: "bad" }, dir.error), dir.cordoned && h("span", { class: "tag warn" }, "cordoned")),
    h("td", { class: "number" }, number(dir.partitions)), h("td", { class: "number" }, bytes(dir.bytes)),
    h("td", { class: "number" }, h("span", { class: kind }, `${bytes(dir.usable)} of ${bytes(dir.total)} `), meter));
}

async function disks() {
  const { brokers } = await call("disks");
  const rows = brokers.flatMap((broker) => (broker.error
    ? h("tr", {}, h("td", { class: "number" }, broker.id), h("td", { colspan: 4, class: "bad" }, broker.error))
    : broker.dirs.map((dir) => disk(broker, dir))));
  /** @type {[string, boolean?][]} */
  const titles = [["Broker", true], ["Log directory"], ["Partitions", true], ["Size", true], ["Free", true]];
  const head = titles.map(([title, isNumber]) => h("th", { scope: "col", class: isNumber && "number" }, title));
  return h("div", { class: "scroll" }, h("table", { "aria-label": "disks" }, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows)));
}

/**
 * The words and the colours for the healer's decisions.
 * @type {Record<string, string[]>}
 */
const DECISIONS = { waits: ["waits", "warn"], stuck: ["is stuck", "bad"], moves: ["moves", "good"], suggests: ["suggests", "warn"], did: ["earlier", "faint"] };

async function healer() {
  /** @type {Answers["healer"]} */
  const { lines, message } = await call("healer").catch((error) => ({ message: error.message }));
  if (!lines?.length) return h("p", { class: "faint" }, message ?? "");
  const [state, ...rows] = lines;
  /** @type {Column<Decision>[]} */
  const columns = [
    { title: "Decision", value: (one) => one.kind, show: (one) => h("span", { class: DECISIONS[one.kind]?.[1] }, DECISIONS[one.kind]?.[0]) },
    { title: "Subject", value: (one) => one.detail },
    { title: "Reason", value: (one) => one.reason },
  ];
  const sentence = `${state.reason[0].toUpperCase()}${state.reason.slice(1)} (${state.detail}).`;
  return [h("p", {}, sentence), rows.length > 0 && table({ label: "decisions of the healer", columns, rows })];
}

async function all() {
  const cluster = await call("cluster");
  /** @type {Column<Broker>[]} */
  const columns = [
    { title: "Broker", value: (broker) => broker.id, show: (broker) => link(`Broker ${broker.id}`, "brokers", broker.id) },
    { title: "Address", value: (broker) => `${broker.host}:${broker.port}` },
    { title: "Rack", value: (broker) => broker.rack, show: (broker) => broker.rack ?? "–" },
    { title: "State", value: (broker) => (broker.fenced ? "fenced" : "serves"),
      show: (broker) => h("span", { class: broker.fenced ? "bad" : "good" }, broker.fenced ? "fenced" : "serves") },
  ];
  return [panel("Brokers", table({ label: "brokers", columns, rows: cluster.brokers })), panel("Quorum", quorum(cluster))];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export async function show(main, [id, tab = "settings"], signal) {
  if (id) {
    main.append(h("h1", {}, `Broker ${id}`), tabs(TABS, tab, "brokers", id));
    const place = later(() => settings(tab === "loggers" ? "loggers" : "broker", id));
    main.append(panel("", place));
    return place.ready;
  }
  const places = [later(all), later(disks), later(healer)];
  main.append(h("h1", {}, "Brokers"), places[0], panel("Disks", places[1]), panel("Healer", places[2]));
  every(10_000, signal, () => places.forEach((place) => place.refresh()));
  return Promise.all(places.map((place) => place.ready));
}
