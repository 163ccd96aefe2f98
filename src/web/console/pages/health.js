// The headline of the overview, and the conditions behind it. The verdict is that of `vltava cluster status`.

import { h, link, withCode } from "./dom.js";
import { count, duration, number, sentence } from "./format.js";
import { icon } from "./icons.js";
import { fullestTenants } from "./tenants.js";

/** A mirror that is further behind is named, as by `vltava cluster status`. */
const LAGGING_MS = 60_000;
const LISTED_MAX = 20;
/** The most topics that one condition names. */
const NAMED_MAX = 3;

/**
 * Something that is wrong or unknown.
 * @typedef {object} Condition
 * @property {Level} level
 * @property {Child} words
 * @property {Child} [where] links to the places where the reader can act
 */

/** @typedef {"failing" | "degraded" | "notice"} Level */

/** The levels from the worst on, each with its colour. A notice leaves the verdict as it is. */
const COLOURS = /** @type {const} */ ({ failing: "bad", degraded: "warn", notice: "warn" });

/**
 * The headline and the colour for each verdict.
 * @type {Record<string, { headline: string, colour: "good" | "warn" | "bad" }>}
 */
const VERDICTS = {
  well: { headline: "The cluster is healthy.", colour: "good" },
  degraded: { headline: "The cluster is degraded.", colour: "warn" },
  unknown: { headline: "The cluster's health is not fully known.", colour: "warn" },
  failing: { headline: "Parts of the cluster are failing.", colour: "bad" },
};

/**
 * The states of unhealthy partitions.
 * @type {{ state: string, level: Level, words: string }[]}
 */
const LACKS = [
  { state: "offline", level: "failing", words: "without a leader" },
  { state: "under min.insync.replicas", level: "failing", words: "with fewer replicas in sync than min.insync.replicas" },
  { state: "under-replicated", level: "degraded", words: "with too few replicas in sync" },
];

/** The page that tells more about a condition, by the beginning of the condition's code. */
const PAGES_BY_CODE = [
  { prefix: "transaction-", title: "Transactions", path: "transactions" },
  { prefix: "table-", title: "Tables", path: "tables" },
  { prefix: "healer-", title: "Healer", path: "brokers" },
  { prefix: "disk-", title: "Disks", path: "brokers" },
  { prefix: "actors-", title: "Actors", path: "actors" },
];

/** Finds what may be a topic's name in a condition's text: after certain words, or as part of a partition's name. */
const TOPIC_NAME = /(?<=\b(?:reads|topic|table of) '?)[\w.-]*[\w-]|[\w.-]+(?=-\d+\b)/g;

/**
 * Links to the group, the tenant, the topics and the page that a node's condition is about.
 * @param {Trouble} trouble
 * @param {Set<string>} topics all topics that the reader may see
 */
function subjectLinks({ code, group, why }, topics) {
  const links = [];
  if (group) links.push(link(`Group ${group}`, "groups", group));

  const tenant = code.startsWith("tenant-") && why.match(/tenant '([^']+)'/)?.[1];
  if (tenant) links.push(link(`Tenant ${tenant}`, "tenants", tenant));

  for (const name of new Set(why.match(TOPIC_NAME))) {
    if (topics.has(name)) links.push(link(`Topic ${name}`, "topics", name));
  }

  const page = PAGES_BY_CODE.find(({ prefix }) => code.startsWith(prefix));
  if (page) links.push(link(page.title, page.path));
  return links;
}

/**
 * The conditions that nodes report. What several nodes report is said once.
 * @param {Health} report
 * @param {Set<string>} topics
 * @returns {Condition[]}
 */
function nodeConditions({ troubles, brokers }, topics) {
  /** @param {Trouble} trouble */
  const nodeLink = ({ node }) =>
    (brokers.some(({ id }) => id === node) ? link(`Broker ${node}`, "brokers", node) : link(`Controller ${node}`, "brokers"));

  /** @type {Map<string, Trouble[]>} */
  const byText = new Map();
  for (const trouble of troubles) byText.set(trouble.why, [...(byText.get(trouble.why) ?? []), trouble]);

  return [...byText.values()].map((reports) => {
    const [{ code, severity, why }] = reports;
    const level = severity === "failing" || severity === "notice" ? severity : "degraded";
    const where = subjectLinks(reports[0], topics);

    // For a group or a tenant, it does not matter which node has noticed.
    if (/^(group|tenant)-/.test(code)) return { level, words: withCode(sentence(why)), where };
    const nodes = reports.flatMap((trouble, index) => [index > 0 && ", ", nodeLink(trouble)]);
    return { level, words: [nodes, withCode(`: ${why}.`)], where };
  });
}

/**
 * The conditions of the quorum, the brokers and the partitions, and what could not be seen.
 * @param {Health} report
 */
