// The records of a topic: search, read on in both directions, watch new ones, send one.

import { call } from "./api.js";
import { every, fault, h, keptInAddress, note } from "./dom.js";
import { ascending, count, ZONE } from "./format.js";
import { exportAll, rows } from "./record.js";
import { send } from "./send.js";
import { integer, moment } from "./typed.js";

const FROM = [["newest", "Newest"], ["oldest", "Oldest"], ["offset", "Offset"], ["time", "Time"]];
const WITHIN = [["any", "anywhere"], ["key", "in the key"], ["value", "in the value"], ["headers", "in headers"]];
const AS = [["auto", "Automatic"], ["text", "Text"], ["json", "JSON"], ["hex", "Hexadecimal"]];
/** So many records stay on a page that shows new ones. */
const LIVE_MAX = 500;
/** So many partitions are read again each second for their undecided records. */
const DECIDED_AT_ONCE = 4;

/**
 * @param {string} label
 * @param {(string | number)[][]} options
 * @param {Action} [onchange]
 */
function choice(label, options, onchange) {
  /** @param {(string | number)[]} option */
  const option = ([value, title]) => h("option", { value }, title);
  return h("select", { "aria-label": label, onchange }, options.map(option));
}

/**
 * @param {Message} a
 * @param {Message} b
 */
function byTime(a, b) {
  return ascending(a.timestamp, b.timestamp) || a.partition - b.partition || ascending(a.offset, b.offset);
}

/**
 * Finds where a list of several partitions stops being complete. Each partition gives the same number of records, so
 * those of a busy one cover a shorter time. Returns the index of the first record that may have unlisted records
 * before it, or the list's length.
 * @param {Message[]} records in the order of the list
 * @param {number[]} unfinished the partitions that have further records in the list's direction
 */
function completeLength(records, unfinished) {
  const lastIndexes = new Map(records.map((record, index) => [record.partition, index]));
  return Math.min(records.length, ...unfinished.map((partition) => (lastIndexes.get(partition) ?? records.length) + 1));
}

/**
 * Reads the oldest records again whose transactions were undecided. Returns whether one of them is decided now.
 * @param {string} topic
 * @param {Message[]} records
 */
async function decide(topic, records) {
  const undecided = records.filter((record) => record.transaction === "undecided").sort((a, b) => ascending(b.offset, a.offset));
  const edges = new Map(undecided.map((record) => [record.partition, record.offset]));
  const reading = [...edges].slice(-DECIDED_AT_ONCE).map(([partition, at]) => call("messages", { topic, partition, from: "offset", at }));
  const decided = (await Promise.all(reading)).flatMap((answer) => answer.records).filter((one) => one.transaction !== "undecided");
  const states = new Map(decided.map((one) => [`${one.partition}:${one.offset}`, one.transaction]));
  for (const record of undecided) record.transaction = states.get(`${record.partition}:${record.offset}`) ?? "undecided";
  return undecided.some((record) => record.transaction !== "undecided");
}

/**
 * @param {string} topic
 * @param {AbortSignal} signal
 */
