// The partitions that are moving to other brokers, and how far each has come.

import { card, h, heading, link, panel } from "./dom.js";
import { bytes, duration, number } from "./format.js";
import { live } from "./live.js";
import { table } from "./table.js";

/**
 * How many bytes the new replicas of a partition have, of those that they need. Null while the leader's size is unknown.
 * @param {Reassignment} move
 */
function progressOf({ leader, adding, inSync, sizes }) {
  const leaderSize = leader === null ? undefined : sizes?.[leader];
  if (leaderSize === undefined) return null;

  let copied = 0;
  for (const broker of adding) {
    // Replicas in sync can differ in size, because each cleans its own log.
    copied += inSync?.includes(broker) ? leaderSize : Math.min(sizes?.[broker] ?? 0, leaderSize);
  }
  return { copied, needed: leaderSize * adding.length };
}

/**
 * The bytes that are still to be copied; 0 if that is unknown.
 * @param {Reassignment} move
 */
function bytesLeft(move) {
  const progress = progressOf(move);
  return progress ? progress.needed - progress.copied : 0;
}

/** @param {Reassignment} move */
function progressCell(move) {
  if (move.leader === null) return h("span", { class: "tag bad" }, "has no leader");
  const progress = progressOf(move);
  if (!progress) return h("span", { class: "faint" }, "unknown");

  const silent = move.adding.find((broker) => move.sizes?.[broker] === undefined);
  if (silent !== undefined) return h("span", { class: "tag warn" }, `waits for broker ${silent}`);

  const { copied, needed } = progress;
  const share = needed > 0 ? copied / needed : 1;
  return h("div", { class: "usage" },
    h("span", {}, `${Math.floor(share * 100)} %`, h("span", { class: "faint" }, ` · ${bytes(copied)} of ${bytes(needed)}`)),
    h("progress", { max: 1, value: share, "aria-hidden": "true" }));
}

/**
 * The brokers of a partition without those in `leftOut`.
 * @param {Reassignment} move
 * @param {number[]} leftOut
 */
function replicasWithout(move, leftOut) {
  return move.replicas.filter((broker) => !leftOut.includes(broker)).join(", ");
}

/** @type {Column<Reassignment>[]} */
const COLUMNS = [
  {
    title: "Partition",
    value: (move) => `${move.topic}-${move.partition}`,
    show: (move) => link(`${move.topic}-${move.partition}`, "topics", move.topic, "partitions"),
  },
  { title: "From brokers", value: (move) => replicasWithout(move, move.adding) },
  { title: "To brokers", value: (move) => replicasWithout(move, move.removing) },
  { title: "In sync", value: (move) => move.inSync?.join(", ") ?? "–" },
  { title: "Copied", value: bytesLeft, show: progressCell },
];

/**
 * Returns a function that takes the bytes that are left now, and estimates the remaining time from their fall since
 * the page was opened. If they rise, as with a further reassignment, the measuring starts again.
 */
function remainingTimeEstimator() {
  let first = { at: 0, left: -1 };
  return (/** @type {number} */ left) => {
    if (left > first.left) first = { at: Date.now(), left };
    const copied = first.left - left;
    return copied > 0 ? duration((left * (Date.now() - first.at)) / copied) : "–";
  };
}

/**
 * @param {Answers["reassignments"]} answer
 * @param {(left: number) => string} estimateTime
 */
function list({ reassignments, count }, estimateTime) {
  const left = reassignments.reduce((sum, move) => sum + bytesLeft(move), 0);
  const empty = "No partition is moving. vltava rebalance, vltava drain and the healer start reassignments.";
  return [
    count > 0 && h("div", { class: "cards" },
      card(number(count), count === 1 ? "partition is moving" : "partitions are moving"),
      card(bytes(left), "left to copy"),
      card(estimateTime(left), "left at the present pace")),
    panel("", table({ label: "reassignments", columns: COLUMNS, rows: reassignments, empty })),
  ];
}

export function show() {
  const estimateTime = remainingTimeEstimator();
  const text = "A partition has moved when its new replicas are in sync.";
  return [heading("Reassignments", { text }), live("reassignments", {}, (answer) => list(answer, estimateTime))];
}
