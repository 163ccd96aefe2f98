// Numbers, times and pairs as people type them. Each throws an error for the reader instead of guessing.

import { call } from "./api.js";

/**
 * A whole number of any size.
 * @param {string} text
 */
export function integer(text) {
  const digits = text.trim().replace("−", "-");
  // The pages show numbers with commas, and people copy them.
  if (!/^[+-]?(\d+|\d{1,3}(,\d{3})+)$/.test(digits)) throw new Error(`"${text}" is not a whole number.`);
  return BigInt(digits.replaceAll(",", ""));
}

/**
 * A time in ms since 1970. Without a zone it is this browser's, for a day alone too.
 * @param {string} text
 */
export function moment(text) {
  const [, day, clock = "00:00"] = text.trim().match(/^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d.*))?$/) ?? [];
  const ms = new Date(`${day}T${clock}`).getTime();
  // Browsers take 30 February for a day in March.
  if (!(ms >= 0) || !new Date(day).toISOString().startsWith(day)) throw new Error(`"${text}" is not a time such as 2026-01-31T12:00.`);
  return ms;
}

/**
 * The names and values of lines such as `name=value`.
 * @param {string} text
 */
export function pairs(text) {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const at = line.indexOf("=");
    if (at < 0) throw new Error(`The line "${line}" has no "=".`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
}

/**
 * A number of 0 or more, perhaps with a fraction.
 * @param {string} text
 */
export function decimal(text) {
  if (!/^\d+(\.\d+)?$/.test(text.trim())) throw new Error(`"${text}" is not a number such as 2.5.`);
  return Number(text);
}

/**
 * The values of settings or quotas, by their names, with each size or span of time as a plain number. The node converts
 * them, so that the tools and the console know the same units, and it refuses a mistyped number.
 * @param {Texts} texts
 */
export async function amounts(texts) {
  return Object.keys(texts).length > 0 ? (await call("amounts", { texts })).values : {};
}
