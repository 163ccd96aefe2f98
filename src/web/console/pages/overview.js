// Whether the cluster is healthy, its size, and the last hour.

import { call } from "./api.js";
import { chart } from "./chart.js";
import { every, h, later, link, panel } from "./dom.js";
import { count, duration, isInternal, number } from "./format.js";
import * as samples from "./samples.js";

/** A mirror that is further behind is named, as by `vltava cluster status`. */
const LAGGING_MS = 60_000;
/** The style of a warning that leaves the cluster healthy. */
const NOTICE = "warn notice";
/** The states of partitions, each with its style and its words. */
const LACKS = [
  ["offline", "bad", "without a leader"],
  ["under min.insync.replicas", "bad", "with fewer replicas in sync than min.insync.replicas"],
  ["under-replicated", "warn", "with replicas that lag"],
];

/**
 * The topics of a link that have failed or lag, and the first part of its sync that fails.
 * @param {Mirror} mirror
 */
function mirrorProblems({ name, copier, topics }) {
  const live = topics.filter((topic) => topic.phase !== "stopped");
  /** @type {Problem[]} */
  const found = [];
  /**
   * @param {string} kind
   * @param {string} text
   */
  const add = (kind, text) => found.push([kind, link(`Mirror ${name}`, "mirrors"), `: ${text}`]);
  for (const { topic, phase, partitions } of live) {
    const failed = partitions.find((one) => one.state === "FAILED");
    const behind = partitions.reduce((most, one) => Math.max(most, Number(one.lagMs)), 0);
    if (failed) add("bad", `${topic}-${failed.partition} has failed. ${failed.problem ?? ""}`);
    else if (behind >= LAGGING_MS && phase !== "paused") add("warn", `${topic} is ${duration(behind)} behind.`);
  }
  const failing = live.length > 0 && copier.parts?.find((one) => one.problem);
  if (failing) add("warn", `its sync fails for ${failing.part}. ${failing.problem}`);
  return found;
}

/**
 * What is wrong or unknown, as sentences with links. The verdicts are those of `vltava cluster status`.
 * @param {Health} report
 */
function problems(report) {
  /** @param {number} id */
  const node = (id) => (report.brokers.some((one) => one.id === id) ? link(`Broker ${id}`, "brokers", id) : `Controller ${id}`);
  /** @type {Map<string, Problem>} */
  const troubles = new Map();
  for (const { node: id, severity, why } of report.troubles) {
    // What several nodes report is said once.
    if (troubles.has(why)) troubles.get(why)?.splice(-1, 0, ", ", node(id));
    else troubles.set(why, [{ failing: "bad", notice: NOTICE }[severity] ?? "warn", node(id), `: ${why}.`]);
  }
  const found = [...troubles.values()];
  for (const why of report.unknown) found.push(["warn", `Unknown: ${why}.`]);
  for (const { id } of report.brokers.filter((broker) => !broker.serves)) found.push(["bad", node(id), " does not serve."]);
  for (const { id } of report.quorum?.voters.filter((voter) => voter.silent) ?? []) found.push(["bad", `Controller ${id} is silent.`]);
  if (report.lacksController) found.push(["bad", "The controllers have no leader."]);
  for (const [state, kind, words] of LACKS) {
    /** @type {Map<string, number>} */
    const topics = new Map();
    for (const { topic } of report.findings.filter((one) => one.state === state)) topics.set(topic, (topics.get(topic) ?? 0) + 1);
    for (const [topic, partitions] of topics) found.push([kind, link(topic, "topics", topic), ` has ${count(partitions, "partition")} ${words}.`]);
  }
  return found;
}

/**
 * @param {Error} error
 * @returns {Problem[]}
 */
function unknown(error) {
  return [["warn", `Unknown: ${error.message}`]];
}

/** @param {Problem[]} found */
function health(found) {
  if (found.length === 0) return h("p", { class: "good" }, "The cluster is healthy.");
  const shown = found.slice(0, 20).map(([kind, ...words]) => h("li", { class: kind }, ...words));
  const rest = found.length > 20 && h("li", {}, `and ${number(found.length - 20)} more`);
  return h("ul", {}, shown, rest);
}

async function summary() {
  const [cluster, { topics }, groups, found, { mirrors }] = await Promise.all([
    call("cluster"), call("topics"), call("groups").catch(() => null), call("health").then(problems, unknown),
    call("mirrors").catch(() => ({ mirrors: [] }))]);
  const visible = topics.filter((topic) => !isInternal(topic));
  const partitions = visible.reduce((sum, topic) => sum + topic.partitions, 0);
  /**
   * @param {string | number | undefined} value
   * @param {string} title
   */
  const card = (value, title) => h("div", { class: "card" }, h("strong", {}, typeof value === "string" ? value : number(value)), h("span", {}, value === 1 ? title.slice(0, -1) : title));
  const [serving, all] = [cluster.brokers.filter((broker) => !broker.fenced).length, cluster.brokers.length];
  const warnings = found.filter(([kind]) => kind === NOTICE);
  return [
    panel("Health", health([...found.filter(([kind]) => kind !== NOTICE), ...mirrors.flatMap(mirrorProblems)])),
    warnings.length > 0 && panel("Warnings", health(warnings)),
    h("div", { class: "cards" },
      card(serving < all ? `${serving} of ${all}` : all, "brokers"), card(visible.length, "topics"),
      card(partitions, "partitions"), card(groups?.groups.length, "groups")),
    h("p", { class: "faint" }, "Cluster ", h("code", {}, cluster.id), `, seen from node ${cluster.node}`),
  ];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} _
 * @param {AbortSignal} signal
 */
export async function show(main, _, signal) {
  const facts = later(summary);
  const charts = h("div", { class: "pair" });
  main.append(h("h1", {}, "Overview"), facts, charts);
  samples.watch(signal, () => charts.replaceChildren(
    chart({ title: "Records written", unit: " a second", points: samples.rates("records") }),
    chart({ title: "Lag of all groups", unit: " records", points: samples.levels("lag"), second: true }),
  ), "records", "lag");
  every(10_000, signal, facts.refresh);
  await facts.ready;
}
