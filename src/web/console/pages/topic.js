// One topic: its records, partitions, consumers, settings and masked fields.

import { call } from "./api.js";
import { chart } from "./chart.js";
import { ask } from "./dialog.js";
import { every, h, heading, later, link, note, panel, tabs, to } from "./dom.js";
import { count, difference, duration, inUnits, number } from "./format.js";
import { gapsColumn } from "./lag.js";
import { messages } from "./messages.js";
import * as samples from "./samples.js";
import { settings } from "./settings.js";
import { table } from "./table.js";
import { fullTenantNotice, fullTenantOf, loadTenants } from "./tenants.js";

const TABS = [["messages", "Records"], ["partitions", "Partitions"], ["consumers", "Consumers"], ["settings", "Settings"], ["masks", "Masks"]];

/** @param {string} name */
async function summary(name) {
  const found = (await call("topic-details", { names: [name] }))[name];
  const settings = found?.settings ?? {};
  const policy = settings["cleanup.policy"];
  const limits = ["retention.ms", "retention.bytes"].filter((key) => Number(settings[key]) >= 0)
    .map((key) => inUnits(key, settings[key]) || `${key}=${settings[key]}`);
  const parts = [
    (found?.records ?? null) !== null && `Up to ${count(Number(found.records), "record")}`,
    policy && `cleanup policy ${policy}`,
    policy?.includes("delete") && `retention ${limits.join(" or ") || "without a limit"}`,
  ];
  return h("p", { class: "faint" }, parts.filter(Boolean).join(" · "));
}

/**
 * Says so if the topic refuses records because its tenant is full.
 * @param {string} name
 */
async function tenantNotice(name) {
  const tenant = fullTenantOf((await loadTenants()).tenants, name);
  return tenant && fullTenantNotice(tenant);
}

/** The sentence that tells whether a deletion can be taken back. */
async function wayBack() {
  const { windowMs } = await call("undo-window");
  if (windowMs === null) return "Only if undo.window.ms is set can this be undone.";
  return windowMs > 0
    ? `The page Undo can take this back for ${duration(Number(windowMs))}, unless the topic is tiered, diskless or mirrored.`
    : "Undo is off in this cluster, so this cannot be taken back.";
}

/**
 * Asks for the name of the topic before `work` destroys something.
 * @param {string} name
 * @param {{ title: string, text: string, submit: string }} question
 * @param {() => Promise<unknown>} work
 */
async function confirmed(name, question, work) {
  const fields = [{ name: "topic", label: "Type the name of the topic", required: true }];
  /** @param {Texts} values */
  const run = ({ topic }) => {
    if (topic.trim() !== name) throw new Error(`This is not ${name}.`);
    return work();
  };
  return ask({ ...question, text: `${question.text} ${await wayBack()}`, fields, danger: true, run });
}

/** @param {string} name */
async function partitions(name) {
  const topic = await call("topic", { topic: name });
  /**
   * @param {number[]} ids
   * @param {number[]} present
   */
  const nodes = (ids, present) => ids.map((id, at) => [at > 0 && ", ", h("span", { class: !present.includes(id) && "bad" }, id)]);
  /** @type {Column<Partition>[]} */
  const columns = [
    { title: "Partition", value: (one) => one.partition, number: true },
    { title: "Leader", value: (one) => one.leader, number: true,
      show: (one) => (one.leader < 0 ? h("span", { class: "bad" }, "none") : String(one.leader)) },
    { title: "Replicas", value: (one) => one.replicas.join(), show: (one) => nodes(one.replicas, one.inSync) },
    { title: "In sync", value: (one) => one.inSync.length, show: (one) => one.inSync.join(", ") },
    { title: "First offset", value: (one) => one.begin, number: true },
    { title: "Next offset", value: (one) => one.end, number: true },
    { title: "Offsets", value: (one) => difference(one.end, one.begin), number: true },
  ];
  return [table({ label: `partitions of ${name}`, columns, rows: topic.partitions }), h("p", { class: "faint" }, "Topic id ", h("code", {}, topic.id))];
}

/** @param {string} name */
async function consumers(name) {
  const { groups, gaps } = await call("counters");
  const rows = Object.entries(groups).filter(([, lags]) => Object.hasOwn(lags, name)).map(([group, lags]) => ({ group, lag: lags[name] }));
  /** @type {Column<{ group: string, lag: Long | null }>[]} */
  const columns = [
    { title: "Group", value: (row) => row.group, show: (row) => link(row.group, "groups", row.group) },
    { title: "Lag", value: (row) => row.lag, show: (row) => number(row.lag), number: true },
    gapsColumn(({ group }) => Object.entries(gaps[group] ?? {}).filter(([topic]) => topic === name).map(([, gap]) => gap)),
  ];
  return table({ label: `consumers of ${name}`, columns, rows, empty: "No group has committed an offset of this topic." });
}

