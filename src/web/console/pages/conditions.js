// The controls with which a reader chooses records, for a search and for a replay.

import { h } from "./dom.js";
import { time, ZONE } from "./format.js";
import { integer, moment } from "./typed.js";

const WITHIN = [["any", "anywhere"], ["key", "in the key"], ["value", "in the value"], ["headers", "in headers"]];
const LETTERS = [["exact", "Field in this case"], ["ignored", "Field in any case"]];

/**
 * @param {string} label
 * @param {(string | number)[][]} options
 * @param {Action} [onchange]
 */
export function choice(label, options, onchange) {
  /** @param {(string | number)[]} option */
  const option = ([value, title]) => h("option", { value }, title);
  return h("select", { "aria-label": label, onchange }, options.map(option));
}

/**
 * The conditions in lines such as `name=value`. A name alone stands for any value.
 * @param {string} text
 * @returns {Named[]}
 */
function named(text) {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const at = line.indexOf("=");
    return at < 0 ? { name: line.trim(), value: null } : { name: line.slice(0, at).trim(), value: line.slice(at + 1) };
  });
}

/** The controls of all conditions. The first ones go into the bar of a search, and `more` below it. */
export class ConditionForm {
  first = {
    find: h("input", { type: "search", placeholder: "Text", "aria-label": "Text to find", "data-search": true }),
    field: h("input", { type: "search", name: "field", placeholder: "Field, such as to.city", "aria-label": "Field",
      title: "The field of the value, or of the key, that must be equal to the text. * stands for any text." }),
    letters: choice("Case of the field", LETTERS),
    within: choice("Where to look", WITHIN),
  };

  further = {
    fields: h("textarea", { name: "fields", rows: 2, class: "mono", placeholder: "customer=acme\nto.city=Prague" }),
    keyFields: h("textarea", { name: "keyFields", rows: 2, class: "mono", placeholder: "id=17" }),
    headers: h("textarea", { name: "headers", rows: 2, class: "mono", placeholder: "region=eu" }),
    key: h("input", { name: "key", placeholder: "any" }),
    since: h("input", { name: "since", type: "datetime-local", step: 1 }),
    until: h("input", { name: "until", type: "datetime-local", step: 1 }),
    partitions: h("input", { name: "partitions", placeholder: "all, or such as 0,2" }),
  };

  /** The further conditions, folded unless one is set. */
  more() {
    const { fields, keyFields, headers, key, since, until, partitions } = this.further;
    return h("details", { class: "conditions", open: Object.values(this.further).some((control) => control.value) },
      h("summary", {}, "More conditions"),
      h("p", { class: "faint" }, "A record must meet all conditions. Write one field or header on each line. * stands for any text."),
      h("div", { class: "fields columns" },
        h("label", {}, "Fields of the value", fields),
        h("label", {}, "Fields of the key", keyFields),
        h("label", {}, "Headers", headers),
        h("label", {}, "Whole key", key),
        h("label", {}, `Since (${ZONE})`, since),
        h("label", {}, `Before (${ZONE})`, until),
        h("label", {}, "Partitions", partitions)));
  }

  /**
   * What is typed now. Throws an error for the reader if that makes no sense.
   * @param {number | null} partition the one that the search is limited to
   * @returns {Conditions}
   */
  read(partition) {
    const { find, field, letters, within } = this.first;
    const { fields, keyFields, headers, key, since, until, partitions } = this.further;
    const listed = partitions.value.split(",").filter((text) => text.trim()).map((text) => Number(integer(text)));
    if (partition !== null && listed.length > 0) throw new Error("Choose a partition, or list several, but not both.");

    /** @type {Conditions} */
    const conditions = {
      partitions: partition === null ? listed : [partition],
      since: since.value ? moment(since.value) : null,
      until: until.value ? moment(until.value) : null,
      key: key.value || null,
      texts: [],
      within: "any",
      fields: named(fields.value),
      keyFields: named(keyFields.value),
      headers: named(headers.value),
      ignoreCase: letters.value === "ignored",
    };
    if (field.value.trim()) {
      const list = within.value === "key" ? conditions.keyFields : within.value === "headers" ? conditions.headers : conditions.fields;
      list.unshift({ name: field.value.trim(), value: find.value || null });
    } else if (find.value) {
      conditions.texts.push(find.value);
      conditions.within = within.value;
    }
    return conditions;
  }
}

/**
 * Each condition in words, apart from the partitions.
 * @param {Conditions} conditions
 */
export function inWords({ since, until, key, texts, within, fields, keyFields, headers, ignoreCase }) {
  /** @type {(noun: string, list: Named[]) => string[]} */
  const each = (noun, list) =>
    list.map(({ name, value }) => `${noun} ${name}${value === null ? "" : ` = "${value}"${ignoreCase ? " in any case" : ""}`}`);
  const where = WITHIN.find(([name]) => name === within)?.[1];
  return [
    ...each("the field", fields),
    ...each("the key's field", keyFields),
    ...each("the header", headers),
    ...texts.map((text) => `the text "${text}" ${where}`),
    ...key === null ? [] : [`the key "${key}"`],
    ...since === null ? [] : [`a time since ${time(since)}`],
    ...until === null ? [] : [`a time before ${time(until)}`],
  ];
}
