// The records of a topic: search, read on in both directions, watch new ones, send one, replay some.

import { choice, ConditionForm, inWords } from "./conditions.js";
import { action } from "./dialog.js";
import { h, keptInAddress, note } from "./dom.js";
import { Feed } from "./feed.js";
import { ascending, count, time as timeText, ZONE } from "./format.js";
import { built, Part } from "./live.js";
import { exportAll, placeOf, rows } from "./record.js";
import { replayPanel } from "./replay.js";
import { send } from "./send.js";
import { integer, moment } from "./typed.js";

const FROM = [["newest", "Newest"], ["oldest", "Oldest"], ["offset", "Offset"], ["time", "Time"]];
const AS = [["auto", "Automatic"], ["text", "Text"], ["json", "JSON"], ["hex", "Hexadecimal"]];
/** So many records stay on a page that shows new ones. */
const LIVE_MAX = 500;
const LIVE_PAUSE_MS = 1000;
/** So many partitions are read again each second for their undecided records. */
const DECIDED_AT_ONCE = 4;
/** @type {[title: string, isNumber?: boolean][]} */
const TITLES = [["Partition", true], ["Offset", true], [`Time (${ZONE})`, true], ["Key"], ["Value"]];

/**
 * The answer to a search, with the direction in which it has read, and the order in which it is listed.
 * @typedef {Answer<"messages"> & { isBackward: boolean, isNewestFirst: boolean, isLive?: boolean }} Found
 */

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
 * @param {Message[]} records in the order in which they were read
 * @param {number[]} unfinished the partitions that have further records in that direction
 */
function completeLength(records, unfinished) {
  const lastIndexes = new Map(records.map((record, index) => [record.partition, index]));
  return Math.min(records.length, ...unfinished.map((partition) => (lastIndexes.get(partition) ?? records.length) + 1));
}

/**
 * Reads the oldest records again whose transactions were undecided.
 * @param {Read} read
 * @param {string} topic
 * @param {Message[]} records
 */
async function decide(read, topic, records) {
  const undecided = records.filter((record) => record.transaction === "undecided").sort((a, b) => ascending(b.offset, a.offset));
  const edges = new Map(undecided.map((record) => [record.partition, record.offset]));
  const reading = [...edges].slice(-DECIDED_AT_ONCE).map(([partition, at]) => read("messages", { topic, conditions: { partitions: [partition] }, from: "offset", at }));
  const decided = (await Promise.all(reading)).flatMap((answer) => answer.records).filter((one) => one.transaction !== "undecided");
  const states = new Map(decided.map((one) => [`${one.partition}:${one.offset}`, one.transaction]));
  for (const record of undecided) record.transaction = states.get(`${record.partition}:${record.offset}`) ?? "undecided";
}

/**
 * A feed with the newest records that match `query`. If they come faster than a page can list them, it leaves out the
 * older ones, and says so. The records that the reader has opened stay.
 * @param {RecordList} list
 * @param {() => object} query
 * @returns {Feed<Found>}
 */
function newest({ topic, opened }, query) {
  /** @type {Message[]} */
  let records = [];
  /** @type {Edges["after"]} */
  let edges;
  let hasGaps = false;
  return new Feed(async (read) => {
    await decide(read, topic, records);
    const answer = await read("messages", { ...query(), from: "live", edges: edges ?? {} });
    hasGaps ||= edges !== undefined && !answer.over;
    // A partition that is missing now goes on later where it has stopped.
    edges = { ...edges, ...answer.after };
    const all = [...records, ...answer.records].sort(byTime);
    records = all.filter((record, index) => index >= all.length - LIVE_MAX || opened.has(placeOf(record)));

    const gaps = hasGaps ? ["Records have come faster than they can be listed, so some are left out. Search for them without Live."] : [];
    return { ...answer, records, unfinished: [], lacks: [...answer.lacks ?? [], ...gaps], isBackward: true, isNewestFirst: true, isLive: true };
  }, { pauseMs: LIVE_PAUSE_MS });
}

/**
 * The table of a search's records, with a line where it stops being complete.
 * @param {RecordList} list
 * @param {Found} found
 */
function recordTable(list, { records, unfinished, isBackward, isNewestFirst }) {
  const asRead = [...records].sort((a, b) => (isBackward ? -1 : 1) * byTime(a, b));
  const listed = asRead.map((record) => rows(list, record));
  const isReversed = isBackward !== isNewestFirst;

  const complete = completeLength(asRead, unfinished);
  if (complete < records.length) {
    const where = isReversed ? "Above this line" : "From here on";
    const text = `${where}, records of busier partitions are left out. "${isBackward ? "Older" : "Newer"}" shows them.`;
    listed.splice(complete, 0, [h("tr", { class: "gap" }, h("td", { colspan: 5 }, text))]);
  }
  if (isReversed) listed.reverse();

  const head = TITLES.map(([title, isNumber]) => h("th", { scope: "col", class: isNumber && "number" }, title));
  const none = records.length === 0 && h("tr", {}, h("td", { colspan: 5, class: "faint" }, "No records here."));
  return h("div", { class: "scroll" },
    h("table", { class: "records", "aria-label": "records" }, h("thead", {}, h("tr", {}, head)), h("tbody", {}, listed, none)));
}

