// Asks every two seconds which nodes answer, and says above every page if one does not.

import { call, QUICK_MS } from "./api.js";
import { h } from "./dom.js";

const EVERY_MS = 2000;

const banner = /** @type {HTMLElement} */ (document.getElementById("pulse"));

export const pulse = {
  /**
   * All that the banner says.
   * @type {string[]}
   */
  sentences: [],
  /** Whether any answer may be wrong: a node is silent, and the metadata does not show that. */
  isDoubtful: false,
  /** Whether the console's own node does not answer. */
  isLost: false,
  /** Has the event `change`. */
  events: new EventTarget(),
};

/**
 * @param {string[]} doubts
 * @param {string[]} troubles
 */
function show(doubts, troubles, isLost = false) {
  const sentences = [...doubts, ...troubles];
  if (sentences.join() === pulse.sentences.join()) return;

  Object.assign(pulse, { sentences, isDoubtful: doubts.length > 0, isLost });
  const text = [...sentences, pulse.isDoubtful && "What this page shows may be out of date."].filter(Boolean).join(" ");
  banner.replaceChildren(...(text ? [h("p", { class: `callout ${pulse.isDoubtful ? "bad" : "warn"}` }, text)] : []));
  pulse.events.dispatchEvent(new Event("change"));
}

/**
 * Keeps the pulse up to date until `signal` ends that.
 * @param {AbortSignal} signal
 */
export async function watchPulse(signal) {
  signal.addEventListener("abort", () => show([], []));
  while (!signal.aborted) {
    if (!document.hidden) {
      const answer = await call("pulse", {}, { signal, limitMs: QUICK_MS }).catch((/** @type {Error} */ error) => error);
      if (signal.aborted) return;
      if (answer instanceof Error) show([answer.message], [], true);
      else show(answer.lacks ?? [], answer.troubles);
    }
    await new Promise((resolve) => setTimeout(resolve, EVERY_MS));
  }
}
