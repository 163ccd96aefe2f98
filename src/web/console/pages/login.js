// The login, with the passwords or tokens of the cluster's users.

import { login } from "./api.js";
import { fault, h } from "./dom.js";

export function showLogin(main, { passwords, tokens }, entered) {
  const user = h("input", { name: "user", autocomplete: "username", required: !tokens });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: !tokens });
  const token = h("input", { name: "token", type: "password", autocomplete: "off", required: !passwords });
  const message = h("div");
  const button = h("button", { class: "main" }, "Log in");

  async function send(event) {
    event.preventDefault();
    button.disabled = true;
    try {
      entered(await login(token.value ? { token: token.value } : { user: user.value, password: password.value }));
    } catch (error) {
      message.replaceChildren(fault(error));
      button.disabled = false;
      (token.value ? token : password).select();
    }
  }

  const fields = [
    ...(passwords ? [h("label", {}, "User", user), h("label", {}, "Password", password)] : []),
    ...(tokens ? [h("label", {}, passwords ? "Or a token" : "Token", token)] : []),
  ];
  document.title = "Log in · Vltava";
  main.replaceChildren(
    h("form", { class: "panel login", onsubmit: send }, h("h1", {}, "Vltava"),
      h("div", { class: "fields" }, ...fields, message, button)),
  );
  (passwords ? user : token).focus();
}
