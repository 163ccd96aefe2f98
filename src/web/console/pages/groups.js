// All groups, and one of them with its members, offsets and lag.

import { call } from "./api.js";
import { chart } from "./chart.js";
import { details, keepFresh } from "./details.js";
import { ask } from "./dialog.js";
import { every, h, heading, later, link, note, panel, to } from "./dom.js";
import { number } from "./format.js";
import { stringify } from "./json.js";
import { gapsColumn, gapsNotes } from "./lag.js";
import * as samples from "./samples.js";
import { table } from "./table.js";
import { integer, moment } from "./typed.js";
import { causes, explanation } from "./why.js";

/** No topic has a space in its name. */
const ALL_TOPICS = "all topics";

/**
 * A group without members is healthy as long as no records wait for it.
 * @param {string} text
 * @param {Maybe<Long>} lag
 * @param {string} [cause] what holds the group up
 */
function state(text, lag, cause) {
  const kind = { stable: cause ? "warn" : "good", empty: /** @type {Long} */ (lag) > 0 ? "warn" : "faint" }[text.toLowerCase()];
  return h("span", { class: `tag ${kind ?? "warn"}` }, text);
}

/** @param {AbortSignal} signal */
async function list(signal) {
  let { groups } = await call("groups");
  const more = details("group-details", () => shown.update(groups));
  /** @param {Group} group */
  const lag = (group) => samples.latest(`lag:${group.group}`);
  const causeOf = causes(signal, () => shown.update(groups));
  /** @param {Group} group */
  const stateWithCause = (group) => {
    const cause = Number(lag(group)) > 0 && group.state !== "Empty" ? causeOf(group.group) : undefined;
    return [state(group.state, lag(group), cause), cause && h("div", { class: "warn" }, cause)];
  };
  /** @type {Column<Group>[]} */
  const columns = [
    { title: "Group", value: (group) => group.group, show: (group) => link(group.group, "groups", group.group) },
    { title: "State", value: (group) => group.state, show: stateWithCause },
    { title: "Members", show: (group) => number(more.of(group.group)?.members), number: true },
    { title: "Topics", value: (group) => samples.topicsOf(group.group).join(", "), show: (group) => topicLinks(samples.topicsOf(group.group)) },
    { title: "Protocol", value: (group) => group.type },
    { title: "Coordinator", value: (group) => group.coordinator, number: true },
    { title: "Lag", value: lag, show: (group) => number(lag(group)), number: true },
    gapsColumn((group) => samples.gapsOf(group.group)),
  ];
  const shown = table({ label: "groups", columns, rows: groups, empty: "There are no groups that you may see." });
  samples.watch(signal, () => shown.update(groups));
  const notice = keepFresh(signal, async () => {
    ({ groups } = await call("groups"));
    more.expire();
    shown.update(groups);
  });
  return [notice, shown];
}

/** @param {string[]} names */
function topicLinks(names) {
  const first = names.slice(0, 3).flatMap((name, at) => [at > 0 && ", ", link(name, "topics", name)]);
  return [...first, names.length > 3 && ` and ${number(names.length - 3)} more`];
}

/** @param {ResetPlan} answer */
function plan({ offsets }) {
  const rows = offsets.map((row) => h("tr", {}, h("td", {}, `${row.topic}-${row.partition}`),
    h("td", { class: "number" }, number(row.old)), h("td", { class: "number" }, number(row.new))));
  const titles = ["Partition", "Old offset", "New offset"].map((title) => h("th", { scope: "col" }, title));
  return h("div", { class: "scroll" }, h("table", {}, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, rows)));
}

/**
 * Asks twice: the first answer shows the new offsets, the second commits them.
 * @param {string} group
 * @param {string[]} topics
 */
async function reset(group, topics) {
  const fields = [
    { name: "topic", label: "Topic", options: [ALL_TOPICS, ...topics] },
    { name: "partition", label: "Partition", type: "number", min: 0, placeholder: "all" },
    { name: "to", label: "To", options: ["earliest", "latest", "offset", "shift", "time"] },
    { name: "at", label: "Offset, number of records, or time", placeholder: "42, −10 or 2026-01-31T12:00",
      hint: "Needed for offset, shift and time. A time is in this browser's zone" },
  ];
  let shown = "";
  /** @param {Texts} values */
  const run = async ({ topic, partition, to, at }) => {
    const value = /** @type {Record<string, (text: string) => Long>} */ (
      { offset: integer, shift: integer, time: moment })[to]?.(at) ?? 0;
    if (to === "offset" && value < 0) throw new Error("An offset cannot be negative. Choose shift to go back.");
    const asked = { group, topic: topic === ALL_TOPICS ? null : topic, partition: partition === "" ? null : Number(partition), to, at: value };
    const text = stringify(asked);
    const apply = text === shown;
    const answer = await call("group-reset", { ...asked, apply });
    shown = text;
    return apply ? null : h("div", {}, plan(answer), h("p", {}, "Press the button again to commit these offsets."));
  };
  const text = "The group must not have members meanwhile.";
  if (await ask({ title: "Reset offsets", text, fields, submit: "Reset", run })) note("The offsets are committed.");
}

