// Makes the shown elements look like newly drawn ones. Those that stay keep the focus, the selection and what is typed.
//
// The newly drawn elements are mostly thrown away. So a listener must find its element in its event, not in a variable.

import { h } from "./dom.js";

/** @typedef {Node & { key?: string, listeners?: string[], make?: () => Child }} Drawn */

/**
 * An element whose content is made once, and left alone for as long as its `key` is the same.
 * @param {keyof HTMLElementTagNameMap} name
 * @param {Attributes & { key: string }} attributes
 * @param {() => Child} make
 */
export function still(name, attributes, make) {
  return Object.assign(h(name, { ...attributes, "data-still": true }), { make });
}

/**
 * Gives `place` these children.
 * @param {Element} place
 * @param {Child} children
 */
export function patch(place, children) {
  const focused = /** @type {HTMLElement | null} */ (document.activeElement);
  patchChildren(place, h("div", {}, children));
  for (const element of place.querySelectorAll("[data-still]:empty")) {
    element.append(...h("div", {}, /** @type {Drawn} */ (element).make?.()).childNodes);
  }
  // An element loses the focus when it moves among its siblings.
  if (focused?.isConnected && document.activeElement !== focused) focused.focus({ preventScroll: true });
}

/**
 * What tells a node from its siblings. A control never turns into another one below the reader's finger.
 * @param {Drawn} node
 */
function identity(node) {
  if (!(node instanceof Element)) return "text";
  const isControl = node.matches("button, a");
  return `${node.tagName} ${/** @type {Drawn} */ (node).key ?? (isControl ? node.textContent : node.classList[0])}`;
}

/**
 * The children of `parent` by their identities. Equal ones are numbered.
 * @param {Element} parent
 */
function identified(parent) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  return new Map([...parent.childNodes].map((node) => {
    const name = identity(node);
    const count = (counts.get(name) ?? 0) + 1;
    counts.set(name, count);
    return [`${count} ${name}`, node];
  }));
}

/**
 * @param {Element} shown
 * @param {Element} drawn
 */
function patchChildren(shown, drawn) {
  const [before, after] = [identified(shown), identified(drawn)];
  for (const [name, node] of before) {
    if (!after.has(name)) node.remove();
  }

  let next = shown.firstChild;
  for (const [name, node] of after) {
    const kept = before.get(name);
    if (kept) patchNode(kept, node);
    if (kept && kept === next) next = kept.nextSibling;
    else shown.insertBefore(kept ?? node, next);
  }
}

/**
 * @param {Drawn} shown
 * @param {Drawn} drawn
 */
function patchNode(shown, drawn) {
  const listeners = [...shown.listeners ?? [], ...drawn.listeners ?? []];
  for (const name of listeners) Reflect.set(shown, name, Reflect.get(drawn, name));
  shown.listeners = drawn.listeners;

  if (!(shown instanceof Element && drawn instanceof Element)) {
    if (shown.nodeValue !== drawn.nodeValue) shown.nodeValue = drawn.nodeValue;
    return;
  }
  if (shown.hasAttribute("data-still")) return;

  // What the reader has unfolded stays so, unless the page itself keeps track of that.
  if (shown.matches("details") && !listeners.includes("ontoggle")) drawn.toggleAttribute("open", shown.hasAttribute("open"));
  for (const name of shown.getAttributeNames()) {
    if (!drawn.hasAttribute(name)) shown.removeAttribute(name);
  }
  for (const { name, value } of drawn.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  patchChildren(shown, drawn);
}
