// Open transactions, and the ones that hang.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { every, h, heading, later, link, note, panel } from "./dom.js";
import { duration, time } from "./format.js";
import { table } from "./table.js";

/**
 * @param {Transaction} one
 * @param {Action} again
 */
async function abort(one, again) {
  const text = one.hangs
    ? `The records of producer ${one.producerId} since offset ${one.startOffset} of ${one.topic}-${one.partition} are aborted.`
    : `Do this only if the producer ${one.transactionalId} is gone. The records of its transaction are discarded in all partitions, `
      + "and a producer that still runs fails.";
  const run = () => call(one.hangs ? "transaction-abort" : "transaction-end", one);
  if (await ask({ title: "Abort the transaction", text, submit: "Abort", danger: true, run })) {
    note("The transaction is aborted.");
    again();
  }
}

/** @param {Transaction} one */
function state({ hangs, isLong, ageMs }) {
  if (hangs) return h("span", { class: "bad" }, "hangs");
  return isLong ? h("span", { class: "warn" }, `open for ${duration(Number(ageMs))}`) : "open";
}

/** @param {Action} again */
async function list(again) {
  const { open, unchecked } = await call("transactions");
  /** @param {Transaction} one */
  const age = (one) => Date.now() - Number(one.lastTimestamp);
  /** @param {Transaction} one */
  const stop = (one) => (one.hangs || one.isLong) && h("button", { onclick: () => abort(one, again), "aria-label": `Abort in ${one.topic}` }, "Abort");
  /** @type {Column<Transaction>[]} */
  const columns = [
    { title: "Topic", value: (one) => one.topic, show: (one) => link(one.topic, "topics", one.topic) },
    { title: "Partition", value: (one) => one.partition, number: true },
    { title: "State", value: (one) => (one.hangs ? "hangs" : "open"), show: state },
    { title: "Transactional id", value: (one) => one.transactionalId ?? "unknown" },
    { title: "Producer", value: (one) => one.producerId, show: (one) => String(one.producerId), number: true },
    { title: "Since offset", value: (one) => one.startOffset, number: true },
    { title: "Last record", value: age, show: (one) => (age(one) < 0 ? time(one.lastTimestamp) : `${duration(age(one))} ago`), number: true },
    { title: "", show: (one) => stop(one) || "" },
  ];
  const empty = unchecked ? "No transaction is open in the partitions that were checked." : "No transaction is open.";
  const transactions = table({ label: "transactions", columns, rows: open, sort: 2, empty });
  if (!unchecked) return transactions;

  const warning = `Partitions that were not checked, because they have no leader or the search took too long: ${unchecked}. `
    + "To search one topic, run vltava transactions find-hanging --topic NAME.";
  return h("div", {}, h("p", { class: "warn" }, warning), transactions);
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
  const text = "A transaction hangs when no coordinator will end it. Consumers of committed records wait for it.";
  main.append(heading("Transactions", { text }), panel("", place));
  return place.ready;
}
