// Whether the cluster is healthy, its size, and the last hour.

import { call } from "./api.js";
import { chart } from "./chart.js";
import { every, h, heading, later, link, panel, to } from "./dom.js";
import { bytes, isInternal, number } from "./format.js";
import { healthPanel } from "./health.js";
import * as samples from "./samples.js";
import { loadTenants } from "./tenants.js";

/** How many topics and groups the rankings have. */
const RANKED_MAX = 5;

/**
 * A figure that leads to its page.
 * @param {string | number | undefined} value
 * @param {string} noun in the singular
 * @param {string} page
 */
function card(value, noun, page) {
  return h("a", { class: "card", href: to(page) },
    h("strong", {}, typeof value === "string" ? value : number(value)),
    h("span", {}, value === 1 ? noun : `${noun}s`));
}

/** The cluster's health and size. A part that the reader may not see is left out. */
async function summary() {
  const [cluster, { topics }, groups, report, { mirrors }, { tenants }] = await Promise.all([
    call("cluster"),
    call("topics"),
    call("groups").catch(() => null),
    call("health").catch((/** @type {Error} */ error) => error),
    call("mirrors").catch(() => ({ mirrors: [] })),
    loadTenants().catch(() => ({ tenants: [] })),
  ]);

  const visible = topics.filter((topic) => !isInternal(topic));
  const partitions = visible.reduce((sum, topic) => sum + topic.partitions, 0);
  const registered = cluster.brokers.length;
  const serving = cluster.brokers.filter((broker) => !broker.fenced).length;
  return [
    healthPanel(report, { topics: new Set(topics.map((topic) => topic.name)), mirrors, tenants }),
    h("div", { class: "cards" },
      card(serving < registered ? `${serving} of ${registered}` : registered, "broker", "brokers"),
      card(visible.length, "topic", "topics"),
      card(partitions, "partition", "topics"),
      card(groups?.groups.length, "group", "groups")),
  ];
}

/**
 * The charts of the brokers' traffic and disks.
 * @param {LoadPoint[]} load
 * @param {number} receivedAt the time from which the points' ages count
 * @param {number} room
 */
function loadCharts(load, receivedAt, room) {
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
    chart({ title: "Bytes of clients", lines: traffic, unit: "/s", format: bytes, unitStep: 1024, room }),
    chart({ title: "Disks in use", lines: disks, format: (percent) => `${number(percent)} %`, room }),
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
  if (highest.length === 0) return panel(title, h("p", { class: "faint" }, empty));

  const items = highest.map(({ name, value }) => h("li", {},
    link(name, page, name),
    h("progress", { max: highest[0].value, value, "aria-hidden": "true" }),
    h("span", {}, number(value), h("span", { class: "faint" }, unit))));
  return panel(title, h("ol", { class: "ranking" }, items));
}

/** The topics that get the most records, and the groups with the most lag. */
function rankings() {
  const rates = samples.topicRates()?.filter(({ name }) => !name.startsWith("_"));
  return [
    ranking({ title: "Busiest topics", page: "topics", unit: " records/s", empty: "No records are being written." }, rates),
    ranking({ title: "Groups with the most lag", page: "groups", unit: " records", empty: "No group is behind." }, samples.groupLags()),
  ];
}

/**
 * @param {HTMLElement} main
 * @param {string[]} _
 * @param {AbortSignal} signal
 */
export async function show(main, _, signal) {
  const facts = later(summary);
  const charts = h("div", { class: "pair" });
  const ranked = h("div", { class: "pair" });
  const source = later(async () => {
    const { id, node } = await call("cluster");
    return h("p", { class: "faint" }, "Cluster ", h("code", {}, id), `, seen from node ${node}`);
  }, "");
  main.append(heading("Overview"), facts, charts, ranked, source);

  /**
   * Null for a reader who may not describe the cluster.
   * @type {{ points: LoadPoint[], receivedAt: number } | null}
   */
  let load = null;

  function draw() {
    // The style decides how many charts stand side by side.
    const room = parseFloat(getComputedStyle(charts).gridTemplateColumns) || charts.clientWidth;
    const [traffic, disks] = load ? loadCharts(load.points, load.receivedAt, room) : [];
    const lag = chart({ title: "Lag of all groups", unit: " records", lines: [{ points: samples.levels("lag") }], firstColour: 2, room });
    const records = chart({ title: "Records written", unit: " a second", lines: [{ points: samples.rates("records") }], room });
    charts.replaceChildren(...[traffic, records, lag, disks].filter((one) => one !== undefined));
  }

  async function refreshLoad() {
    try {
      load = { points: (await call("load")).points, receivedAt: Date.now() };
    } catch {
      load = null;
    }
    draw();
  }

  samples.watch(signal, () => {
    draw();
    ranked.replaceChildren(...rankings());
  }, "records", "lag");
  every(10_000, signal, facts.refresh);
  every(10_000, signal, refreshLoad);
  await Promise.all([facts.ready, refreshLoad()]);
}
