// The history of the cluster, as far as the user may see it.

import { call } from "./api.js";
import { every, h, heading, keptInAddress, later, panel, withCode } from "./dom.js";
import { time, ZONE } from "./format.js";
import { table } from "./table.js";
import { integer, moment } from "./typed.js";

const HOURS = [["1", "Last hour"], ["12", "Last 12 hours"], ["24", "Last day"], ["168", "Last week"], ["all", "All"], ["range", "From … to …"]];

/** @type {Column<ClusterEvent & { place: number }>[]} */
const COLUMNS = [
  // Events of one millisecond keep their order.
  { title: `Time (${ZONE})`, value: (event) => event.place, show: (event) => time(event.time).slice(0, 19) },
  { title: "Kind", value: (event) => event.kind, show: (event) => h("span", { class: "tag plain" }, event.kind) },
  { title: "Event", value: (event) => event.text, show: (event) => h("span", { class: event.kind === "gap" && "warn" }, withCode(event.text)) },
];

/** @param {Record<string, Control>} controls */
function question({ hours, from, until, topic, group, broker, user }) {
  const times = hours.value === "range"
    ? { since: from.value ? moment(from.value) : 0, until: until.value ? moment(until.value) : null }
    : { since: hours.value === "all" ? 0 : Date.now() - Number(hours.value) * 3_600_000 };
  const names = { topic: topic.value.trim() || null, group: group.value || null, user: user.value.trim() || null };
  return { ...times, ...names, broker: broker.value ? integer(broker.value) : null };
}

/** @param {Record<string, Control>} controls */
async function list(controls) {
  controls.from.hidden = controls.until.hidden = controls.hours.value !== "range";
  const { events, gaps } = await call("events", question(controls));
  const rows = events.map((event, place) => ({ ...event, place }));
  return [
    ...gaps.map((gap) => h("p", { class: "callout warn" }, `Gap: ${gap}`)),
    table({ label: "events", columns: COLUMNS, rows, down: true, empty: "There are no such events that you may see." }),
  ];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} _path
 * @param {AbortSignal} signal
 */
export async function show(main, _path, signal) {
  /** @param {string} title */
  const field = (title, type = "search") =>
    h("input", { type, name: title.toLowerCase(), placeholder: title, "aria-label": title, size: 14 });
  const controls = {
    hours: h("select", { "aria-label": "Time", value: "24", onchange: filter }, HOURS.map(([value, title]) => h("option", { value }, title))),
    from: field("From", "datetime-local"), until: field("Until", "datetime-local"),
    topic: field("Topic"), group: field("Group"), broker: field("Broker"), user: field("User"),
  };
  const keep = keptInAddress(controls, signal);
  let place = later(() => list(controls));

  /** @param {Event} event */
  function filter(event) {
    event.preventDefault();
    keep();
    // A late answer for the earlier filter goes into an element that is no longer shown.
    const earlier = place;
    place = later(() => list(controls));
    earlier.replaceWith(place);
  }

  const form = h("form", { class: "bar", onsubmit: filter }, Object.values(controls), h("button", { class: "main" }, "Filter"));
  every(10_000, signal, () => place.refresh());
  main.append(heading("Events", { text: "What has happened in the cluster, and who did it." }), panel("", form, place));
  return place.ready;
}
