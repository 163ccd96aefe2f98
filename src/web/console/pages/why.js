// Why a group is behind: the answer of `vltava why lag`.

import { call } from "./api.js";
import { h, panel, withCode } from "./dom.js";

/** How long a list keeps a cause. Each costs the brokers several requests. */
const KEPT_MS = 60_000;
const LINES_MAX = 5;

/**
 * Returns a function that gives the first cause of a group, as far as it is known. The groups that it is called for are
 * asked one after the other, and `redraw` is called when a cause has changed.
 * @param {AbortSignal} signal
 * @param {Action} redraw
 */
export function causes(signal, redraw) {
  /** @type {Map<string, { cause?: string, until: number }>} */
  const known = new Map();
  let queue = Promise.resolve();
  /** @param {string} group */
  async function load(group) {
    if (signal.aborted) return;
    const cause = await call("group-why", { group }).then((why) => why.causes[0]?.cause, () => undefined);
    const isNew = cause !== known.get(group)?.cause;
    known.set(group, { cause, until: Date.now() + KEPT_MS });
    if (isNew) redraw();
  }
  return (/** @type {string} */ group) => {
    const { cause, until = 0 } = known.get(group) ?? {};
    if (until < Date.now()) {
      known.set(group, { cause, until: Infinity });
      queue = queue.then(() => load(group));
    }
    return cause;
  };
}

/**
 * The causes with their evidence and next steps; nothing for a group that keeps up.
 * @param {Why | Error} why
 */
export function explanation(why) {
  if (why instanceof Error) return h("p", { class: "faint" }, `The cause of the lag is unknown: ${why.message}`);
  /**
   * @param {string} title
   * @param {string[]} all
   */
  const lines = (title, all) => all.slice(0, LINES_MAX).map((line) => h("li", {}, h("span", { class: "faint" }, `${title}: `), withCode(line)));
  return why.causes.length > 0 && panel("Why it is behind", h("div", { class: "why" },
    why.causes.map(({ cause, evidence, next }) =>
      [h("strong", { class: "warn" }, cause), h("ul", {}, lines("Seen", evidence), lines("Next", next))]),
    why.history.length > 0 && h("ul", {}, lines("History", why.history.slice(-LINES_MAX)))));
}
