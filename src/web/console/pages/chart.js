// Lines over the last hour.

import { h, svg } from "./dom.js";
import { short } from "./format.js";

const [HEIGHT, LEFT, BELOW, ABOVE] = [150, 52, 20, 8];
const MINUTE = 60 * 1000;
/** The time axis begins short and grows with the samples. */
const SPANS = [5, 15, 60];

/**
 * A round number that is not below `value`.
 * @param {number} value
 */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return /** @type {number} */ ([1, 2, 5, 10].map((step) => step * power).find((round) => round >= value));
}

/**
 * A chart of `points`, pairs of a time and a value, with the latest value in words. `room` is its width in pixels.
 * @param {Chart} options
 */
export function chart({ title, unit = "", points: given, second = false, room = 600 }) {
  const width = Math.max(room, 300);
  const end = given.at(-1)?.[0] ?? Date.now();
  const all = given.filter(([at]) => end - at <= 60 * MINUTE);
  const points = /** @type {KnownPoint[]} */ (all.filter(([, value]) => value !== null));
  const latest = all.at(-1)?.[1];
  const missing = latest === null ? "unknown while a partition does not answer" : "no values yet";
  const caption = typeof latest === "number" ? `${short(latest)}${unit}` : missing;
  const top = ceiling(Math.max(1, ...points.map(([, value]) => value)));
  const known = (end - (points[0]?.[0] ?? end)) / MINUTE;
  const minutes = SPANS.find((span) => span >= known) ?? /** @type {number} */ (SPANS.at(-1));
  /** @param {number} at */
  const x = (at) => LEFT + (width - LEFT) * (1 - (end - at) / (minutes * MINUTE));
  /** @param {number} value */
  const y = (value) => ABOVE + (HEIGHT - ABOVE - BELOW) * (1 - value / top);
  const line = points.map(([at, value]) => `${x(at).toFixed(1)},${y(value).toFixed(1)}`);
  const floor = y(0);
  const grid = [0, top / 2, top].map((value) => [
    svg("line", { class: "grid", x1: LEFT, x2: width, y1: y(value), y2: y(value) }),
    svg("text", { x: LEFT - 6, y: y(value) + 4, "text-anchor": "end" }, short(value)),
  ]);
  const ago = /** @type {const} */ ([[minutes, "start"], [minutes / 2, "middle"], [0, "end"]])
    .map(([minutes, anchor]) =>
      svg("text", { x: x(end - minutes * MINUTE), y: HEIGHT - 4, "text-anchor": anchor },
        minutes ? `−${minutes} min` : "now"));
  const drawing = svg("svg", { viewBox: `0 0 ${width} ${HEIGHT}`, class: second ? "chart second" : "chart", role: "img",
    "aria-label": `${title}: ${caption}` }, grid, ago,
  points.length > 1 && [
    svg("polygon", { class: "area", points: [`${x(points[0][0])},${floor}`, ...line,
      `${x(/** @type {KnownPoint} */ (points.at(-1))[0])},${floor}`].join(" ") }),
    svg("polyline", { class: "line", points: line.join(" ") }),
  ]);
  return h("section", { class: "panel" }, h("h2", {}, title, " ", h("span", { class: "faint" }, caption)), drawing);
}
