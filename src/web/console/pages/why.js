// Why a group is behind: the answer of `vltava why lag`.

import { h, panel } from "./dom.js";
import { withOffsets } from "./links.js";

const LINES_MAX = 5;

/**
 * The causes with their evidence and next steps; nothing for a group that keeps up.
 * @param {Why} why
 */
export function explanation(why) {
  /**
   * @param {string} title
   * @param {string[]} all
   */
  const lines = (title, all) => all.slice(0, LINES_MAX).map((line) => h("li", {}, h("span", { class: "faint" }, `${title}: `), withOffsets(line)));
  return why.causes.length > 0 && panel("Why it is behind", h("div", { class: "why" },
    why.causes.map(({ cause, evidence, next }) =>
      [h("strong", { class: "warn" }, cause), h("ul", {}, lines("Seen", evidence), lines("Next", next))]),
    why.history.length > 0 && h("ul", {}, lines("History", why.history.slice(-LINES_MAX)))));
}
