// Tables of ACLs, and the dialogs that add and delete them.

import { action, ask } from "./dialog.js";
import { h, link } from "./dom.js";
import { sentence } from "./format.js";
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
  if (acl.void) return [h("span", { class: "tag faint" }, `${acl.permission}, without effect`), h("div", { class: "warn" }, sentence(acl.void))];
  return h("span", { class: acl.permission === "Deny" ? "tag bad" : "tag good", "data-unsure": acl.permission }, acl.permission);
}

/** @param {string} value */
const principalField = (value) => ({ name: "principal", label: "Principal", value, hint: "User:NAME, Group:NAME or Role:NAME", required: true });

/** @param {string} principal */
function addAcl(principal) {
  const fields = [
    { name: "permission", label: "Permission", options: ["Allow", "Deny"], hint: "Deny ends the access at once, whatever else allows it" },
    principalField(principal),
    { name: "host", label: "Host", value: "*", required: true },
    { name: "operation", label: "Operation", options: OPERATIONS },
    { name: "resourceType", label: "Resource", options: RESOURCES },
    { name: "patternType", label: "Pattern", options: ["Literal", "Prefixed"] },
    { name: "name", label: "Name", hint: "* for all. A cluster needs no name" },
  ];
  return ask({
    title: "Add an ACL", fields, submit: "Add", done: "The ACL is added.",
    run: (acl, change) => change("acl-create", { ...acl, name: acl.resourceType === "Cluster" ? CLUSTER : acl.name }),
  });
}

/**
 * Shows the ACLs that a preset stands for, and adds them at the second press.
 * @param {string} principal
 * @param {Preset[]} presets
 */
function addPreset(principal, presets) {
  const whole = presets.filter((one) => one.isForAll).map((one) => one.name).join(", ");
  const fields = [
    principalField(principal),
    { name: "preset", label: "Preset", options: presets.map((one) => one.name), hint: `For the whole cluster, without names: ${whole}` },
    { name: "patternType", label: "Pattern", options: ["Literal", "Prefixed"] },
    { name: "Topic", label: "Topic" },
    { name: "Group", label: "Consumer group" },
    { name: "TransactionalId", label: "Transactional id" },
  ];
  /** @param {Texts} values */
  function preview({ principal, preset, patternType, ...typed }) {
    const names = Object.fromEntries(Object.entries(typed).map(([kind, name]) => [kind, name.trim()]).filter(([, name]) => name));
    const { isForAll, grants } = /** @type {Preset} */ (presets.find((one) => one.name === preset));
    const lines = grants.filter((one) => isForAll || names[one.resourceType]).map(({ resourceType, operations }) =>
      h("li", {}, `${resourceType} ${isForAll ? "*" : patternName({ name: names[resourceType], patternType })}: ${operations.join(", ")}`));
    // The node says what is wrong with a choice that grants nothing.
    return { shown: lines.length > 0 && h("ul", {}, lines), grant: { principal, preset, patternType, names } };
  }
  return ask({
    title: "Add a preset", fields, submit: "Add", preview, done: "The ACLs are added.",
    run: (_, change, { grant }) => change("acl-preset", grant),
  });
}

/** @param {Acl} acl */
function removeAcl(acl) {
  const rule = `${acl.permission} ${acl.principal} from ${acl.host}: ${acl.operation} on ${acl.resourceType} ${patternName(acl)}.`;
  const effect = acl.permission === "Deny" ? "Other ACLs may then allow this." : "This access ends at once, unless another ACL allows it.";
  return ask({
    title: "Delete the ACL", text: acl.void ? rule : `${rule} ${effect}`, submit: "Delete", danger: true, done: "The ACL is deleted.",
    run: (_, change) => change("acl-delete", acl),
  });
}

/**
 * The table of all ACLs, or of those of one `principal`.
 * @param {Acl[]} rows
 * @param {Preset[]} presets
 */
export function aclTable(rows, presets, principal = "") {
  /** @param {Acl} acl */
  const remove = (acl) => action("Delete", () => removeAcl(acl), { "aria-label": `Delete the ACL of ${acl.principal}` });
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
    action("Add a preset", () => addPreset(principal, presets), { class: "right" }),
    action("Add an ACL", () => addAcl(principal), { class: "main" }),
  ];
  const label = principal ? `ACLs of ${principal}` : "ACLs";
  return table({ label, columns: columns.slice(principal ? 1 : 0), rows, key: JSON.stringify, tools, empty: "There are no ACLs." });
}
