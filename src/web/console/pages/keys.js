// The heaviest keys of a topic or a partition, as `vltava keys` counts them. The count runs while the page is open.

import { call } from "./api.js";
import { fault, h, keptInAddress, panel, withCode } from "./dom.js";
import { bytes, number, preview } from "./format.js";
import { offsetLink } from "./links.js";
import { built, composed } from "./live.js";
import { table } from "./table.js";

const EXTENTS = [["", "All records"], ["1000000", "Newest 1,000,000 of each partition"], ["10000", "Newest 10,000 of each partition"]];
const LENGTHS = ["10", "30", "100"];

/**
 * A key on one line, decoded if it has a schema.
 * @param {HeavyKey} heavy
 */
function keyText({ key }) {
  return preview(key.schema?.data ? key.schema : key, "auto");
}

/**
 * The list of the heaviest keys by one `measure`.
 * @param {string} topic
 * @param {HeavyKey[]} keys
 * @param {"records" | "bytes"} measure
 * @param {Weight} total
 */
function ranking(topic, keys, measure, total) {
  /** @param {HeavyKey} heavy */
  const share = (heavy) => [`${number((100 * heavy[measure]) / total[measure])} %`,
    h("progress", { class: "share", max: keys[0][measure], value: heavy[measure], "aria-hidden": "true" })];
  /** @param {HeavyKey} heavy */
  const key = (heavy) => (heavy.key.size > 0 ? h("span", { class: "mono" }, keyText(heavy)) : h("i", { class: "faint" }, "empty"));
  /** @type {Column<HeavyKey>[]} */
  const columns = [
    { title: "Key", value: keyText, show: key },
    { title: "Records", value: (heavy) => heavy.records, number: true },
    { title: "Bytes", value: (heavy) => heavy.bytes, show: (heavy) => bytes(heavy.bytes), number: true },
    { title: "Share", show: share, number: true },
    { title: "Partition", value: (heavy) => heavy.partition, number: true },
    { title: "Last offset", show: ({ partition, offset }) => offsetLink({ topic, partition }, offset), number: true },
  ];
  return table({
    label: `keys by ${measure}`, columns, rows: keys, key: (heavy) => keys.indexOf(heavy),
    sort: measure === "records" ? 1 : 2, down: true, empty: "No record that was read has a key.",
  });
}

/**
 * @param {string} topic
 * @param {Answers["keys"]} report
 */
function describe(topic, { accuracy, headline, remarks, byRecords, byBytes, total }) {
  return [
    h("div", { class: accuracy === "exact" ? "callout" : "callout warn" },
      h("strong", {}, headline), remarks.map((remark) => h("div", {}, withCode(remark)))),
    panel("By bytes, before compression", ranking(topic, byBytes, "bytes", total)),
    panel("By records", ranking(topic, byRecords, "records", total)),
  ];
}

/**
 * Takes the steps of a count until it ends or `signal` stops it, and passes each report to `show`.
 * @param {object} question
 * @param {AbortSignal} signal
 * @param {(report: Answers["keys"]) => void} show
 */
async function walk(question, signal, show) {
  let report = await call("keys", question);
  while (!signal.aborted) {
    show(report);
    if (report.failure) throw new Error(report.failure);
    if (!report.id) return;
    report = await call("keys-step", { id: report.id });
  }
  // Without this call, the node would keep the count's memory for a while.
  if (report.id) await call("keys-stop", { id: report.id });
}

/**
 * The form that chooses the records, the progress, and the lists so far.
 * @param {string} topic
 * @param {number[]} numbers those of the topic's partitions
 * @param {AbortSignal} left
 */
function counter(topic, numbers, left) {
  /**
   * @param {string} label
   * @param {(string | number)[][]} options
   */
  const choice = (label, options) =>
    h("select", { "aria-label": label, onchange: count }, options.map(([value, title]) => h("option", { value }, title)));
  const partition = choice("Partition", [["", "All partitions"], ...numbers.map((one) => [one, `Partition ${one}`])]);
  const last = choice("Records to read", EXTENTS);
  const top = choice("Length of the lists", LENGTHS.map((length) => [length, `${length} keys`]));
  const keep = keptInAddress({ partition, last, top });

  const state = h("div", { role: "status" });
  const result = h("div");
  let work = new AbortController();

  async function count() {
    keep();
    work.abort();
    work = new AbortController();
    const signal = AbortSignal.any([work.signal, left]);
    const progress = h("progress", { "aria-label": "Reading the records" });
    const stop = () => {
      work.abort();
      state.replaceChildren();
    };
    state.replaceChildren(h("div", { class: "bar", "aria-busy": true }, "Reading …", progress, h("button", { onclick: stop }, "Stop")));

    /** @type {Answers["keys"] | undefined} */
    let latest;
    const lists = composed(() => latest && describe(topic, latest));
    result.replaceChildren(lists);

    /** @param {Control} control */
    const chosen = (control) => (control.value === "" ? null : Number(control.value));
    const question = { topic, partition: chosen(partition), last: chosen(last), top: chosen(top) };
    const failure = await walk(question, signal, (report) => {
      latest = report;
      progress.max = Number(report.offsets.planned) || 1;
      progress.value = Number(report.offsets.read);
      lists.dispatchEvent(new Event("redraw"));
    }).then(() => "", fault);
    if (!signal.aborted) state.replaceChildren(failure);
  }

  count();
  return [h("div", { class: "bar" }, partition, last, top, h("button", { onclick: count }, "Count again")), state, result];
}

/**
 * @param {string} topic
 * @param {AbortSignal} left ends with the page
 */
export function keys(topic, left) {
  return built((read) => read("topic", { topic }),
    ({ partitions }) => counter(topic, partitions.map((one) => one.partition).sort((a, b) => a - b), left));
}
