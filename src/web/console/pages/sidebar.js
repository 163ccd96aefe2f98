// The list of all pages, and the sidebar that leads to them. On a phone it is a bar with a menu.

import { h, to } from "./dom.js";
import { icon } from "./icons.js";
import { themeSwitch } from "./theme.js";

/**
 * @typedef {object} Page
 * @property {string} path the first part of the page's address
 * @property {string} title
 * @property {string} file the module, whose `show(path, signal)` returns the page's content
 * @property {import("./icons.js").IconName} picture
 */

/** @type {{ title: string, pages: Page[] }[]} */
const SECTIONS = [
  {
    title: "",
    pages: [
      { path: "", title: "Overview", file: "./overview.js", picture: "overview" },
      { path: "events", title: "Events", file: "./events.js", picture: "clock" },
    ],
  },
  {
    title: "Data",
    pages: [
      { path: "topics", title: "Topics", file: "./topics.js", picture: "layers" },
      { path: "topic-usage", title: "Topic usage", file: "./topic-usage.js", picture: "hourglass" },
      { path: "groups", title: "Groups", file: "./groups.js", picture: "people" },
      { path: "dead-letters", title: "Dead letters", file: "./dead-letters.js", picture: "letter" },
      { path: "schemas", title: "Schemas", file: "./schemas.js", picture: "braces" },
      { path: "tables", title: "Tables", file: "./tables.js", picture: "table" },
      { path: "captures", title: "Captures", file: "./captures.js", picture: "database" },
      { path: "transactions", title: "Transactions", file: "./transactions.js", picture: "commit" },
      { path: "undo", title: "Undo", file: "./undo.js", picture: "undo" },
    ],
  },
  {
    title: "Cluster",
    pages: [
      { path: "brokers", title: "Brokers", file: "./brokers.js", picture: "servers" },
      { path: "reassignments", title: "Reassignments", file: "./reassignments.js", picture: "exchange" },
      { path: "mirrors", title: "Mirrors", file: "./mirrors.js", picture: "copies" },
      { path: "actors", title: "Actors", file: "./actors.js", picture: "pulse" },
    ],
  },
  {
    title: "Access",
    pages: [
      { path: "security", title: "Security", file: "./security.js", picture: "shield" },
      { path: "tenants", title: "Tenants", file: "./tenants.js", picture: "building" },
      { path: "quotas", title: "Quotas", file: "./quotas.js", picture: "gauge" },
      { path: "clients", title: "Clients", file: "./clients.js", picture: "screen" },
    ],
  },
];

/** All pages. The first is the overview. */
export const PAGES = SECTIONS.flatMap((section) => section.pages);

const sidebar = /** @type {HTMLElement} */ (document.getElementById("top"));

/**
 * Fills the sidebar for the user of `session`.
 * @param {Session} session
 * @param {{ search: Action, logOut: Action }} actions
 */
export function showSidebar(session, { search, logOut }) {
  const brand = h("a", { class: "brand", href: to("") },
    h("img", { src: "./icon.svg", alt: "" }),
    h("strong", {}, "Vltava"),
    h("span", { class: "cluster", title: `Cluster ${session.cluster}` }, session.cluster));
  const searchButton = h("button", { class: "find", onclick: search, "aria-label": "Search the cluster", "aria-keyshortcuts": "Control+K" },
    icon("search"), h("span", {}, "Search"), h("kbd", {}, "Ctrl K"));
  const menuButton = h("button", { class: "menu", onclick: toggleMenu, "aria-label": "Menu", "aria-expanded": "false" }, icon("menu"));

  const user = session.login && h("div", { class: "user" },
    h("span", { title: session.user }, session.user),
    h("button", { onclick: logOut }, "Log out"));
  const footer = h("footer", {}, user, themeSwitch(), h("span", { class: "faint", title: "Version" }, session.version));

  sidebar.replaceChildren(brand, searchButton, menuButton, h("nav", { "aria-label": "Pages" }, SECTIONS.map(section)), footer);
}

/** Empties the sidebar, which then takes no room. */
export function hideSidebar() {
  sidebar.replaceChildren();
}

/**
 * Marks the page that is shown, and closes the menu of a phone.
 * @param {Page} page
 */
export function markCurrent(page) {
  for (const entry of sidebar.querySelectorAll("nav a")) {
    if (entry.getAttribute("href") === to(page.path)) entry.setAttribute("aria-current", "page");
    else entry.removeAttribute("aria-current");
  }
  sidebar.querySelector(".menu")?.setAttribute("aria-expanded", "false");
}

/** @param {Event & { currentTarget: HTMLElement }} event */
function toggleMenu({ currentTarget: button }) {
  const isOpen = button.getAttribute("aria-expanded") === "true";
  button.setAttribute("aria-expanded", String(!isOpen));
}

/** @param {{ title: string, pages: Page[] }} section */
function section({ title, pages }) {
  const entries = pages.map((page) => h("a", { href: to(page.path) }, icon(page.picture), page.title));
  if (!title) return h("div", {}, entries);
  return h("div", { role: "group", "aria-label": title }, h("p", { "aria-hidden": "true" }, title), entries);
}