/** @param {string} name */
async function masks(name) {
  const { tags, versions, problems } = await call("masks", { topic: name });
  if (!tags) return h("p", { class: "faint" }, "This cluster has no schema registry.");
  if (!tags.length) return h("p", { class: "faint" }, "This topic has no masked.tags: every reader sees all its fields.");
  /** @type {Column<MaskedVersion>[]} */
  const columns = [
    { title: "Subject", value: (one) => one.subject, show: (one) => link(one.subject, "schemas", one.subject) },
    { title: "Version", value: (one) => one.version, number: true },
    { title: "Id", value: (one) => one.id, number: true },
    { title: "Part", value: (one) => one.part },
    { title: "Tag", value: (one) => one.tag },
    { title: "Masked", value: (one) => [...one.fields, ...one.ambiguous.map((field) => `${field} (ambiguous)`),
      ...one.emptied.map((field) => `${field} (undescribed, so emptied)`)].join(", ") || "nothing" },
  ];
  const list = table({ label: `masked fields of ${name}`, columns, rows: versions, empty: "The topic has no schema." });
  return [...problems.map((problem) => h("p", { class: "callout bad" }, problem)), list];
}

/** @param {string} name */
async function extend(name) {
  const known = (await call("topic", { topic: name })).partitions.length;
  const fields = [{ name: "partitions", label: "New number of partitions", type: "number", min: known + 1, value: known + 1, required: true }];
  const text = `There are ${number(known)}. Their number can only grow, and keys may then go to other partitions.`;
  /** @param {Texts} values */
  const run = ({ partitions }) => call("topic-extend", { topic: name, partitions: Number(partitions) });
  if (await ask({ title: "Add partitions", text, fields, submit: "Add", run })) note("The partitions are added.");
}

/** @param {string} name */
async function empty(name) {
  const { id, partitions } = await call("topic", { topic: name });
  const silent = partitions.find((one) => one.end === null || one.begin === null);
  if (silent) throw new Error(`Partition ${silent.partition} does not answer, so the topic cannot be emptied now.`);
  const records = partitions.reduce((sum, one) => sum + Number(difference(one.end, one.begin)), 0);
  const ends = partitions.sort((a, b) => a.partition - b.partition).map((one) => one.end);
  const text = `All that ${name} has now is deleted: up to ${count(records, "record")} in ${count(ends.length, "partition")}, `
    + "also those that groups have not read. Its settings and later records stay.";
  const question = { title: "Empty the topic", text, submit: "Empty" };
  if (!await confirmed(name, question, () => call("topic-empty", { topic: name, id, ends }))) return;
  note(`${name} is emptied.`);
  // Shows the page again.
  window.dispatchEvent(new Event("hashchange"));
}

/** @param {string} name */
async function remove(name) {
  const question = { title: "Delete the topic", text: `${name} and all of its records are deleted.`, submit: "Delete" };
  if (!await confirmed(name, question, () => call("topic-delete", { topic: name }))) return;
  note(`${name} is deleted.`);
  location.hash = to("topics");
}

/**
 * @param {HTMLElement} main
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export async function show(main, [name, asked], signal) {
  const tab = TABS.some(([known]) => known === asked) ? asked : "messages";
  const about = later(() => summary(name).catch(() => ""), "");
  every(10_000, signal, about.refresh);
  const refusal = later(() => tenantNotice(name).catch(() => ""), "");
  every(10_000, signal, refusal.refresh);
  const actions = [
    link("Writers and readers", "clients", name),
    h("button", { onclick: () => extend(name) }, "Add partitions"),
    h("button", { class: "danger", onclick: () => empty(name).catch((error) => note(error.message)) }, "Empty"),
    h("button", { class: "danger", onclick: () => remove(name).catch((error) => note(error.message)) }, "Delete"),
  ];
  main.append(heading(name, { above: link("Topics", "topics"), text: about, actions }), refusal, tabs(TABS, tab, "topics", name));
  /** @type {Record<string, (name: string) => Promise<Child>>} */
  const parts = { messages: () => messages(name, signal), settings: () => settings("topic", name), partitions, consumers, masks };
  const place = later(() => parts[tab](name));
  if (tab === "messages" || tab === "settings" || tab === "masks") {
    main.append(panel("", place));
    return place.ready;
  }
  const plot = h("div");
  main.append(panel("", place), plot);
  samples.watch(signal, () => plot.replaceChildren(
    chart({ title: "Records written", unit: " a second", lines: [{ points: samples.rates(`topic:${name}`) }], room: plot.clientWidth })), `topic:${name}`);
  every(10_000, signal, place.refresh);
  return place.ready;
}
