// Roles, and groups of users. Both exist only as names in ACLs: Read on the topic /roles/NAME gives a role.

import { aclTable, noAcls, permission, principalLink } from "./acls.js";
import { action, ask } from "./dialog.js";
import { h, link, panel } from "./dom.js";
import { count } from "./format.js";
import { table } from "./table.js";

const ROLES = "/roles/";
/** The most names in a cell. */
const NAMES_MAX = 8;

/** A role that is given to a user or a group, or withheld from it. */
function assign(role = "", principal = "") {
  const fields = [
    { name: "role", label: "Role", value: role.replace(/^Role:/, ""), required: true, hint: "A new name makes a new role" },
    { name: "principal", label: "Member", value: principal, required: true, hint: "User:NAME or Group:NAME" },
    { name: "permission", label: "Permission", options: ["Allow", "Deny"], hint: "Deny withholds the role, whatever else gives it" },
  ];
  /**
   * @param {Texts} values
   * @param {Change} change
   */
  function run({ role, principal, permission }, change) {
    const name = role.trim().replace(/^Role:/, "");
    if (!name || !/^(User|Group):./s.test(principal.trim())) throw new Error("Name a role, and a member as User:NAME or Group:NAME.");
    const resource = { resourceType: "Topic", patternType: "Literal", name: ROLES + name };
    return change("acl-create", { ...resource, principal: principal.trim(), permission, operation: "Read", host: "*" });
  }
  return ask({ title: "Assign a role", fields, submit: "Assign", run, done: "The assignment is added." });
}

/** @param {Acl} acl */
function unassign(acl) {
  const text = `${acl.role} is no longer ${acl.permission === "Deny" ? "withheld from" : "given to"} ${acl.principal}.`;
  return ask({
    title: "Remove the assignment", text, submit: "Remove", danger: true, done: "The assignment is removed.",
    run: (_, change) => change("acl-delete", acl),
  });
}

/**
 * The two ends of an ACL that assigns a role: the one of this `kind`, and the other.
 * @param {PrincipalKind} kind
 * @param {Acl} acl
 */
function ends(kind, { role, principal }) {
  return /** @type {string[]} */ (kind === "Role" ? [role, principal] : [principal, role]);
}

/**
 * All roles, or all groups.
 * @param {PrincipalKind} kind
 * @param {Acl[]} acls
 */
function list(kind, acls) {
  /** @type {Map<string, PrincipalRow>} */
  const all = new Map();
  /** @param {string} principal */
  const of = (principal) => /** @type {PrincipalRow} */ (all.get(principal) ?? all.set(principal, { principal, assigned: [], acls: 0 }).get(principal));
  for (const acl of acls) {
    if (acl.role) of(ends(kind, acl)[0]).assigned.push(acl);
    else of(acl.principal).acls += 1;
  }
  /** @param {PrincipalRow} row */
  const others = ({ assigned }) => [
    assigned.slice(0, NAMES_MAX).map((acl, at) =>
      [at > 0 && ", ", acl.permission === "Deny" && h("span", { class: "bad" }, "not "), principalLink(ends(kind, acl)[1])]),
    assigned.length > NAMES_MAX && `, and ${count(assigned.length - NAMES_MAX, "other")}`,
  ];
  /** @type {Column<PrincipalRow>[]} */
  const columns = [
    { title: kind, value: (row) => row.principal, show: (row) => principalLink(row.principal) },
    { title: kind === "Role" ? "Members" : "Roles", value: (row) => row.assigned.map((acl) => ends(kind, acl)[1]).join(), show: others },
    { title: "ACLs", value: (row) => row.acls, number: true },
  ];
  const rows = [...all.values()].filter((row) => row.principal.startsWith(`${kind}:`));
  const tools = [action("Assign a role", () => assign(), { class: "main right" })];
  const name = kind.toLowerCase();
  return panel("", table({ label: `${name}s of users`, columns, rows, tools, empty: `No ACL names a ${name}.` }),
    kind === "Group" && h("p", { class: "faint" }, "These are the groups that ACLs name. Their members are kept in your directory or identity provider."));
}

/**
 * One role or group.
 * @param {PrincipalKind} kind
 * @param {string} principal
 * @param {{ acls: Acl[], presets: Preset[] }} known
 */
function one(kind, principal, { acls, presets }) {
  /** @param {Acl} acl */
  const other = (acl) => ends(kind, acl)[1];
  /** @type {Column<Acl>[]} */
  const columns = [
    { title: kind === "Role" ? "Member" : "Role", value: other, show: (acl) => principalLink(other(acl)) },
    { title: "Permission", value: (acl) => acl.permission, show: permission },
    { title: "Host", value: (acl) => acl.host },
    { title: "", show: (acl) => action("Remove", () => unassign(acl), { "aria-label": `Remove ${other(acl)}` }) },
  ];
  const add = () => (kind === "Role" ? assign(principal) : assign("", principal));
  const tools = [action(kind === "Role" ? "Add a member" : "Assign a role", add, { class: "main right" })];
  const rows = acls.filter((acl) => acl.role && ends(kind, acl)[0] === principal);
  const title = `${kind === "Role" ? "Members" : "Roles"} of ${principal}`;
  const own = acls.filter((acl) => !acl.role && acl.principal === principal);
  return [
    panel(title, table({ label: title, columns, rows, tools, empty: "There are none." })),
    panel(`ACLs of ${principal}`, aclTable(own, presets, principal),
      h("p", {}, link("Show the resulting permissions", "security", "permissions", principal))),
  ];
}

/**
 * The list of this kind, or the one with this name.
 * @param {PrincipalKind} kind
 * @param {string | undefined} name
 * @param {Answers["acls"]} answer
 */
export function principals(kind, name, { acls, presets, hasGroups, policy }) {
  if (!acls) return panel("", noAcls(policy));
  const off = !hasGroups && h("p", { class: "callout warn" }, "Groups and roles have no effect: this broker lacks authorizer.groups.enable=true.");
  return [off, name ? one(kind, `${kind}:${name}`, { acls, presets }) : list(kind, acls)];
}
