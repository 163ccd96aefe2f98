// The Iceberg tables of the cluster's topics, and how far each is written.

import { h, heading, panel, withCode } from "./dom.js";
import { live } from "./live.js";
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

/** @param {Answers["tables"]} answer */
function list({ tables: rows }) {
  const problems = rows.flatMap((one) => one.problems);
  const lines = problems.map(({ severity, text }) => h("p", { class: severity === "notice" ? "callout warn" : "callout bad" }, withCode(text)));
  const empty = "There are no tables. A topic gets one with the setting iceberg.mode.";
  return [lines, table({ label: "tables", columns: COLUMNS, rows, empty })];
}

export function show() {
  const text = "The Iceberg tables of topics.";
  return [heading("Tables", { text }), panel("", live("tables", {}, list))];
}
