// Counters of the last hour: the node's history up to the opening of this page, and from then on the page's samples.

import { call } from "./api.js";

const EVERY = 10_000;
/** After a crash, counting opens logs at rest. Where that takes long, the pause is so many times longer. */
const PAUSE = 20;
const MOST = 360;
/** So many series are kept for single topics and groups; the sums always are. */
const SERIES_MAX = 5000;
/** A rate between two closer samples would be mostly noise. */
const APART = 2000;

/** @type {number[]} */
let times = [];
/**
 * Lists of values, each as long as `times`, under `topic:NAME`, `lag:GROUP`, `records` and `lag`.
 * @type {Map<string, (number | null)[]>}
 */
let series = new Map();
/**
 * The node's history of the series that the page plots.
 * @type {Map<string, Point[]>}
 */
const past = new Map();
/** @type {Counters["gaps"]} */
let latestGaps = {};
/** @type {Counters["groups"]} */
let latestLags = {};
/**
 * The last two samples of all topics' counters, the older first. `series` has room for only some of the topics.
 * @type {{ at: number, topics: Counters["topics"] }[]}
 */
let latestCounts = [];
/** @type {Set<Action>} */
const watchers = new Set();
/**
 * The sampling that goes on; another object after each start.
 * @type {object | null}
 */
let current = null;

/**
 * Null if a part is unknown: the sum of the others would look like a fall.
 * @param {Record<string, Long | null> | (Long | null)[]} values
 * @returns {number | null}
 */
function sum(values) {
  const all = Object.values(values);
  return all.includes(null)
    ? null
    : /** @type {Long[]} */ (all).reduce((/** @type {number} */ total, value) => total + Number(value), 0);
}

/**
 * @param {number} at
 * @param {Counters} counters
 */
function add(at, { topics, groups, gaps }) {
  [latestGaps, latestLags] = [gaps, groups];
  latestCounts = [...latestCounts.slice(-1), { at, topics }];
  /** @type {[string, number | null][]} */
  const lags = Object.entries(groups).filter(([, lags]) => Object.keys(lags).length > 0)
    .map(([group, lags]) => [`lag:${group}`, sum(lags)]);
  const now = new Map(/** @type {[string, number | null][]} */ ([
    ["records", sum(topics)],
    ["lag", sum(lags.map(([, lag]) => lag))],
    ...[...lags, ...Object.entries(topics).map(([topic, records]) => [`topic:${topic}`, sum([records])])].slice(0, SERIES_MAX),
  ]));
  for (const [name, value] of now) {
    const values = series.get(name) ?? new Array(times.length).fill(null);
    values.push(value);
    series.set(name, values);
  }
  times.push(at);
  for (const [name, values] of series) {
    if (!now.has(name)) series.delete(name);
    else if (values.length > MOST) values.shift();
  }
  if (times.length > MOST) times.shift();
}

/** @param {object} own */
async function sample(own) {
  const began = performance.now();
  try {
    const counters = await call("counters");
    if (own !== current) return;
    // Another page may have had them counted a moment ago.
    add(Date.now() - counters.age, counters);
    watchers.forEach((show) => show());
  } catch {
    // The next one may succeed, and the page tells its own problems.
  }
  if (own !== current) return;
  setTimeout(sample, Math.max(EVERY, (performance.now() - began) * PAUSE), own);
}

/** Begins to sample, soon after the first page is shown. */
export function start() {
  if (current) return;
  current = {};
  setTimeout(sample, 500, current);
}

/** Forgets everything: another user may see other things. */
export function stop() {
  [current, times, series, latestGaps, latestLags] = [null, [], new Map(), {}, {}];
  latestCounts = [];
  past.clear();
}

/**
 * Calls `show` now and with each sample, until the reader leaves the page. The series in `plotted` get their history.
 * @param {AbortSignal} signal
 * @param {Action} show
 * @param {...string} plotted
 */
export function watch(signal, show, ...plotted) {
  watchers.add(show);
  signal.addEventListener("abort", () => watchers.delete(show));
  // A plot is drawn for the width that it has.
  if (plotted.length > 0) window.addEventListener("resize", show, { signal });
  past.clear();
  for (const name of plotted) {
    call("history", { series: name }).then(({ points }) => {
      if (signal.aborted) return;
      past.set(name, points.map(([age, value]) => [Date.now() - age, value === null ? null : Number(value)]));
      show();
    }, () => {
      // The plot still gets the page's own samples.
    });
  }
  show();
}

/**
 * The values of a counter as they were. Only the last one may be null: the counter is unknown now.
 * @param {string} name
 */
export function levels(name) {
  const own = (series.get(name) ?? []).map((value, at) => /** @type {Point} */ ([times[at], value]));
  const since = own.find(([, value]) => value !== null)?.[0] ?? Infinity;
  const all = [...(past.get(name) ?? []).filter(([at]) => at < since - APART), ...own];
  return all.filter(([, value], at) => value !== null || at === all.length - 1);
}

/**
 * How much a counter has grown in each second.
 * @param {string} name
 * @returns {Point[]}
 */
export function rates(name) {
  const all = levels(name);
  const known = /** @type {KnownPoint[]} */ (all.filter(([, value]) => value !== null));
  return known.slice(1).map(([at, value], before) => {
    const [earlier, old] = known[before];
    return /** @type {Point} */ ([at, Math.max(0, ((value - old) * 1000) / Math.max(1, at - earlier))]);
  }).concat(all.slice(known.length));
}

/**
 * A group's gaps in the latest sample, one for each topic that has any.
 * @param {string} group
 */
export function gapsOf(group) {
  return Object.hasOwn(latestGaps, group) ? Object.values(latestGaps[group]) : [];
}

/**
 * The lag of the latest sample, or undefined.
 * @param {string} name
 */
export function latest(name) {
  return series.get(name)?.at(-1) ?? undefined;
}

/** The records a second of each topic between the last two samples. Null until there are two. */
export function topicRates() {
  if (latestCounts.length < 2) return null;
  const [earlier, later] = latestCounts;
  const seconds = Math.max(1, later.at - earlier.at) / 1000;

  const found = [];
  for (const [name, records] of Object.entries(later.topics)) {
    const before = Object.hasOwn(earlier.topics, name) ? earlier.topics[name] : null;
    if (records !== null && before !== null) found.push({ name, value: (Number(records) - Number(before)) / seconds });
  }
  return found;
}

/** The lag of each group whose lag is known. Null until there is a sample. */
export function groupLags() {
  if (latestCounts.length === 0) return null;
  return Object.entries(latestLags).map(([name, lags]) => ({ name, value: sum(lags) ?? 0 }));
}

/**
 * The topics in which a group has committed, by the latest sample.
 * @param {string} group
 */
export function topicsOf(group) {
  return Object.hasOwn(latestLags, group) ? Object.keys(latestLags[group]) : [];
}
