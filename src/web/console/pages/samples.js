// Counters of the last hour, which this page samples itself as long as it is open.

import { call } from "./api.js";

const EVERY = 10_000;
/** After a crash, counting opens logs at rest. Where that takes long, the pause is so many times longer. */
const PAUSE = 20;
const MOST = 360;
/** So many series are kept for single topics and groups; the sums always are. */
const SERIES_MAX = 5000;
const KEY = "vltava-samples";

/** @type {number[]} */
let times = [];
/**
 * Lists of values, each as long as `times`, under `topic:NAME`, `lag:GROUP`, `records` and `lag`.
 * @type {Map<string, (number | null)[]>}
 */
let series = new Map();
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
function add(at, { topics, groups }) {
  /** @type {[string, number | null][]} */
  const lags = Object.entries(groups).map(([group, lags]) => [`lag:${group}`, sum(lags)]);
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

function save() {
  try {
    const sums = ["records", "lag"].map((name) => [name, series.get(name)]);
    sessionStorage.setItem(KEY, JSON.stringify({ times, sums }));
  } catch {
    // If the storage is full, a reload starts over.
  }
}

/** @param {object} own */
async function sample(own) {
  const began = performance.now();
  try {
    const counters = await call("counters");
    if (own !== current) return;
    // Another page may have had them counted a moment ago.
    add(Date.now() - counters.age, counters);
    save();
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
  try {
    const known = JSON.parse(/** @type {string} */ (sessionStorage.getItem(KEY)));
    if (known && Date.now() - known.times.at(-1) < 60 * 60 * 1000) {
      [times, series] = [known.times, new Map(known.sums)];
    }
  } catch {
    // What is stored there is of no use.
  }
  setTimeout(sample, 500, current);
}

/** Forgets everything: another user may see other things. */
export function stop() {
  [current, times, series] = [null, [], new Map()];
  sessionStorage.removeItem(KEY);
}

/**
 * Calls `show` now and with each sample, until the reader leaves the page.
 * @param {AbortSignal} signal
 * @param {Action} show
 */
export function watch(signal, show) {
  watchers.add(show);
  signal.addEventListener("abort", () => watchers.delete(show));
  show();
}

/** @param {string} name */
function knownLevels(name) {
  const values = series.get(name) ?? [];
  return /** @type {KnownPoint[]} */ (
    values.map((value, at) => [times[at], value]).filter(([, value]) => value !== null));
}

/**
 * A last point without a value, if the counter is unknown now.
 * @param {string} name
 * @returns {Point[]}
 */
function gap(name) {
  return series.get(name)?.at(-1) === null ? [[/** @type {number} */ (times.at(-1)), null]] : [];
}

/**
 * The values of a counter as they were.
 * @param {string} name
 */
export function levels(name) {
  return [...knownLevels(name), ...gap(name)];
}

/**
 * How much a counter has grown in each second.
 * @param {string} name
 * @returns {Point[]}
 */
export function rates(name) {
  const known = knownLevels(name);
  return known.slice(1).map(([at, value], before) => {
    const [earlier, old] = known[before];
    return /** @type {Point} */ ([at, Math.max(0, ((value - old) * 1000) / Math.max(1, at - earlier))]);
  }).concat(gap(name));
}

/**
 * The lag of the latest sample, or undefined.
 * @param {string} name
 */
export function latest(name) {
  return series.get(name)?.at(-1) ?? undefined;
}
