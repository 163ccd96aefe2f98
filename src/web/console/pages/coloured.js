// JSON in colours, with objects and lists that fold. The text stays as it is, so it can be selected and copied.

import { h } from "./dom.js";

/** A name with its colon, a string, a bracket, a number or word, or the marks and spaces between them. */
const PIECE = /"[^"\\]*(?:\\.[^"\\]*)*":?|[{}[\]]|[^\s{}[\],"]+|[\s,]+/g;
/** Longer JSON stays plain: it would take too many elements. */
const LENGTH_MAX = 200_000;
const DEPTH_MAX = 64;

/** @param {string} piece */
function kind(piece) {
  if (piece[0] === '"') return piece.endsWith(":") ? "name" : "string";
  return /^[-\d]/.test(piece) ? "digits" : "word";
}

/**
 * The opening bracket, which hides and shows `inner`.
 * @param {string} bracket
 * @param {HTMLElement} inner
 */
function fold(bracket, inner) {
  /** @param {KeyboardEvent} event */
  const toggle = (event) => {
    if (event.type === "keydown" && event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    inner.hidden = !inner.hidden;
    button.setAttribute("aria-expanded", /** @type {any} */ (!inner.hidden));
  };
  const attributes = { class: "fold", role: "button", tabindex: 0, title: "Fold or unfold", "aria-expanded": "true" };
  const button = h("span", { ...attributes, onclick: toggle, onkeydown: toggle }, bracket);
  return button;
}

/**
 * An element for a text that is a JSON object or list; any other text as it is.
 * @param {string} text
 */
export function coloured(text) {
  if (text.length > LENGTH_MAX || !/^[{[]/.test(text)) return text;
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  const [open, pieces] = [[h("span", { class: "json" })], /** @type {string[]} */ (text.match(PIECE))];
  for (const [at, piece] of pieces.entries()) {
    if (piece === "{" || piece === "[") {
      const inner = h("span");
      /** @type {Element} */ (open.at(-1))
        .append(/^[}\]]/.test(pieces[at + 1]) ? piece : fold(piece, inner), inner);
      if (open.push(inner) > DEPTH_MAX) return text;
    } else if (piece === "}" || piece === "]") {
      open.pop();
      /** @type {Element} */ (open.at(-1)).append(piece);
    } else {
      /** @type {Element} */ (open.at(-1))
        .append(/^[\s,:]/.test(piece) ? piece : h("span", { class: kind(piece) }, piece));
    }
  }
  return open[0];
}
