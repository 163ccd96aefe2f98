// Numbers, times and bytes for people.

import { indent } from "./json.js";

export const LONG_MAX = "9223372036854775807";
const grouped = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
/** The zone of all times that the pages show. */
export const ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

/** @param {Maybe<Long>} value */
export function number(value) {
  return value === null || value === undefined ? "–" : grouped.format(value);
}

/**
 * `a − b` of whole numbers of any size; null if one is missing.
 * @param {Maybe<Long>} a
 * @param {Maybe<Long>} b
 */
export function difference(a, b) {
  return (a ?? null) === null || (b ?? null) === null
    ? null
    : BigInt(/** @type {Long} */ (a)) - BigInt(/** @type {Long} */ (b));
}

/**
 * The order of two numbers, either of which may be a BigInt.
 * @param {Long} a
 * @param {Long} b
 */
export function ascending(a, b) {
  return /** @type {any} */ (a > b) - /** @type {any} */ (a < b);
}

/**
 * `1 topic`, `2 topics`.
 * @param {number} value
 * @param {string} word
 */
export function count(value, word) {
  return `${number(value)} ${word}${value === 1 ? "" : "s"}`;
}

/**
 * Whether the cluster keeps a topic for itself.
 * @param {Topic} topic
 */
export function isInternal(topic) {
  return topic.internal || topic.name === "_schemas";
}

/** @param {number} value */
export function short(value) {
  const [size, unit] = /** @type {const} */ ([[1e9, " G"], [1e6, " M"], [1e4, " k"]])
    .find(([size]) => value >= size) ?? [1, ""];
  return number(size === 1e4 ? value / 1e3 : value / size) + unit;
}

/** @param {Maybe<Long>} value */
export function bytes(value) {
  if (value === null || value === undefined || value < 0) return "–";
  let [size, unit] = [Number(value), 0];
  while (size >= 1024 && unit < 6) {
    size /= 1024;
    unit += 1;
  }
  return `${grouped.format(size)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][unit]}`;
}

/**
 * The usual name of a registry's type of schema.
 * @param {string} [type]
 */
export function schemaType(type = "") {
  return { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" }[type] ?? type;
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3600)];
  if (minutes === 0) return `${seconds} s`;
  if (hours === 0) return `${minutes} min`;
  if (hours < 24) return `${hours} h ${minutes % 60} min`;
  return `${Math.floor(hours / 24)} d ${hours % 24} h`;
}

/**
 * The value of a setting in the unit that a person would choose; empty if its name has no unit, or it is small.
 * @param {string} name
 * @param {Maybe<string>} value
 */
export function inUnits(name, value) {
  if (value === LONG_MAX) return "no limit";
  const isTime = name.endsWith(".ms");
  if (!isTime && !name.includes(".bytes") || !/^-?\d+$/.test(value ?? "")) return "";
  if (value === "-1" && name.includes("retention")) return "no limit";
  if (Number(value) < (isTime ? 1000 : 1024)) return "";
  if (!isTime) return bytes(Number(value));
  const [size, unit] = /** @type {[number, string]} */ (
    [[864e5, "day"], [36e5, "hour"], [6e4, "minute"], [1e3, "second"]].find(([size]) => Number(value) >= Number(size)));
  return count(Number(value) / size, unit);
}

/**
 * A time in this browser's zone. A timestamp that is no such time, such as one in nanoseconds, stays a number.
 * @param {Maybe<Long>} ms
 */
export function time(ms) {
  if (ms === null || ms === undefined || ms === -1) return "–";
  if (ms < 0 || ms >= Date.UTC(10000, 0)) return String(ms);
  /** @param {number} value */
  const two = (value, digits = 2) => String(value).padStart(digits, "0");
  const at = new Date(/** @type {number} */ (ms));
  const day = `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())}`;
  return `${day} ${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}.${two(at.getMilliseconds(), 3)}`;
}

/**
 * The bytes of a key, a value or a header.
 * @param {Piece} piece
 */
export function decode(piece) {
  return Uint8Array.from(atob(piece.data), (letter) => letter.charCodeAt(0));
}

/**
 * @param {Uint8Array} data
 * @param {boolean} isPart
 */
export function strictText(data, isPart) {
  try {
    // The cut may have split a letter.
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data, { stream: isPart });
  } catch {
    return null;
  }
}

/**
 * Whether the console has sent only the beginning of the bytes.
 * @param {Maybe<Piece>} piece
 */
export function isCut(piece) {
  return Boolean(piece) && atob(/** @type {Piece} */ (piece).data).length < /** @type {Piece} */ (piece).size;
}

/**
 * Sixteen bytes a line: their place, their numbers, and the letters among them.
 * @param {Uint8Array} data
 */
export function hex(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = [...data.subarray(at, at + 16)];
    const numbers = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(47);
    const letters = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${numbers}  ${letters}`);
  }
  return lines.join("\n");
}

/**
 * The text of the first bytes of `size`, or null where they are to be shown as numbers.
 * @param {Uint8Array} data
 * @param {number} size
 * @param {string} as
 */
function textOf(data, size, as) {
  if (as === "hex") return null;
  const text = strictText(data, data.length < size);
  if (as === "text") return text ?? new TextDecoder("utf-8", { ignoreBOM: true }).decode(data);
  // eslint-disable-next-line no-control-regex -- control characters tell binary data from text
  return as === "auto" && /[\u0000-\u0008\u000b\u000c\u000e-\u001f\u007f]/.test(text ?? "") ? null : text;
}

/**
 * Bytes as the reader wants them: `auto`, `text`, `json` or `hex`. With `auto`, JSON is laid out, and bytes that are no
 * text are shown as numbers.
 * @param {Piece} piece
 * @param {string} as
 */
export function read(piece, as = "auto") {
  const data = decode(piece);
  const text = textOf(data, piece.size, as);
  if (text === null) return hex(data);
  return as === "text" ? text : indent(text) ?? text;
}

/**
 * The beginning of the same, on one line.
 * @param {Piece} piece
 * @param {string} as
 */
export function preview(piece, as) {
  const data = decode(piece).subarray(0, 300);
  const text = textOf(data, piece.size, as === "json" ? "auto" : as);
  const line = text?.replace(/[\r\n]\s*/g, " ") ?? [...data].map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
  return data.length < piece.size ? `${line}…` : line;
}

/**
 * Gives a node's remark a capital letter and a full stop.
 * @param {string} remark
 */
export function sentence(remark) {
  return `${remark.charAt(0).toUpperCase()}${remark.slice(1)}.`;
}
