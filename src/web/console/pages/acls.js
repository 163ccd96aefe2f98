// Tables of ACLs, and the dialogs that add and delete them.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { h, link } from "./dom.js";
import { table } from "./table.js";

export const RESOURCES = ["Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User"];
const OPERATIONS = ["All", "Read", "Write", "Create", "Delete", "Alter", "Describe", "ClusterAction", "DescribeConfigs", "AlterConfigs",
  "IdempotentWrite", "CreateTokens", "DescribeTokens", "TwoPhaseCommit"];
/** The only name of a cluster as a resource. */
const CLUSTER = "kafka-cluster";
/** @type {Texts} */
const PAGES = { Role: "roles", Group: "groups" };

/** @param {boolean | undefined} policy Whether a policy decides in the place of ACLs. */
export const noAcls = (policy) => h("p", { class: "faint" },
  policy ? "Open Policy Agent decides: there are no ACLs and no roles." : "The brokers have no authorizer: everybody may do everything.");

/**
 * A link to the page of a role or a group, or to the permissions of a user.
 * @param {string} principal
 */
export function principalLink(principal) {
  const [, kind, name] = principal.match(/^(Role|Group):(.+)$/s) ?? [];
  return kind ? link(principal, "security", PAGES[kind], name) : link(principal, "security", "permissions", principal);
}

/** @param {{ name: string, patternType: string }} pattern */
export function patternName({ name, patternType }) {
  return name + (patternType === "Prefixed" ? " (prefix)" : "");
}

/** @param {Acl} acl */
export function permission(acl) {
  return h("span", { class: acl.permission === "Deny" ? "tag bad" : "tag good" }, acl.permission);
}

/** @param {string} value */
const principalField = (value) => ({ name: "principal", label: "Principal", value, hint: "User:NAME, Group:NAME or Role:NAME", required: true });

/**
 * @param {string} principal
 * @param {Changed} changed
 */
async function addAcl(principal, changed) {
  const fields = [
    { name: "permission", label: "Permission", options: ["Allow", "Deny"] },
    principalField(principal),
    { name: "host", label: "Host", value: "*", required: true },
    { name: "operation", label: "Operation", options: OPERATIONS },
    { name: "resourceType", label: "Resource", options: RESOURCES },
    { name: "patternType", label: "Pattern", options: ["Literal", "Prefixed"] },
    { name: "name", label: "Name", hint: "* for all. A cluster needs no name" },
  ];
  /** @param {Texts} acl */
  const run = (acl) => call("acl-create", { ...acl, name: acl.resourceType === "Cluster" ? CLUSTER : acl.name });
  if (await ask({ title: "Add an ACL", fields, submit: "Add", run })) changed("The ACL is added.");
}

/**
 * Shows the ACLs that a preset stands for, and adds them at the second press.
 * @param {string} principal
 * @param {Preset[]} presets
 * @param {Changed} changed
 */
async function addPreset(principal, presets, changed) {
  const whole = presets.filter((one) => one.isForAll).map((one) => one.name).join(", ");
  const fields = [
    principalField(principal),
    { name: "preset", label: "Preset", options: presets.map((one) => one.name), hint: `For the whole cluster, without names: ${whole}` },
    { name: "patternType", label: "Pattern", options: ["Literal", "Prefixed"] },
    { name: "Topic", label: "Topic" },
    { name: "Group", label: "Consumer group" },
    { name: "TransactionalId", label: "Transactional id" },
  ];
  let shown = "";
  /** @param {Texts} values */
  function run(values) {
    const { principal, preset, patternType, ...typed } = values;
    const names = Object.fromEntries(Object.entries(typed).map(([kind, name]) => [kind, name.trim()]).filter(([, name]) => name));
    const { isForAll, grants } = /** @type {Preset} */ (presets.find((one) => one.name === preset));
    const granted = grants.filter((one) => isForAll || names[one.resourceType]);
    // The node says what is wrong with a choice that grants nothing.
    if (granted.length === 0 || shown === JSON.stringify(values)) return call("acl-preset", { principal, preset, patternType, names });
    shown = JSON.stringify(values);
    const lines = granted.map(({ resourceType, operations }) =>
      h("li", {}, `${resourceType} ${isForAll ? "*" : patternName({ name: names[resourceType], patternType })}: ${operations.join(", ")}`));
    return h("div", {}, h("ul", {}, lines), h("p", {}, "Press the button again to allow these."));
  }
  if (await ask({ title: "Add a preset", fields, submit: "Add", run })) changed("The ACLs are added.");
}

/**
 * @param {Acl} acl
 * @param {Changed} changed
 */
async function removeAcl(acl, changed) {
  const text = `${acl.permission} ${acl.principal} from ${acl.host}: ${acl.operation} on ${acl.resourceType} ${patternName(acl)}`;
  if (await ask({ title: "Delete the ACL", text, submit: "Delete", danger: true, run: () => call("acl-delete", acl) })) changed("The ACL is deleted.");
}

/**
 * The table of all ACLs, or of those of one `principal`.
 * @param {Acl[]} rows
 * @param {Preset[]} presets
 * @param {Changed} changed
 */
export function aclTable(rows, presets, changed, principal = "") {
  /** @param {Acl} acl */
  const remove = (acl) => h("button", { onclick: () => removeAcl(acl, changed), "aria-label": `Delete the ACL of ${acl.principal}` }, "Delete");
  /** @type {Column<Acl>[]} */
  const columns = [
    { title: "Principal", value: (acl) => acl.principal, show: (acl) => principalLink(acl.principal) },
    { title: "Permission", value: (acl) => acl.permission, show: permission },
    { title: "Operation", value: (acl) => acl.operation },
    { title: "Resource", value: (acl) => acl.resourceType },
    { title: "Name", value: patternName },
    { title: "Host", value: (acl) => acl.host },
    { title: "", show: remove },
  ];
  const tools = [
    h("button", { class: "right", onclick: () => addPreset(principal, presets, changed) }, "Add a preset"),
    h("button", { class: "main", onclick: () => addAcl(principal, changed) }, "Add an ACL"),
  ];
  const label = principal ? `ACLs of ${principal}` : "ACLs";
  return table({ label, columns: columns.slice(principal ? 1 : 0), rows, tools, empty: "There are no ACLs." });
}
