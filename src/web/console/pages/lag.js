// The gaps that a group's lag alone would hide: partitions without a commit, and records that were deleted unread.

import { h } from "./dom.js";
import { count, number } from "./format.js";

/**
 * The column of a table of groups that names them. `gaps` gives those of a row, one for each topic.
 * @template Row
 * @param {(row: Row) => Gap[]} gaps
 * @returns {Column<Row>}
 */
export function gapsColumn(gaps) {
  /**
   * @param {Row} row
   * @param {keyof Gap} kind
   */
  const sum = (row, kind) => gaps(row).reduce((total, gap) => total + Number(gap[kind]), 0);
  /** @param {Row} row */
  const show = (row) => {
    const [uncommitted, deleted] = [sum(row, "uncommitted"), sum(row, "deleted")];
    return [
      uncommitted > 0 && [h("span", { class: "tag warn" }, `${count(uncommitted, "partition")} without a commit`), " "],
      deleted > 0 && h("span", { class: "tag bad" }, `${number(deleted)} deleted unread`),
    ];
  };
  return { title: "Remarks", value: (row) => sum(row, "deleted") + sum(row, "uncommitted"), show };
}

/**
 * The same for the page of one group, as sentences that name the partitions.
 * @param {GroupOffset[]} offsets
 */
export function gapsNotes(offsets) {
  /** @param {GroupOffset[]} rows */
  const names = (rows) => rows.slice(0, 10).map((row) => `${row.topic}-${row.partition}`).join(", ")
    + (rows.length > 10 ? ` and ${number(rows.length - 10)} more` : "");
  const uncommitted = offsets.filter((row) => row.committed === null && (row.lag ?? 0) > 0);
  const overtaken = offsets.filter((row) => (row.deleted ?? 0) > 0);
  const deleted = overtaken.reduce((sum, row) => sum + Number(row.deleted), 0);
  return [
    uncommitted.length > 0 && h("p", { class: "callout warn" }, `The group has no commit in ${names(uncommitted)}. All records there `
      + "count as lag, but a consumer with auto.offset.reset=latest skips them."),
    deleted > 0 && h("p", { class: "callout bad" }, `Retention or a command has deleted ${count(deleted, "record")} of ${names(overtaken)} `
      + "before the group read them. They do not count as lag."),
  ];
}
