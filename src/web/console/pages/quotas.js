// The quotas of users, client ids and IP addresses.

import { action, ask } from "./dialog.js";
import { h, heading, link, panel } from "./dom.js";
import { bytes, number } from "./format.js";
import { live } from "./live.js";
import { table } from "./table.js";
import { amounts, decimal } from "./typed.js";

/** What Kafka's tools print for the default of all names. It is typed in the same way. */
const DEFAULT = "<default>";

/** The types of entities, with their titles. */
const ENTITY_TYPES = [
  { type: "user", title: "User" },
  { type: "client-id", title: "Client id" },
  { type: "ip", title: "IP address" },
];

const BYTE_RATE = {
  hint: "Bytes a second on each broker, such as 10MiB",
  format: (/** @type {number} */ value) => `${bytes(value)}/s`,
};
const RATE = { format: (/** @type {number} */ value) => `${number(value)}/s` };

/** Kafka's quotas, with the way to type and to show each. Only the last is for IP addresses. */
const QUOTAS = [
  { key: "producer_byte_rate", title: "Produce", ...BYTE_RATE },
  { key: "consumer_byte_rate", title: "Consume", ...BYTE_RATE },
  {
    key: "request_percentage", title: "Thread time", hint: "Percent of one thread on each broker",
    format: (/** @type {number} */ value) => `${number(value)} %`,
  },
  { key: "controller_mutation_rate", title: "Partition changes", hint: "Partitions created or deleted a second", ...RATE },
  { key: "connection_creation_rate", title: "New connections", hint: "A second on each broker. Only for an IP address", ...RATE },
];

/**
 * Whom a quota applies to, such as "User shop, Client id <default>".
 * @param {Quota} quota
 */
function entityName({ entity }) {
  const parts = ENTITY_TYPES.filter(({ type }) => type in entity);
  return parts.map(({ type, title }) => `${title} ${entity[type] ?? DEFAULT}`).join(", ");
}

/**
 * The entity that the reader has typed.
 * @param {Texts} typed
 */
function typedEntity(typed) {
  const named = ENTITY_TYPES.map(({ type }) => [type, typed[type].trim()]).filter(([, name]) => name);
  if (named.length === 0) throw new Error("Name a user, a client id or an IP address.");
  return Object.fromEntries(named.map(([type, name]) => [type, name === DEFAULT ? null : name]));
}

/**
 * Asks for the values of `quota`, or for a new entity and its values. Only changed values are sent.
 * @param {Quota | null} quota
 * @param {Texts} names those that a new entity has at first, by type
 */
function edit(quota, names = {}) {
  const isForAddress = quota !== null && "ip" in quota.entity;
  const offered = quota ? QUOTAS.filter(({ key }) => (key === "connection_creation_rate") === isForAddress) : QUOTAS;
  const present = (/** @type {string} */ key) => String(quota?.values[key] ?? "");
  const fields = [
    ...(quota ? [] : ENTITY_TYPES.map(({ type, title }) => ({ name: type, label: title, value: names[type], placeholder: `a name, or ${DEFAULT} for each one` }))),
    ...offered.map(({ key, title, hint }) => ({ name: key, label: title, hint, value: present(key), placeholder: "no limit" })),
  ];

  /** @param {Texts} typed */
  async function preview(typed) {
    const entity = quota?.entity ?? typedEntity(typed);
    const changed = offered.filter(({ key }) => typed[key].trim() !== present(key));
    if (changed.length === 0) throw new Error("No quota is changed.");
    const plain = await amounts(Object.fromEntries(changed.map(({ key }) => [key, typed[key].trim()])));
    const values = Object.fromEntries(Object.entries(plain).map(([key, text]) => [key, text ? decimal(text) : null]));
    return { shown: null, alteration: { entity, values, seen: quota?.values ?? {} } };
  }
  return ask({
    title: quota ? `Quotas of ${entityName(quota)}` : "Add a quota", fields, submit: "Save", preview, done: "The quotas are saved.",
    run: (_, change, { alteration }) => change("quota-alter", alteration),
  });
}

