// Calls of the console. The table in src/web/console/mod.rs has their names and fields.

import { parse, stringify } from "./json.js";

// One proxy may have several consoles, each below a path of its own.
const KEY = `vltava-token${location.pathname}`;

/** Only this page has it. Servers at other ports of the host get the session's cookie as well. */
let token = sessionStorage.getItem(KEY) ?? "";

/** Has the page show the login; set by main.js. */
export const events = new EventTarget();

/**
 * Asks the console. Numbers beyond 2^53 are BigInts in both directions. Throws an error with the text for the reader,
 * and the code.
 * @template {keyof Answers} Name
 * @param {Name} name
 * @param {object} body
 * @returns {Promise<Answers[Name]>}
 */
export async function call(name, body = {}) {
  const sent = token;
  let response;
  try {
    response = await fetch(`./api/${name}`, {
      method: "POST",
      headers: { "Content-Type": "application/json", "X-Console-Token": sent },
      body: stringify(body),
    });
  } catch {
    throw new Error("The node does not answer.");
  }
  const text = await response.text();
  // A request that is refused before it reaches its call, such as a long one, is answered in plain text.
  const isJson = response.headers.get("Content-Type")?.startsWith("application/json");
  const answer = isJson ? parse(text) : { message: text };
  if (response.ok) return answer;
  /** @type {Error & { code?: string }} */
  const error = new Error(answer.message || answer.error);
  error.code = answer.error;
  // A late refusal of an earlier session does not end the present one.
  if (answer.error === "LOGIN" && name !== "login" && sent === token) events.dispatchEvent(new CustomEvent("login", { detail: error }));
  throw error;
}

/** Asks who has logged in. */
export async function session() {
  return keep(await call("session"));
}

/**
 * `proof` has a user and a password, a token, or the answer of an identity provider.
 * @param {object} proof
 */
export async function login(proof) {
  return keep(await call("login", proof));
}

/** @param {Session} known */
function keep(known) {
  token = known.token ?? "";
  sessionStorage.setItem(KEY, token);
  return known;
}
