// Tenants: prefixes of topic names with limits on disk space and partitions. The figures are those of `vltava tenants`.

import { call } from "./api.js";
import { action, ask, warning } from "./dialog.js";
import { h, heading, link, panel } from "./dom.js";
import { bytes, number } from "./format.js";
import { live } from "./live.js";
import { table } from "./table.js";
import { amounts, integer } from "./typed.js";

/** From this share of a limit on, the brokers warn. */
const NEARLY_FULL = 0.9;

/**
 * Each tenant with the figures of the broker on which it uses the most disk space, because the limit applies to each.
 * @param {Answers["tenants"] | undefined} answer
 */
export function fullestTenants(answer) {
  /** @type {Map<string, TenantUse>} */
  const fullest = new Map();
  for (const [broker, tenants] of Object.entries(answer?.brokers ?? {})) {
    for (const tenant of tenants) {
      const other = fullest.get(tenant.prefix);
      if (other && other.bytes >= tenant.bytes) continue;
      const isFull = tenant.bytes_max !== null && tenant.bytes >= tenant.bytes_max;
      fullest.set(tenant.prefix, { ...tenant, broker, isFull });
    }
  }
  return [...fullest.values()];
}

/**
 * The tenant whose disk limit makes brokers refuse records for `topic`, if there is one.
 * @param {TenantUse[]} tenants
 * @param {string} topic
 */
export function fullTenantOf(tenants, topic) {
  return tenants.find((tenant) => tenant.isFull && topic.startsWith(tenant.prefix));
}

/**
 * Says that a tenant is full, and what helps.
 * @param {TenantUse} tenant
 */
export function fullTenantNotice({ prefix, bytes_max: limit, broker }) {
  return h("p", { class: "callout bad" },
    "The tenant ", link(prefix, "tenants", prefix), ` has used up its ${bytes(limit)} on broker ${broker}. `,
    "Its partitions with a replica there refuse records. Delete records or a topic, shorten a retention, or raise the limit.");
}

/**
 * A figure beside its limit, with a bar.
 * @param {Long} used
 * @param {Long | null} limit
 * @param {(value: Long) => string} format
 */
function usage(used, limit, format) {
  if (limit === null) return [format(used), h("span", { class: "faint" }, ", no limit")];

  const share = used >= limit ? 1 : Number(used) / Number(limit);
  const colour = share >= NEARLY_FULL && (share === 1 ? "bad" : "warn");
  return h("div", { class: "usage" },
    h("span", {}, format(used), h("span", { class: "faint" }, ` of ${format(limit)}`)),
    h("progress", { class: colour, max: 1, value: share, "aria-hidden": "true" }));
}

/** @param {TenantUse} tenant */
function state({ isFull, bytes: used, bytes_max: limit }) {
  if (isFull) return h("span", { class: "tag bad" }, "writes refused");
  if (limit !== null && used >= Number(limit) * NEARLY_FULL) return h("span", { class: "tag warn" }, "nearly full");
  return h("span", { class: "tag good" }, "writes accepted");
}

/**
 * Asks for the limits of `tenant`, or of a new one, and sets them for all brokers.
 * @param {TenantUse | null} tenant
 */
async function editLimits(tenant) {
  // The refusal of the change names the permission that it needs.
  const { configs } = await call("configs", { type: "broker", name: "" }).catch((error) => {
    if (error.status !== 403) throw error;
    return { configs: /** @type {Config[]} */ ([]) };
  });
  /** @param {string} key */
  const present = (key) => configs.find((config) => config.name === key)?.value ?? null;
  /** @param {string} prefix */
  const keysOf = (prefix) => [`quota.disk.${prefix}`, `quota.partitions.${prefix}`];
  const [disk, partitions] = tenant ? keysOf(tenant.prefix).map(present) : [];
  const fields = [
    ...(tenant ? [] : [{ name: "prefix", label: "Prefix of its topics", placeholder: "shop.", required: true }]),
    { name: "disk", label: "Disk space on each broker", value: disk ?? "", hint: "Bytes, or a size such as 10GiB. Empty: no limit" },
    { name: "partitions", label: "Partitions", value: partitions ?? "", hint: "In the whole cluster. Empty: no limit" },
  ];

  /** @param {Texts} typed */
  async function preview(typed) {
    const prefix = tenant?.prefix ?? typed.prefix.trim();
    const keys = keysOf(prefix);
    if (!tenant && keys.some(present)) throw new Error(`The tenant ${prefix} exists: use Change limits in its row.`);
    if (!tenant && !typed.disk.trim() && !typed.partitions.trim()) throw new Error("Give at least one limit.");

    const [diskKey, partitionsKey] = keys;
    const size = (await amounts({ [diskKey]: typed.disk }))[diskKey];
    const limits = { [diskKey]: size || null, [partitionsKey]: typed.partitions.trim() ? String(integer(typed.partitions)) : null };
    const becomesFull = tenant && !tenant.isFull && size !== "" && Number(size) <= tenant.bytes;
    return {
      shown: becomesFull && warning(`The tenant uses ${bytes(tenant.bytes)} already, so the brokers will refuse its records.`),
      alteration: { type: "broker", name: "", configs: limits, seen: Object.fromEntries(keys.map((key) => [key, present(key)])) },
    };
  }
  return ask({
    title: tenant ? `Limits of ${tenant.prefix}` : "Add a tenant",
    text: "If a file for vltava apply declares these limits, its next run sets them back.",
    fields, submit: "Save", preview, done: "The limits are saved.",
    run: (_, change, { alteration }) => change("configs-alter", alteration),
  });
}

