// ACLs, users with passwords of their own (SCRAM), and the tabs for roles, groups and permissions.

import { aclTable, noAcls, principalLink } from "./acls.js";
import { action, ask } from "./dialog.js";
import { heading, panel, tabs } from "./dom.js";
import { quotaLink } from "./links.js";
import { live } from "./live.js";
import { permissions } from "./permissions.js";
import { principals } from "./roles.js";
import { table } from "./table.js";

const TABS = [["", "ACLs and users"], ["roles", "Roles"], ["groups", "Groups of users"], ["permissions", "What may a user do?"]];
const MECHANISMS = ["SCRAM-SHA-512", "SCRAM-SHA-256"];
const PASSWORD = { name: "password", label: "Password", type: "password", required: true };

function addUser() {
  const fields = [{ name: "user", label: "User", required: true }, PASSWORD, { name: "mechanism", label: "Mechanism", options: MECHANISMS }];
  return ask({
    title: "Add a user", fields, submit: "Save", done: "The user is saved.",
    run: (values, change) => change("user-set", { ...values, user: values.user.trim(), exists: false }),
  });
}

/** @param {Credentials} row */
function changePassword({ user, mechanism }) {
  const text = `This replaces every password that ${user} has. Connections with an old one end after five minutes.`;
  return ask({
    title: "Change the password", text, fields: [PASSWORD], submit: "Save", done: "The password is changed.",
    run: ({ password }, change) => change("user-set", { user, mechanism, password, exists: true }),
  });
}

/** @param {Credentials} row */
function deletePassword({ user, mechanism }) {
  const text = `${user} cannot log in by ${mechanism} any more, and those connections end. ` +
    "With its last password, a user loses its delegation tokens.";
  return ask({
    title: "Delete the password", text, submit: "Delete", danger: true, done: "The password is deleted.",
    run: (_, change) => change("user-delete", { user, mechanism }),
  });
}

/** @param {Answers["users"]} answer */
function users({ users }) {
  const rows = users.flatMap(({ user, mechanisms }) => mechanisms.map((mechanism) => ({ user, mechanism })));
  /** @param {Credentials} row */
  const actions = (row) => [
    action("Change password", () => changePassword(row), { "aria-label": `Change the password of ${row.user}` }), " ",
    action("Delete", () => deletePassword(row), { "aria-label": `Delete ${row.user}` }),
  ];
  /** @type {Column<Credentials>[]} */
  const columns = [
    { title: "User", value: (row) => row.user, show: (row) => principalLink(`User:${row.user}`) },
    { title: "Limits", show: (row) => quotaLink("Quotas", { principal: `User:${row.user}` }) },
    { title: "Mechanism", value: (row) => row.mechanism },
    { title: "", show: actions },
  ];
  const tools = [action("Add a user", addUser, { class: "main right" })];
  return table({ label: "users", columns, rows, key: JSON.stringify, tools, empty: "No user has a SCRAM password." });
}

/** @param {string[]} path */
export function show([asked, name]) {
  const tab = TABS.some(([known]) => known === asked) ? asked : "";
  /** @type {Record<string, () => Child>} */
  const parts = {
    "": () => [
      panel("ACLs", live("acls", {}, ({ acls, presets, policy }) => (acls ? aclTable(acls, presets) : noAcls(policy)))),
      panel("Users", live("users", {}, users)),
    ],
    roles: () => live("acls", {}, (answer) => principals("Role", name, answer)),
    groups: () => live("acls", {}, (answer) => principals("Group", name, answer)),
    permissions: () => permissions(name),
  };
  return [heading("Security", { text: "Who may do what." }), tabs(TABS, tab, "security"), parts[tab]()];
}
