// The headline of the overview, and the conditions behind it. The verdict is that of `vltava cluster status`.

import { h, link, withCode } from "./dom.js";
import { count, duration, number, sentence } from "./format.js";
import { icon } from "./icons.js";
import { withOffsets } from "./links.js";
import { fullestTenants } from "./tenants.js";

/** A mirror that is further behind is named, as by `vltava cluster status`. */
const LAGGING_MS = 60_000;
const LISTED_MAX = 20;
/** The most lines that are folded under one cause. */
const FOLDED_MAX = 100;

/**
 * Something that is wrong or unknown.
 * @typedef {object} Condition
 * @property {Level} level
 * @property {Child} words
 * @property {Child} [where] links to the places where the reader can act
 * @property {string} [cause] conditions with the same cause are one line: the first of them, with the others folded under it
 * @property {Finding[]} [findings] the partitions that suffer from it. Its words then only stand in for a missing first line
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

/**
 * The cause behind a node's condition, or behind the state of its replicas. A node that is away shows in several ways.
 * @type {Record<string, string | undefined>}
 */
const CAUSES = {
  "down": "away", "behind": "away", "unanswered": "away", "metadata-lags": "away", "offline": "logs", "logs-offline": "logs",
  "disk-failed": "disk-failed", "disk-full": "disk-full", "disk-hangs": "disk-hangs",
};

/**
 * What is wrong with a broker's replicas, for a reader who gets no condition that says so.
 * @type {Record<string, string>}
 */
const OBSTACLES = {
  "down": "does not serve", "behind": "is behind", "offline": "has replicas that are offline",
  "disk-failed": "has a log directory that is offline", "disk-full": "has a full disk", "disk-hangs": "has a disk that does not answer",
  "unelected": "waits for an election: see `vltava why leader`",
};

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

/** @param {Trouble} trouble */
function causeOf({ code, node }) {
  return code === "no-controller" ? "quorum" : CAUSES[code] && `${CAUSES[code]} ${node}`;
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
  for (const trouble of troubles) {
    const text = `${causeOf(trouble)} ${trouble.why}`;
    byText.set(text, [...(byText.get(text) ?? []), trouble]);
  }

  return [...byText.values()].map((reports) => {
    const [{ code, severity, why }] = reports;
    const level = severity === "failing" || severity === "notice" ? severity : "degraded";
    const where = subjectLinks(reports[0], topics);

    // For a group or a tenant, it does not matter which node has noticed.
    if (/^(group|tenant)-/.test(code)) return { level, words: withOffsets(sentence(why)), where };
    const nodes = reports.flatMap((trouble, index) => [index > 0 && ", ", nodeLink(trouble)]);
    return { level, words: [nodes, withOffsets(`: ${why}.`)], where, cause: causeOf(reports[0]) };
  });
}

/**
 * The conditions of the quorum and the brokers.
 * @param {Health} report
 */
function clusterConditions(report) {
  /** @type {Condition[]} */
  const found = [];
  if (report.lacksController) found.push({ level: "failing", words: "The controllers have no leader.", cause: "quorum" });
  for (const { id, serves } of report.brokers) {
    if (!serves) found.push({ level: "degraded", words: [link(`Broker ${id}`, "brokers", id), " does not serve."], cause: `away ${id}` });
  }
  for (const { id, silent } of report.quorum?.voters ?? []) {
    if (silent) found.push({ level: "degraded", words: [link(`Controller ${id}`, "brokers"), " is silent."], cause: `away ${id}` });
  }
  return found;
}

/**
 * One condition for each cause of unhealthy partitions, however many topics they belong to.
 * @param {Health} report
 */
function partitionConditions({ findings }) {
  /** @type {Map<string, Required<Omit<Condition, "where">>>} */
  const byCause = new Map();
  /**
   * @param {Finding} finding
   * @param {string} cause
   * @param {() => Child} words
   */
  function add(finding, cause, words) {
    const condition = byCause.get(cause) ?? { level: "degraded", words: words(), cause, findings: [] };
    if (LACKS.find(({ state }) => state === finding.state)?.level === "failing") condition.level = "failing";
    condition.findings.push(finding);
    byCause.set(cause, condition);
  }

  for (const finding of findings) {
    if (finding.causes.length === 0) add(finding, finding.why, () => sentence(finding.why));
    for (const { broker, kind } of finding.causes) {
      add(finding, `${CAUSES[kind] ?? kind} ${broker}`, () => [link(`Broker ${broker}`, "brokers", broker), withCode(` ${OBSTACLES[kind]}.`)]);
    }
  }
  return [...byCause.values()];
}

/**
 * The topics of a link that have failed or lag, and the first part of its sync that fails. They are
 * only notices, because the cause is often the other cluster.
 * @param {Mirror} mirror
 * @returns {Condition[]}
 */
