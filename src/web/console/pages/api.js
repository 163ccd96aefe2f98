// Calls of the console. The table in src/web/console/mod.rs has their names and fields.

import { parse, stringify } from "./json.js";

// One proxy may have several consoles, each below a path of its own.
const KEY = `vltava-token${location.pathname}`;
/** The node gives up after a minute, and says so. */
const CALL_MAX_MS = 65_000;
/** The time limit of the calls for which the node asks no broker. */
export const QUICK_MS = 6000;

/** Only this page has it. Servers at other ports of the host get the session's cookie as well. */
let token = sessionStorage.getItem(KEY) ?? "";

/** A session ends when nobody uses it, and the page's own refreshes are no use. */
let touchedAt = Date.now();
for (const type of ["pointerdown", "pointermove", "keydown", "wheel"]) {
  window.addEventListener(type, () => (touchedAt = Date.now()), { capture: true, passive: true });
}

/** Tells main.js to show the `login`, and live.js that something has `changed`. */
export const events = new EventTarget();

/** The error of a call, with a text for the reader. Without an answer, the `code` is NO_ANSWER and the `status` is 0. */
export class CallError extends Error {
  /**
   * @param {string} message
   * @param {string} code
   */
  constructor(message, code, status = 0) {
    super(message);
    this.code = code;
    this.status = status;
  }
}

/**
 * Sends a call. Numbers beyond 2^53 are BigInts in both directions.
 * @param {string} name
 * @param {object} body
 * @param {CallOptions} options
 */
async function send(name, body, { signal, limitMs = CALL_MAX_MS, headers }) {
  const sent = {
    "Content-Type": "application/json", "X-Console-Token": token, "X-Console-Untouched": String(Date.now() - touchedAt), ...headers,
  };
  const limits = [AbortSignal.timeout(limitMs), ...(signal ? [signal] : [])];
  let response, text;
  try {
    response = await fetch(`./api/${name}`, { method: "POST", headers: sent, body: stringify(body), signal: AbortSignal.any(limits) });
    text = await response.text();
  } catch {
    throw new CallError("The console's node does not answer.", "NO_ANSWER");
  }

  // A request that is refused before it reaches its call, such as a long one, is answered in plain text.
  const isJson = response.headers.get("Content-Type")?.startsWith("application/json");
  // So is a call for which a proxy has got no answer, but with a page of the proxy's own.
  if (!isJson && response.status >= 500) throw new CallError("The console's node does not answer.", "NO_ANSWER");
  const answer = isJson ? parse(text) : { message: text };
  if (response.ok) return answer;

  const error = new CallError(answer.message || answer.error, answer.error, response.status);
  // A late refusal of an earlier session does not end the present one.
  if (error.code === "LOGIN" && name !== "login" && sent["X-Console-Token"] === token) {
    events.dispatchEvent(new CustomEvent("login", { detail: error }));
  }
  throw error;
}

/**
 * Asks once, as a dialog does. What a page shows is loaded by live.js.
 * @template {keyof Answers} Name
 * @param {Name} name
 * @param {object} body
 * @param {CallOptions} options
 * @returns {Promise<Answer<Name>>}
 */
export function call(name, body = {}, options = {}) {
  return send(name, body, options);
}

/**
 * Returns the function that sends the changes of one dialog. The node makes the same change only once, however often
 * the function sends it.
 * @returns {Change}
 */
export function changer() {
  /** @type {Map<string, string>} */
  const ids = new Map();
  return async (name, body) => {
    const text = name + stringify(body);
    const id = ids.get(text) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
    ids.set(text, id);
    try {
      return await send(name, body, { headers: { "X-Console-Change": id } });
    } catch (/** @type {any} */ error) {
      if (error.code === "NO_ANSWER") error.message += " The change may have been made.";
      throw error;
    } finally {
      events.dispatchEvent(new Event("changed"));
    }
  };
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

/** Forgets the session's token, without which this tab can ask nothing. Returns a function that tells the node. */
export function logout() {
  const headers = { "X-Console-Token": token };
  token = "";
  sessionStorage.removeItem(KEY);
  return () => call("logout", {}, { headers, limitMs: QUICK_MS });
}

/** @param {Session} known */
function keep(known) {
  token = known.token ?? "";
  sessionStorage.setItem(KEY, token);
  return known;
}