/** @param {Answers["tenants"]} answer */
function allTenants(answer) {
  /** @type {Column<TenantUse>[]} */
  const columns = [
    { title: "Tenant", value: (tenant) => tenant.prefix, show: (tenant) => link(tenant.prefix, "tenants", tenant.prefix) },
    { title: "State", value: (tenant) => tenant.isFull, show: state },
    { title: "Disk on its fullest broker", value: (tenant) => tenant.bytes, show: (tenant) => usage(tenant.bytes, tenant.bytes_max, bytes) },
    { title: "Partitions", value: (tenant) => tenant.partitions, show: (tenant) => usage(tenant.partitions, tenant.partitions_max, number) },
    {
      title: "",
      show: (tenant) => action("Change limits", () => editLimits(tenant), { "aria-label": `Change the limits of ${tenant.prefix}` }),
    },
  ];
  const empty = "No tenant that you may see has limits.";
  return panel("", table({ label: "tenants", columns, rows: fullestTenants(answer), empty }));
}

/**
 * One tenant: its limits, its use of each broker, and its topics.
 * @param {string} prefix
 * @param {Answers["tenants"]} answer
 * @param {Also} also
 */
function oneTenant(prefix, answer, also) {
  const tenant = fullestTenants(answer).find((one) => one.prefix === prefix);
  if (!tenant) throw new Error(`No tenant that you may see has the prefix ${prefix}`);

  const uses = Object.entries(answer.brokers).flatMap(([broker, all]) => all.filter((one) => one.prefix === prefix).map((one) => ({ ...one, broker })));
  /** @type {Column<Tenant & { broker: string }>[]} */
  const useColumns = [
    { title: "Broker", value: (use) => use.broker, show: (use) => `Broker ${use.broker}` },
    { title: "Disk", value: (use) => use.bytes, show: (use) => usage(use.bytes, use.bytes_max, bytes) },
  ];
  /** @type {Column<Topic>[]} */
  const topicColumns = [
    { title: "Topic", value: (topic) => topic.name, show: (topic) => link(topic.name, "topics", topic.name) },
    { title: "Partitions", value: (topic) => topic.partitions, number: true },
    { title: "Replicas", value: (topic) => topic.replicas, number: true },
  ];
  const ownTopics = also("the topics", "topics")?.topics.filter((topic) => topic.name.startsWith(prefix));

  return [
    tenant.isFull && fullTenantNotice(tenant),
    h("div", { class: "bar" }, state(tenant), action("Change limits", () => editLimits(tenant), { class: "right" })),
    h("div", { class: "pair" },
      panel("Disk space", table({ label: `disk space of ${prefix}`, columns: useColumns, rows: uses })),
      panel("Partitions", usage(tenant.partitions, tenant.partitions_max, number),
        ownTopics && table({ label: `topics of ${prefix}`, columns: topicColumns, rows: ownTopics, empty: "It has no topics that you may see." }))),
  ];
}

/** @param {string[]} path */
export function show([prefix]) {
  if (prefix) return [heading(prefix, { above: link("Tenants", "tenants") }), live("tenants", {}, (answer, also) => oneTenant(prefix, answer, also))];
  const text = ["Limits on the disk space and the partitions of all topics with a prefix. ", link("Quotas", "quotas"), " limit rates."];
  return [heading("Tenants", { text, actions: action("Add a tenant", () => editLimits(null), { class: "main" }) }), live("tenants", {}, allTenants)];
}
