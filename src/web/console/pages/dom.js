// Makes elements. Texts become text nodes: no string is ever read as markup.

import { time } from "./format.js";

/**
 * An element with attributes (`on…` are listeners, `key` tells it from its siblings for patch.js) and children: elements, texts, or lists of them.
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {Attributes} attributes
 * @param {...Child} children
 */
export function h(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/**
 * The same for drawings.
 * @param {string} name
 * @param {Attributes} attributes
 * @param {...Child} children
 */
export function svg(name, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

/**
 * @template {HTMLElement | SVGElement} Made
 * @param {Made} element
 * @param {Record<string, any>} attributes
 * @param {any[]} children
 */
function fill(element, attributes, children) {
  /** @param {unknown} one */
  const isThere = (one) => one !== undefined && one !== null && one !== false;
  element.append(...children.flat(Infinity).filter(isThere));
  for (const [name, value] of Object.entries(attributes)) {
    if (!isThere(value)) continue;
    if (name.startsWith("on") || name === "value" || name === "key") Reflect.set(element, name, value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  return Object.assign(element, { listeners: Object.keys(attributes).filter((name) => name.startsWith("on")) });
}

/**
 * A link within the console. The parts of its path may be any text.
 * @param {string} text
 * @param {...(string | number)} path
 */
export function link(text, ...path) {
  return h("a", { href: to(...path) }, text);
}

/** @param {...(string | number)} path */
export function to(...path) {
  return `#/${path.map(encodeURIComponent).join("/")}`;
}

/**
 * A short message that goes by itself.
 * @param {Child} text
 */
export function note(text) {
  const shown = h("div", {}, text);
  /** @type {HTMLElement} */ (document.getElementById("notes")).append(shown);
  setTimeout(() => shown.remove(), 6000);
}

/**
 * Draws the part again that has the target of `event`, after the reader has changed what it shows.
 * @param {Event} event
 */
export function redraw(event) {
  event.target?.dispatchEvent(new Event("redraw", { bubbles: true }));
}

/** @param {Error} error */
export function fault(error) {
  return h("p", { class: "fault", role: "alert" }, error.message);
}

/**
 * The top of a page: its title, with a link `above` it to the list that it belongs to, a `text` below it, and `actions`
 * beside it.
 * @param {string} title
 * @param {{ above?: Child, text?: Child, actions?: Child }} parts
 */
export function heading(title, { above, text, actions } = {}) {
  return h("div", { class: "heading" },
    h("div", {},
      above && h("div", { class: "above" }, above),
      h("h1", {}, title),
      text && h("div", { class: "faint" }, text)),
    actions && h("div", { class: "bar" }, actions));
}

/**
 * A node's message, in which the parts between backticks are shown as code.
 * @param {string} text
 */
export function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? h("code", {}, part) : part));
}

/**
 * A panel with a title.
 * @param {string} title
 * @param {...Child} children
 */
export function panel(title, ...children) {
  return h("section", { class: "panel", key: title }, title && h("h2", {}, title), ...children);
}

/**
 * @param {string[][]} known
 * @param {string} current
 * @param {...(string | number)} path
 */
export function tabs(known, current, ...path) {
  /** @param {string[]} tab */
  const tab = ([name, title]) =>
    h("a", { href: to(...path, name), "aria-current": name === current && "page" }, title);
  return h("nav", { class: "tabs", "aria-label": "Parts of this page" }, known.map(tab));
}

/**
 * A figure with its title.
 * @param {Child} value
 * @param {string} title
 */
export function card(value, title) {
  return h("div", { class: "card" }, h("strong", {}, value), h("span", {}, title));
}

/**
 * Sets controls from the address, and returns a function that writes them there: a search can be kept as a link.
 * A time goes there with its zone, so that the link means the same everywhere.
 * @param {Record<string, Control | HTMLTextAreaElement>} controls
 */
export function keptInAddress(controls) {
  const [path, query] = location.hash.split("?");
  const given = new URLSearchParams(query);
  /** @param {Control | HTMLTextAreaElement} control */
  const isTime = (control) => control.type === "datetime-local";
  /** @type {[string, (Control | HTMLTextAreaElement) & { selectedIndex?: number }, string][]} */
  const all = Object.entries(controls).map(([name, control]) => [name, control, control.value]);
  for (const [name, control, usual] of all.filter(([name]) => given.has(name))) {
    const text = /** @type {string} */ (given.get(name));
    control.value = isTime(control) ? time(Date.parse(text)).slice(0, "2026-01-31 12:00:00".length) : text;
    if (control.selectedIndex === -1) control.value = usual;
  }

  /** @param {Control | HTMLTextAreaElement} control */
  const textOf = (control) => (isTime(control) ? new Date(control.value).toJSON()?.replace(".000", "") : control.value);
  return () => {
    const changed = all.filter(([, control, usual]) => control.value !== usual);
    const query = String(new URLSearchParams(changed.map(([name, control]) => [name, textOf(control)])));
    if (location.hash.split("?")[0] === path) history.replaceState(history.state, "", path + (query && `?${query}`));
  };
}

/**
 * Has the browser save a file.
 * @param {string} name
 * @param {BlobPart[]} parts
 */
export function save(name, parts) {
  const address = URL.createObjectURL(new Blob(parts));
  h("a", { href: address, download: name }).click();
  URL.revokeObjectURL(address);
}
