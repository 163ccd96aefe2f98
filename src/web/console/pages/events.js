// The history of the cluster, as far as the user may see it.

import { h, heading, keptInAddress, panel } from "./dom.js";
import { Feed } from "./feed.js";
import { time, ZONE } from "./format.js";
import { withUser } from "./links.js";
import { Part } from "./live.js";
import { table } from "./table.js";
import { integer, moment } from "./typed.js";

const HOURS = [["1", "Last hour"], ["12", "Last 12 hours"], ["24", "Last day"], ["168", "Last week"], ["all", "All"], ["range", "From … to …"]];

/** @type {Column<ClusterEvent & { place: number }>[]} */
const COLUMNS = [
  // Events of one millisecond keep their order.
  { title: `Time (${ZONE})`, value: (event) => event.place, show: (event) => time(event.time).slice(0, 19) },
  { title: "Kind", value: (event) => event.kind, show: (event) => h("span", { class: "tag plain" }, event.kind) },
  { title: "Event", value: (event) => event.text, show: (event) => h("span", { class: event.kind === "gap" && "warn" }, withUser(event.text, event.user)) },
];

/** @param {Texts} typed */
function question({ hours, from, until, topic, group, broker, user }) {
  const times = hours === "range"
    ? { since: from ? moment(from) : 0, until: until ? moment(until) : null }
    : { since: hours === "all" ? 0 : Date.now() - Number(hours) * 3_600_000 };
  return { ...times, topic: topic.trim() || null, group: group || null, user: user.trim() || null, broker: broker ? integer(broker) : null };
}

/** @param {Answer<"events">} answer */
function list({ events, gaps }) {
  const rows = events.map((event, place) => ({ ...event, place }));
  return [
    gaps.map((gap) => h("p", { class: "callout warn" }, `Gap: ${gap}`)),
    table({ label: "events", columns: COLUMNS, rows, key: (event) => event.id, down: true, empty: "There are no such events that you may see." }),
  ];
}

export function show() {
  /** @param {string} title */
  const field = (title, type = "search") =>
    h("input", { type, name: title.toLowerCase(), placeholder: title, "aria-label": title, size: 14 });
  /** @type {Record<string, Control>} */
  const controls = {
    hours: h("select", { "aria-label": "Time", value: "24", onchange: filter }, HOURS.map(([value, title]) => h("option", { value }, title))),
    from: field("From", "datetime-local"), until: field("Until", "datetime-local"),
    topic: field("Topic"), group: field("Group"), broker: field("Broker"), user: field("User"),
  };
  const keep = keptInAddress(controls);
  const result = new Part(list);

  /** @param {Event} [event] */
  function filter(event) {
    event?.preventDefault();
    keep();
    controls.from.hidden = controls.until.hidden = controls.hours.value !== "range";
    const typed = Object.fromEntries(Object.entries(controls).map(([name, control]) => [name, control.value]));
    return result.follow(new Feed(async (read) => read("events", question(typed))));
  }

  const form = h("form", { class: "bar", onsubmit: filter }, Object.values(controls), h("button", { class: "main" }, "Filter"));
  return [heading("Events", { text: "What has happened in the cluster, and who did it." }), panel("", form, filter())];
}
