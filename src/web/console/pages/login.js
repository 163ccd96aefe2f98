// The login, with the names and passwords of the cluster's users.

import { login } from "./api.js";
import { fault, h } from "./dom.js";

export function showLogin(main, entered) {
  const user = h("input", { name: "user", autocomplete: "username", required: true, autofocus: true });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: true });
  const message = h("div");
  const button = h("button", { class: "main" }, "Log in");

  async function send(event) {
    event.preventDefault();
    button.disabled = true;
    try {
      entered(await login(user.value, password.value));
    } catch (error) {
      message.replaceChildren(fault(error));
      button.disabled = false;
      password.select();
    }
  }

  document.title = "Log in · Vltava";
  main.replaceChildren(
    h("form", { class: "panel login", onsubmit: send }, h("h1", {}, "Vltava"),
      h("div", { class: "fields" }, h("label", {}, "User", user), h("label", {}, "Password", password), message, button)),
  );
  user.focus();
}
