// Cluster mirrors: the links to other clusters, and the state and the lag of their topics.

import { action, ask } from "./dialog.js";
import { h, heading, link, panel } from "./dom.js";
import { duration, number, sentence, time } from "./format.js";
import { endLink, offsetLink } from "./links.js";
import { live } from "./live.js";
import { table } from "./table.js";

/**
 * The title of each action, and what it does.
 * @type {Record<string, string[]>}
 */
const ACTIONS = {
  pause: ["Pause", "Nothing is copied until you resume."],
  resume: ["Resume", "Records are copied again. A stop that still waits is cancelled."],
  recover: ["Recover", "Failed partitions try again."],
  stop: ["Stop", "The topic accepts writes once all records have arrived. Stop the source's producers first: a source that runs Vltava is then fenced."],
  "stop-now": ["Fail over", "The topic accepts writes at once. Records that have not arrived are lost, and open transactions are aborted. A source that does not answer is fenced when it returns."],
};
/**
 * What a failover may do with its source, and whether that fences it.
 * @type {Record<string, boolean | null>}
 */
const FENCES = { "is gone": null, "is fenced, and refuses writes": true, "goes on taking writes": false };
/** @type {Record<string, string[]>} */
const BY_PHASE = {
  mirroring: ["pause", "stop", "stop-now"],
  paused: ["resume", "stop", "stop-now"],
  draining: ["resume", "stop-now"],
};

/** @param {MirrorTopic} topic */
const hasFailed = (topic) => topic.partitions.some((one) => one.state === "FAILED");
/**
 * @param {MirrorTopic} topic
 * @param {"lag" | "lagMs"} key
 */
const known = (topic, key) => topic.partitions.filter((one) => one[key] !== null).map((one) => Number(one[key]));
/** @param {MirrorTopic} topic */
const lag = (topic) => known(topic, "lag").reduce((sum, one) => (sum ?? 0) + one, /** @type {number | null} */ (null));
/** @param {MirrorTopic} topic */
const lagMs = (topic) => known(topic, "lagMs")
  .reduce((most, one) => Math.max(most ?? 0, one), /** @type {number | null} */ (null));
/** @param {Long | null} ms */
const span = (ms) => (ms === null ? "" : duration(Number(ms)));

/**
 * @param {MirrorTopic} topic
 * @param {string} name a key of `ACTIONS`
 */
function confirm({ topic, phase }, name) {
  const [submit, text] = ACTIONS[name];
  const fields = name === "stop-now" ? [{ name: "source", label: "The source", options: Object.keys(FENCES) }] : [];
  return ask({
    title: `${submit}: ${topic}`, text, fields, submit, danger: name.startsWith("stop"), done: "The cluster has accepted the change.",
    run: ({ source }, change) => change("mirror-change", { topic, phase, action: name, fence: FENCES[source] ?? null }),
  });
}

/** @param {MirrorTopic} one */
function buttons(one) {
  const names = [...(hasFailed(one) ? ["recover"] : []), ...(BY_PHASE[one.phase] ?? [])];
  /** @param {string} name */
  const button = (name) => action(ACTIONS[name][0], () => confirm(one, name), { "aria-label": `${ACTIONS[name][0]} ${one.topic}` });
  return h("div", { class: "bar" }, names.map(button));
}

/** @param {MirrorTopic} topic */
function states(topic) {
  return [...new Set(topic.partitions.map((one) => one.state))].join(", ");
}

/**
 * What a fail-over has lost, or why a partition does not get on.
 * @param {MirrorRow} one
 */
function remark(one) {
  if (one.state !== "STOPPED") return one.problem ?? (one.leader === null ? "Its leader does not answer." : "");
  if (one.inOrder) return ["Stopped gracefully at offset ", offsetLink(one, one.stoppedAt), "."];
  const lost = one.sourceEnd === null ? 0n : BigInt(one.sourceEnd) - BigInt(one.stoppedAt);
  const loss = one.sourceEnd === null ? "The loss is unknown" : `Known to be lost: ${number(lost > 0 ? lost : 0)}; later records of the source are unknown`;
  return ["Failed over at offset ", offsetLink(one, one.stoppedAt), `. ${loss}. Transactions that were open there are aborted.`];
}

/**
 * @param {string} name
 * @param {MirrorSync} copier
 */
function rounds(name, copier) {
  if (copier.error) return h("p", { class: "callout bad" }, `The state of the sync is unknown: ${copier.error}`);
  /** @type {Column<SyncRound>[]} */
  const columns = [
    { title: "Sync", value: (one) => one.part },
    { title: "Last round", value: (one) => one.at, show: (one) => time(one.at) },
    { title: "Seen", value: (one) => one.seen, number: true },
    { title: "Copied", value: (one) => one.copied, number: true },
    { title: "Skipped", value: (one) => one.skipped, number: true },
    { title: "Problem", value: (one) => one.problem ?? "" },
  ];
  return table({ label: `sync of ${name}`, columns, rows: copier.parts, empty: "The sync has not run yet." });
}

/** @param {Mirror} mirror */
function mirror({ name, source, copier, topics }) {
  /** @type {Column<MirrorTopic>[]} */
  const ofTopics = [
    { title: "Topic", value: (one) => one.topic, show: (one) => link(one.topic, "topics", one.topic) },
    { title: "State", value: states, show: (one) => h("span", { class: hasFailed(one) ? "tag bad" : "tag plain" }, states(one)) },
    { title: "Writes go to", value: (one) => one.writers },
    { title: "Lag", value: lag, number: true },
    { title: "Behind by", value: lagMs, show: (one) => span(lagMs(one)), number: true },
    { title: "", show: buttons },
  ];
  /** @type {Column<MirrorRow>[]} */
  const ofPartitions = [
    { title: "Partition", value: (one) => `${one.topic}-${one.partition}` },
    { title: "State", value: (one) => one.state },
    { title: "Source's end", value: (one) => one.sourceEnd, number: true },
    { title: "End", value: (one) => one.end, show: (one) => endLink(one, one.end), number: true },
    { title: "Lag", value: (one) => one.lag, number: true },
    { title: "Behind by", value: (one) => one.lagMs, show: (one) => span(one.lagMs), number: true },
    { title: "Note", value: (one) => h("span", {}, remark(one)).textContent, show: remark },
  ];
  const partitions = topics.flatMap(({ topic, inOrder, partitions }) => partitions.map((one) => ({ ...one, topic, inOrder })));
  return panel(name,
    h("p", { class: "faint" }, `From ${source}`),
    table({ label: `topics of ${name}`, columns: ofTopics, rows: topics, empty: "No topic is mirrored." }),
    rounds(name, copier),
    partitions.length > 0 && table({ label: `partitions of ${name}`, columns: ofPartitions, rows: partitions, perPage: 20 }));
}

/** @param {Answers["mirrors"]} answer */
function list({ mirrors, notes }) {
  const none = "This cluster mirrors no other. The command vltava cluster-mirrors creates a link and starts its topics.";
  const state = notes.length > 0 && panel("Switch", notes.map((text) => h("p", {}, sentence(text))));
  return [state, mirrors.length > 0 ? mirrors.map(mirror) : panel("", h("p", { class: "faint" }, none))];
}

export function show() {
  return [heading("Mirrors", { text: "Topics that are copied from other clusters." }), live("mirrors", {}, list)];
}
