// All groups, and one of them with its members, offsets and lag.

import { call } from "./api.js";
import { chart } from "./chart.js";
import { action, ask, warning } from "./dialog.js";
import { card, h, heading, link, panel, to } from "./dom.js";
import { count, number } from "./format.js";
import { gapsColumn, gapsNotes } from "./lag.js";
import { endLink, offsetLink, quotaLink } from "./links.js";
import { composed, live } from "./live.js";
import { entry, lagOf, levels } from "./samples.js";
import { table } from "./table.js";
import { integer, moment } from "./typed.js";
import { explanation } from "./why.js";

/** No topic has a space in its name. */
const ALL_TOPICS = "all topics";
/** The most partitions that the preview of a reset lists. */
const LISTED_MAX = 500;
/**
 * The targets of a reset that need a value, and how that is typed.
 * @type {Record<string, (text: string) => Long>}
 */
const TARGETS = { offset: integer, shift: integer, time: moment };

/**
 * A stable group is green only when it is known to keep up. A group without members is fine while no records wait.
 * @param {string} text
 * @param {Long | null} lag
 * @param {Why} [why]
 */
function state(text, lag, why) {
  const isBehind = lag !== null && lag > 0;
  const keepsUp = lag !== null && (!isBehind || why?.causes.length === 0);
  const ofStable = why?.causes.length ? "warn" : keepsUp ? "good" : "faint";
  const kind = { stable: ofStable, empty: isBehind ? "warn" : "faint" }[text.toLowerCase()];
  return h("span", { class: `tag ${kind ?? "warn"}` }, text);
}

/**
 * Whether `vltava why lag` has something to say. It judges commits, which a share group does not make.
 * @param {{ type: string }} group
 * @param {Long | null} lag
 */
function hasCause({ type }, lag) {
  return type !== "share" && lag !== null && lag > 0;
}

/**
 * @param {Answers["groups"]} answer
 * @param {Also} also
 */
function list({ groups }, also) {
  const counters = also("the lags", "counters");
  /** @type {Answers["group-details"] | undefined} */
  let details;
  /** @param {Group[]} shown */
  const onPage = (shown) => (details = also("the members", "group-details", { names: shown.map((one) => one.group).sort() }));
  /** @param {Group} group */
  const lag = (group) => lagOf(counters, group.group);
  /** @param {Group} group */
  const topics = (group) => Object.keys(entry(counters?.groups, group.group) ?? {});
  /** @param {Group} group */
  const stateWithCause = (group) => {
    const why = hasCause(group, lag(group)) && group.state !== "Empty" ? also(null, "group-why", { group: group.group }) : undefined;
    return [state(group.state, lag(group), why), why?.causes[0] && h("div", { class: "warn" }, why.causes[0].cause)];
  };
  /** @type {Column<Group>[]} */
  const columns = [
    { title: "Group", value: (group) => group.group, show: (group) => link(group.group, "groups", group.group) },
    { title: "State", value: (group) => group.state, show: stateWithCause },
    { title: "Members", show: (group) => number(entry(details?.rows, group.group)?.members), number: true },
    { title: "Topics", value: (group) => topics(group).join(", "), show: (group) => topicLinks(topics(group)) },
    { title: "Protocol", value: (group) => group.type },
    { title: "Coordinator", value: (group) => group.coordinator, number: true },
    { title: "Lag", value: lag, show: (group) => number(lag(group)), number: true },
    gapsColumn((group) => Object.values(entry(counters?.gaps, group.group) ?? {})),
  ];
  return table({ label: "groups", columns, rows: groups, onPage, empty: "There are no groups that you may see." });
}

/** @param {string[]} names */
function topicLinks(names) {
  const first = names.slice(0, 3).flatMap((name, at) => [at > 0 && ", ", link(name, "topics", name)]);
  return [...first, names.length > 3 && ` and ${number(names.length - 3)} more`];
}

/** @param {ResetPlan} answer */
function planned({ offsets, skipped }) {
  const rows = offsets.slice(0, LISTED_MAX).map((row) => h("tr", {}, h("td", {}, `${row.topic}-${row.partition}`),
    h("td", { class: "number" }, offsetLink(row, row.old)), h("td", { class: "number" }, offsetLink(row, row.new))));
  const titles = ["Partition", "Old offset", "New offset"].map((title) => h("th", { scope: "col" }, title));
  return [
    h("div", { class: "scroll" }, h("table", {}, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, rows))),
    offsets.length > LISTED_MAX && h("p", {}, `And ${count(offsets.length - LISTED_MAX, "more partition")}.`),
    skipped > 0 && warning(`The group skips up to ${count(Number(skipped), "record")}.`),
  ];
}

/**
 * @param {string} group
 * @param {string[]} topics
 */
