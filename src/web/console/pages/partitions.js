// The partitions of a topic: their replicas, offsets, sizes and rates.

import { h, to } from "./dom.js";
import { bytes, difference, number } from "./format.js";
import { endLink, offsetLink } from "./links.js";
import { live } from "./live.js";
import { table } from "./table.js";

/** A rate is the average over at most this time. */
const WINDOW_MS = 60_000;
/** A rate between two closer samples would be mostly noise. */
const APART_MIN_MS = 2000;

/** Measures how fast a figure of each partition grows, from the answers that the page gets. */
class Growth {
  /** @type {{ at: number, values: Record<string, Maybe<Long>> }[]} */
  #samples = [];

  /**
   * @param {number} at
   * @param {Record<string, Maybe<Long>>} values by partition
   */
  add(at, values) {
    if (at < (this.#samples.at(-1)?.at ?? 0) + APART_MIN_MS) return;
    this.#samples = [...this.#samples.filter((sample) => at - sample.at <= WINDOW_MS), { at, values }];
  }

  /**
   * Null until there are two samples. A time in which the figure has fallen, as by retention, does not count.
   * @param {number} partition
   */
  perSecond(partition) {
    let grown = 0;
    let ms = 0;
    for (const [index, later] of this.#samples.slice(1).entries()) {
      const earlier = this.#samples[index];
      const change = difference(later.values[partition], earlier.values[partition]);
      if (change === null || change < 0) continue;
      grown += Number(change);
      ms += later.at - earlier.at;
    }
    return ms > 0 ? (grown * 1000) / ms : null;
  }
}

/**
 * @param {number[]} ids
 * @param {number[]} inSync
 */
function nodes(ids, inSync) {
  return ids.map((id, at) => [at > 0 && ", ", h("span", { class: !inSync.includes(id) && "bad" }, id)]);
}

/**
 * The columns of the sizes, each with a bar that compares it to the largest.
 * @param {Record<string, Long>} sizes
 * @param {Growth} growth
 * @returns {Column<Partition>[]}
 */
function sizeColumns(sizes, growth) {
  const max = Object.values(sizes).reduce((/** @type {number} */ most, size) => Math.max(most, Number(size)), 1);
  /** @param {Partition} one */
  const size = ({ partition }) =>
    [bytes(sizes[partition]), h("progress", { class: "share", max, value: Number(sizes[partition] ?? 0), "aria-hidden": "true" })];
  /** @param {Partition} one */
  const rate = ({ partition }) => growth.perSecond(partition);
  return [
    { title: "Size", value: (one) => sizes[one.partition], show: size, number: true },
    { title: "Bytes/s", value: rate, show: (one) => bytes(rate(one)), number: true },
  ];
}

/** @param {string} topic */
export function partitions(topic) {
  const ends = new Growth();
  const growth = new Growth();
  return live("topic", { topic }, ({ id, partitions: rows, receivedAt }, also) => {
    const disks = also("the sizes", "partition-sizes", { topic });
    ends.add(receivedAt, Object.fromEntries(rows.map((one) => [one.partition, one.end])));
    if (disks) growth.add(disks.receivedAt, disks.sizes);

    /** @param {Partition} one */
    const rate = ({ partition }) => ends.perSecond(partition);
    /** @type {Column<Partition>[]} */
    const columns = [
      { title: "Partition", value: (one) => one.partition, number: true },
      { title: "Leader", value: (one) => one.leader, number: true,
        show: (one) => (one.leader < 0 ? h("span", { class: "bad" }, "none") : String(one.leader)) },
      { title: "Replicas", value: (one) => one.replicas.join(), show: (one) => nodes(one.replicas, one.inSync) },
      { title: "In sync", value: (one) => one.inSync.length, show: (one) => one.inSync.join(", ") },
      { title: "First offset", value: (one) => one.begin, show: ({ partition, begin }) => offsetLink({ topic, partition }, begin), number: true },
      { title: "Next offset", value: (one) => one.end, show: ({ partition, end }) => endLink({ topic, partition }, end), number: true },
      { title: "Offsets", value: (one) => difference(one.end, one.begin), number: true },
      { title: "Records/s", value: rate, show: (one) => number(rate(one)), number: true },
      ...sizeColumns(disks?.sizes ?? {}, growth),
      { title: "", show: ({ partition }) =>
        h("a", { href: `${to("topics", topic, "keys")}?partition=${partition}`, "aria-label": `Keys of partition ${partition}` }, "Keys") },
    ];
    return [
      table({ label: `partitions of ${topic}`, columns, rows }),
      h("p", { class: "faint" }, "Sizes are those on the leaders' disks, and need the permission Describe on the cluster. ",
        "Rates are measured while this page is open, over up to a minute. Topic id ", h("code", {}, id)),
    ];
  });
}
