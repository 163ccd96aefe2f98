// One topic: its records, partitions, keys, consumers, settings and masked fields.

import { call } from "./api.js";
import { chart } from "./chart.js";
import { action, ask } from "./dialog.js";
import { h, heading, link, panel, tabs, to } from "./dom.js";
import { count, difference, duration, inUnits, number } from "./format.js";
import { keys } from "./keys.js";
import { gapsColumn } from "./lag.js";
import { composed, live } from "./live.js";
import { messages } from "./messages.js";
import { partitions as partitionTable } from "./partitions.js";
import { entry, rates } from "./samples.js";
import { settings } from "./settings.js";
import { table } from "./table.js";
import { fullestTenants, fullTenantNotice, fullTenantOf } from "./tenants.js";
import { usersOf } from "./topic-usage.js";

const TABS = [["messages", "Records"], ["partitions", "Partitions"], ["keys", "Keys"], ["consumers", "Consumers"], ["settings", "Settings"], ["masks", "Masks"]];

/**
 * The topic's size and retention, and whether it refuses records because its tenant is full.
 * @param {string} name
 * @param {Also} also
 */
function summary(name, also) {
  const found = entry(also("the topic's size", "topic-details", { names: [name] })?.rows, name);
  const fullTenant = fullTenantOf(fullestTenants(also("the tenants", "tenants")), name);
  const settings = found?.settings ?? {};
  const policy = settings["cleanup.policy"];
  const limits = ["retention.ms", "retention.bytes"].filter((key) => Number(settings[key]) >= 0)
    .map((key) => inUnits(key, settings[key]) || `${key}=${settings[key]}`);
  const parts = [
    found && found.records !== null && `Up to ${count(Number(found.records), "record")}`,
    policy && `cleanup policy ${policy}`,
    policy?.includes("delete") && `retention ${limits.join(" or ") || "without a limit"}`,
  ];
  return [h("p", { class: "faint about" }, parts.filter(Boolean).join(" · ")), fullTenant && fullTenantNotice(fullTenant)];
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
 * @param {{ title: string, text: string, details?: Child, submit: string, done: string }} question
 * @param {(change: Change) => Promise<unknown>} work
 */
async function confirmed(name, question, work) {
  const fields = [{ name: "topic", label: "Type the name of the topic", required: true }];
  return ask({
    ...question, text: `${question.text} ${await wayBack()}`, fields, danger: true,
    run: ({ topic }, change) => {
      if (topic.trim() !== name) throw new Error(`This is not ${name}.`);
      return work(change);
    },
  });
}

/**
 * @param {string} name
 * @param {Counters} counters
 */
function consumers(name, { groups, gaps }) {
  const rows = Object.entries(groups).filter(([, lags]) => Object.hasOwn(lags, name)).map(([group, lags]) => ({ group, lag: lags[name] }));
  /** @type {Column<{ group: string, lag: Long | null }>[]} */
  const columns = [
    { title: "Group", value: (row) => row.group, show: (row) => link(row.group, "groups", row.group) },
    { title: "Lag", value: (row) => row.lag, show: (row) => number(row.lag), number: true },
    gapsColumn(({ group }) => Object.entries(gaps[group] ?? {}).filter(([topic]) => topic === name).map(([, gap]) => gap)),
  ];
  return table({ label: `consumers of ${name}`, columns, rows, empty: "No group that you may see reads this topic." });
}

/**
 * @param {string} name
 * @param {Answers["masks"]} answer
 */
function masks(name, { tags, versions, problems }) {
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
  const { id, partitions: { length: known } } = await call("topic", { topic: name });
  const fields = [{ name: "partitions", label: "New number of partitions", type: "number", min: known + 1, value: known + 1, required: true }];
  const text = `There are ${number(known)}. Their number can only grow, and keys may then go to other partitions.`;
  return ask({
    title: "Add partitions", text, fields, submit: "Add", done: "The partitions are added.",
    run: ({ partitions }, change) => change("topic-extend", { topic: name, id, partitions: Number(partitions) }),
  });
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
  const question = { title: "Empty the topic", text, submit: "Empty", done: `${name} is emptied.` };
  // A list of records does not refresh by itself, so the page is shown again.
  if (await confirmed(name, question, (change) => change("topic-empty", { topic: name, id, ends }))) window.dispatchEvent(new Event("hashchange"));
}

/** @param {string} name */
async function remove(name) {
  const { id } = await call("topic", { topic: name });
  const question = { title: "Delete the topic", text: `${name} and all of its records are deleted.`, submit: "Delete", done: `${name} is deleted.` };
  const details = await usersOf(name);
  if (await confirmed(name, { ...question, details }, (change) => change("topic-delete", { topic: name, id }))) location.hash = to("topics");
}

/**
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export function show([name, asked], signal) {
  const tab = TABS.some(([known]) => known === asked) ? asked : "messages";
  const actions = [
    link("Writers and readers", "clients", name),
    action("Add partitions", () => extend(name)),
    action("Empty", () => empty(name), { class: "danger" }),
    action("Delete", () => remove(name), { class: "danger" }),
  ];
  /** @type {Record<string, () => Child>} */
  const parts = {
    messages: () => messages(name),
    partitions: () => partitionTable(name),
    consumers: () => live("counters", {}, (counters) => consumers(name, counters)),
    settings: () => settings("topic", name),
    masks: () => live("masks", { topic: name }, (answer) => masks(name, answer)),
  };
  /** @param {Also} also */
  const plot = (also) => chart({ title: "Records written", unit: " a second", lines: [{ points: rates(`topic:${name}`, also) }] });
  return [
    heading(name, { above: link("Topics", "topics"), actions }),
    composed((also) => summary(name, also)),
    tabs(TABS, tab, "topics", name),
    tab === "keys" ? keys(name, signal) : panel("", parts[tab]()),
    (tab === "partitions" || tab === "consumers") && composed(plot),
  ];
}
