// Each topic's size, last write, last read and groups, to find the topics that nobody uses.

import { call } from "./api.js";
import { h, heading, link, panel, redraw } from "./dom.js";
import { bytes, count, duration, time } from "./format.js";
import { live } from "./live.js";
import { table } from "./table.js";

const DAY_MS = 86_400_000;
/** The choices of the filter, in days. */
const DAYS = [1, 7, 30, 90];
/** The most groups or producers that are named in one place. */
const NAMED_MAX = 5;
const ABOUT = "Consumers, mirrors and tables are readers, even while they wait. Followers, checks, the console and the tools are not.";

let unusedDays = 0;

/**
 * A time to the minute, since the brokers note uses only every few seconds.
 * @param {Long} ms
 */
const minute = (ms) => time(ms).slice(0, "2026-01-31 12:00".length);

/**
 * Joins the first few `items` with commas, and counts the others.
 * @param {Child[]} items
 */
function some(items) {
  const more = items.length - NAMED_MAX;
  return [items.slice(0, NAMED_MAX).map((item, at) => [at > 0 && ", ", item]), more > 0 && ` and ${more} more`];
}

/**
 * The groups of a topic, those with members first.
 * @param {TopicUse} topic
 * @param {(name: string) => Child} show
 */
function groupNames({ groups }, show) {
  const sorted = [...groups].sort((a, b) => b.members - a.members);
  return some(sorted.map(({ name, members }) => [
    name === null ? "a group that you may not see" : show(name),
    h("span", { class: "faint" }, ` (${members > 0 ? count(members, "member") : "idle"})`),
  ]));
}

/**
 * The cell for something that was not found. It says "none" only if all brokers have answered.
 * @param {TopicUse} topic
 */
const none = (topic) => h("span", { class: "faint" }, topic.knownSince === null ? "unknown" : "none");

/** @param {Answers["topic-usage"]} answer */
function list({ now, topics }) {
  /** @param {TopicUse} topic */
  const unusedMs = (topic) => (topic.unusedSince === null ? -1 : Math.max(0, Number(now) - Number(topic.unusedSince)));
  /** @param {TopicUse} topic */
  function unused(topic) {
    if (topic.unusedSince !== null) return duration(unusedMs(topic));
    return topic.groups.some((group) => group.members > 0) ? "in use" : none(topic);
  }
  /**
   * @param {string} title
   * @param {"lastWrite" | "lastRead" | "knownSince"} field
   * @returns {Column<TopicUse>}
   */
  const moment = (title, field) => ({
    title, number: true, value: (topic) => topic[field] ?? 0,
    show: (topic) => (topic[field] === null ? none(topic) : minute(topic[field])),
  });
  /** @type {Column<TopicUse>[]} */
  const columns = [
    { title: "Topic", value: (topic) => topic.name, show: (topic) => link(topic.name, "topics", topic.name) },
    { title: "Unused for", value: unusedMs, show: unused, number: true },
    { title: "Size", value: (topic) => topic.bytes ?? -1, show: (topic) => bytes(topic.bytes), number: true },
    moment("Last write", "lastWrite"),
    moment("Last read", "lastRead"),
    moment("Known since", "knownSince"),
    { title: "Groups", value: (topic) => topic.groups.map((group) => group.name).join(),
      show: (topic) => (topic.groups.length > 0 ? groupNames(topic, (name) => link(name, "groups", name)) : none(topic)) },
  ];

  /** @param {Event & { target: HTMLSelectElement }} event */
  function onchange(event) {
    unusedDays = Number(event.target.value);
    redraw(event);
  }
  const filter = h("select", { "aria-label": "Unused for", value: String(unusedDays), onchange },
    h("option", { value: "0" }, "All topics"),
    DAYS.map((days) => h("option", { value: String(days) }, `Unused for ${count(days, "day")}`)));
  const rows = topics.filter((topic) => unusedDays === 0 || unusedMs(topic) >= unusedDays * DAY_MS);
  const empty = unusedDays > 0 ? "No topic is known to be unused for that long." : "There are no topics that you may see.";
  return table({ label: "use of topics", columns, rows, sort: 1, down: true, tools: [filter], empty });
}

/**
 * What a deletion must say first: the topic's connected producers, its groups and its last uses, or that they are unknown.
 * @param {string} name
 * @returns {Promise<Child>}
 */
export async function usersOf(name) {
  /**
   * @param {string} kind
   * @param {Child[]} text
   */
  const callout = (kind, ...text) => h("p", { class: `callout ${kind}` }, text);
  let answers;
  try {
    answers = await Promise.all([call("topic-usage", { topic: name }), call("clients", { topic: name })]);
  } catch (/** @type {any} */ error) {
    return callout("warn", `It is unknown who uses this topic. ${error.message}`);
  }
  const [{ topics: [topic], missing }, { clients }] = answers;

  const producers = clients.filter((client) => client.lastWrite !== null && client.connections > 0)
    .map(({ user, clientId, address }) => (user ? `${clientId} (${user} at ${address})` : "others"));
  const hasMembers = topic.groups.some((group) => group.members > 0);
  /** @param {Long | null} ms */
  const last = (ms) => {
    if (ms !== null) return minute(ms);
    return topic.knownSince === null ? "unknown" : `none since ${minute(topic.knownSince)}`;
  };
  const isAlone = producers.length === 0 && topic.groups.length === 0 && topic.knownSince !== null;
  return [
    producers.length > 0 && callout("bad", "Connected producers: ", some([...new Set(producers)])),
    topic.groups.length > 0 && callout(hasMembers ? "bad" : "warn", "Groups: ", groupNames(topic, (group) => group)),
    missing.map((sentence) => callout("warn", sentence)),
    h("p", { class: "faint" }, isAlone && "It has no group and no connected producer. ",
      `Last write: ${last(topic.lastWrite)}. Last read: ${last(topic.lastRead)}.`),
  ];
}

export function show() {
  return [heading("Topic usage", { text: ABOUT }), panel("", live("topic-usage", {}, list))];
}
