// The dialogs that change the schema registry. Each returns whether something has changed.

import { ask, warning } from "./dialog.js";
import { pairs } from "./typed.js";

/** @type {Texts} */
export const TYPES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
export const REFERENCES_HINT = "One a line, such as money.proto=money:2";
const LEVELS = ["BACKWARD", "FORWARD", "FULL"].flatMap((level) => [level, `${level}_TRANSITIVE`]).concat("NONE");
const MODES = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];
const INHERITED = "Inherit all settings of this kind";

/**
 * References from lines `NAME=SUBJECT:VERSION`. A subject may have colons of its own.
 * @param {string} text
 */
export function references(text) {
  return pairs(text).map(([name, target]) => {
    const [, subject, version] = /** @type {string[]} */ (target.trim().match(/^(.*?)(?::(\d+))?$/s));
    return { name, subject, version: version ? Number(version) : -1 };
  });
}

/** @param {Changes["schema-register"]} answer */
export function registered({ id, version }) {
  return `The schema has the id ${id}${version ? `, and is version ${version}` : ""}.`;
}

/** @param {Subject[]} subjects those that exist */
export function addSubject(subjects) {
  const fields = [
    { name: "subject", label: "Subject", required: true, hint: "For the values of a topic: TOPIC-value" },
    { name: "type", label: "Type", options: Object.values(TYPES) },
    { name: "schema", label: "Schema", type: "long", rows: 12, required: true },
    { name: "used", label: "References", type: "long", rows: 2, hint: REFERENCES_HINT },
  ];
  /** @param {Texts} values */
  function preview({ subject, type, schema, used }) {
    const draft = { subject: subject.trim(), type: Object.keys(TYPES).find((key) => TYPES[key] === type), schema, references: references(used) };
    const exists = subjects.some((one) => one.subject === draft.subject);
    return { shown: exists && warning(`${draft.subject} exists. This schema becomes its latest version.`), draft };
  }
  return ask({
    title: "Register a schema", fields, submit: "Register", preview, done: registered,
    run: (_, change, { draft }) => change("schema-register", draft),
  });
}

/**
 * Deletes a version, or all without one. Only what was deleted softly can be deleted for good.
 * @param {string} subject
 * @param {number | null} version
 * @param {boolean} permanent
 * @param {number} latest the last version on the page
 */
export function remove(subject, version, permanent, latest) {
  const name = version ? `Version ${version} of ${subject}` : `Every version of ${subject}`;
  const text = permanent
    ? `${name} is removed. Records that were written with it may become unreadable. This cannot be undone.`
    : `${name} is hidden, and no longer counts for compatibility. Records that were written with it stay readable.`;
  const submit = permanent ? "Delete for good" : "Delete";
  return ask({ title: submit, text, submit, danger: true, run: (_, change) => change("schema-delete", { subject, version, permanent, latest }) });
}

/**
 * Sets the `compatibility` or the `mode` of a subject, or of the registry without one.
 * @param {string | null} subject
 * @param {"compatibility" | "mode"} setting
 * @param {string} current
 */
export function configure(subject, setting, current) {
  const [label, known] = setting === "mode" ? ["Mode", MODES] : ["Compatibility", LEVELS];
  const options = /** @type {string[]} */ ([...new Set([...known, current, subject && INHERITED].filter(Boolean))]);
  return ask({
    title: `${label} of ${subject ?? "the registry"}`, fields: [{ name: "value", label, options, value: current }], submit: "Save",
    run: ({ value }, change) => change("schema-configure", { subject, setting, value: value === INHERITED ? null : value, seen: current }),
    done: `The ${setting} is saved.`,
  });
}
