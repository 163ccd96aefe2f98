// The actors of the node that serves this console, as `vltava status` shows them.

import { h, heading, panel, redraw } from "./dom.js";
import { count, duration } from "./format.js";
import { live } from "./live.js";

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
  if (actor.children.length === 0) return h("li", { key: path }, line(actor));
  const isOpen = opened.get(path) ?? actor.children.length <= OPEN_MAX;
  /** @param {Event & { currentTarget: HTMLDetailsElement }} event */
  const toggle = (event) => {
    if (event.currentTarget.open === isOpen) return;
    opened.set(path, !isOpen);
    redraw(event);
  };
  // Thousands of partitions are drawn only when somebody looks.
  const list = h("ul", {}, isOpen && actor.children.map((child) => branch(child, path)));
  return h("li", { key: path }, h("details", { open: isOpen, ontoggle: toggle }, h("summary", {}, line(actor)), list));
}

/** @param {Answers["actors"]} answer */
function all({ node, tree }) {
  return [h("p", { class: "faint" }, `Node ${node}`), h("div", { class: "tree" }, h("ul", {}, branch(tree, "")))];
}

export function show() {
  return [heading("Actors", { text: "The internal tasks of the node that serves this console." }), panel("", live("actors", {}, all))];
}