export async function messages(topic, signal) {
  const { partitions } = await call("topic", { topic });
  const numbers = partitions.map((one) => one.partition);
  const partition = choice("Partition", [["", "All partitions"], ...numbers.map((one) => [one, `Partition ${one}`])], begin);
  const from = choice("Begin at", FROM, chooseStart);
  const offset = h("input", { inputmode: "numeric", value: 0, "aria-label": "Offset", hidden: true, onchange: begin });
  const time = h("input", { type: "datetime-local", step: 1, "aria-label": "Time", hidden: true, onchange: begin });
  const find = h("input", { type: "search", placeholder: "Text", "aria-label": "Text to find", "data-search": true });
  const field = h("input", { type: "search", name: "field", placeholder: "Field, such as to.city", "aria-label": "Field",
    title: "The field of the value, or of the key, that must be equal to the text. * stands for any text." });
  const letters = choice("Case of the field", [["exact", "Field in this case"], ["ignored", "Field in any case"]]);
  const within = choice("Where to look", WITHIN);
  const as = choice("Show as", AS, () => show(records));
  /** @type {HTMLInputElement} */
  const live = h("input", { type: "checkbox", onchange: () => live.checked && begin() });
  const body = h("tbody");
  const state = h("span", { class: "faint", role: "status" });
  const older = h("button", { onclick: () => read("before") }, "Older");
  const newer = h("button", { onclick: () => read("after") }, "Newer");
  const keep = keptInAddress({ partition, from, offset, time, find, field, letters, within }, signal);
  /** @type {[Message[], Edges, boolean, boolean]} */
  let [records, edges, isBusy, isOutdated] = [[], {}, false, false];

  function showStart() {
    offset.hidden = from.value !== "offset";
    time.hidden = from.value !== "time";
  }

  function chooseStart() {
    showStart();
    if (from.value !== "time" || time.value) begin();
  }

  /** The partitions that have records beyond the end of the list. */
  function unfinishedPartitions() {
    /** @param {Partition} one */
    const hasOlder = ({ partition, begin }) => begin !== null && (edges.before?.[partition] ?? begin) > begin;
    /** @param {Partition} one */
    const hasNewer = ({ partition, end }) => end !== null && (edges.after?.[partition] ?? end) < end;
    return partitions.filter(from.value === "newest" ? hasOlder : hasNewer).map((one) => one.partition);
  }

  /**
   * Newest first, except where the reader has chosen a beginning.
   * @param {Message[]} found
   */
  function show(found) {
    const sign = from.value === "newest" ? -1 : 1;
    records = found.sort((a, b) => sign * byTime(a, b));
    const listed = records.map((record) => rows({ topic, as: as.value, sent }, record));

    const complete = live.checked ? records.length : completeLength(records, unfinishedPartitions());
    if (complete < records.length) {
      const text = `From here on, records of busier partitions are left out. "${sign < 0 ? "Older" : "Newer"}" shows them.`;
      listed.splice(complete, 0, [h("tr", { class: "gap" }, h("td", { colspan: 5 }, text))]);
    }
    body.replaceChildren(...listed.flat());
    if (records.length === 0) body.append(h("tr", {}, h("td", { colspan: 5, class: "faint" }, "No records here.")));
  }

  /**
   * @param {string} start
   * @param {boolean} isLive
   * @returns {Promise<void>}
   */
  async function read(start, isLive = false) {
    if (isBusy) return;
    isBusy = true;
    if (!isLive) state.textContent = "Reading …";
    try {
      const at = start === "time" ? moment(time.value) : start === "offset" ? integer(offset.value) : 0;
      const only = partition.value === "" ? null : Number(partition.value);
      const known = start === "before" ? edges.before : edges.after;
      const answer = await call("messages", { topic, partition: only, from: start, at, edges: known ?? {}, find: find.value,
        field: field.value, ignoreCase: letters.value === "ignored", within: within.value });
      edges = answer;
      const hasChanged = isLive && await decide(topic, records);
      if (isLive && (hasChanged || answer.records.length > 0)) show([...records, ...answer.records].sort(byTime).slice(-LIVE_MAX));
      if (!isLive) show(answer.records);
      const rest = answer.over ? "" : find.value || field.value ? ", and more to search" : ", and more";
      state.textContent = isLive ? "Shows new records as they come." : count(records.length, "record") + rest;
      if (answer.skipped) state.append(h("span", { class: "warn" }, ` · Some records were not searched: ${answer.skipped}`));
    } catch (/** @type {any} */ error) {
      live.checked = false;
      state.replaceChildren(fault(error));
    }
    isBusy = false;
    // The reader has changed the search meanwhile.
    if (isOutdated) await begin();
  }

  /** @param {Event} [event] */
  function begin(event) {
    event?.preventDefault?.();
    keep();
    isOutdated = isBusy;
    return read(from.value);
  }

  /** @param {Promise<boolean>} sending */
  async function sent(sending) {
    if (await sending.catch((error) => note(error.message)) && !live.checked) await begin();
  }

  const form = h("form", { class: "bar", onsubmit: begin }, partition, from, offset, time, find, field, letters, within,
    h("button", { class: "main" }, "Search"), h("label", {}, live, "Live"), h("label", {}, "Show as", as),
    h("button", { type: "button", class: "right", onclick: () => sent(send(topic, numbers, records)) }, "Send a record"));
  every(1000, signal, () => live.checked && read("after", true));
  showStart();
  await begin();
  /** @type {[string, boolean?][]} */
  const titles = [["Partition", true], ["Offset", true], [`Time (${ZONE})`, true], ["Key"], ["Value"]];
  const head = titles.map(([title, isNumber]) => h("th", { scope: "col", class: isNumber && "number" }, title));
  return [form,
    h("div", { class: "scroll" }, h("table", { class: "records", "aria-label": "records" }, h("thead", {}, h("tr", {}, head)), body)),
    h("div", { class: "bar" }, older, newer, state,
      h("button", { class: "right", onclick: () => exportAll(topic, records).catch((error) => note(error.message)) }, "Export this list"))];
}
