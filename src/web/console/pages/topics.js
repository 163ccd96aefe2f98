// All topics, and new ones.

import { action, ask, warning } from "./dialog.js";
import { h, heading, link, panel, redraw, to } from "./dom.js";
import { bytes, isInternal, number } from "./format.js";
import { live } from "./live.js";
import { entry, topicRates } from "./samples.js";
import { table } from "./table.js";
import { fullestTenants, fullTenantOf } from "./tenants.js";
import { show as showTopic } from "./topic.js";
import { amounts, pairs } from "./typed.js";

const HIDE = "vltava-hide-internal";
/** A shorter retention without a unit was probably meant in days or hours. */
const LIKELY_RETENTION_MIN_MS = 60_000;

async function create() {
  let name = "";
  const fields = [
    { name: "topic", label: "Name", required: true },
    { name: "partitions", label: "Partitions", type: "number", min: 1, placeholder: "the cluster's default" },
    { name: "replicas", label: "Replicas", type: "number", min: 1, placeholder: "the cluster's default" },
    { name: "configs", label: "Settings", type: "long", rows: 3, hint: "One a line, such as retention.ms=7d" },
  ];
  /** @param {Texts} values */
  async function preview({ configs }) {
    const typed = Object.fromEntries(pairs(configs).map(([key, value]) => [key, value.trim()]));
    const ms = typed["retention.ms"];
    const isOdd = /^\d+$/.test(ms) && Number(ms) < LIKELY_RETENTION_MIN_MS;
    return { shown: isOdd && warning(`Records are deleted after ${ms} milliseconds. For days, type ${ms}d.`), configs: await amounts(typed) };
  }
  /** @param {string} text */
  const size = (text) => (text === "" ? -1 : Number(text));
  const isDone = await ask({
    title: "Create a topic", fields, submit: "Create", preview, done: "The topic is created.",
    run: ({ topic, partitions, replicas }, change, { configs }) => {
      name = topic;
      return change("topic-create", { topic, partitions: size(partitions), replicas: size(replicas), configs });
    },
  });
  // The broker knows it a moment after the controller has created it.
  if (isDone) setTimeout(() => (location.hash = to("topics", name)), 300);
}

/**
 * Counts for each topic the partitions that lack only replicas which a reassignment is adding. As in
 * `vltava cluster status`, such partitions are not under-replicated.
 * @param {Reassignment[]} reassignments
 * @returns {Map<string, number>}
 */
function countMoving(reassignments) {
  const counts = new Map();
  for (const { topic, replicas, adding, inSync } of reassignments) {
    const missing = replicas.filter((broker) => !inSync?.includes(broker));
    const isOnlyCopying = missing.length > 0 && missing.every((broker) => adding.includes(broker));
    if (isOnlyCopying) counts.set(topic, (counts.get(topic) ?? 0) + 1);
  }
  return counts;
}

/**
 * A tag with the worst that can be said of a topic.
 * @param {Topic} topic
 * @param {TenantUse[]} tenants
 * @param {number} moving how many of its lagging partitions only wait for a reassignment
 */
function state(topic, tenants, moving) {
  if (topic.leaderless > 0) return h("span", { class: "tag bad" }, `${topic.leaderless} without leader`);
  const fullTenant = fullTenantOf(tenants, topic.name);
  if (fullTenant) return h("a", { class: "tag bad", href: to("tenants", fullTenant.prefix) }, "tenant is full");
  if (topic.lagging > moving) return h("span", { class: "tag warn" }, `${topic.lagging - moving} under-replicated`);
  if (topic.lagging > 0) return h("a", { class: "tag accent", href: to("reassignments") }, `${topic.lagging} moving`);
  return h("span", { class: "tag good" }, "healthy");
}

/**
 * @param {Answers["topics"]} answer
 * @param {Also} also
 */
function list({ topics }, also) {
  const tenants = fullestTenants(also("the tenants", "tenants"));
  const sizes = also("the sizes", "disks")?.topics;
  const rates = topicRates(also);
  const mayMove = topics.some((topic) => topic.lagging > 0);
  const moving = countMoving((mayMove && also("the reassignments", "reassignments")?.reassignments) || []);
  /** @type {Answers["topic-details"] | undefined} */
  let details;
  /** @param {Topic[]} shown */
  const onPage = (shown) => (details = also("the numbers of records", "topic-details", { names: shown.map((one) => one.name).sort() }));

  const hidesInternal = localStorage.getItem(HIDE) !== "no";
  /** @param {Event & { target: HTMLInputElement }} event */
  function onchange(event) {
    localStorage.setItem(HIDE, event.target.checked ? "yes" : "no");
    redraw(event);
  }
  /** @type {Column<Topic>[]} */
  const columns = [
    { title: "Topic", value: (topic) => topic.name, show: (topic) => link(topic.name, "topics", topic.name) },
    { title: "Partitions", value: (topic) => topic.partitions, number: true },
    { title: "Replicas", value: (topic) => topic.replicas, number: true },
    { title: "State", value: (topic) => topic.leaderless * 1e6 + topic.lagging, show: (topic) => state(topic, tenants, moving.get(topic.name) ?? 0) },
    { title: "Cleanup", show: (topic) => entry(details?.rows, topic.name)?.settings?.["cleanup.policy"] ?? "–" },
    { title: "Records", show: (topic) => number(entry(details?.rows, topic.name)?.records), number: true },
    { title: "Size", value: (topic) => entry(sizes, topic.name), show: (topic) => bytes(entry(sizes, topic.name)), number: true },
    { title: "Records/s", value: (topic) => rates?.get(topic.name), show: (topic) => number(rates?.get(topic.name)), number: true },
  ];
  const tools = [h("label", {}, h("input", { type: "checkbox", checked: hidesInternal, onchange }), "Hide internal topics")];
  const rows = topics.filter((topic) => !(hidesInternal && isInternal(topic)));
  return table({ label: "topics", columns, rows, onPage, tools, empty: "There are no topics that you may see." });
}

/**
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export function show(path, signal) {
  if (path[0]) return showTopic(path, signal);
  const actions = [link("Find unused topics", "topic-usage"), action("Create a topic", create, { class: "main" })];
  return [heading("Topics", { actions }), panel("", live("topics", {}, list))];
}
