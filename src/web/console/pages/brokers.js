// Brokers with their disks, the quorum of controllers, and one broker's settings and log levels.

import { h, heading, link, panel, tabs } from "./dom.js";
import { bytes, duration, number, time } from "./format.js";
import { live } from "./live.js";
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
  // The leader gives the time of its answer as its own last fetch. The browser's clock may differ.
  const now = Math.max(...rows.map((one) => one.lastFetchTimestamp));
  /** @param {Voter} one */
  const silence = (one) => (one.lastFetchTimestamp > 0 ? duration(now - one.lastFetchTimestamp) : "–");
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

/** @param {Answers["disks"]} answer */
function disks({ brokers }) {
  const rows = brokers.flatMap(({ id, dirs }) => dirs.map((dir) => ({ ...dir, broker: id })));
  /** @type {Column<LogDir & { broker: number }>[]} */
  const columns = [
    { title: "Broker", value: (dir) => dir.broker, show: (dir) => `Broker ${dir.broker}` },
    { title: "Log directory", value: (dir) => dir.path, show: directory },
    { title: "Partitions", value: (dir) => dir.partitions, number: true },
    { title: "Size", value: (dir) => dir.bytes, show: (dir) => bytes(dir.bytes), number: true },
    { title: "Disk", value: (dir) => dir.usable, show: freeSpace },
  ];
  return table({ label: "disks", columns, rows });
}

/**
 * The words and the colours for the healer's decisions.
 * @type {Record<string, string[]>}
 */
const DECISIONS = { waits: ["waits", "warn"], stuck: ["is stuck", "bad"], moves: ["moves", "good"], suggests: ["suggests", "warn"], did: ["earlier", "faint"] };

/** @param {Answers["healer"]} answer */
function healer({ lines }) {
  if (lines.length === 0) return h("p", { class: "faint" }, "The active controller has no healer.");
  const [state, ...rows] = lines;
  /** @type {Column<Decision>[]} */
  const columns = [
    { title: "Decision", value: (one) => one.kind, show: (one) => h("span", { class: DECISIONS[one.kind]?.[1] }, DECISIONS[one.kind]?.[0]) },
    { title: "Reason", value: (one) => one.reason },
    { title: "Details", value: (one) => one.detail },
  ];
  const sentence = `${state.reason[0].toUpperCase()}${state.reason.slice(1)} (${state.detail}).`;
  return [h("p", {}, sentence), rows.length > 0 && table({ label: "decisions of the healer", columns, rows })];
}

/** @param {Answer<"cluster">} cluster */
function all(cluster) {
  /** @param {Broker} broker */
  function state({ fenced, silent }) {
    if (fenced || silent) return h("span", { class: "tag bad" }, fenced ? "fenced" : "does not answer");
    // While other nodes are silent, the metadata cannot prove more.
    return cluster.lacks?.length ? h("span", { class: "tag plain" }, "answers") : h("span", { class: "tag good" }, "serves");
  }
  /** @type {Column<Broker>[]} */
  const columns = [
    { title: "Broker", value: (broker) => broker.id, show: (broker) => link(`Broker ${broker.id}`, "brokers", broker.id) },
    { title: "Address", value: (broker) => `${broker.host}:${broker.port}` },
    { title: "Rack", value: (broker) => broker.rack, show: (broker) => broker.rack ?? "–" },
    { title: "State", value: (broker) => state(broker).textContent, show: state },
  ];
  return [panel("", table({ label: "brokers", columns, rows: cluster.brokers })), panel("Quorum", quorum(cluster))];
}

/** @param {string[]} path */
export function show([id, tab = "settings"]) {
  if (id) {
    return [heading(`Broker ${id}`, { above: link("Brokers", "brokers") }), tabs(TABS, tab, "brokers", id),
      panel("", settings(tab === "loggers" ? "loggers" : "broker", id))];
  }
  return [heading("Brokers", { text: "The nodes of the cluster, and their disks." }),
    live("cluster", {}, all), panel("Disks", live("disks", {}, disks)), panel("Healer", live("healer", {}, healer))];
}
