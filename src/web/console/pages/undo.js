// The destructive acts of the last hours, and the way back.

import { call } from "./api.js";
import { action, ask, warning } from "./dialog.js";
import { h, heading, panel } from "./dom.js";
import { duration, sentence, time } from "./format.js";
import { quotaLink } from "./links.js";
import { live } from "./live.js";
import { table } from "./table.js";

/** @param {Act} act */
function undo(act) {
  /** @param {Texts} values */
  async function preview({ name }) {
    const asked = { id: act.id, name: name?.trim() || undefined };
    const { plan } = await call("act-undo", asked);
    const steps = plan.steps.length ? plan.steps : ["All is as it was before the act."];
    const shown = [h("ul", {}, steps.map((step) => h("li", {}, step))), plan.warnings.map((text) => warning(`Warning: ${text}.`))];
    return { shown, order: { ...asked, confirmed: plan } };
  }
  /** @param {Changes["act-undo"]} answer */
  function done({ plan }) {
    const topics = new Set(plan.steps.flatMap((step) => step.match(/(?<=^Create topic )\S+/) ?? []));
    return `The act is undone.${topics.size > 0 ? ` The records are in ${[...topics].join(", ")}.` : ""}`;
  }
  const fields = act.hasRecords ? [{ name: "name", label: "Another name for the topic", hint: "Optional. No topic is overwritten." }] : [];
  return ask({ title: "Undo", text: act.what, fields, submit: "Continue", preview, run: (_, change, { order }) => change("act-undo", order), done });
}

/** @param {Answers["acts"]} answer */
function list({ acts, notes, windowMs }) {
  /** @param {Act} act */
  const button = (act) => action("Undo", () => undo(act), { "aria-label": `Undo ${act.what}` });
  /** @type {Column<Act>[]} */
  const columns = [
    { title: "Time", value: (act) => -act.time, show: (act) => time(act.time) },
    { title: "Who", value: (act) => act.who, show: ({ who }) => quotaLink(who, { principal: who }) },
    { title: "What", value: (act) => act.what },
    { title: "State", value: (act) => act.remark ?? "can be undone" },
    { title: "", show: (act) => (act.remark?.startsWith("cannot") ? "" : button(act)) },
  ];
  const kept = windowMs > 0 ? `What is destroyed is kept for ${duration(windowMs)}, while the disks have room.`
    : "Nothing is kept until undo.window.ms is set for all brokers.";
  return [h("p", { class: "faint" }, kept), notes.map((line) => h("p", { class: "callout warn" }, sentence(line))),
    table({ label: "acts", columns, rows: acts, key: (act) => act.id, empty: "There is nothing to undo." })];
}

export function show() {
  return [heading("Undo", { text: "Take back a deletion, or another destructive change." }), panel("", live("acts", {}, list))];
}
