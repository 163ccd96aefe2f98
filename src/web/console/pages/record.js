// One record: a row in a list, and all of it below.

import { call } from "./api.js";
import { coloured } from "./coloured.js";
import { action } from "./dialog.js";
import { fault, h, link, note, redraw, save } from "./dom.js";
import { bytes, count, decode, isCut, preview, read, schemaType, strictText, time } from "./format.js";
import { stringify } from "./json.js";
import { still } from "./patch.js";
import { sendAgain } from "./send.js";

/** @type {Record<string, [kind: string, meaning: string]>} */
const MARKS = {
  aborted: ["bad", "Its transaction was aborted: consumers with read_committed never get it."],
  undecided: ["warn", "Its transaction or an earlier one was open when it was read: consumers with read_committed wait for it."],
  masked: ["warn", "Fields of it are hidden, so it cannot be sent again."],
};

/**
 * The keys of `MARKS` that apply.
 * @param {Message} record
 */
function marks(record) {
  return [record.transaction ?? "", record.masked ? "masked" : ""].filter((mark) => mark in MARKS);
}

/**
 * The stored format of a key or a value, however it is shown.
 * @param {Message} record
 * @param {PieceName} name
 */
function format(record, name) {
  if (!record[name]) return name === "value" && record.key ? "tombstone" : "";
  return schemaType(record[name].schema?.type) || record.formats[name];
}

/**
 * A piece as `show` has it. A missing one looks other than the text "null".
 * @template Part
 * @param {Maybe<Part>} piece
 * @param {(piece: Part) => Child} show
 */
function orNull(piece, show) {
  return piece ? show(piece) : h("i", { class: "faint" }, "null");
}

/**
 * The JSON of a piece that has a schema, unless the reader wants its bytes.
 * @param {Piece | null} piece
 * @param {string} as
 */
function meant(piece, as) {
  return piece?.schema?.data && (as === "auto" || as === "json") ? piece.schema : piece;
}

/**
 * The schema of a piece, or why its bytes, which begin like an id, cannot be decoded.
 * @param {Piece} piece
 */
function origin({ schema }) {
  if (schema?.error) return ` · not decoded: ${schema.error}`;
  return schema && [" · ", link(`schema ${schema.id}`, "schemas", "", schema.id, ...(schema.subject ? [schema.subject] : []))];
}

/**
 * @param {string} topic
 * @param {Message} record
 */
function whole(topic, { partition, offset }) {
  return call("message", { topic, partition, offset });
}

/**
 * Saves the `key` or the `value`, of which a list may have only the beginning.
 * @param {string} topic
 * @param {Message} record
 * @param {PieceName} name
 */
async function download(topic, record, name) {
  const piece = isCut(record[name]) ? (await whole(topic, record))[name] : record[name];
  if (isCut(piece)) throw new Error(`The ${name} is too large for the console. The console consumer can read it.`);
  save(`${topic}-${record.partition}-${record.offset}-${name}`, [decode(/** @type {Piece} */ (piece))]);
}

/**
 * Saves the records of a list, one JSON object on each line. It fails rather than save a part of a record.
 * @param {string} topic
 * @param {Message[]} records
 */
export async function exportAll(topic, records) {
  /** @param {Message} record */
  const pieces = (record) => [meant(record.key, "auto"), meant(record.value, "auto"), ...record.headers.map(([, value]) => value)];
  /** @param {Message} record */
  const decoded = (record) => /** @type {PieceName[]} */ (["key", "value"]).filter((name) => record[name]?.schema?.data);
  /** @param {Message} record */
  const isPart = (record) => record.error || [record.key, record.value, ...pieces(record)].some(isCut) || record.headerCount > record.headers.length;
  const lines = [];
  for (const listed of records) {
    const record = isPart(listed) ? await whole(topic, listed) : listed;
    const { partition, offset, timestamp } = record;
    if (isPart(record)) throw new Error(`The console cannot export offset ${offset} of partition ${partition}. Try the console consumer.`);
    const [key, value, ...rest] = pieces(record).map((piece) => piece && (strictText(decode(piece), false) ?? { base64: piece.data }));
    const headers = record.headers.map(([name], at) => [name, rest[at]]);
    // The JSON of a piece with a schema does not tell its bytes, which `console-producer --json` sends.
    const stored = Object.fromEntries(decoded(record).map((name) => [`${name}_base64`, record[name]?.data]));
    lines.push(`${stringify({ topic, partition, offset, timestamp, key, value, ...stored, headers, marks: marks(record) })}\n`);
  }
  save(`${topic}.jsonl`, lines);
}

/**
 * Everything of a record, as the console gives it for a list or alone.
 * @param {RecordList} list
 * @param {Message} record
 */