function reset(group, topics) {
  const fields = [
    { name: "topic", label: "Topic", options: [ALL_TOPICS, ...topics] },
    { name: "partition", label: "Partition", type: "number", min: 0, placeholder: "all" },
    { name: "to", label: "To", options: ["earliest", "latest", "offset", "shift", "time"] },
    { name: "at", label: "Offset, number of records, or time", placeholder: "42, −10 or 2026-01-31T12:00",
      hint: "Needed for offset, shift and time. A time is in this browser's zone" },
  ];
  /** @param {Texts} values */
  async function preview({ topic, partition, to, at }) {
    if (at.trim() && !TARGETS[to]) throw new Error(`"${at}" has no meaning for ${to}. Choose offset, shift or time, or empty the field.`);
    const value = TARGETS[to]?.(at) ?? 0;
    if (to === "offset" && value < 0) throw new Error("An offset cannot be negative. Choose shift to go back.");
    const chosen = { topic: topic === ALL_TOPICS ? null : topic, partition: partition === "" ? null : Number(partition) };
    const answer = await call("group-reset", { group, ...chosen, to, at: value });
    return { shown: planned(answer), plan: answer.plan };
  }
  return ask({
    title: "Reset offsets", text: "The group must not have members meanwhile.", fields, submit: "Reset", preview,
    run: (_, change, { plan }) => change("group-commit", { plan }), done: "The offsets are committed.",
  });
}

/** @param {string} group */
async function remove(group) {
  const isDone = await ask({
    title: "Delete the group", text: `${group} and its offsets are deleted.`, submit: "Delete", danger: true,
    run: (_, change) => change("group-delete", { group }), done: `${group} is deleted.`,
  });
  if (isDone) location.hash = to("groups");
}

/**
 * @param {Answers["group"]} group
 * @param {Also} also
 */
function describe(group, also) {
  const name = group.group;
  const lag = group.offsets.reduce((sum, row) => sum + BigInt(row.lag ?? 0), 0n);
  const why = hasCause(group, lag) ? also("the cause of the lag", "group-why", { group: name }) : undefined;
  const isPartial = group.offsets.some((row) => row.lag === null);
  const topics = [...new Set(group.offsets.map((row) => row.topic))];
  const clients = new Map(group.members.map((member) => [member.id, member.client]));
  /** @param {GroupOffset} row */
  const clientOf = (row) => clients.get(/** @type {string} */ (row.member)) ?? "";
  /** @param {Member} member */
  const partitions = (member) => Object.entries(member.partitions).map(([topic, some]) => `${topic}: ${some.join(", ")}`).join("; ");
  /** @type {Column<Member>[]} */
  const members = [
    { title: "Member", value: (member) => member.id },
    { title: "Client", value: (member) => member.client, show: ({ client }) => quotaLink(client, { clientId: client }) },
    { title: "Host", value: (member) => member.host },
    { title: "Partitions", value: partitions },
  ];
  /** @type {Column<GroupOffset>[]} */
  const offsets = [
    { title: "Topic", value: (row) => row.topic, show: (row) => link(row.topic, "topics", row.topic) },
    { title: "Partition", value: (row) => row.partition, number: true },
    { title: group.type === "share" ? "Start offset" : "Committed", value: (row) => row.committed, number: true, show: (row) => (row.committed === null ? "none" : offsetLink(row, row.committed)) },
    { title: "Next offset", value: (row) => row.end, number: true, show: (row) => endLink(row, row.end) },
    { title: "Lag", value: (row) => row.lag, number: true, show: (row) => number(row.lag) },
    { title: "Deleted unread", value: (row) => row.deleted, number: true,
      show: (row) => h("span", { class: (row.deleted ?? 0) > 0 && "bad" }, number(row.deleted)) },
    { title: "Client", value: clientOf, show: (row) => quotaLink(clientOf(row), { clientId: clientOf(row) }) },
  ];
  return [
    h("div", { class: "bar" }, action("Reset offsets", () => reset(name, topics)), action("Delete", () => remove(name), { class: "danger" }),
      h("a", { class: "right", href: `${to("events")}?${new URLSearchParams({ group: name })}` }, "Events of this group")),
    h("div", { class: "cards" }, card(state(group.state, isPartial && lag === 0n ? null : lag, why), "state"), card(number(lag), isPartial ? "lag at least" : "lag"),
      card(number(group.members.length), group.members.length === 1 ? "member" : "members"), card(group.coordinator, "coordinator"), card(group.assignor || "–", "assignor")),
    why && explanation(why),
    panel("Offsets", gapsNotes(group.offsets),
      table({ label: `offsets of ${name}`, columns: offsets, rows: group.offsets, key: (row) => `${row.topic}-${row.partition}`,
        empty: "The group has no offsets." })),
    panel("Members", table({ label: `members of ${name}`, columns: members, rows: group.members, empty: "The group has no members." })),
  ];
}

/** @param {string[]} path */
export function show([name]) {
  if (!name) return [heading("Groups", { text: "Who consumes, how far behind they are, and why." }), panel("", live("groups", {}, list))];
  return [
    heading(name, { above: link("Groups", "groups") }),
    live("group", { group: name }, describe),
    composed((also) => chart({ title: "Lag", unit: " records", lines: [{ points: levels(`lag:${name}`, also) }], firstColour: 2 })),
  ];
}
