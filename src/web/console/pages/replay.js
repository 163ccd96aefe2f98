// Copies the records of a search to another topic, as `vltava replay` does: first the plan, then the copies.

import { call, changer } from "./api.js";
import { inWords } from "./conditions.js";
import { action, ask, oneAtATime } from "./dialog.js";
import { card, fault, h, link, panel } from "./dom.js";
import { count, number, time, ZONE } from "./format.js";
import { composed } from "./live.js";
import { table } from "./table.js";

const SWITCHES = [
  ["keepTimestamps", "Keep the timestamps"],
  ["foldPartitions", "Fold the partitions, if there are fewer"],
  ["allowUnencrypted", "Allow unencrypted copies"],
  ["allowUnmasked", "Allow unmasked copies"],
];

/** @type {Column<ReplaySample>[]} */
const SAMPLE_COLUMNS = [
  { title: "Partition", value: (record) => record.partition, number: true },
  { title: "Offset", value: (record) => record.offset, show: (record) => number(record.offset), number: true },
  { title: `Time (${ZONE})`, value: (record) => record.timestamp, show: (record) => time(record.timestamp), number: true },
  { title: "Key", value: (record) => record.key, show: (record) => h("span", { class: "mono" }, record.key ?? "–") },
  { title: "Value", value: (record) => record.value, show: (record) => h("span", { class: "mono" }, record.value ?? "–") },
];

/**
 * Takes steps until the plan is done, a step fails, or the reader stops the work or leaves the page.
 * @param {ReplayOrder} order
 * @param {Answers["replay-plan"]} planned
 * @param {HTMLElement} result shows the progress
 * @returns {Promise<Answers["replay-steps"]>}
 */
async function walk(order, planned, result) {
  let isStopped = false;
  const activity = order.mode === "send" ? "Copying …" : "Searching …";
  const state = h("span", {}, activity);
  const progress = h("progress", { "aria-label": activity, max: Number(planned.left) || 1, value: 0 });
  result.replaceChildren(h("div", { class: "bar" }, state, progress, h("button", { type: "button", onclick: () => (isStopped = true) }, "Stop")));

  /** @type {Answers["replay-steps"]} */
  let last = { ...planned, report: { ready: 0, copied: 0, samples: [] }, copiedBefore: 0, notes: [], isWaiting: false, failure: null };
  try {
    while (last.left > 0 && !last.failure) {
      if (isStopped || !result.isConnected) throw new Error("Stopped before the end. A new replay goes on, and doubles nothing.");
      const body = { order, plan: last.plan, report: last.report };
      // Steps that wait have the same body, so each needs an id of its own.
      last = await (order.mode === "send" ? changer()("replay-steps", body) : call("replay-steps", body));
      state.textContent = last.isWaiting ? "Waiting for another replay, for two minutes at most …" : activity;
      progress.value = Number(planned.left) - Number(last.left);
    }
  } catch (/** @type {any} */ error) {
    last.failure = error.message;
  }
  return last;
}

/**
 * The counts of a plan or of the copying, and the first records of a plan.
 * @param {ReplayOrder} order
 * @param {Answers["replay-steps"]} outcome
 */
function describe({ mode, destination }, { plan, report, copiedBefore, notes, failure }) {
  const { ready, copied, samples } = report;
  /** @param {ReplaySample} record */
  const key = (record) => `${record.partition}:${record.offset}`;
  return [
    failure && fault(new Error(failure)),
    h("div", { class: "cards" },
      mode === "send" ? card(number(copied), "copied") : card(number(ready), "to copy"),
      card(number(copiedBefore), "copied by other replays")),
    [...plan.notes, ...notes].map((text) => h("p", { class: "callout warn" }, text)),
    mode === "send" && h("p", {}, link(`Open ${destination}`, "topics", destination)),
    samples.length > 0 && [
      h("p", { class: "faint" }, ready > samples.length ? `The first ${samples.length} records:` : ""),
      table({ label: "records to copy", columns: SAMPLE_COLUMNS, rows: samples, key }),
    ],
  ];
}

/**
 * What an order does, in a sentence.
 * @param {ReplayOrder} order
 */
function choiceOf({ source, conditions }) {
  const words = inWords(conditions);
  const { partitions } = conditions;
  const place = partitions.length > 0 ? `partition ${partitions.join(", ")} of ${source}` : `the whole topic ${source}`;
  return words.length > 0 ? `It takes the records with ${words.join(", and ")}, from ${place}.` : `It takes every record from ${place}.`;
}

/**
 * The panel of a replay. Only what the last plan has covered can be copied: its conditions, and the records of that time.
 * @param {string} source
 * @param {() => Conditions} readConditions
 */
export function replayPanel(source, readConditions) {
  const destination = h("input", { name: "destination", required: true, autocomplete: "off" });
  const again = h("input", { name: "again", placeholder: "a name for this repetition", autocomplete: "off" });
  const switches = SWITCHES.map(([name]) => h("input", { name, type: "checkbox" }));
  const offer = h("span", { class: "right" });
  const result = h("div", { role: "status", class: "outcome" });
  const withdrawOffer = () => offer.replaceChildren();
  const alone = oneAtATime(result, withdrawOffer);

  /** @returns {ReplayOrder} */
  const readOrder = () => ({
    source, destination: destination.value.trim(), conditions: readConditions(), again: again.value.trim(), mode: "preview",
    ...Object.fromEntries(switches.map((box) => [box.name, box.checked])),
  });

  /**
   * @param {ReplayOrder} order
   * @param {Answers["replay-plan"]} planned
   */
  async function run(order, planned) {
    const outcome = await walk(order, planned, result);
    result.replaceChildren(h("p", {}, choiceOf(order)), composed(() => describe(order, outcome)));
    return outcome;
  }

  async function preview() {
    const order = readOrder();
    const planned = await call("replay-plan", order);
    const { report, failure } = await run(order, planned);
    const hasChanged = JSON.stringify(readOrder()) !== JSON.stringify(order);
    if (!report.ready || failure || hasChanged) return;

    const records = count(report.ready, "record");
    async function copy() {
      const text = `This copies ${records} to ${order.destination}, where all its readers get them. ${choiceOf(order)}`;
      if (await ask({ title: "Replay the records", text, submit: "Copy", run: () => null })) {
        await alone(() => run({ ...order, mode: "send" }, planned));
      }
    }
    offer.append(action(`Copy ${records}`, copy, { class: "main" }));
  }

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    alone(preview);
  }

  const form = h("form", { class: "fields columns", onsubmit, oninput: withdrawOffer },
    h("label", {}, "To the topic", destination),
    h("label", {}, "Also records that were copied before", again),
    h("div", { class: "bar" }, switches.map((box, index) => h("label", { class: "check" }, box, SWITCHES[index][1]))),
    h("div", { class: "bar" }, h("button", {}, "Show the plan"), offer));
  const text = "Copies all records that meet the conditions above, not only the listed ones, with their keys, headers and partitions.";
  const element = panel("Replay", h("p", { class: "faint" }, text), form, result);
  element.hidden = true;

  function toggle() {
    element.hidden = !element.hidden;
    if (!element.hidden) destination.focus();
  }
  return { element, toggle, withdrawOffer };
}
