// Lines over the last hour. Pointing at a chart shows the values of that moment.

import { h, svg } from "./dom.js";
import { short, time } from "./format.js";
import { still } from "./patch.js";

/** The size of a drawing and its margins, in pixels. */
const HEIGHT = 140;
const WIDTH_MIN = 260;
const LEFT = 58;
const BELOW = 22;
const ABOVE = 8;
/** The room that a panel's padding and border take from its width. */
const PANEL_EDGES = 38;

const MINUTE = 60 * 1000;
/** The lengths of the time axis in minutes. It begins short, and grows with the samples. */
const SPANS = [2, 5, 15, 30, 60];
/** The number of colours in style.css. */
const COLOURS = 6;
/** The most lines that the legend names. */
const NAMED_MAX = 6;

/**
 * A round number that is not below `value`, and whose half is round too.
 * @param {number} value
 * @param {number} unitStep the factor between two units: 1000, or 1024 for bytes
 */
function ceiling(value, unitStep) {
  const unit = unitStep ** Math.floor(Math.log(value) / Math.log(unitStep));
  const round = [1, 2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600].find((step) => step * unit >= value);
  return (round ?? unitStep) * unit;
}

/**
 * @param {Point} point
 * @returns {point is KnownPoint}
 */
function isKnown(point) {
  return point[1] !== null;
}

/**
 * Chooses the ranges of both axes, and maps times and values to pixels.
 * @param {ChartLine[]} lines
 * @param {number} width
 * @param {number} unitStep
 */
function makeScale(lines, width, unitStep) {
  const all = lines.flatMap((line) => line.points);
  const end = all.reduce((latest, [at]) => Math.max(latest, at), 0) || Date.now();
  const shown = all.filter(isKnown).filter(([at]) => end - at <= 60 * MINUTE);

  const knownMinutes = shown.reduce((most, [at]) => Math.max(most, end - at), 0) / MINUTE;
  const minutes = SPANS.find((span) => span >= knownMinutes) ?? 60;
  const start = end - minutes * MINUTE;
  const top = ceiling(shown.reduce((most, [, value]) => Math.max(most, value), 2), unitStep);
  return {
    width, start, end, minutes, top,
    x: (/** @type {number} */ at) => LEFT + ((width - LEFT) * (at - start)) / (end - start),
    y: (/** @type {number} */ value) => ABOVE + (HEIGHT - ABOVE - BELOW) * (1 - value / top),
    timeAt: (/** @type {number} */ x) => start + ((end - start) * (x - LEFT)) / (width - LEFT),
  };
}

/** @typedef {ReturnType<typeof makeScale>} Scale */

/**
 * The grid, with the labels of both axes.
 * @param {Scale} scale
 * @param {(value: number) => string} format
 */
function axes({ width, start, end, minutes, top, x, y }, format) {
  const levels = [0, top / 2, top].map((value) => [
    svg("line", { class: "grid", x1: LEFT, x2: width, y1: y(value), y2: y(value) }),
    svg("text", { x: LEFT - 8, y: y(value) + 4, "text-anchor": "end" }, format(value)),
  ]);
  const times = [
    svg("text", { x: x(start), y: HEIGHT - 4 }, `−${minutes} min`),
    svg("text", { x: x((start + end) / 2), y: HEIGHT - 4, "text-anchor": "middle" }, `−${minutes / 2} min`),
    svg("text", { x: x(end), y: HEIGHT - 4, "text-anchor": "end" }, "now"),
  ];
  return [levels, times];
}

/**
 * One line, with the area below it. It needs two points.
 * @param {Point[]} points
 * @param {Scale} scale
 */
function curve(points, { start, x, y }) {
  const shown = points.filter(isKnown).filter(([at]) => at >= start);
  if (shown.length < 2) return null;

  const corners = shown.map(([at, value]) => `${x(at).toFixed(1)},${y(value).toFixed(1)}`).join(" ");
  const [firstTime] = shown[0];
  const [lastTime] = shown[shown.length - 1];
  return [
    svg("polygon", { class: "area", points: `${x(firstTime)},${y(0)} ${corners} ${x(lastTime)},${y(0)}` }),
    svg("polyline", { class: "line", points: corners }),
  ];
}

/**
 * The point that is nearest to the time `at`.
 * @param {Point[]} points
 * @param {number} at
 * @returns {Point | undefined}
 */
function nearest(points, at) {
  return points.reduce((best, point) => (Math.abs(point[0] - at) < Math.abs(best[0] - at) ? point : best), points[0]);
}

/**
 * A panel with a chart, whose heading has the latest values.
 * @param {Chart} options
 */
export function chart(options) {
  const key = JSON.stringify([options.title, options.lines, window.innerWidth]);
  // The panel is on the page by the time that it is filled, so its width is known.
  /** @type {HTMLElement} */
  const panel = still("section", { class: "panel plot", key }, () => content(options, panel.offsetWidth));
  return panel;
}

/**
 * @param {Chart} options
 * @param {number} room the panel's width in pixels
 * @returns {Child}
 */
function content({ title, lines, unit = "", format = short, unitStep = 1000, firstColour = 0 }, room) {
  const scale = makeScale(lines, Math.max(room - PANEL_EDGES, WIDTH_MIN), unitStep);
  const colour = (/** @type {number} */ index) => `colour-${(firstColour + index) % COLOURS}`;
  const legend = h("span", { class: "legend" });
  const cursor = svg("line", { class: "cursor", y1: ABOVE, y2: scale.y(0), visibility: "hidden" });

  /** @param {Point | undefined} point */
  function inWords(point) {
    if (!point) return "no values yet";
    return isKnown(point) ? `${format(point[1])}${unit}` : "unknown while a broker does not answer";
  }

  /** @param {number} at */
  function showValues(at) {
    const entries = lines.slice(0, NAMED_MAX).map(({ name, points }, index) =>
      h("span", { class: name && `key ${colour(index)}` }, name && `${name} `, inWords(nearest(points, at))));
    legend.replaceChildren(...entries.flatMap((entry) => [" ", entry]));
  }

  /** @param {PointerEvent} event */
  function followPointer(event) {
    const box = drawing.getBoundingClientRect();
    const point = nearest(lines[0]?.points ?? [], scale.timeAt(((event.clientX - box.left) * scale.width) / box.width));
    if (!point) return;

    const [at] = point;
    for (const end of ["x1", "x2"]) cursor.setAttribute(end, String(scale.x(at)));
    cursor.setAttribute("visibility", "visible");
    showValues(at);
    legend.append(` at ${time(at).slice("2026-01-31 ".length, -".000".length)}`);
  }

  function showLatest() {
    cursor.setAttribute("visibility", "hidden");
    showValues(scale.end);
  }

  showLatest();
  const attributes = {
    viewBox: `0 0 ${scale.width} ${HEIGHT}`, class: "chart", role: "img", "aria-label": `${title}:${legend.textContent}`,
    onpointermove: followPointer, onpointerleave: showLatest,
  };
  const curves = lines.map((line, index) => svg("g", { class: colour(index) }, curve(line.points, scale)));
  const drawing = svg("svg", attributes, axes(scale, format), curves, cursor);
  return [h("h2", {}, title, legend), drawing];
}
