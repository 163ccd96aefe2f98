// The links from an offset to its record, and from a client or a user to its quotas.

import { h, to, withCode } from "./dom.js";
import { number } from "./format.js";

/** An offset in a node's message, behind the name of its partition. */
const NAMED_OFFSET = /([\w.-]{1,249})-(\d+)((?:: committed| (?:waits )?at offset| before offset| from offset|: offset) )(\d+)/g;

/**
 * An offset as a link to the records from there on. An unknown offset is no link.
 * @param {{ topic: string, partition: number | string }} place
 * @param {Maybe<Long | string>} offset
 * @param {Child} [text]
 */
export function offsetLink({ topic, partition }, offset, text = number(/** @type {Maybe<Long>} */ (offset))) {
  if (offset === null || offset === undefined || Number(offset) < 0) return text;
  const query = new URLSearchParams({ partition: String(partition), from: "offset", offset: String(offset) });
  return h("a", { href: `${to("topics", topic, "messages")}?${query}` }, text);
}

/**
 * The end of a partition has no record yet, so it links to the newest ones.
 * @param {{ topic: string, partition: number }} place
 * @param {Maybe<Long>} end
 */
export function endLink({ topic, partition }, end) {
  return (end ?? 0) > 0 ? h("a", { href: `${to("topics", topic, "messages")}?partition=${partition}` }, number(end)) : number(end);
}

/**
 * A node's message, in which each offset of a named partition is a link.
 * @param {string} text
 * @returns {Child}
 */
export function withOffsets(text) {
  return withCode(text).map((part) => {
    if (typeof part !== "string") return part;
    /** @type {Child[]} */
    const pieces = [];
    let from = 0;
    for (const { 0: all, 1: topic, 2: partition, 4: offset, index } of part.matchAll(NAMED_OFFSET)) {
      const end = index + all.length;
      pieces.push(part.slice(from, end - offset.length), offsetLink({ topic, partition }, offset, offset));
      from = end;
    }
    return [pieces, part.slice(from)];
  });
}

/**
 * A link to the quotas that apply to a user, a client id, or both. Quotas name a user without the `User:`.
 * @param {string} text
 * @param {{ principal?: string, clientId?: string }} client
 */
export function quotaLink(text, { principal, clientId }) {
  const names = Object.entries({ "user": principal?.replace(/^User:/, ""), "client-id": clientId }).filter(([, name]) => name);
  const query = new URLSearchParams(/** @type {string[][]} */ (names));
  return text && names.length > 0 ? h("a", { href: `${to("quotas")}?${query}`, title: "Show the quotas" }, text) : text;
}

/**
 * A node's message, in which the first mention of `principal` links to its quotas.
 * @param {string} text
 * @param {Maybe<string>} principal
 * @returns {Child}
 */
export function withUser(text, principal) {
  const at = principal ? text.indexOf(principal) : -1;
  if (!principal || at < 0) return withOffsets(text);
  return [withOffsets(text.slice(0, at)), quotaLink(principal, { principal }), withOffsets(text.slice(at + principal.length))];
}