/** @param {string} group */
async function remove(group) {
  const text = `${group} and its offsets are deleted.`;
  if (!await ask({ title: "Delete the group", text, submit: "Delete", danger: true, run: () => call("group-delete", { group }) })) return;
  note(`${group} is deleted.`);
  location.hash = to("groups");
}

/** @param {string} name */
async function describe(name) {
  const group = await call("group", { group: name });
  const lag = group.offsets.reduce((sum, row) => sum + BigInt(row.lag ?? 0), 0n);
  const why = lag > 0 ? await call("group-why", { group: name }).catch((/** @type {Error} */ error) => error) : null;
  const cause = why instanceof Error ? undefined : why?.causes[0]?.cause;
  const isPartial = group.offsets.some((row) => row.lag === null);
  const topics = [...new Set(group.offsets.map((row) => row.topic))];
  const clients = new Map(group.members.map((member) => [member.id, member.client]));
  /** @param {Member} member */
  const partitions = (member) => Object.entries(member.partitions).map(([topic, some]) => `${topic}: ${some.join(", ")}`).join("; ");
  /** @type {Column<Member>[]} */
  const members = [
    { title: "Member", value: (member) => member.id },
    { title: "Client", value: (member) => member.client },
    { title: "Host", value: (member) => member.host },
    { title: "Partitions", value: partitions },
  ];
  /** @type {Column<GroupOffset>[]} */
  const offsets = [
    { title: "Topic", value: (row) => row.topic, show: (row) => link(row.topic, "topics", row.topic) },
    { title: "Partition", value: (row) => row.partition, number: true },
    { title: "Committed", value: (row) => row.committed, number: true, show: (row) => (row.committed === null ? "none" : number(row.committed)) },
    { title: "Next offset", value: (row) => row.end, number: true, show: (row) => number(row.end) },
    { title: "Lag", value: (row) => row.lag, number: true, show: (row) => number(row.lag) },
    { title: "Deleted unread", value: (row) => row.deleted, number: true,
      show: (row) => h("span", { class: (row.deleted ?? 0) > 0 && "bad" }, number(row.deleted)) },
    { title: "Client", value: (row) => clients.get(/** @type {string} */ (row.member)) ?? "" },
  ];
  /**
   * @param {Child} value
   * @param {string} title
   */
  const card = (value, title) => h("div", { class: "card" }, h("strong", {}, value), h("span", {}, title));
  return [
    h("div", { class: "bar" }, h("button", { onclick: () => reset(name, topics) }, "Reset offsets"),
      h("button", { class: "danger", onclick: () => remove(name) }, "Delete"),
      h("a", { class: "right", href: `${to("events")}?${new URLSearchParams({ group: name })}` }, "Events of this group")),
    h("div", { class: "cards" }, card(state(group.state, lag, cause), "state"), card(number(lag), isPartial ? "lag at least" : "lag"),
      card(number(group.members.length), group.members.length === 1 ? "member" : "members"), card(group.coordinator, "coordinator"), card(group.assignor || "–", "assignor")),
    why && explanation(why),
    panel("Offsets", gapsNotes(group.offsets),
      table({ label: `offsets of ${name}`, columns: offsets, rows: group.offsets, empty: "The group has no offsets." })),
    panel("Members", table({ label: `members of ${name}`, columns: members, rows: group.members, empty: "The group has no members." })),
  ];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export async function show(main, [name], signal) {
  if (!name) {
    const place = later(() => list(signal));
    main.append(heading("Groups", { text: "Who consumes, how far behind they are, and why." }), h("section", { class: "panel" }, place));
    return place.ready;
  }
  const [place, plot] = [later(() => describe(name)), h("div")];
  main.append(heading(name, { above: link("Groups", "groups") }), place, plot);
  samples.watch(signal, () => plot.replaceChildren(
    chart({ title: "Lag", unit: " records", lines: [{ points: samples.levels(`lag:${name}`) }], firstColour: 2, room: plot.clientWidth })), `lag:${name}`);
  every(10_000, signal, place.refresh);
  return place.ready;
}
