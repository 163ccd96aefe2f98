// Brokers with their disks, the quorum of controllers, and one broker's settings and log levels.

import { call } from "./api.js";
import { every, h, heading, later, link, panel, tabs } from "./dom.js";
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
 * The free space of a log directory, with a bar that shows how full its disk is.
 * @param {LogDir} dir
 */
function freeSpace({ usable, total }) {
  if (total <= 0) return "–";
  const free = Number(usable) / Number(total);
  const colour = free < FREE_WARN && (free < FREE_BAD ? "bad" : "warn");
  return h("div", { class: "usage" },
    h("span", { class: colour }, `${bytes(usable)} free`, h("span", { class: "faint" }, ` of ${bytes(total)}`)),
    h("progress", { class: colour, max: 1, value: 1 - free, "aria-hidden": "true" }));
}

/** @param {LogDir} dir */
function directory({ path, error, cordoned }) {
  return [h("span", { class: "mono" }, path), " ", error && h("span", { class: "bad" }, error), cordoned && h("span", { class: "tag warn" }, "cordoned")];
}

async function disks() {
  const { brokers } = await call("disks");
  const failures = brokers.filter((broker) => broker.error).map(({ id, error }) => h("p", { class: "callout bad" }, `Broker ${id}: ${error}`));
  const rows = brokers.flatMap(({ id, dirs = [] }) => dirs.map((dir) => ({ ...dir, broker: id })));
  /** @type {Column<LogDir & { broker: number }>[]} */
  const columns = [
    { title: "Broker", value: (dir) => dir.broker, show: (dir) => `Broker ${dir.broker}` },
    { title: "Log directory", value: (dir) => dir.path, show: directory },
    { title: "Partitions", value: (dir) => dir.partitions, number: true },
    { title: "Size", value: (dir) => dir.bytes, show: (dir) => bytes(dir.bytes), number: true },
    { title: "Disk", value: (dir) => dir.usable, show: freeSpace },
  ];
  return [...failures, table({ label: "disks", columns, rows })];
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
      show: (broker) => h("span", { class: broker.fenced ? "tag bad" : "tag good" }, broker.fenced ? "fenced" : "serves") },
  ];
  return [panel("", table({ label: "brokers", columns, rows: cluster.brokers })), panel("Quorum", quorum(cluster))];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export async function show(main, [id, tab = "settings"], signal) {
  if (id) {
    main.append(heading(`Broker ${id}`, { above: link("Brokers", "brokers") }), tabs(TABS, tab, "brokers", id));
    const place = later(() => settings(tab === "loggers" ? "loggers" : "broker", id));
    main.append(panel("", place));
    return place.ready;
  }
  const places = [later(all), later(disks), later(healer)];
  main.append(heading("Brokers", { text: "The nodes of the cluster, and their disks." }), places[0], panel("Disks", places[1]), panel("Healer", places[2]));
  every(10_000, signal, () => places.forEach((place) => place.refresh()));
  return Promise.all(places.map((place) => place.ready));
}
