// The choice between light and dark colours. The browser keeps it. Without one, the system's setting counts.

import { h } from "./dom.js";
import { icon } from "./icons.js";

const KEY = "vltava-theme";
/** @type {{ name: string, title: string, picture: import("./icons.js").IconName }[]} */
const THEMES = [
  { name: "light", title: "Light theme", picture: "sun" },
  { name: "dark", title: "Dark theme", picture: "moon" },
  { name: "system", title: "The system's theme", picture: "screen" },
];

const root = document.documentElement;
root.dataset.theme = localStorage.getItem(KEY) ?? "system";

/** A button for each theme. */
export function themeSwitch() {
  const buttons = THEMES.map(({ name, title, picture }) =>
    h("button", { value: name, title, "aria-label": title, onclick: () => choose(name) }, icon(picture)));

  function markChosen() {
    for (const button of buttons) button.setAttribute("aria-pressed", String(button.value === root.dataset.theme));
  }

  /** @param {string} name */
  function choose(name) {
    root.dataset.theme = name;
    localStorage.setItem(KEY, name);
    markChosen();
  }

  markChosen();
  return h("div", { class: "themes", role: "group", "aria-label": "Theme" }, buttons);
}
