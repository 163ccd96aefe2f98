// All topics, and new ones.

import { call } from "./api.js";
import { details, keepFresh } from "./details.js";
import { ask } from "./dialog.js";
import { h, heading, later, link, note, to } from "./dom.js";
import { bytes, isInternal, number } from "./format.js";
import * as samples from "./samples.js";
import { table } from "./table.js";
import { fullTenantOf, loadTenants } from "./tenants.js";
import { pairs } from "./typed.js";

const HIDE = "vltava-hide-internal";

async function create() {
  /** @type {string} */
  let name;
  const fields = [
    { name: "topic", label: "Name", required: true },
    { name: "partitions", label: "Partitions", type: "number", min: 1, placeholder: "the cluster's default" },
    { name: "replicas", label: "Replicas", type: "number", min: 1, placeholder: "the cluster's default" },
    { name: "configs", label: "Settings", type: "long", rows: 3, hint: "One a line, such as retention.ms=86400000" },
  ];
  /** @param {Texts} values */
  const run = ({ topic, partitions, replicas, configs }) => {
    const settings = pairs(configs).map(([key, value]) => [key, value.trim()]);
    /** @param {string} text */
    const size = (text) => (text === "" ? -1 : Number(text));
    name = topic;
    return call("topic-create", { topic, partitions: size(partitions), replicas: size(replicas), configs: Object.fromEntries(settings) });
  };
  if (!await ask({ title: "Create a topic", fields, submit: "Create", run })) return;
  note("The topic is created.");
  // The broker knows it a moment after the controller has created it.
  setTimeout(() => (location.hash = to("topics", name)), 300);
}

/**
 * Counts for each topic the partitions that lack only replicas which a reassignment is adding. As in
 * `vltava cluster status`, such partitions are not under-replicated.
 * @returns {Promise<Map<string, number>>}
 */
async function countMoving() {
  const counts = new Map();
  for (const { topic, replicas, adding, inSync } of (await call("reassignments")).reassignments) {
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

/** @param {AbortSignal} signal */
async function list(signal) {
  let { topics } = await call("topics");
  /** @type {TenantUse[]} */
  let tenants = [];
  /** @type {Map<string, number>} */
  let moving = new Map();
  const more = details("topic-details", () => shown.update(rows()));
  /** @type {Map<string, Long>} */
  let sizes = new Map();
  const hide = h("input", {
    type: "checkbox", checked: localStorage.getItem(HIDE) !== "no",
    onchange: () => {
      localStorage.setItem(HIDE, hide.checked ? "yes" : "no");
      shown.update(rows());
    },
  });
  const rows = () => topics.filter((topic) => !(hide.checked && isInternal(topic)));
  /** @param {Topic} topic */
  const rate = (topic) => samples.rates(`topic:${topic.name}`).at(-1)?.[1];
  /** @type {Column<Topic>[]} */
  const columns = [
    { title: "Topic", value: (topic) => topic.name, show: (topic) => link(topic.name, "topics", topic.name) },
    { title: "Partitions", value: (topic) => topic.partitions, number: true },
    { title: "Replicas", value: (topic) => topic.replicas, number: true },
    { title: "State", value: (topic) => topic.leaderless * 1e6 + topic.lagging, show: (topic) => state(topic, tenants, moving.get(topic.name) ?? 0) },
    { title: "Cleanup", show: (topic) => more.of(topic.name)?.settings?.["cleanup.policy"] ?? "–" },
    { title: "Records", show: (topic) => number(more.of(topic.name)?.records), number: true },
    { title: "Size", value: (topic) => sizes.get(topic.name), show: (topic) => bytes(sizes.get(topic.name)), number: true },
    { title: "Records/s", value: rate, show: (topic) => number(rate(topic)), number: true },
  ];
  const tools = [h("label", {}, hide, "Hide internal topics")];
  const shown = table({ label: "topics", columns, rows: rows(), tools, empty: "There are no topics that you may see." });
  // The list does not wait for the disks, the tenants and the reassignments. The reader may lack the permission for them.
  const measure = () => Promise.allSettled([
    call("disks").then((disks) => {
      sizes = new Map(Object.entries(disks.topics));
      shown.update(rows());
    }),
    loadTenants().then((loaded) => {
      tenants = loaded.tenants;
      shown.update(rows());
    }),
    topics.some((topic) => topic.lagging > 0) && countMoving().then((counts) => {
      moving = counts;
      shown.update(rows());
    }),
  ]);
  measure();
  let isFirst = true;
  samples.watch(signal, () => {
    if (!isFirst) shown.update(rows());
    isFirst = false;
  });
  const notice = keepFresh(signal, async () => {
    ({ topics } = await call("topics"));
    more.expire();
    shown.update(rows());
    await measure();
  });
  return [notice, shown];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export async function show(main, path, signal) {
  if (path.length > 0 && path[0] !== "") {
    // The list does not wait for the files of this page.
    const topic = await import("./topic.js");
    return signal.aborted || topic.show(main, path, signal);
  }
  const place = later(() => list(signal));
  const actions = h("button", { class: "main", onclick: create }, "Create a topic");
  main.append(heading("Topics", { actions }), h("section", { class: "panel" }, place));
  return place.ready;
}
