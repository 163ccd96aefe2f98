// Whether the cluster is healthy, its size, and the last hour.

import { call } from "./api.js";
import { chart } from "./chart.js";
import { every, h, later, link, panel } from "./dom.js";
import { count, duration, number } from "./format.js";
import * as samples from "./samples.js";

/** A mirror that is further behind is named, as by `vltava cluster status`. */
const LAGGING_MS = 60_000;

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
 * What is wrong, as sentences with links.
 * @param {Cluster} cluster
 * @param {Topic[]} topics
 * @param {Trouble[]} troubles
 */
function problems(cluster, topics, troubles) {
  /** @type {Problem[]} */
  const found = troubles.map(({ broker, text }) => ["bad", link(`Broker ${broker}`, "brokers", broker), `: ${text}.`]);
  const fenced = cluster.brokers.filter((broker) => broker.fenced);
  for (const broker of fenced) found.push(["bad", link(`Broker ${broker.id}`, "brokers", broker.id), " does not serve."]);
  const voters = cluster.quorum.currentVoters ?? [];
  const silent = voters.filter((voter) => voter.lastFetchTimestamp > 0
    && voter.replicaId !== cluster.quorum.leaderId && Date.now() - voter.lastFetchTimestamp > 10_000);
  for (const voter of silent) found.push(["bad", `Controller ${voter.replicaId} is silent.`]);
  const isUnanswered = cluster.quorum.error && cluster.quorum.error !== "CLUSTER_AUTHORIZATION_FAILED";
  if (cluster.quorum.leaderId === -1 || isUnanswered) found.push(["bad", "The controllers have no leader."]);
  for (const topic of topics.filter((topic) => topic.leaderless > 0)) {
    found.push(["bad", link(topic.name, "topics", topic.name), ` has ${count(topic.leaderless, "partition")} without a leader.`]);
  }
  for (const topic of topics.filter((topic) => topic.lagging > 0 && topic.leaderless === 0)) {
    found.push(["warn", link(topic.name, "topics", topic.name), ` has ${count(topic.lagging, "partition")} with replicas that lag.`]);
  }
  return found;
}

/** @param {Problem[]} found */
function health(found) {
  if (found.length === 0) return h("p", { class: "good" }, "The cluster is healthy.");
  const shown = found.slice(0, 20).map(([kind, ...words]) => h("li", { class: kind }, ...words));
  const rest = found.length > 20 && h("li", {}, `and ${number(found.length - 20)} more`);
  return h("ul", {}, shown, rest);
}

async function summary() {
  const [cluster, { topics }, groups, troubles, { mirrors }] = await Promise.all([
    call("cluster"), call("topics"), call("groups").catch(() => null), call("troubles").catch(() => []),
    call("mirrors").catch(() => ({ mirrors: [] }))]);
  const visible = topics.filter((topic) => !topic.internal);
  const partitions = visible.reduce((sum, topic) => sum + topic.partitions, 0);
  /**
   * @param {string | number | undefined} value
   * @param {string} title
   */
  const card = (value, title) => h("div", { class: "card" }, h("strong", {}, typeof value === "string" ? value : number(value)), h("span", {}, title));
  const [serving, all] = [cluster.brokers.filter((broker) => !broker.fenced).length, cluster.brokers.length];
  return [
    panel("Health", health([...problems(cluster, topics, troubles), ...mirrors.flatMap(mirrorProblems)])),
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
