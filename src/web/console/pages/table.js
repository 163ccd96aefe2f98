// Tables that can be searched, sorted and paged. A table must be in a part of live.js, which draws it again for that.

import { h, redraw } from "./dom.js";
import { ascending, number } from "./format.js";

const order = new Intl.Collator(undefined, { numeric: true });
const FEW = 10;
/**
 * The search, the order and the page of each table, for when the reader comes back.
 * @type {Map<string, TableState>}
 */
const remembered = new Map();

/** Forgets the searches: another user may come. */
export function forgetTables() {
  remembered.clear();
}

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
 * The first column names the row, unless there is a `key(row)`. `tools` stand beside the search. `onPage` gets the rows
 * that are about to be drawn, for the columns that cost a request for each.
 * @template Row
 * @param {TableOptions<Row>} options
 */
export function table({ label, columns, rows, key, onPage, sort = 0, down = false, tools = [], empty = "Nothing here.", perPage = 100 }) {
  const state = remembered.get(label) ?? { find: "", sort, down, page: 0 };
  remembered.set(label, state);

  /**
   * @param {Event} event
   * @param {Partial<TableState>} changes
   */
  function change(event, changes) {
    Object.assign(state, changes);
    redraw(event);
  }

  /**
   * @param {Column<Row>} column
   * @param {number} at
   */
  function heading(column, at) {
    const isSorted = state.sort === at;
    const direction = state.down ? "descending" : "ascending";
    const press = (/** @type {Event} */ event) => change(event, { sort: at, down: isSorted ? !state.down : Boolean(column.number), page: 0 });
    const attributes = { key: at, scope: "col", class: at > 0 && column.number && "number", "aria-sort": isSorted && direction };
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

  /**
   * @param {number} by
   * @param {string} title
   * @param {boolean} isPossible
   */
  function turn(by, title, isPossible) {
    const onclick = (/** @type {Event} */ event) => change(event, { page: state.page + by });
    return h("button", { onclick, disabled: !isPossible }, title);
  }

  const found = chosen();
  const last = Math.max(0, Math.ceil(found.length / perPage) - 1);
  state.page = Math.min(state.page, last);
  const from = state.page * perPage;
  const here = found.slice(from, from + perPage);
  onPage?.(here);

  const body = h("tbody", {},
    here.map((row) => h("tr", { key: String((key ?? columns[0].value)?.(row)) }, columns.map((column, at) => cell(row, column, at)))),
    here.length === 0 && h("tr", {}, h("td", { colspan: columns.length, class: "empty" }, rows.length === 0 ? empty : "Nothing matches the search.")));
  const pages = h("div", { class: "bar pages", hidden: found.length <= perPage },
    h("span", { class: "faint" }, `${number(from + Math.sign(here.length))}–${number(from + here.length)} of ${number(found.length)}`),
    turn(-1, "Previous", state.page > 0),
    turn(1, "Next", state.page < last));
  // Few rows need no search, unless the reader has begun one.
  const hasSearch = rows.length > FEW || Boolean(state.find);
  const search = h("input", {
    type: "search", placeholder: "Search", "aria-label": `Search ${label}`, value: state.find, "data-search": true, hidden: !hasSearch,
    oninput: (/** @type {Event & { target: HTMLInputElement }} */ event) => change(event, { find: event.target.value, page: 0 }),
  });
  return h("div", { key: label },
    h("div", { class: "bar", hidden: !hasSearch && tools.length === 0 }, search, tools),
    h("div", { class: "scroll" }, h("table", { class: "list", "aria-label": label }, h("thead", {}, h("tr", {}, columns.map(heading))), body)),
    pages);
}
