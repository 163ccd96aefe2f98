// Counters over time: the node's history up to the opening of a page, and from then on the page's own samples.

/** @typedef {Counters & { receivedAt: number }} Sample */

/** So many points of a series are kept. */
const POINTS_MAX = 720;
/** A rate between two closer samples would be mostly noise, and one between two farther ones is not the present. */
const APART_MIN_MS = 2000;
const APART_MAX_MS = 120_000;

/**
 * The page's own samples of the series that it plots: `topic:NAME`, `lag:GROUP`, `records` and `lag`.
 * @type {Map<string, Point[]>}
 */
const series = new Map();
/**
 * The last two samples, the older first.
 * @type {Sample[]}
 */
let lastTwo = [];

/** Forgets everything: another user may see other things. */
export function forgetSamples() {
  series.clear();
  lastTwo = [];
}

/**
 * Another page may have had the counters read a moment ago.
 * @param {Sample} sample
 */
const timeOf = (sample) => sample.receivedAt - sample.age;

/**
 * Null if a part is unknown: the sum of the others would look like a fall.
 * @param {(Long | null)[]} values
 */
function sum(values) {
  return values.includes(null) ? null : values.reduce((/** @type {number} */ total, value) => total + Number(value), 0);
}

/**
 * The entry of a name that a user has chosen, which may be `constructor`.
 * @template Value
 * @param {Record<string, Value> | undefined} all
 * @param {string} name
 */
export function entry(all, name) {
  return all && Object.hasOwn(all, name) ? all[name] : undefined;
}

/**
 * The lag of a group in all its topics; null if it is unknown, or the group reads none.
 * @param {Counters | undefined} counters
 * @param {string} group
 */
export function lagOf(counters, group) {
  const lags = Object.values(entry(counters?.groups, group) ?? {});
  return lags.length > 0 ? sum(lags) : null;
}

/**
 * @param {Counters} counters
 * @param {string} name
 */
function valueOf(counters, name) {
  if (name.startsWith("lag:")) return lagOf(counters, name.slice("lag:".length));
  if (name.startsWith("topic:")) return sum([entry(counters.topics, name.slice("topic:".length)) ?? null]);
  return sum(name === "records" ? Object.values(counters.topics) : Object.values(counters.groups).flatMap((lags) => Object.values(lags)));
}

/**
 * The values of a series as they were. Only the last one may be null: the counter is unknown now.
 * @param {string} name
 * @param {Also} also
 */
export function levels(name, also) {
  const history = also("the plots' past", "history", { series: name });
  const counters = also("the lags and rates", "counters");
  const kept = series.get(name) ?? [];
  const own = Date.now() - (kept.at(-1)?.[0] ?? 0) < APART_MAX_MS ? kept.slice(-POINTS_MAX) : [];
  if (counters && timeOf(counters) >= (own.at(-1)?.[0] ?? 0) + APART_MIN_MS) own.push([timeOf(counters), valueOf(counters, name)]);
  series.set(name, own);

  const since = own.find(([, value]) => value !== null)?.[0] ?? Infinity;
  const past = history?.points.map(([age, value]) => /** @type {Point} */ ([history.receivedAt - age, sum([value])])) ?? [];
  const all = [...past.filter(([at]) => at < since - APART_MIN_MS), ...own];
  return all.filter(([, value], at) => value !== null || at === all.length - 1);
}

/**
 * How much a counter has grown in each second.
 * @param {string} name
 * @param {Also} also
 * @returns {Point[]}
 */
export function rates(name, also) {
  const all = levels(name, also);
  const known = /** @type {KnownPoint[]} */ (all.filter(([, value]) => value !== null));
  return known.slice(1).map(([at, value], before) => {
    const [earlier, old] = known[before];
    return /** @type {Point} */ ([at, Math.max(0, ((value - old) * 1000) / Math.max(1, at - earlier))]);
  }).concat(all.slice(known.length));
}

/**
 * The records a second of each topic between the last two samples. Null until there are two.
 * @param {Also} also
 */
export function topicRates(also) {
  const counters = also("the lags and rates", "counters");
  if (!counters) return null;
  const apartMs = timeOf(counters) - (lastTwo.length > 0 ? timeOf(lastTwo[lastTwo.length - 1]) : 0);
  if (apartMs >= APART_MIN_MS) lastTwo = apartMs < APART_MAX_MS ? [...lastTwo.slice(-1), counters] : [counters];
  if (lastTwo.length < 2) return null;

  const [earlier, later] = lastTwo;
  const seconds = (timeOf(later) - timeOf(earlier)) / 1000;
  /** @type {Map<string, number>} */
  const found = new Map();
  for (const [name, records] of Object.entries(later.topics)) {
    const before = entry(earlier.topics, name) ?? null;
    if (records !== null && before !== null) found.set(name, Math.max(0, Number(records) - Number(before)) / seconds);
  }
  return found;
}
