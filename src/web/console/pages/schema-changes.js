// The dialogs that change the schema registry. Each returns whether something has changed.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { note } from "./dom.js";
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

/** @param {SchemaDraft} draft */
export async function register(draft) {
  const { id, version } = await call("schema-register", draft);
  note(`The schema has the id ${id}${version ? `, and is version ${version}` : ""}.`);
}

export function addSubject() {
  const fields = [
    { name: "subject", label: "Subject", required: true, hint: "For the values of a topic: TOPIC-value" },
    { name: "type", label: "Type", options: Object.values(TYPES) },
    { name: "schema", label: "Schema", type: "long", rows: 12, required: true },
    { name: "used", label: "References", type: "long", rows: 2, hint: REFERENCES_HINT },
  ];
  /** @param {Texts} values */
  const run = ({ subject, type, schema, used }) =>
    register({ subject: subject.trim(), type: Object.keys(TYPES).find((key) => TYPES[key] === type), schema, references: references(used) });
  return ask({ title: "Register a schema", fields, submit: "Register", run });
}

/**
 * Deletes a version, or all without one. Only what was deleted softly can be deleted for good.
 * @param {string} subject
 * @param {number | null} version
 * @param {boolean} permanent
 */
export function remove(subject, version, permanent) {
  const name = version ? `Version ${version} of ${subject}` : `Every version of ${subject}`;
  const text = permanent
    ? `${name} is removed. Records that were written with it may become unreadable. This cannot be undone.`
    : `${name} is hidden, and no longer counts for compatibility. Records that were written with it stay readable.`;
  const submit = permanent ? "Delete for good" : "Delete";
  return ask({ title: submit, text, submit, danger: true, run: () => call("schema-delete", { subject, version, permanent }) });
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
  /** @param {Texts} values */
  const run = ({ value }) => call("schema-configure", { subject, setting, value: value === INHERITED ? null : value });
  return ask({ title: `${label} of ${subject ?? "the registry"}`, fields: [{ name: "value", label, options, value: current }], submit: "Save", run });
}
