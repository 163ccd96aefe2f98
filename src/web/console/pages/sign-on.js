// Single sign-on: leaves for the identity provider, and hands the code that it returns with to the node.

import { call, login } from "./api.js";
import { h } from "./dom.js";

/** The login that this tab has begun. No other tab and no other site can finish it. */
const KEY = `vltava-sign-on${location.pathname}`;

/**
 * The button that begins a login. `address` is where the provider sends browsers back to.
 * @param {string} address
 * @param {(error: Error) => void} failed
 */
export function signOnControl(address, failed) {
  const home = new URL(address);
  if (home.origin !== location.origin || home.pathname !== location.pathname) {
    return h("p", {}, "Single sign-on is at ", h("a", { href: home.href + location.hash }, address));
  }
  const begin = async () => {
    try {
      const { url, attempt } = await call("sign-on");
      const state = new URL(url).searchParams.get("state");
      sessionStorage.setItem(KEY, JSON.stringify({ attempt, state, hash: location.hash, place: history.state }));
      location.assign(url);
    } catch (/** @type {any} */ error) {
      failed(error);
    }
  };
  return h("button", { type: "button", class: "main", onclick: begin }, "Log in with single sign-on");
}

/** Logs in, if the address is the provider's answer. Returns the session then, and null otherwise. */
export async function finishSignOn() {
  const answer = new URLSearchParams(location.search);
  if (!answer.has("code") && !answer.has("error")) return null;
  const begun = JSON.parse(/** @type {string} */ (sessionStorage.getItem(KEY)));
  const isOwn = begun !== null && begun.state === answer.get("state");
  // The code leaves the address, and the page that was asked for comes back.
  const own = new URL(location.href);
  [own.search, own.hash] = ["", isOwn ? begun.hash : ""];
  history.replaceState(isOwn ? begun.place : null, "", own);
  if (!isOwn) throw new Error("This login did not begin in this tab. Try again.");
  sessionStorage.removeItem(KEY);
  if (answer.has("error")) {
    throw new Error(`The identity provider has refused the login: ${answer.get("error_description") ?? answer.get("error")}`);
  }
  return login({ returned: { code: answer.get("code"), state: begun.state, attempt: begun.attempt } });
}
