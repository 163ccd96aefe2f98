// Tenants: prefixes of topic names with limits on disk space and partitions. The figures are those of `vltava tenants`.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { every, h, heading, later, link, note, panel } from "./dom.js";
import { bytes, number } from "./format.js";
import { table } from "./table.js";
import { integer, size } from "./typed.js";

/** From this share of a limit on, the brokers warn. */
const NEARLY_FULL = 0.9;

/**
 * Asks for the tenants that the reader may see. Each has the figures of the broker on which it uses the most disk
 * space, because the limit applies to each broker. `missing` says why some brokers have given none.
 */
export async function loadTenants() {
  const { brokers, missing } = await call("tenants");
  /** @type {Map<string, TenantUse>} */
  const fullest = new Map();
  for (const [broker, tenants] of Object.entries(brokers)) {
    for (const tenant of tenants) {
      const other = fullest.get(tenant.prefix);
      if (other && other.bytes >= tenant.bytes) continue;
      const isFull = tenant.bytes_max !== null && tenant.bytes >= tenant.bytes_max;
      fullest.set(tenant.prefix, { ...tenant, broker, isFull });
    }
  }
  return { tenants: [...fullest.values()], brokers, missing };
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
 * @param {Action} again
 */
async function editLimits(tenant, again) {
  const fields = [
    ...(tenant ? [] : [{ name: "prefix", label: "Prefix of its topics", placeholder: "shop.", required: true }]),
    { name: "disk", label: "Disk space on each broker", value: String(tenant?.bytes_max ?? ""), hint: "Bytes, or a size such as 10GiB. Empty: no limit" },
    { name: "partitions", label: "Partitions", value: String(tenant?.partitions_max ?? ""), hint: "In the whole cluster. Empty: no limit" },
  ];

  /** @param {Texts} values */
  function run({ prefix, disk, partitions }) {
    const name = tenant?.prefix ?? prefix.trim();
    const limits = [
      [`quota.disk.${name}`, disk.trim() ? String(size(disk)) : null],
      [`quota.partitions.${name}`, partitions.trim() ? String(integer(partitions)) : null],
    ];
    // The prefix of a new tenant may exist already, and an empty field must not remove its limit unseen.
    const changes = tenant ? limits : limits.filter(([, value]) => value !== null);
    if (changes.length === 0) throw new Error("Give at least one limit.");
    return call("configs-alter", { type: "broker", name: "", configs: Object.fromEntries(changes) });
  }

  const title = tenant ? `Limits of ${tenant.prefix}` : "Add a tenant";
  const text = "If a file for vltava apply declares these limits, its next run sets them back.";
  if (!await ask({ title, text, fields, submit: "Save", run })) return;
  note("The limits are saved.");
  // The brokers measure their tenants twice a second.
  setTimeout(again, 1000);
}

/** @param {Record<string, string>} missing */
function missingBrokers(missing) {
  return Object.entries(missing).map(([broker, why]) => h("p", { class: "callout warn" }, `Broker ${broker} is left out: ${why}.`));
}

/** @param {Action} again */
async function allTenants(again) {
  const { tenants, missing } = await loadTenants();
  /** @type {Column<TenantUse>[]} */
  const columns = [
    { title: "Tenant", value: (tenant) => tenant.prefix, show: (tenant) => link(tenant.prefix, "tenants", tenant.prefix) },
    { title: "State", value: (tenant) => tenant.isFull, show: state },
    { title: "Disk on its fullest broker", value: (tenant) => tenant.bytes, show: (tenant) => usage(tenant.bytes, tenant.bytes_max, bytes) },
    { title: "Partitions", value: (tenant) => tenant.partitions, show: (tenant) => usage(tenant.partitions, tenant.partitions_max, number) },
    {
      title: "",
      show: (tenant) => h("button", { onclick: () => editLimits(tenant, again), "aria-label": `Change the limits of ${tenant.prefix}` }, "Change limits"),
    },
  ];
  const empty = "No tenant that you may see has limits.";
  return [...missingBrokers(missing), panel("", table({ label: "tenants", columns, rows: tenants, empty }))];
}

/**
 * One tenant: its limits, its use of each broker, and its topics.
 * @param {string} prefix
 * @param {Action} again
 */
async function oneTenant(prefix, again) {
  const [{ tenants, brokers, missing }, { topics }] = await Promise.all([loadTenants(), call("topics")]);
  const tenant = tenants.find((one) => one.prefix === prefix);
  if (!tenant) throw new Error(`No tenant that you may see has the prefix ${prefix}`);

  const uses = Object.entries(brokers).flatMap(([broker, all]) => all.filter((one) => one.prefix === prefix).map((one) => ({ ...one, broker })));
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
  const ownTopics = topics.filter((topic) => topic.name.startsWith(prefix));

  return [
    tenant.isFull && fullTenantNotice(tenant),
    ...missingBrokers(missing),
    h("div", { class: "bar" }, state(tenant), h("button", { class: "right", onclick: () => editLimits(tenant, again) }, "Change limits")),
    h("div", { class: "pair" },
      panel("Disk space", table({ label: `disk space of ${prefix}`, columns: useColumns, rows: uses })),
      panel("Partitions", usage(tenant.partitions, tenant.partitions_max, number),
        table({ label: `topics of ${prefix}`, columns: topicColumns, rows: ownTopics, empty: "It has no topics that you may see." }))),
  ];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export async function show(main, [prefix], signal) {
  const again = () => place.again();
  /** @type {Later} */
  const place = later(() => (prefix ? oneTenant(prefix, again) : allTenants(again)));
  const title = prefix
    ? heading(prefix, { above: link("Tenants", "tenants") })
    : heading("Tenants", {
      text: ["Limits on the disk space and the partitions of all topics with a prefix. ", link("Quotas", "quotas"), " limit rates."],
      actions: h("button", { class: "main", onclick: () => editLimits(null, again) }, "Add a tenant"),
    });
  main.append(title, place);
  every(10_000, signal, place.refresh);
  return place.ready;
}
