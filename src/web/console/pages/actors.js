// The actors of the node that serves this console, as `vltava status` shows them.

import { call } from "./api.js";
import { every, h, heading, later, panel } from "./dom.js";
import { count, duration } from "./format.js";

/** @type {Texts} */
const CLASSES = { running: "good", offline: "bad" };
/** Branches with more children begin closed. */
const OPEN_MAX = 30;
/**
 * The reader's choice, by the path of the branch.
 * @type {Map<string, boolean>}
 */
const opened = new Map();

/** @param {Actor} actor */
function line(actor) {
  const words = [actor.uptime_ms !== null && `for ${duration(actor.uptime_ms)}`, actor.detail].filter(Boolean).join(", ");
  return [actor.name, " ", h("span", { class: CLASSES[actor.state] ?? "warn" }, actor.state), " ",
    actor.restarts > 0 && [h("strong", { class: "warn" }, count(actor.restarts, "restart")), " "], h("span", { class: "faint" }, words)];
}

/**
 * @param {Actor} actor
 * @param {string} above
 * @returns {HTMLLIElement}
 */
function branch(actor, above) {
  const path = `${above}/${actor.name}`;
  if (actor.children.length === 0) return h("li", {}, line(actor));
  const list = h("ul");
  // Thousands of partitions are drawn only when somebody looks.
  const fill = () => list.children.length || list.append(...actor.children.map((child) => branch(child, path)));
  const isOpen = opened.get(path) ?? actor.children.length <= OPEN_MAX;
  /** @param {Event & { currentTarget: HTMLDetailsElement }} event */
  const toggle = (event) => {
    opened.set(path, event.currentTarget.open);
    if (event.currentTarget.open) fill();
  };
  if (isOpen) fill();
  return h("li", {}, h("details", { open: isOpen, ontoggle: toggle }, h("summary", {}, line(actor)), list));
}

/**
 * @param {HTMLElement} main
 * @param {string[]} _
 * @param {AbortSignal} signal
 */
export async function show(main, _, signal) {
  const place = later(async () => {
    const { node, tree } = await call("actors");
    return [h("p", { class: "faint" }, `Node ${node}`), h("div", { class: "tree" }, h("ul", {}, branch(tree, "")))];
  });
  main.append(heading("Actors", { text: "The internal tasks of the node that serves this console." }), panel("", place));
  every(5000, signal, place.refresh);
  return place.ready;
}
