// The frame of the console: who has logged in, the menu, and which page the address names.

import { events, call, session } from "./api.js";
import { fault, h, note, to } from "./dom.js";
import { showLogin } from "./login.js";
import * as samples from "./samples.js";
import { finishSignOn } from "./sign-on.js";

/**
 * The pages by the first part of the address. Each module has `show(main, path, signal)`.
 * @type {Record<string, string[]>}
 */
const PAGES = {
  "": ["Overview", "./overview.js"],
  events: ["Events", "./events.js"],
  topics: ["Topics", "./topics.js"],
  schemas: ["Schemas", "./schemas.js"],
  tables: ["Tables", "./tables.js"],
  groups: ["Groups", "./groups.js"],
  brokers: ["Brokers", "./brokers.js"],
  clients: ["Clients", "./clients.js"],
  security: ["Security", "./security.js"],
  transactions: ["Transactions", "./transactions.js"],
  undo: ["Undo", "./undo.js"],
  mirrors: ["Mirrors", "./mirrors.js"],
  actors: ["Actors", "./actors.js"],
};

const main = /** @type {HTMLElement} */ (document.getElementById("main"));
let left = new AbortController();
/**
 * Null only until the node has answered, and no page is shown before that.
 * @type {Session}
 */
let known = /** @type {any} */ (null);

/** @param {string} current */
function header(current) {
  /** @param {[string, string[]]} page */
  const entry = ([path, [title]]) =>
    h("a", { href: to(path), "aria-current": path === current && "page" }, title);
  const user = known.login && [h("span", {}, known.user), h("button", { onclick: logOut }, "Log out")];
  const brand = h("a", { class: "brand", href: "#/" }, h("img", { src: "./icon.svg", alt: "" }), "Vltava");
  /** @type {HTMLElement} */ (document.getElementById("top")).replaceChildren(
    brand,
    h("span", { class: "cluster tag", title: `Cluster ${known.cluster}` }, known.cluster),
    h("nav", { "aria-label": "Pages" }, Object.entries(PAGES).map(entry)),
    h("div", { class: "user" }, user, h("span", { title: "version" }, known.version)),
  );
}

async function logOut() {
  // Calls that are refused from now on do not show the form: the answer does.
  known.token = null;
  const answer = await call("logout").catch((error) => note(error.message));
  const atProvider = answer?.provider && h("p", {}, "You have left the console. ",
    h("a", { href: answer.provider }, "Log out at the identity provider too"));
  askForLogin(atProvider);
}

/** Ends the page that is shown, with its dialogs: they would act on something that is no longer in sight. */
function leave() {
  left.abort();
  document.querySelectorAll("dialog[open]").forEach((dialog) => /** @type {HTMLDialogElement} */ (dialog).close());
}

/** @param {Child} notice */
function askForLogin(notice) {
  known.token = null;
  leave();
  samples.stop();
  /** @type {HTMLElement} */ (document.getElementById("top")).replaceChildren();
  showLogin(main, known, notice, (session) => {
    known = session;
    open();
  });
}

/**
 * A part of the address. Somebody may have typed it.
 * @param {string} part
 */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/**
 * The page that the address names, and the rest of the address.
 * @returns {[string, string[]]}
 */
function place() {
  const [first, ...path] = location.hash.replace(/^#\/?/, "").split("?")[0].split("/").map(decoded);
  return [Object.hasOwn(PAGES, first) ? first : "", path];
}

/** Shows that page. */
async function open() {
  leave();
  const leaving = (left = new AbortController());
  const [name, path] = place();
  const [title, file] = PAGES[name];
  document.title = [...path.slice(0, 1), title, "Vltava"].join(" · ");
  header(name);
  try {
    const page = await import(file);
    if (leaving.signal.aborted) return;
    main.replaceChildren();
    await page.show(main, path, leaving.signal);
  } catch (/** @type {any} */ error) {
    if (!leaving.signal.aborted) main.append(fault(error));
  }
  if (!leaving.signal.aborted) samples.start();
}

/** @type {HTMLElement} */ (document.getElementById("skip")).addEventListener("click", () => {
  main.tabIndex = -1;
  main.focus();
});

document.addEventListener("keydown", (event) => {
  const isTyping = /** @type {Element} */ (event.target).closest("input, textarea, select, dialog");
  /** @type {HTMLElement | null} */
  const search = main.querySelector("[data-search]");
  if (event.key === "/" && !isTyping && !event.ctrlKey && !event.metaKey && search) {
    event.preventDefault();
    search.focus();
  }
});

// The session is over. Where nobody logs in, the node has started again, perhaps with other pages.
events.addEventListener("login", (/** @type {CustomEventInit} */ { detail }) =>
  known?.token && (known.login ? askForLogin(fault(detail)) : location.reload()));
window.addEventListener("hashchange", () => known?.token && open());

try {
  // The page is fetched while the node tells who has logged in. Its errors come again when it is shown.
  import(PAGES[place()[0]][1]).catch(() => {});
  let failure;
  known = (await finishSignOn().catch((error) => void (failure = fault(error)))) ?? (await session());
  if (known.token) await open();
  else askForLogin(failure);
} catch (/** @type {any} */ error) {
  main.append(fault(error));
}
