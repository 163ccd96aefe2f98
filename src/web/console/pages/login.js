// The login, with the passwords or tokens of the cluster's users, or at an identity provider.

import { login } from "./api.js";
import { fault, h } from "./dom.js";
import { signOnControl } from "./sign-on.js";

/**
 * `notice` is an element that says why the form is shown.
 * @param {HTMLElement} main
 * @param {Session} session
 * @param {Child} notice
 * @param {(session: Session) => void} entered
 */
export function showLogin(main, { passwords, tokens, signOn }, notice, entered) {
  const user = h("input", { name: "user", autocomplete: "username", required: !tokens });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: !tokens });
  const token = h("input", { name: "token", type: "password", autocomplete: "off", required: !passwords });
  const message = h("div", { class: "notice" }, notice);
  const button = h("button", { class: !signOn && "main" }, "Log in");

  /** @param {Event} event */
  async function send(event) {
    event.preventDefault();
    button.disabled = true;
    try {
      entered(await login(token.value ? { token: token.value } : { user: user.value, password: password.value }));
    } catch (/** @type {any} */ error) {
      message.replaceChildren(fault(error));
      button.disabled = false;
      (token.value ? token : password).select();
    }
  }

  const provider = signOn && signOnControl(signOn, (error) => message.replaceChildren(fault(error)));
  const fields = [
    ...(passwords ? [h("label", {}, "User", user), h("label", {}, "Password", password)] : []),
    ...(tokens ? [h("label", {}, passwords || signOn ? "Or a token" : "Token", token)] : []),
  ];
  document.title = "Log in · Vltava";
  main.replaceChildren(
    h("form", { class: "panel login", onsubmit: send }, h("img", { src: "./icon.svg", alt: "" }), h("h1", {}, "Vltava"),
      h("div", { class: "fields" }, provider, ...fields, message, button)),
  );
  (provider || (passwords ? user : token)).focus();
}
