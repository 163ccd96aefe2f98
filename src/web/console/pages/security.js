// ACLs, users with passwords of their own (SCRAM), and the tabs for roles, groups and permissions.

import { aclTable, noAcls, principalLink } from "./acls.js";
import { call } from "./api.js";
import { ask } from "./dialog.js";
import { h, heading, later, note, panel, tabs } from "./dom.js";
import { permissions } from "./permissions.js";
import { principals } from "./roles.js";
import { table } from "./table.js";

const TABS = [["", "ACLs and users"], ["roles", "Roles"], ["groups", "Groups of users"], ["permissions", "What may a user do?"]];
const MECHANISMS = ["SCRAM-SHA-512", "SCRAM-SHA-256"];

/** @param {Changed} again */
async function acls(again) {
  const { acls, presets, policy } = await call("acls");
  return acls ? aclTable(acls, presets, again) : noAcls(policy);
}

/**
 * @param {string} user
 * @param {string[]} mechanisms
 * @param {Changed} again
 */
async function setUser(user, mechanisms, again) {
  const fields = [
    { name: "user", label: "User", value: user, required: true },
    { name: "password", label: "Password", type: "password", required: true },
    { name: "mechanism", label: "Mechanism", options: mechanisms },
  ];
  /** @param {Texts} values */
  const run = (values) => call("user-set", values);
  const text = "This replaces every password that the user has. Connections with an old one end after five minutes.";
  if (await ask({ title: user ? "Change the password" : "Add a user", text, fields, submit: "Save", run })) again("The user is saved.");
}

/**
 * @param {string} user
 * @param {string} mechanism
 * @param {Changed} again
 */
async function removeUser(user, mechanism, again) {
  const text = `${user} cannot log in by ${mechanism} any more, and those connections end. ` +
    "With its last password, a user loses its delegation tokens.";
  if (await ask({ title: "Delete the password", text, submit: "Delete", danger: true, run: () => call("user-delete", { user, mechanism }) })) {
    again("The password is deleted.");
  }
}

/** @param {Changed} again */
async function users(again) {
  const { users } = await call("users");
  const rows = users.flatMap(({ user, mechanisms }) => mechanisms.map((mechanism) => ({ user, mechanism })));
  /** @param {Credentials} row */
  const actions = ({ user, mechanism }) => [
    h("button", { onclick: () => setUser(user, [mechanism], again), "aria-label": `Change the password of ${user}` }, "Change password"), " ",
    h("button", { onclick: () => removeUser(user, mechanism, again), "aria-label": `Delete ${user}` }, "Delete"),
  ];
  /** @type {Column<Credentials>[]} */
  const columns = [
    { title: "User", value: (row) => row.user, show: (row) => principalLink(`User:${row.user}`) },
    { title: "Mechanism", value: (row) => row.mechanism },
    { title: "", show: actions },
  ];
  const tools = [h("button", { class: "main right", onclick: () => setUser("", MECHANISMS, again) }, "Add a user")];
  return table({ label: "users", columns, rows, tools, empty: "No user has a SCRAM password." });
}

/**
 * A part of the page that is drawn again after each change that it makes.
 * @param {(changed: Changed) => Promise<Child>} make
 */
function changing(make) {
  /** @type {Later} */
  const place = later(() => make((text) => {
    note(text);
    // The broker shows a change a moment after the controller has accepted it.
    setTimeout(place.again, 300);
  }));
  return place;
}

/**
 * @param {HTMLElement} main
 * @param {string[]} path
 */
export async function show(main, [tab, name]) {
  /** @type {Record<string, (changed: Changed) => Promise<Child>>} */
  const parts = {
    roles: (changed) => principals("Role", name, changed),
    groups: (changed) => principals("Group", name, changed),
    permissions: () => permissions(name),
  };
  const isPart = Object.hasOwn(parts, tab);
  const places = (isPart ? [parts[tab]] : [acls, users]).map(changing);
  main.append(heading("Security", { text: "Who may do what." }), tabs(TABS, isPart ? tab : "", "security"),
    ...(isPart ? places : [panel("ACLs", places[0]), panel("Users", places[1])]));
  return Promise.all(places.map((place) => place.ready));
}