function clusterConditions(report) {
  /** @type {Condition[]} */
  const found = [];
  if (report.lacksController) found.push({ level: "failing", words: "The controllers have no leader." });
  for (const { id, silent } of report.quorum?.voters ?? []) {
    if (silent) found.push({ level: "degraded", words: [link(`Controller ${id}`, "brokers"), " is silent."] });
  }
  for (const { id, serves } of report.brokers) {
    if (!serves) found.push({ level: "degraded", words: [link(`Broker ${id}`, "brokers", id), " does not serve."] });
  }

  for (const { state, level, words } of LACKS) {
    // One stopped broker is one condition, however many topics it has.
    /** @type {Map<string, string[]>} */
    const topicsByCause = new Map();
    for (const { topic, why } of report.findings.filter((finding) => finding.state === state)) {
      const topics = topicsByCause.get(why) ?? [];
      topics.push(topic);
      topicsByCause.set(why, topics);
    }
    for (const [why, topics] of topicsByCause) {
      const names = [...new Set(topics)];
      const links = names.slice(0, NAMED_MAX).map((name, at) => [at > 0 && ", ", link(name, "topics", name, "partitions")]);
      const rest = names.length > NAMED_MAX && ` and ${count(names.length - NAMED_MAX, "more topic")}`;
      const verb = names.length === 1 ? "has" : "have";
      found.push({ level, words: [links, rest, ` ${verb} ${count(topics.length, "partition")} ${words}: ${why}.`] });
    }
  }

  for (const why of report.unknown) found.push({ level: "degraded", words: `Unknown: ${why}.` });
  return found;
}

/**
 * The topics of a link that have failed or lag, and the first part of its sync that fails. They are
 * only notices, because the cause is often the other cluster.
 * @param {Mirror} mirror
 * @returns {Condition[]}
 */
function mirrorConditions({ name, copier, topics }) {
  const live = topics.filter((topic) => topic.phase !== "stopped");
  const texts = [];
  for (const { topic, phase, partitions } of live) {
    const failed = partitions.find((partition) => partition.state === "FAILED");
    const behindMs = partitions.reduce((most, partition) => Math.max(most, Number(partition.lagMs)), 0);
    if (failed) texts.push(`${topic}-${failed.partition} has failed. ${failed.problem ?? ""}`);
    else if (behindMs >= LAGGING_MS && phase !== "paused") texts.push(`${topic} is ${duration(behindMs)} behind.`);
  }

  const failing = live.length > 0 && copier.parts?.find((round) => round.problem);
  if (failing) texts.push(`its sync fails for ${failing.part}. ${failing.problem}`);
  return texts.map((text) => ({ level: "notice", words: [link(`Mirror ${name}`, "mirrors"), ": ", withCode(text)] }));
}

/**
 * The full tenants that the report does not name. Nodes tell their conditions only to users who may
 * describe the cluster, but a tenant may see its own limits.
 * @param {TenantUse[]} tenants
 * @param {Trouble[]} troubles
 * @returns {Condition[]}
 */
function tenantConditions(tenants, troubles) {
  const unnamed = tenants.filter(({ isFull, prefix }) => isFull && !troubles.some(({ why }) => why.includes(`tenant '${prefix}'`)));
  return unnamed.map(({ prefix }) => ({
    level: "degraded",
    words: `The tenant '${prefix}' has used up its disk space, and its records are refused.`,
    where: link(`Tenant ${prefix}`, "tenants", prefix),
  }));
}

/** @param {Condition} condition */
function listItem({ level, words, where }) {
  return h("li", { class: `${COLOURS[level]} ${level}` },
    icon(COLOURS[level]), h("span", { class: "words" }, words), h("span", { class: "where" }, where));
}

/**
 * The panel with the verdict and all conditions, the worst first.
 * @param {Health} report
 * @param {Also} also
 */
export function healthPanel(report, also) {
  const topics = new Set(also("the topics", "topics")?.topics.map((topic) => topic.name));
  const mirrors = also("the mirrors", "mirrors")?.mirrors ?? [];
  const all = [
    ...tenantConditions(fullestTenants(also("the tenants", "tenants")), report.troubles),
    ...nodeConditions(report, topics),
    ...clusterConditions(report),
    ...mirrors.flatMap(mirrorConditions),
  ];
  const worstFirst = Object.keys(COLOURS).flatMap((level) => all.filter((condition) => condition.level === level));

  // The verdict `well` allows warnings, but the headline must not call the cluster healthy above them.
  const { state } = report;
  const { headline, colour } = state === "well" && all.length > 0
    ? { headline: `The cluster works, but has ${count(all.length, "warning")}.`, colour: /** @type {const} */ ("warn") }
    : VERDICTS[state] ?? VERDICTS.unknown;

  // Both of these verdicts say that everything works.
  const isPromise = state === "well" || state === "degraded";
  const rest = all.length > LISTED_MAX && h("li", { class: "faint" }, `and ${number(all.length - LISTED_MAX)} more`);
  return h("section", { class: `panel health is-${colour}` },
    h("div", { class: "verdict" },
      h("span", { class: colour }, icon(colour)),
      h("h2", { "data-unsure": isPromise && VERDICTS.unknown.headline }, headline),
      h("span", { class: "faint" }, h("code", {}, "vltava cluster status"), " ",
        h("span", { "data-unsure": isPromise && "may tell more" }, `says: ${state}`))),
    all.length > 0 && h("ul", {}, worstFirst.slice(0, LISTED_MAX).map(listItem), rest));
}
