// Line icons, drawn on a grid of 24 by 24. They only decorate: a text always says the same.

import { svg } from "./dom.js";

const CIRCLE = "M21 12a9 9 0 1 1-18 0 9 9 0 0 1 18 0";

/** The path of each icon. */
const PATHS = {
  overview: "M4 4h6v8H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 16h6v4H4z",
  clock: `${CIRCLE}M12 7v5l3 2`,
  layers: "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
  hourglass: "M6 3h12M6 21h12M8 3v4l4 5 4-5V3M8 21v-4l4-5 4 5v4",
  people: "M12.5 8a3.5 3.5 0 1 1-7 0 3.5 3.5 0 0 1 7 0M3 20a6 6 0 0 1 12 0M16 4.6a3.5 3.5 0 0 1 0 6.8M18 14.8a6 6 0 0 1 3 5.2",
  letter: "M3 5h18v14H3zM3 7l9 6 9-6",
  braces: "M9 4H8a2 2 0 0 0-2 2v3l-2 3 2 3v3a2 2 0 0 0 2 2h1M15 4h1a2 2 0 0 1 2 2v3l2 3-2 3v3a2 2 0 0 1-2 2h-1",
  table: "M3 5h18v14H3zM3 10h18M9 10v9",
  database: "M20 6a8 3 0 1 1-16 0 8 3 0 0 1 16 0M4 6v12a8 3 0 0 0 16 0V6M4 12a8 3 0 0 0 16 0",
  commit: "M16 12a4 4 0 1 1-8 0 4 4 0 0 1 8 0M2 12h6M16 12h6",
  undo: "M9 14L4 9l5-5M4 9h10a5.5 5.5 0 0 1 0 11h-3",
  servers: "M3 4h18v7H3zM3 13h18v7H3zM7 7.5h.01M7 16.5h.01",
  exchange: "M16 3l4 4-4 4M20 7H5M8 13l-4 4 4 4M4 17h15",
  copies: "M9 9h11v11H9zM5 15H4V4h11v1",
  pulse: "M2 12h4l3-8 6 16 3-8h4",
  shield: "M12 3l8 3v6c0 4.5-3.5 7.5-8 9-4.5-1.5-8-4.5-8-9V6z",
  building: "M5 21V4h10v17M15 10h4v11M3 21h18M9 8h2M9 12h2M9 16h2",
  gauge: "M4.5 19a9 9 0 1 1 15 0M12 14l4-5",
  screen: "M3 4h18v12H3zM8 20h8M12 16v4",
  search: "M18 11a7 7 0 1 1-14 0 7 7 0 0 1 14 0M16 16l5 5",
  menu: "M4 6h16M4 12h16M4 18h16",
  sun: "M16 12a4 4 0 1 1-8 0 4 4 0 0 1 8 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1.4 1.4M17.6 17.6L19 19M5 19l1.4-1.4M17.6 6.4L19 5",
  moon: "M20 14.5A8.5 8.5 0 1 1 9.5 4a7 7 0 0 0 10.5 10.5",
  good: `${CIRCLE}M8 12.5l3 3 5-6`,
  warn: "M12 3.5L22 20H2zM12 10v4M12 17h.01",
  bad: `${CIRCLE}M9 9l6 6M15 9l-6 6`,
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
}
