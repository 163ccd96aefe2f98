// The destructive acts of the last hours, and the way back.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { every, h, heading, later, note, panel } from "./dom.js";
import { duration, sentence, time } from "./format.js";
import { table } from "./table.js";

/**
 * The first click shows the plan, and the second carries that plan out.
 * @param {Act} act
 * @param {Action} again
 */
async function undo(act, again) {
  /** @type {UndoPlan | undefined} */
  let confirmed;
  /** @param {Texts} values */
  const run = async ({ name }) => {
    const { plan, done } = await call("act-undo", { id: act.id, name: name?.trim() || undefined, confirmed });
    confirmed = plan;
    if (done) return undefined;
    const steps = plan.steps.length ? plan.steps : ["All is as it was before the act."];
    return h("div", {}, h("ul", {}, steps.map((step) => h("li", {}, step))),
      plan.warnings.map((warning) => h("p", { class: "callout bad" }, `Warning: ${warning}.`)),
      h("p", {}, "Nothing has changed yet. Continue to carry this plan out."));
  };
  const fields = act.hasRecords ? [{ name: "name", label: "Another name for the topic", hint: "Optional. No topic is overwritten." }] : [];
  if (await ask({ title: "Undo", text: act.what, fields, submit: "Continue", run })) {
    note("The act is undone.");
    again();
  }
}

/** @param {Action} again */
async function list(again) {
  const { acts, notes, windowMs } = await call("acts");
  /** @param {Act} act */
  const button = (act) => h("button", { onclick: () => undo(act, again), "aria-label": `Undo ${act.what}` }, "Undo");
  /** @type {Column<Act>[]} */
  const columns = [
    { title: "Time", value: (act) => -act.time, show: (act) => time(act.time) },
    { title: "Who", value: (act) => act.who },
    { title: "What", value: (act) => act.what },
    { title: "State", value: (act) => act.remark ?? "can be undone" },
    { title: "", show: (act) => (act.remark?.startsWith("cannot") ? "" : button(act)) },
  ];
  const kept = windowMs > 0 ? `What is destroyed is kept for ${duration(windowMs)}, while the disks have room.`
    : "Nothing is kept until undo.window.ms is set for all brokers.";
  return h("div", {}, h("p", { class: "faint" }, kept), notes.map((line) => h("p", { class: "callout warn" }, sentence(line))),
    table({ label: "acts", columns, rows: acts, sort: 0, empty: "There is nothing to undo." }));
}

/**
 * @param {HTMLElement} main
 * @param {string[]} _path
 * @param {AbortSignal} signal
 */
export async function show(main, _path, signal) {
  /** @type {Later} */
  const place = later(() => list(() => place.again()));
  every(10_000, signal, place.refresh);
  main.append(heading("Undo", { text: "Take back a deletion, or another destructive change." }), panel("", place));
  return place.ready;
}
