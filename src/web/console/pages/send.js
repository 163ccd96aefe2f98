// Dialogs that send a record: a typed one, a copy of a stored one, or a tombstone.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { schemaType } from "./format.js";
import { offsetLink } from "./links.js";
import { pairs } from "./typed.js";

const TOMBSTONE = "Null: a tombstone";
/** So many schemas of the listed records are offered. */
const LISTED_MAX = 10;

/**
 * The note after a record was sent.
 * @param {string} topic
 */
function doneIn(topic) {
  return (/** @type {Changes["message-send"]} */ { partition, offset }) =>
    ["The record has offset ", offsetLink({ topic, partition }, offset, String(offset)), ` in partition ${partition}.`];
}

/**
 * The schemas of listed records. Producers may use subjects that the topic does not name.
 * @param {Message[]} records
 * @param {PieceName} part
 * @param {OfferedSchema[]} known
 * @returns {Promise<OfferedSchema[]>}
 */
async function listedSchemas(records, part, known) {
  const decoded = records.flatMap((record) => (record[part]?.schema?.type ? [record[part].schema] : []));
  const others = new Map(decoded.map((schema) => [String(schema.id), schema]));
  known.forEach((one) => others.delete(String(one.id)));
  const owners = [...others].slice(0, LISTED_MAX).map(async ([id, { type, subject }]) =>
    (await call("schema-owners", { id, subject })).versions.slice(0, 1).map((owner) => ({ ...owner, type })));
  return (await Promise.all(owners)).flat();
}

/**
 * The fields for a key or a value, and a function that reads its encoding from them. A schema comes first.
 * @param {PieceName} part
 * @param {OfferedSchema[]} schemas
 * @param {boolean} mustChoose
 */
function formats(part, schemas, mustChoose) {
  const title = part === "key" ? "Key" : "Value";
  const named = new Map(schemas.map((one) =>
    [one.error ? `By ${one.subject}` : `${schemaType(one.type)}: ${one.subject}, version ${one.version}`, one]));
  const options = [...(mustChoose ? [""] : []), ...named.keys(), named.size > 0 || mustChoose ? "Text, without a schema" : "Text"];
  if (part === "value") options.push(TOMBSTONE);
  const hint = schemas.find((one) => one.error)?.error ?? (named.size > 0 ? `For a schema, type the ${part} as JSON` : null);
  /** @type {Field[]} */
  const fields = options.length > 1 ? [{ name: `${part}As`, label: `${title} format`, options, hint }] : [];
  if (schemas.some((one) => one.type === "PROTOBUF")) {
    fields.push({ name: `${part}Message`, label: `Protobuf message of the ${part}`, placeholder: "the first of the schema" });
  }
  /** @param {Texts} values */
  const encoding = (values) => {
    if (values[`${part}As`] === "" && (part === "value" || values.key)) throw new Error(`Choose the format of the ${part}.`);
    const chosen = named.get(values[`${part}As`]);
    const message = (chosen?.type === "PROTOBUF" && values[`${part}Message`].trim()) || null;
    return chosen ? { schema: { subject: chosen.subject, version: chosen.version, message } } : "text";
  };
  return { fields, encoding, hasSchemas: named.size > 0 };
}

/**
 * @param {string} topic
 * @param {Message[]} records those in the list
 */
export async function send(topic, records) {
  const [{ id, partitions }, offered] = await Promise.all([call("topic", { topic }), call("message-schemas", { topic })]);
  /** @param {PieceName} part */
  const formatsOf = async (part) => {
    const schemas = [...offered[part], ...await listedSchemas(records, part, offered[part])];
    const hasOwn = schemas[0]?.subject === `${topic}-${part}`;
    // An id in a record whose schema is unknown: the producers may have another registry.
    const hasUnknown = part === "value" && records.some((record) => record.value?.schema?.error);
    return formats(part, schemas, !hasOwn && (schemas.length > 1 || hasUnknown));
  };
  const [keys, values] = await Promise.all([formatsOf("key"), formatsOf("value")]);
  /** @param {Texts} typed */
  const sample = async (typed) => {
    const encoding = values.encoding(typed);
    if (encoding === "text") throw new Error("Choose a schema as the format of the value.");
    return (await call("message-sample", encoding.schema)).text;
  };
  const fields = [
    { name: "partition", label: "Partition", options: ["by the key", ...partitions.map((_, number) => String(number))] },
    ...keys.fields,
    { name: "key", label: "Key", hint: "Empty: no key" },
    ...values.fields,
    { name: "value", label: "Value", type: "long", rows: 5, sample: values.hasSchemas ? sample : undefined },
    { name: "headers", label: "Headers", type: "long", rows: 2, hint: "One a line, such as trace=42" },
  ];
  /**
   * @param {Texts} typed
   * @param {Change} change
   */
  const run = (typed, change) => {
    const isTombstone = typed.valueAs === TOMBSTONE;
    if (isTombstone && (!typed.key || typed.value)) throw new Error("A tombstone needs a key, and has no value.");
    return change("message-send", {
      topic, id, partition: typed.partition === "by the key" ? null : Number(typed.partition), headers: pairs(typed.headers),
      key: typed.key || null, keyAs: keys.encoding(typed), value: isTombstone ? null : typed.value, valueAs: values.encoding(typed),
    });
  };
  return ask({ title: "Send a record", fields, submit: "Send", run, done: doneIn(topic) });
}

/**
 * Has the node copy a stored record, or only its key. The page may have just a part of its bytes.
 * @param {string} topic
 * @param {Message} record
 * @param {boolean} tombstone
 */
export function sendAgain(topic, { partition, offset, timestamp, transaction }, tombstone) {
  const outside = transaction === "aborted" || transaction === "undecided"
    ? ` The original is ${transaction}, but the copy is in no transaction: all consumers get it.` : "";
  const text = tombstone
    ? `Partition ${partition} gets a record with the key of offset ${offset} and no value. In a compacted topic, this deletes the key's records.`
    : `Partition ${partition} gets a record with the same key, value and headers as offset ${offset}, and the present time.${outside}`;
  return ask({
    title: tombstone ? "Send a tombstone" : "Send the record again", text, submit: "Send", danger: tombstone, done: doneIn(topic),
    run: (_, change) => change("message-send-again", { topic, partition, offset, timestamp, tombstone }),
  });
}
