// The captures of PostgreSQL databases, and how far each is behind.

import { h, heading, panel, withCode } from "./dom.js";
import { bytes } from "./format.js";
import { live } from "./live.js";
import { table } from "./table.js";

/** @param {Capture} capture */
function keptLog(capture) {
  const kept = capture.report?.keptBytes ?? null;
  return kept === null ? "" : bytes(kept);
}

/** @param {Capture} capture */
function lagSeconds(capture) {
  return capture.lagMs === null ? null : Math.round(Number(capture.lagMs) / 1000);
}

/** @type {Column<Capture>[]} */
const COLUMNS = [
  { title: "Capture", value: (one) => one.name },
  { title: "Database", value: (one) => `${one.settings["database.hostname"]}/${one.settings["database.dbname"]}` },
  { title: "State", value: (one) => one.report?.phase ?? "unknown" },
  { title: "Broker", value: (one) => one.broker, number: true },
  { title: "Tables", value: (one) => one.report?.tables, number: true },
  { title: "Unread tables", value: (one) => one.report?.unreadTables, number: true },
  { title: "Lag in seconds", value: lagSeconds, number: true },
  { title: "Kept log", value: (one) => one.report?.keptBytes, show: keptLog, number: true },
];

/** @param {Answers["captures"]} answer */
function list({ captures: rows }) {
  const problems = rows.flatMap((one) => one.problems);
  const lines = problems.map(({ severity, text }) => {
    const style = severity === "notice" ? "callout warn" : "callout bad";
    return h("p", { class: style }, withCode(text));
  });
  const empty = "There are no captures. The command vltava captures --create makes one.";
  return [lines, table({ label: "captures", columns: COLUMNS, rows, empty })];
}

export function show() {
  const text = "The PostgreSQL databases whose changes the brokers write to topics.";
  return [heading("Captures", { text }), panel("", live("captures", {}, list))];
}
