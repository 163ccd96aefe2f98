// The frame of the console: who has logged in, and which page the address names.

import { events, call, session } from "./api.js";
import { fault, h, note } from "./dom.js";
import { showLogin } from "./login.js";
import * as samples from "./samples.js";
import { hideSidebar, markCurrent, PAGES, showSidebar } from "./sidebar.js";
import { finishSignOn } from "./sign-on.js";

const main = /** @type {HTMLElement} */ (document.getElementById("main"));
let left = new AbortController();
/**
 * Null only until the node has answered, and no page is shown before that.
 * @type {Session}
 */
let known = /** @type {any} */ (null);

/** Shows the sidebar and the page of the address, for the user who has logged in. */
function enter() {
  showSidebar(known, { search, logOut });
  return open();
}

/** Opens the search for anything, unless a dialog is open. */
async function search() {
  const { openSearch } = await import("./search.js");
  if (known?.token && !document.querySelector("dialog[open]")) openSearch();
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
  hideSidebar();
  showLogin(main, known, notice, (session) => {
    known = session;
    enter();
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

/** The page that the address names, or else the overview, and the rest of the address. */
function place() {
  const [first, ...path] = location.hash.replace(/^#\/?/, "").split("?")[0].split("/").map(decoded);
  return { page: PAGES.find((page) => page.path === first) ?? PAGES[0], path };
}

/** Shows that page. */
async function open() {
  leave();
  const leaving = (left = new AbortController());
  const { page, path } = place();
  document.title = [...path.slice(0, 1), page.title, "Vltava"].join(" · ");
  markCurrent(page);
  try {
    const { show } = await import(page.file);
    if (leaving.signal.aborted) return;
    main.replaceChildren();
    await show(main, path, leaving.signal);
  } catch (/** @type {any} */ error) {
    if (!leaving.signal.aborted) main.append(fault(error));
  }
  if (!leaving.signal.aborted) samples.start();
}

/** @type {HTMLElement} */ (document.getElementById("skip")).addEventListener("click", () => {
  main.tabIndex = -1;
  main.focus();
});

// Ctrl+K searches the cluster. So does "/", unless the page has a search of its own.
document.addEventListener("keydown", (event) => {
  const hasModifier = event.ctrlKey || event.metaKey;
  const isTyping = /** @type {Element} */ (event.target).closest("input, textarea, select, dialog");
  const isSlash = event.key === "/" && !isTyping && !hasModifier;
  if (!isSlash && !(event.key === "k" && hasModifier)) return;
  event.preventDefault();

  /** @type {HTMLElement | null} */
  const pageSearch = main.querySelector("[data-search]:not([hidden])");
  if (isSlash && pageSearch) pageSearch.focus();
  else search();
});

// The session is over. Where nobody logs in, the node has started again, perhaps with other pages.
events.addEventListener("login", (/** @type {CustomEventInit} */ { detail }) =>
  known?.token && (known.login ? askForLogin(fault(detail)) : location.reload()));
window.addEventListener("hashchange", () => known?.token && open());

try {
  // The page is fetched while the node tells who has logged in. Its errors come again when it is shown.
  import(place().page.file).catch(() => {});
  let failure;
  known = (await finishSignOn().catch((error) => void (failure = fault(error)))) ?? (await session());
  if (known.token) await enter();
  else askForLogin(failure);
} catch (/** @type {any} */ error) {
  main.append(fault(error));
}
