// Open transactions, and the ones that hang.

import { action, ask } from "./dialog.js";
import { h, heading, link, panel } from "./dom.js";
import { duration, time } from "./format.js";
import { offsetLink } from "./links.js";
import { live } from "./live.js";
import { table } from "./table.js";

/** @param {Transaction} one */
function abort(one) {
  const text = one.hangs
    ? `The records of producer ${one.producerId} since offset ${one.startOffset} of ${one.topic}-${one.partition} are aborted.`
    : `Do this only if the producer ${one.transactionalId} is gone. The records of its transaction are discarded in all partitions, `
      + "and a producer that still runs fails.";
  return ask({
    title: "Abort the transaction", text, submit: "Abort", danger: true, done: "The transaction is aborted.",
    run: (_, change) => change(one.hangs ? "transaction-abort" : "transaction-end", one),
  });
}

/** @param {Transaction} one */
function state({ hangs, isLong, ageMs }) {
  if (hangs) return h("span", { class: "bad" }, "hangs");
  return isLong ? h("span", { class: "warn" }, `open for ${duration(Number(ageMs))}`) : "open";
}

/** @param {Answers["transactions"]} answer */
function list({ open, unchecked }) {
  /** @param {Transaction} one */
  const age = (one) => Date.now() - Number(one.lastTimestamp);
  /** @param {Transaction} one */
  const stop = (one) => (one.hangs || one.isLong) && action("Abort", () => abort(one), { "aria-label": `Abort in ${one.topic}` });
  /** @type {Column<Transaction>[]} */
  const columns = [
    { title: "Topic", value: (one) => one.topic, show: (one) => link(one.topic, "topics", one.topic) },
    { title: "Partition", value: (one) => one.partition, number: true },
    { title: "State", value: (one) => (one.hangs ? "hangs" : "open"), show: state },
    { title: "Transactional id", value: (one) => one.transactionalId ?? "unknown" },
    { title: "Producer", value: (one) => one.producerId, show: (one) => String(one.producerId), number: true },
    { title: "Since offset", value: (one) => one.startOffset, show: (one) => offsetLink(one, one.startOffset), number: true },
    { title: "Last record", value: age, show: (one) => (age(one) < 0 ? time(one.lastTimestamp) : `${duration(age(one))} ago`), number: true },
    { title: "", show: (one) => stop(one) || "" },
  ];
  const empty = unchecked ? "No transaction is open in the partitions that were checked." : "No transaction is open.";
  const key = (/** @type {Transaction} */ one) => `${one.topic}-${one.partition} ${one.producerId} ${one.startOffset}`;
  return table({ label: "transactions", columns, rows: open, key, sort: 2, empty });
}

export function show() {
  const text = "A transaction hangs when no coordinator will end it. Consumers of committed records wait for it.";
  return [heading("Transactions", { text }), panel("", live("transactions", {}, list))];
}
