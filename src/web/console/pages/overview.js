// Whether the cluster is healthy, its size, and the last hour.

import { chart } from "./chart.js";
import { h, heading, link, panel, to } from "./dom.js";
import { bytes, isInternal, number } from "./format.js";
import { healthPanel } from "./health.js";
import { composed, live } from "./live.js";
import { lagOf, levels, rates, topicRates } from "./samples.js";

/** How many topics and groups the rankings have. */
const RANKED_MAX = 5;

/**
 * A figure that leads to its page.
 * @param {string | number | undefined} value
 * @param {string} noun in the singular
 * @param {string} page
 */
function card(value, noun, page) {
  return h("a", { class: "card", key: noun, href: to(page) },
    h("strong", {}, typeof value === "string" ? value : number(value)),
    h("span", {}, value === 1 ? noun : `${noun}s`));
}

/**
 * The cluster's size.
 * @param {Also} also
 */
function sizes(also) {
  const brokers = also("the brokers", "cluster")?.brokers;
  const serving = brokers?.filter((broker) => !broker.fenced && !broker.silent).length;
  const topics = also("the topics", "topics")?.topics.filter((topic) => !isInternal(topic));
  return h("div", { class: "cards" },
    card(serving === brokers?.length ? serving : `${serving} of ${brokers?.length}`, "broker", "brokers"),
    card(topics?.length, "topic", "topics"),
    card(topics?.reduce((sum, topic) => sum + topic.partitions, 0), "partition", "topics"),
    card(also("the groups", "groups")?.groups.length, "group", "groups"));
}

/**
 * The charts of the brokers' traffic and disks.
 * @param {LoadPoint[]} load
 * @param {number} receivedAt the time from which the points' ages count
 */
function loadCharts(load, receivedAt) {
  /**
   * @param {string} name
   * @param {LoadPoint[]} points
   * @param {(point: LoadPoint) => Maybe<number>} value
   * @returns {ChartLine}
   */
  const line = (name, points, value) => ({ name, points: points.map((point) => [receivedAt - point.age, value(point) ?? null]) });

  // The first point has no rates, because no point comes before it.
  const withRates = load.slice(1);
  const traffic = [line("in", withRates, (point) => point.bytesIn), line("out", withRates, (point) => point.bytesOut)];

  // The legend names only the first lines, so the fullest disks come first.
  const fullestFirst = Object.entries(load.at(-1)?.disks ?? {}).sort(([, a], [, b]) => b - a);
  const disks = fullestFirst.map(([broker]) => line(`#${broker}`, load, (point) => point.disks[broker]));

  return [
    chart({ title: "Bytes of clients", lines: traffic, unit: "/s", format: bytes, unitStep: 1024 }),
    chart({ title: "Disks in use", lines: disks, format: (percent) => `${number(percent)} %` }),
  ];
}

/**
 * A panel with the highest of some `figures`, each with a bar and a link into `page`.
 * @param {{ title: string, page: string, unit: string, empty: string }} labels
 * @param {Maybe<{ name: string, value: number }[]>} figures missing while they are being measured
 */
function ranking({ title, page, unit, empty }, figures) {
  if (!figures) return panel(title, h("p", { class: "faint" }, "Measuring …"));
  const highest = figures.filter(({ value }) => value > 0).sort((a, b) => b.value - a.value).slice(0, RANKED_MAX);
  if (highest.length === 0) return panel(title, h("p", { class: "faint", "data-unsure": "Unknown." }, empty));

  const items = highest.map(({ name, value }) => h("li", { key: name },
    link(name, page, name),
    h("progress", { max: highest[0].value, value, "aria-hidden": "true" }),
    h("span", {}, number(value), h("span", { class: "faint" }, unit))));
  return panel(title, h("ol", { class: "ranking" }, items));
}

/**
 * The topics that get the most records, and the groups with the most lag.
 * @param {Also} also
 */
function rankings(also) {
  const counters = also("the lags and rates", "counters");
  const lags = counters && Object.keys(counters.groups).map((name) => ({ name, value: lagOf(counters, name) ?? 0 }));
  const measured = topicRates(also);
  const busy = measured && [...measured].filter(([name]) => !name.startsWith("_")).map(([name, value]) => ({ name, value }));
  return h("div", { class: "pair" },
    ranking({ title: "Busiest topics", page: "topics", unit: " records/s", empty: "No records are being written." }, busy),
    ranking({ title: "Groups with the most lag", page: "groups", unit: " records", empty: "No group is behind." }, lags));
}

/**
 * A reader who may not describe the cluster gets no plots of the load.
 * @param {Also} also
 */
function charts(also) {
  const load = also("the brokers' load", "load");
  const [traffic, disks] = load ? loadCharts(load.points, load.receivedAt) : [];
  const records = chart({ title: "Records written", unit: " a second", lines: [{ points: rates("records", also) }] });
  const lag = chart({ title: "Lag of all groups", unit: " records", lines: [{ points: levels("lag", also) }], firstColour: 2 });
  return h("div", { class: "pair" }, traffic, records, lag, disks);
}

/** @param {Also} also */
function source(also) {
  const cluster = also("the brokers", "cluster");
  return cluster && h("p", { class: "faint" }, "Cluster ", h("code", {}, cluster.id), `, seen from node ${cluster.node}`);
}

export function show() {
  return [
    heading("Overview"),
    live("health", {}, healthPanel),
    composed(sizes),
    composed(charts),
    composed(rankings),
    composed(source),
  ];
}
