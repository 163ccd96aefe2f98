// Keeps a list true while it is open, with the columns that cost a request for each row.

import { call } from "./api.js";
import { every, fault, h } from "./dom.js";

const EVERY = 10_000;

/**
 * Asks for the details of those rows only that are drawn. `of(name)` has what is known, and `redraw` is called when
 * more has come.
 * @template {"topic-details" | "group-details"} Name
 * @param {Name} request
 * @param {Action} redraw
 */
export function details(request, redraw) {
  /** @type {Map<string, Answers[Name][string] | undefined>} */
  const known = new Map();
  /** @type {Set<string>} */
  const asked = new Set();
  /** @type {string[]} */
  let wanted = [];
  async function load() {
    const names = wanted;
    wanted = [];
    const found = /** @type {Record<string, Answers[Name][string]>} */ (await call(request, { names }).catch(() => ({})));
    names.forEach((name) => known.set(name, Object.hasOwn(found, name) ? found[name] : undefined));
    redraw();
  }
  return {
    /** @param {string} name */
    of(name) {
      if (!asked.has(name) && wanted.push(name) === 1) queueMicrotask(load);
      asked.add(name);
      return known.get(name);
    },
    /** The next drawing asks again. */
    expire: () => asked.clear(),
  };
}

/**
 * Calls `refresh` every few seconds. While that fails, the returned element says so: old rows must not pass for new.
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} refresh
 */
export function keepFresh(signal, refresh) {
  const notice = h("div");
  let isAsking = false;
  every(EVERY, signal, async () => {
    if (isAsking) return;
    isAsking = true;
    await refresh().then(() => notice.replaceChildren(),
      (error) => notice.replaceChildren(fault(new Error(`This list may be out of date. ${error.message}`))));
    isAsking = false;
  });
  return notice;
}