/** @param {Quota} quota */
function remove(quota) {
  const values = Object.fromEntries(Object.keys(quota.values).map((key) => [key, null]));
  return ask({
    title: "Delete the quotas", text: `All quotas of ${entityName(quota)} are deleted. Any default quotas apply in their place.`,
    submit: "Delete", danger: true, done: "The quotas are deleted.",
    run: (_, change) => change("quota-alter", { entity: quota.entity, values, seen: quota.values }),
  });
}

/** The columns of a table of quotas. */
function quotaColumns() {
  /** @param {Quota} quota */
  const actions = (quota) => [
    action("Change", () => edit(quota), { "aria-label": `Change the quotas of ${entityName(quota)}` }), " ",
    action("Delete", () => remove(quota), { "aria-label": `Delete the quotas of ${entityName(quota)}` }),
  ];
  /** @type {Column<Quota>[]} */
  const valueColumns = QUOTAS.map(({ key, title, format }) => ({
    title,
    value: ({ values }) => values[key],
    show: ({ values }) => (key in values ? format(values[key]) : "–"),
    number: true,
  }));
  /** @type {Column<Quota>[]} */
  const columns = [
    { title: "Applies to", value: entityName },
    ...valueColumns,
    { title: "", show: actions },
  ];
  return columns;
}

/** @param {Answers["quotas"]} answer */
function list({ quotas }) {
  return table({ label: "quotas", columns: quotaColumns(), rows: quotas, empty: "There are no quotas." });
}

/**
 * The place of a quota in Kafka's order: the user decides before the client id, and a name before the default.
 * @param {Quota} quota
 */
function precedence({ entity }) {
  const rank = (/** @type {string} */ type) => (type in entity ? Number(entity[type] === null) : 2);
  return 3 * rank("user") + rank("client-id");
}

/**
 * The quotas that may apply to a client, of which the user, the client id or both are known.
 * @param {Texts} names by type of entity
 * @param {Answers["quotas"]} answer
 */
function applying(names, { quotas }) {
  /** @param {Quota} quota */
  const fits = ({ entity }) => !("ip" in entity) && Object.entries(names).every(([type, name]) => (entity[type] ?? name) === name);
  const rows = quotas.filter(fits).sort((a, b) => precedence(a) - precedence(b));
  /** @type {Column<Quota>} */
  const order = { title: "Order", value: (quota) => rows.indexOf(quota) + 1, number: true };
  const [name, ...rest] = quotaColumns();

  const tools = ENTITY_TYPES.filter(({ type }) => type in names).map(({ type, title }) => {
    const own = rows.find(({ entity }) => Object.keys(entity).length === 1 && entity[type] === names[type]);
    return action(`Limit this ${title.toLowerCase()}`, () => edit(own ?? null, { [type]: names[type] }));
  });
  return [
    table({ label: "quotas that apply", columns: [name, order, ...rest], rows, tools, sort: 1, empty: "No quota applies." }),
    rows.length > 1 && h("p", { class: "faint" }, "Each limit comes from the first quota in this order that has it and fits the client."),
  ];
}

export function show() {
  const text = ["Brokers slow down a client that exceeds its rate. ", link("Clients", "clients"), " shows who is throttled."];
  const actions = action("Add a quota", () => edit(null), { class: "main" });
  const given = [...new URLSearchParams(location.hash.split("?")[1])];
  const names = Object.fromEntries(given.filter(([type]) => type === "user" || type === "client-id"));
  const client = entityName({ entity: names, values: {} });
  return [
    heading("Quotas", { text, actions }),
    client && panel(client, live("quotas", {}, (answer) => applying(names, answer))),
    panel(client && "All quotas", live("quotas", {}, list)),
  ];
}
