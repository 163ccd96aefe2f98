// The frame of the console: who has logged in, and which page the address names.

import { events, logout, QUICK_MS, session } from "./api.js";
import { fault, h, heading, note, to } from "./dom.js";
import { tick } from "./live.js";
import { showLogin } from "./login.js";
import { pulse, watchPulse } from "./pulse.js";
import { forgetSamples } from "./samples.js";
import { hideSidebar, markCurrent, PAGES, showSidebar } from "./sidebar.js";
import { finishSignOn } from "./sign-on.js";
import { forgetTables } from "./table.js";

const LOGOUT_RETRY_MS = 2000;

const main = /** @type {HTMLElement} */ (document.getElementById("page"));
/** Ends with the page that is shown. */
let left = new AbortController();
/** Ends with the login. */
let exited = new AbortController();
/**
 * Null only until the node has answered, and no page is shown before that.
 * @type {Session}
 */
let known = /** @type {any} */ (null);

/**
 * The modules that could not be loaded. A browser does not ask for them again until the console is loaded anew.
 * @type {Set<string>}
 */
const failedFiles = new Set();

/** Shows the sidebar and the page of the address, for the user who has logged in. */
function enter() {
  exited = new AbortController();
  watchPulse(exited.signal);
  showSidebar(known, { search, logOut });
  return open();
}

/** Ends the page that is shown, with its dialogs: they would act on something that is no longer in sight. */
function leave() {
  left.abort();
  document.querySelectorAll("dialog[open]").forEach((dialog) => /** @type {HTMLDialogElement} */ (dialog).close());
  main.replaceChildren();
  tick();
}

/** Takes all that the user has seen or typed off the screen, and out of memory. */
function exit() {
  if (known) known.token = null;
  leave();
  exited.abort();
  hideSidebar();
  forgetSamples();
  forgetTables();
  document.getElementById("notes")?.replaceChildren();
  document.title = "Vltava";
}

/** Opens the search for anything, unless a dialog is open. */
async function search() {
  const module = await import("./search.js").catch(() => note("The search cannot be loaded: the console's node does not answer."));
  if (known?.token && !document.querySelector("dialog[open]")) module?.openSearch();
}

/** Logs this tab out at once, and tells the node as soon as that answers. */
async function logOut() {
  const tellNode = logout();
  exit();
  history.replaceState(history.state, "", location.hash.split("?")[0] || to());

  const notice = h("div");
  const attempt = async () => {
    try {
      const { provider } = await tellNode();
      const link = provider && h("a", { href: provider }, "Log out at the identity provider too");
      notice.replaceChildren(link ? h("p", {}, "You have left the console. ", link) : "");
    } catch (/** @type {any} */ error) {
      if (error.code === "LOGIN") return notice.replaceChildren();
      const text = "This tab is logged out, but the node has not confirmed that the session has ended. The tab keeps trying.";
      notice.replaceChildren(fault(new Error(text)));
      setTimeout(attempt, LOGOUT_RETRY_MS);
    }
  };
  await attempt();
  askForLogin(notice);
}

/** @param {Child} notice */
function askForLogin(notice) {
  exit();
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

/** Shows that page. An address that another user has left in this tab's history leads to the overview. */
async function open() {
  leave();
  const { signal } = (left = new AbortController());
  const isForeign = history.state && history.state.user !== known.user;
  history.replaceState({ user: known.user }, "", isForeign ? to() : undefined);

  const { page, path } = place();
  document.title = [...path.slice(0, 1), page.title, "Vltava"].join(" · ");
  markCurrent(page);

  const sayMissing = () => signal.aborted || main.replaceChildren(heading(page.title),
    fault(new Error("This page cannot be loaded, because the console's node does not answer. It comes when the node is back.")));
  const late = setTimeout(sayMissing, QUICK_MS);
  const module = await import(page.file).catch(() => null);
  clearTimeout(late);
  if (signal.aborted) return;
  if (module) return main.replaceChildren(h("div", {}, module.show(path, signal)));

  sayMissing();
  const reloadIfBack = () => pulse.isLost || session().then(() => location.reload(), () => {});
  // An earlier failure says nothing about the node as it is now.
  if (failedFiles.has(page.file)) reloadIfBack();
  failedFiles.add(page.file);
  const retry = setInterval(reloadIfBack, QUICK_MS);
  signal.addEventListener("abort", () => clearInterval(retry));
}

/** @type {HTMLElement} */ (document.getElementById("skip")).addEventListener("click", () => {
  const content = /** @type {HTMLElement} */ (main.parentElement);
  content.tabIndex = -1;
  content.focus();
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
// The browser keeps a page for its button Back, also beyond a logout. So it gets an empty one, which begins anew.
window.addEventListener("pagehide", exit);
window.addEventListener("pageshow", (event) => event.persisted && location.reload());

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
