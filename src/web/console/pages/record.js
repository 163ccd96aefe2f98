// One record: a row in a list, and all of it below.

import { call } from "./api.js";
import { fault, h } from "./dom.js";
import { bytes, preview, read, time } from "./format.js";

function download(piece, name) {
  const data = Uint8Array.from(atob(piece.data), (letter) => letter.charCodeAt(0));
  const address = URL.createObjectURL(new Blob([data]));
  h("a", { href: address, download: name }).click();
  URL.revokeObjectURL(address);
}

function part(title, piece, as, name) {
  const size = piece ? bytes(piece.size) : "";
  const save = piece && h("button", { class: "link", onclick: () => download(piece, name) }, "save");
  return [h("h3", {}, title, " ", h("span", { class: "faint" }, size, " ", save)), h("pre", {}, read(piece, as))];
}

/** Everything of a record, as the console gives it for a list or alone. */
function details(topic, record, as) {
  const place = h("div");
  const pieces = [record.key, record.value, ...record.headers.map(([, value]) => value)];
  const isCut = pieces.some((piece) => piece && atob(piece.data).length < piece.size);
  const name = `${topic}-${record.partition}-${record.offset}`;
  const whole = async () => {
    try {
      const { partition, offset } = record;
      place.replaceWith(details(topic, await call("message", { topic, partition, offset }), as));
    } catch (error) {
      place.append(fault(error));
    }
  };
  place.append(...[
    isCut && h("p", {}, "Long values are cut. ", h("button", { onclick: whole }, "Show all")),
    record.decoded && [h("h3", {}, "Record of the coordinator"), h("pre", {}, JSON.stringify(record.decoded, null, 2))],
    part("Key", record.key, as, `${name}-key`),
    part("Value", record.value, as, `${name}-value`),
    record.headers.length > 0 && [h("h3", {}, "Headers"),
      h("table", {}, h("tbody", {}, record.headers.map(([name, value]) =>
        h("tr", {}, h("th", { scope: "row" }, name), h("td", {}, h("pre", {}, read(value, as)))))))],
  ].flat(Infinity).filter(Boolean));
  return place;
}

function summary(record, as) {
  if (record.decoded) {
    const { key, value } = record.decoded;
    return [JSON.stringify(key.data), value === null ? "null" : JSON.stringify(value.data)];
  }
  return [preview(record.key, as), preview(record.value, as)];
}

/** The rows of a record: one that is always there, and one that opens. */
export function rows(topic, record, as) {
  if (record.error) {
    const text = `This batch cannot be read: ${record.error}`;
    return [h("tr", {}, h("td", { class: "number" }, record.partition), h("td", { class: "number" }, record.offset),
      h("td", { colspan: 3, class: "bad" }, text))];
  }
  const more = h("tr", { class: "record", hidden: true });
  const open = () => {
    if (more.hidden) more.replaceChildren(h("td", { colspan: 5 }, details(topic, record, as)));
    more.hidden = !more.hidden;
    button.setAttribute("aria-expanded", !more.hidden);
  };
  const button = h("button", { class: "link", "aria-expanded": "false", onclick: open, title: "Show the record" }, record.offset);
  const [key, value] = summary(record, as);
  const line = (text, kind) => h("td", { class: "text" }, h("span", { class: `preview mono ${kind}` }, text));
  return [
    h("tr", {}, h("td", { class: "number" }, record.partition), h("td", { class: "number" }, button),
      h("td", { class: "number" }, time(record.timestamp)), line(key, ""), line(value, "wide")),
    more,
  ];
}
