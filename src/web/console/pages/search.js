// The search for any page, topic, group, user, subject or tenant that the reader may see.

import { call } from "./api.js";
import { h, to } from "./dom.js";
import { number } from "./format.js";
import { icon } from "./icons.js";
import { PAGES } from "./sidebar.js";

/** The most matches of one kind that are listed, so that topics do not crowd out the rest. */
const LISTED_MAX = 7;

/**
 * A kind of thing that can be found.
 * @typedef {object} Kind
 * @property {string} title
 * @property {import("./icons.js").IconName} picture
 * @property {(read: Read) => Promise<string[]>} names asks the node for all names
 * @property {(name: string) => string} address
 */

/** @type {Kind[]} */
const KINDS = [
  {
    title: "Pages",
    picture: "overview",
    names: async () => PAGES.map((page) => page.title),
    address: (title) => to(PAGES.find((page) => page.title === title)?.path ?? ""),
  },
  {
    title: "Topics",
    picture: "layers",
    names: async (read) => (await read("topics")).topics.map((topic) => topic.name),
    address: (name) => to("topics", name),
  },
  {
    title: "Groups",
    picture: "people",
    names: async (read) => (await read("groups")).groups.map((group) => group.group),
    address: (name) => to("groups", name),
  },
  { title: "Users", picture: "shield", names: principals, address: (name) => to("security", "permissions", name) },
  {
    title: "Subjects",
    picture: "braces",
    names: async (read) => (await read("schemas")).subjects?.map((subject) => subject.subject) ?? [],
    address: (name) => to("schemas", name),
  },
  {
    title: "Tenants",
    picture: "building",
    names: async (read) => Object.values((await read("tenants")).brokers).flat().map((tenant) => tenant.prefix),
    address: (prefix) => to("tenants", prefix),
  },
];

/**
 * The users that have a password, and all principals that ACLs name.
 * @param {Read} read
 */
async function principals(read) {
  const [{ users }, { acls }] = await Promise.all([read("users"), read("acls")]);
  return [...users.map(({ user }) => `User:${user}`), ...(acls ?? []).map((acl) => acl.principal)];
}

/**
 * The names that contain `text`. Those that begin with it come first, and then the shorter ones.
 * @param {string[]} names
 * @param {string} text in lower case
 */
function matching(names, text) {
  const matches = names.map((name) => ({ name, at: name.toLowerCase().indexOf(text) })).filter(({ at }) => at >= 0);
  if (text) matches.sort((a, b) => Math.sign(a.at) - Math.sign(b.at) || a.name.length - b.name.length);
  return matches.map(({ name }) => name);
}

/**
 * The first of the `matches` of one kind, as options of the list.
 * @param {Kind} kind
 * @param {string[]} matches
 */
function group(kind, matches) {
  const listed = matches.slice(0, LISTED_MAX);
  const options = listed.map((name, index) =>
    h("a", { role: "option", id: `found-${kind.title}-${index}`, href: kind.address(name), tabindex: -1 }, icon(kind.picture), h("span", {}, name)));
  const cut = listed.length < matches.length && ` · ${listed.length} of ${number(matches.length)}`;
  return h("div", { role: "group", "aria-label": kind.title }, h("p", { "aria-hidden": "true" }, kind.title, cut), options);
}

/** Opens the search. The names are fetched once, and each kind is listed as soon as it has come. */
export function openSearch() {
  /** @type {Map<Kind, string[]>} */
  const names = new Map();
  /**
   * Why some names are missing. A missing permission is not worth a word.
   * @type {string[]}
   */
  const failures = [];
  let selected = 0;

  const input = h("input", {
    type: "text", role: "combobox", autocomplete: "off", spellcheck: "false", placeholder: "Find a topic, group or user",
    "aria-label": "Name to find", "aria-expanded": "true", "aria-controls": "found", oninput: startOver, onkeydown: handleKey,
  });
  const list = h("div", { id: "found", role: "listbox", "aria-label": "Matches", onclick: closeAfterChoice });
  const state = h("p", { class: "faint", role: "status" });
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { class: "search", "aria-label": "Search the cluster", onclick: closeOutside, onclose: () => dialog.remove() },
    h("div", { class: "query" }, icon("search"), input, h("kbd", {}, "Esc")), list, state);

  function draw() {
    const text = input.value.trim().toLowerCase();
    list.replaceChildren();
    for (const kind of KINDS) {
      const matches = matching(names.get(kind) ?? [], text);
      if (matches.length > 0) list.append(group(kind, matches));
    }
    select(selected);

    if (names.size < KINDS.length) state.textContent = "Loading …";
    else if (failures.length > 0) state.textContent = [...new Set(failures)].join(" ");
    else state.textContent = list.children.length > 0 ? "" : "Nothing that you may see has this name.";
  }

  function startOver() {
    selected = 0;
    draw();
  }

  /** @param {number} index wraps around at both ends of the list */
  function select(index) {
    const options = [...list.querySelectorAll("a")];
    selected = options.length > 0 ? (index + options.length) % options.length : 0;
    options.forEach((option, at) => option.setAttribute("aria-selected", String(at === selected)));
    options[selected]?.scrollIntoView({ block: "nearest" });
    input.setAttribute("aria-activedescendant", options[selected]?.id ?? "");
  }

  /** @param {KeyboardEvent} event */
  function handleKey(event) {
    if (event.key === "ArrowDown") select(selected + 1);
    else if (event.key === "ArrowUp") select(selected - 1);
    else if (event.key === "Enter") list.querySelectorAll("a")[selected]?.click();
    else return;
    event.preventDefault();
  }

  /** @param {Event & { target: Element }} event */
  function closeAfterChoice(event) {
    if (event.target.closest("a")) dialog.close();
  }

  /** @param {Event} event a click on the backdrop has the dialog itself as its target */
  function closeOutside(event) {
    if (event.target === dialog) dialog.close();
  }

  /** @param {Kind} kind */
  async function load(kind) {
    /** @type {Read} */
    const read = async (name, body) => {
      const answer = await call(name, body);
      failures.push(...answer.lacks ?? []);
      return answer;
    };
    try {
      names.set(kind, [...new Set(await kind.names(read))]);
    } catch (/** @type {any} */ error) {
      names.set(kind, []);
      if (!error.code?.endsWith("AUTHORIZATION_FAILED")) failures.push(`${kind.title} are missing: ${error.message}`);
    }
    draw();
  }

  document.body.append(dialog);
  dialog.showModal();
  KINDS.forEach(load);
}
