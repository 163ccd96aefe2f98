// Tables that can be searched, sorted and paged.

import { h, redraw } from "./dom.js";
import { ascending, number } from "./format.js";

const order = new Intl.Collator(undefined, { numeric: true });
const FEW = 10;
/**
 * The search, the order and the page of each table, for when the reader comes back.
 * @type {Map<string, TableState>}
 */
const remembered = new Map();

/** @param {unknown} value */
function isNumber(value) {
  return typeof value === "number" || typeof value === "bigint";
}

/**
 * @param {any} a
 * @param {any} b
 */
function compare(a, b) {
  /** @param {unknown} value */
  const isMissing = (value) => value === null || value === undefined;
  if (isMissing(a) || isMissing(b)) return /** @type {any} */ (isMissing(a)) - /** @type {any} */ (isMissing(b));
  return isNumber(a) && isNumber(b) ? ascending(a, b) : order.compare(a, b);
}

/**
 * `columns` have a `title`, a `value(row)` to sort by, and perhaps `show(row)` for the cell and `number` for figures.
 * The first column names the row. `tools` stand beside the search. `update(rows)` shows other rows in the same way.
 * @template Row
 * @param {TableOptions<Row>} options
 */
export function table({ label, columns, rows, sort = 0, down = false, tools = [], empty = "Nothing here.", perPage = 100 }) {
  const state = remembered.get(label) ?? { find: "", sort, down, page: 0 };
  remembered.set(label, state);
  const head = h("tr");
  const body = h("tbody");
  const pages = h("div", { class: "bar pages" });
  /** @type {HTMLInputElement} */
  const search = h("input", {
    type: "search", placeholder: "Search", "aria-label": `Search ${label}`, value: state.find, "data-search": true,
    oninput: () => change({ find: search.value, page: 0 }),
  });

  const bar = h("div", { class: "bar" }, search, tools);

  /** @param {Partial<TableState>} changes */
  function change(changes) {
    Object.assign(state, changes);
    redraw(tableElement, draw);
  }

  /**
   * @param {Column<Row>} column
   * @param {number} at
   */
  function heading(column, at) {
    const isSorted = state.sort === at;
    const direction = state.down ? "descending" : "ascending";
    const press = () => change({ sort: at, down: isSorted ? !state.down : Boolean(column.number), page: 0 });
    const attributes = { scope: "col", class: at > 0 && column.number && "number", "aria-sort": isSorted && direction };
    return h("th", attributes, column.value ? h("button", { onclick: press }, column.title) : column.title);
  }

  /**
   * @param {Row} row
   * @param {Column<Row>} column
   * @param {number} at
   */
  function cell(row, column, at) {
    const shown = column.show ? column.show(row) : /** @type {(row: Row) => Child} */ (column.value)(row);
    const content = column.number && isNumber(shown) ? number(shown) : shown;
    // On a phone, a row is a card whose cells show their own titles. A name needs none, but a bare number does.
    if (at === 0) return h("th", { scope: "row", "data-title": isNumber(shown) && column.title }, content);
    return h("td", { class: column.number ? "number" : "text", "data-title": column.title }, content);
  }

  function chosen() {
    const wanted = state.find.toLowerCase();
    /** @param {Row} row */
    const has = (row) => columns.some((column) => column.value && String(column.value(row)).toLowerCase().includes(wanted));
    const found = wanted ? rows.filter(has) : [...rows];
    const by = /** @type {(row: Row) => unknown} */ (columns[state.sort].value);
    const sign = state.down ? -1 : 1;
    return found.sort((a, b) => sign * compare(by(a), by(b)));
  }

  function draw() {
    const found = chosen();
    const last = Math.max(0, Math.ceil(found.length / perPage) - 1);
    state.page = Math.min(state.page, last);
    const from = state.page * perPage;
    const here = found.slice(from, from + perPage);
    head.replaceChildren(...columns.map(heading));
    body.replaceChildren(...here.map((row) => h("tr", {}, columns.map((column, at) => cell(row, column, at)))));
    if (here.length === 0) {
      const text = rows.length === 0 ? empty : "Nothing matches the search.";
      body.append(h("tr", {}, h("td", { colspan: columns.length, class: "empty" }, text)));
    }
    /**
     * @param {number} by
     * @param {string} title
     * @param {boolean} isPossible
     */
    const turn = (by, title, isPossible) =>
      h("button", { onclick: () => change({ page: state.page + by }), disabled: !isPossible }, title);
    pages.replaceChildren(
      h("span", { class: "faint" },
        `${number(from + /** @type {any} */ (here.length > 0))}–${number(from + here.length)} of ${
          number(found.length)}`),
      turn(-1, "Previous", state.page > 0),
      turn(1, "Next", state.page < last),
    );
    pages.hidden = found.length <= perPage;
    // Few rows need no search.
    search.hidden = rows.length <= FEW && !state.find;
    bar.hidden = search.hidden && tools.length === 0;
  }

  draw();
  const tableElement = h("table", { class: "list", "aria-label": label }, h("thead", {}, head), body);
  const element = /** @type {Table<Row>} */ (h("div", {}, bar, h("div", { class: "scroll" }, tableElement), pages));
  element.update = (newer) => {
    rows = newer;
    redraw(tableElement, draw);
  };
  return element;
}