function details(list, record) {
  const { topic, as, sent } = list;
  const place = h("div");
  const pieces = [meant(record.key, as), meant(record.value, as), ...record.headers.map(([, value]) => value)];
  const showAll = async () => {
    try {
      place.replaceWith(details(list, await whole(topic, record)));
    } catch (/** @type {any} */ error) {
      place.append(fault(error));
    }
  };
  /** @param {Piece | null} piece */
  const content = (piece) => h("pre", {}, orNull(piece, () => (as === "text"
    ? read(/** @type {Piece} */ (piece), as)
    : coloured(read(/** @type {Piece} */ (piece), as)))), isCut(piece) && "…");
  /**
   * @param {string} title
   * @param {PieceName} name
   */
  const part = (title, name) => {
    const onclick = () => download(topic, record, name).catch((error) => note(error.message));
    const about = record[name] && [format(record, name), ", ", bytes(record[name].size), " ", h("button", { class: "link", onclick }, "save"), origin(record[name])];
    return [h("h3", {}, title, " ", h("span", { class: "faint" }, about)), content(meant(record[name], as))];
  };
  const hidden = record.headerCount - record.headers.length;
  place.append(.../** @type {Node[]} */ ([
    marks(record).map((mark) => h("p", { class: MARKS[mark][0] }, MARKS[mark][1])),
    pieces.some(isCut) && h("p", {}, "Long values are truncated. ", h("button", { onclick: showAll }, "Show all")),
    record.decoded && [h("h3", {}, "Record of the coordinator"), h("pre", {}, coloured(stringify(record.decoded, 2)))],
    part("Key", "key"),
    part("Value", "value"),
    record.headers.length > 0 && [h("h3", {}, "Headers"),
      h("table", {}, h("tbody", {}, record.headers.map(([name, value]) =>
        h("tr", {}, h("th", { scope: "row" }, name), h("td", {}, content(value))))))],
    hidden > 0 && h("p", { class: "faint" }, `Not shown: ${count(hidden, "more header")}.`),
    !record.decoded && h("div", { class: "bar" },
      action("Send again", () => sent(sendAgain(topic, record, false)), { disabled: record.masked }),
      record.key && action("Send a tombstone", () => sent(sendAgain(topic, record, true)))),
  ].flat(Infinity).filter(Boolean)));
  return place;
}

/**
 * @param {Message} record
 * @param {string} as
 */
function summary(record, as) {
  if (record.decoded) return [record.decoded.key, record.decoded.value]
    .map((part) => orNull(part, () => stringify(/** @type {{ data: unknown }} */ (part).data)));
  return [record.key, record.value]
    .map((piece) => orNull(piece, () => preview(/** @type {Piece} */ (meant(piece, as)), as)));
}

/**
 * What tells a record from all others of its list.
 * @param {Message} record
 */
export function placeOf({ partition, offset, timestamp }) {
  return `${partition} ${offset} ${timestamp}`;
}

/**
 * The rows of a record: one that is always there, and one that opens.
 * @param {RecordList} list
 * @param {Message} record
 */
export function rows(list, record) {
  if (record.error) {
    const text = `This batch cannot be read: ${record.error}`;
    return [h("tr", {}, h("td", { class: "number" }, record.partition), h("td", { class: "number" }, record.offset),
      h("td", { colspan: 3, class: "bad" }, text))];
  }
  const place = placeOf(record);
  const isOpen = list.opened.has(place);
  /** @param {Event} event */
  const toggle = (event) => {
    if (!list.opened.delete(place)) list.opened.add(place);
    redraw(event);
  };
  const button = h("button", { class: "link opens", "aria-expanded": String(isOpen), onclick: toggle, title: "Show the record" }, record.offset);
  const [key, value] = summary(record, list.as);
  /**
   * @param {Child} text
   * @param {PieceName} name
   */
  const line = (text, name) => h("td", { class: `text of-${name}` }, h("div", { class: "piece" },
    h("span", { class: "format faint" }, format(record, name)),
    name === "value" && marks(record).map((mark) => h("span", { class: `tag ${MARKS[mark][0]}`, title: MARKS[mark][1] }, mark)),
    h("span", { class: `preview mono ${name}` }, text)));
  return [
    h("tr", { key: place, class: record.transaction === "aborted" && "aborted" },
      h("td", { class: "number" }, record.partition), h("td", { class: "number" }, button),
      h("td", { class: "number" }, time(record.timestamp)), line(key, "key"), line(value, "value")),
    isOpen && still("tr", { class: "record", key: `${place} ${list.as} ${record.transaction}` }, () => h("td", { colspan: 5 }, details(list, record))),
  ];
}
