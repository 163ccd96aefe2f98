// The Iceberg tables of the cluster's topics, and how far each is written.

import { call } from "./api.js";
import { every, h, heading, later, panel, withCode } from "./dom.js";
import { table } from "./table.js";

/** @type {Column<IcebergTable>[]} */
const COLUMNS = [
  { title: "Table", value: (one) => one.name },
  { title: "Topic", value: (one) => one.topic },
  { title: "Mode", value: (one) => one.mode },
  { title: "Broker", value: (one) => one.broker, number: true },
  { title: "Rows", value: (one) => one.writer?.rows, number: true },
  { title: "Lag", value: (one) => one.writer?.lag, number: true },
  { title: "Rejected", value: (one) => one.writer?.rejected.total, number: true },
  { title: "Missed", value: (one) => one.writer?.missed.total, number: true },
  { title: "Folder", value: (one) => one.entry?.folder },
];

async function list() {
  const rows = await call("tables");
  const problems = rows.flatMap((one) => one.problems);
  const lines = problems.map(({ severity, text }) => h("p", { class: severity === "notice" ? "callout warn" : "callout bad" }, withCode(text)));
  const empty = "There are no tables. A topic gets one with the setting iceberg.mode.";
  return h("div", {}, ...lines, table({ label: "tables", columns: COLUMNS, rows, empty }));
}

/**
 * @param {HTMLElement} main
 * @param {string[]} _path
 * @param {AbortSignal} signal
 */
export async function show(main, _path, signal) {
  const place = later(list);
  every(10_000, signal, place.refresh);
  main.append(heading("Tables", { text: "The Iceberg tables of topics." }), panel("", place));
  return place.ready;
}