/**
 * How many records were found, and when.
 * @param {Found & { receivedAt: number }} found
 * @param {boolean} isSearch
 */
function summary({ records, over, skipped, isLive, receivedAt }, isSearch) {
  const rest = over ? "" : isSearch ? ", and more to search" : ", and more";
  const at = timeText(receivedAt).slice("2026-01-31 ".length, -".000".length);
  return h("span", { class: "faint", role: "status" },
    isLive ? "Shows new records as they come." : `${count(records.length, "record")}${rest}, at ${at}`,
    skipped && h("span", { class: "warn" }, ` · Some records were not fully searched: ${skipped}`));
}

/**
 * The form of a search, and its result.
 * @param {string} topic
 * @param {number[]} numbers those of the topic's partitions
 */
function search(topic, numbers) {
  const partition = choice("Partition", [["", "All partitions"], ...numbers.map((one) => [one, `Partition ${one}`])], begin);
  const from = choice("Begin at", FROM, chooseStart);
  const offset = h("input", { inputmode: "numeric", value: 0, "aria-label": "Offset", hidden: true, onchange: begin });
  const time = h("input", { type: "datetime-local", step: 1, "aria-label": "Time", hidden: true, onchange: begin });
  const chosen = new ConditionForm();
  const as = choice("Show as", AS, () => result.redraw());
  const live = h("input", { type: "checkbox", onchange: switchLive });
  const keep = keptInAddress({ partition, from, offset, time, ...chosen.first, ...chosen.further });
  const readConditions = () => chosen.read(partition.value === "" ? null : Number(partition.value));
  const replay = replayPanel(topic, readConditions);

  /** @type {RecordList} */
  const list = { topic, opened: new Set(), get as() { return as.value; }, sent };
  /** @type {Found | undefined} */
  let shown;
  /**
   * What the last press of Search has asked for.
   * @type {{ topic: string, conditions?: Conditions }}
   */
  let query = { topic };

  /** @type {Part<Found>} */
  const result = new Part((found) => {
    shown = found;
    const exportList = () => exportAll(topic, [...found.records].sort((a, b) => (found.isNewestFirst ? -1 : 1) * byTime(a, b)));
    return [
      found.hints.map((text) => h("p", { class: "callout warn" }, text)),
      recordTable(list, found),
      h("div", { class: "bar" },
        h("button", { onclick: () => read("before", found.before) }, "Older"),
        h("button", { onclick: () => read("after", found.after) }, "Newer"),
        summary(found, Boolean(query.conditions && inWords(query.conditions).length)),
        h("button", { class: "right", onclick: () => exportList().catch((error) => note(error.message)) }, "Export this list")),
    ];
  });

  /**
   * @param {string} start
   * @param {Edges["after"]} [edges]
   */
  function read(start, edges = {}) {
    live.checked = false;
    const order = { isBackward: start === "newest" || start === "before", isNewestFirst: from.value === "newest" };
    const typed = { time: time.value, offset: offset.value };
    result.follow(new Feed(async (read) => {
      const at = start === "time" ? moment(typed.time) : start === "offset" ? integer(typed.offset) : 0;
      return { ...await read("messages", { ...query, from: start, at, edges }), ...order };
    }, { pauseMs: Infinity }));
  }

  /** @param {Event} [event] */
  function begin(event) {
    event?.preventDefault?.();
    keep();
    offset.hidden = from.value !== "offset";
    time.hidden = from.value !== "time";
    try {
      query = { topic, conditions: readConditions() };
    } catch (/** @type {any} */ error) {
      result.follow(new Feed(() => Promise.reject(error), { pauseMs: Infinity }));
      return;
    }
    if (live.checked) result.follow(newest(list, () => query));
    else read(from.value);
  }

  function chooseStart() {
    live.checked = false;
    offset.hidden = true;
    time.hidden = from.value !== "time";
    if (time.hidden || time.value) begin();
  }

  /** Without Live, the list stays as it is. */
  function switchLive() {
    const last = shown;
    if (!live.checked && last?.isLive) {
      result.follow(new Feed(async () => ({ ...last, isLive: false, over: true }), { pauseMs: Infinity }));
      return;
    }
    from.value = "newest";
    begin();
  }

  /** @param {Promise<boolean>} sending */
  async function sent(sending) {
    if (await sending && !live.checked) begin();
  }

  const form = h("form", { onsubmit: begin, oninput: replay.withdrawOffer },
    h("div", { class: "bar" }, partition, from, offset, time, Object.values(chosen.first),
      h("button", { class: "main" }, "Search"), h("label", {}, live, "Live"), h("label", {}, "Show as", as),
      h("button", { type: "button", class: "right", onclick: replay.toggle }, "Replay"),
      action("Send a record", () => sent(send(topic, shown?.records ?? [])))),
    chosen.more());
  begin();
  return [form, replay.element, result.element];
}

/** @param {string} topic */
export function messages(topic) {
  return built((read) => read("topic", { topic }), ({ partitions }) => search(topic, partitions.map((one) => one.partition).sort((a, b) => a - b)));
}
