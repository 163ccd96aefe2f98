// Makes elements. Texts become text nodes: no string is ever read as markup.

/**
 * An element with attributes (`on…` are listeners) and children: elements, texts, or lists of them.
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
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value") /** @type {HTMLInputElement} */ (element).value = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  return element;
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
 * @param {string} text
 */
export function note(text) {
  const shown = h("div", {}, text);
  /** @type {HTMLElement} */ (document.getElementById("notes")).append(shown);
  setTimeout(() => shown.remove(), 6000);
}

/**
 * Redraws a part of the page. The focus stays on the control of the same name.
 * @param {HTMLElement} place
 * @param {Action} draw
 */
export function redraw(place, draw) {
  /** @param {Element} element */
  const name = (element) => element.getAttribute("aria-label") ?? element.textContent;
  const focused = place.contains(document.activeElement) && document.activeElement;
  draw();
  if (!focused || place.contains(focused)) return;
  const same = [...place.querySelectorAll(focused.tagName)].find((element) => name(element) === name(focused));
  /** @type {HTMLElement | undefined} */ (same)?.focus();
}

/**
 * A part of a page that comes when its data has come, or says why it does not.
 * @param {() => Child | Promise<Child>} make
 * @param {string} placeholder
 */
export function later(make, placeholder = "Loading …") {
  const place = /** @type {Later} */ (h("div", { "aria-busy": true }, h("p", { class: "faint" }, placeholder)));
  let open = 0;
  const show = async () => {
    open += 1;
    try {
      place.replaceChildren(.../** @type {(Node | string)[]} */ ([await make()].flat().filter(Boolean)));
    } catch (/** @type {any} */ error) {
      place.replaceChildren(fault(error));
    }
    open -= 1;
    place.removeAttribute("aria-busy");
  };
  place.again = show;
  // Who has the focus in there is not interrupted, and a slow node is not asked again before it has answered.
  place.refresh = () => open > 0 || place.contains(document.activeElement) || show();
  place.ready = show();
  return place;
}

/** @param {Error} error */
export function fault(error) {
  return h("p", { class: "fault", role: "alert" }, error.message);
}

/**
 * Repeats `work` until the reader leaves the page.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @param {Action} work
 */
export function every(ms, signal, work) {
  const timer = setInterval(() => document.hidden || work(), ms);
  signal.addEventListener("abort", () => clearInterval(timer));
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
  return h("section", { class: "panel" }, title && h("h2", {}, title), ...children);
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
 * Sets controls from the address, and returns a function that writes them there: a search can be kept as a link.
 * @param {Record<string, Control>} controls
 * @param {AbortSignal} signal
 */
export function keptInAddress(controls, signal) {
  /** @type {[string, Control & { selectedIndex?: number }, string][]} */
  const all = Object.entries(controls).map(([name, control]) => [name, control, control.value]);
  const given = new URLSearchParams(location.hash.split("?")[1]);
  for (const [name, control, usual] of all.filter(([name]) => given.has(name))) {
    control.value = /** @type {string} */ (given.get(name));
    if (control.selectedIndex === -1) control.value = usual;
  }
  return () => {
    const changed = all.filter(([, control, usual]) => control.value !== usual);
    const query = String(new URLSearchParams(changed.map(([name, control]) => [name, control.value])));
    if (!signal.aborted) history.replaceState(null, "", location.hash.split("?")[0] + (query && `?${query}`));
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