function mirrorConditions({ name, copier, topics }) {
  const live = topics.filter((topic) => topic.phase !== "stopped");
  /** @type {{ text: string, cause?: string }[]} */
  const texts = [];
  for (const { topic, phase, partitions } of live) {
    const failed = partitions.find((partition) => partition.state === "FAILED");
    const behindMs = partitions.reduce((most, partition) => Math.max(most, Number(partition.lagMs)), 0);
    if (failed) texts.push({ text: `${topic}-${failed.partition} has failed. ${failed.problem ?? ""}`, cause: `failed ${failed.problem}` });
    else if (behindMs >= LAGGING_MS && phase !== "paused") texts.push({ text: `${topic} is ${duration(behindMs)} behind.`, cause: "behind" });
  }

  const failing = live.length > 0 && copier.parts?.find((round) => round.problem);
  if (failing) texts.push({ text: `its sync fails for ${failing.part}. ${failing.problem}` });
  return texts.map(({ text, cause }) =>
    ({ level: "notice", words: [link(`Mirror ${name}`, "mirrors"), ": ", withCode(text)], cause: cause && `mirror ${name} ${cause}` }));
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

/**
 * Sorts `items` into lists by their `key`. Both keep their order.
 * @template Item
 * @param {Item[]} items
 * @param {(item: Item) => unknown} key
 */
function grouped(items, key) {
  /** @type {Map<unknown, Item[]>} */
  const lists = new Map();
  for (const item of items) {
    const list = lists.get(key(item)) ?? [];
    list.push(item);
    lists.set(key(item), list);
  }
  return [...lists.values()];
}

/**
 * Such as "2 partitions without a leader, 9 partitions with too few replicas in sync".
 * @param {Finding[]} findings
 */
function lacking(findings) {
  const parts = LACKS.map(({ state, words }) => ({ words, length: findings.filter((finding) => finding.state === state).length }));
  return parts.filter(({ length }) => length > 0).map(({ words, length }) => `${count(length, "partition")} ${words}`).join(", ");
}

/**
 * What else follows from the cause of a line: further conditions, and the topics, the worst first.
 * @param {Condition[]} conditions all with that cause
 */
function consequences(conditions) {
  const others = conditions.slice(1).filter(({ findings }) => !findings);
  const findings = conditions.flatMap((condition) => condition.findings ?? []);
  const topics = grouped(LACKS.flatMap(({ state }) => findings.filter((finding) => finding.state === state)), ({ topic }) => topic);
  const length = others.length + topics.length;
  if (length === 0) return null;

  const lines = [
    ...others.map(({ words }) => words),
    ...topics.slice(0, FOLDED_MAX).map((some) => [link(some[0].topic, "topics", some[0].topic, "partitions"), `: ${lacking(some)}`]),
  ].slice(0, FOLDED_MAX);
  const summary = topics.length > 0 ? `${count(topics.length, "topic")}: ${lacking(findings)}` : `And ${number(length)} more`;
  return h("details", { class: "folded" }, h("summary", {}, summary), lines.map((line) => h("div", {}, line)),
    length > lines.length && h("div", { class: "faint" }, `and ${number(length - lines.length)} more`));
}

/** @param {Condition[]} conditions */
function worstLevel(conditions) {
  const levels = /** @type {Level[]} */ (Object.keys(COLOURS));
  return levels.find((level) => conditions.some((condition) => condition.level === level)) ?? "notice";
}

/** @param {Condition[]} conditions all with one cause */
function listItem(conditions) {
  const [{ words, where, cause }] = conditions;
  const level = worstLevel(conditions);
  return h("li", { class: `${COLOURS[level]} ${level}`, key: cause, "data-away": cause?.startsWith("away ") },
    icon(COLOURS[level]), h("span", { class: "words" }, words), h("span", { class: "where" }, where), consequences(conditions));
}

/**
 * The panel with the verdict and a line for each cause, the worst first.
 * @param {Health} report
 * @param {Also} also
 */
export function healthPanel(report, also) {
  const topics = new Set(also("the topics", "topics")?.topics.map((topic) => topic.name));
  const mirrors = also("the mirrors", "mirrors")?.mirrors ?? [];
  /** @type {Condition[]} */
  const conditions = [
    ...tenantConditions(fullestTenants(also("the tenants", "tenants")), report.troubles),
    ...clusterConditions(report),
    ...nodeConditions(report, topics),
    ...partitionConditions(report),
    ...report.unknown.map((why) => ({ level: /** @type {const} */ ("degraded"), words: `Unknown: ${why}.` })),
    ...mirrors.flatMap(mirrorConditions),
  ];
  const all = grouped(conditions, (condition) => condition.cause ?? condition);
  const worstFirst = Object.keys(COLOURS).flatMap((level) => all.filter((same) => worstLevel(same) === level));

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
