// ACLs, and users with passwords of their own (SCRAM).

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { h, later, note, panel } from "./dom.js";
import { table } from "./table.js";

const RESOURCES = ["Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User"];
const OPERATIONS = ["All", "Read", "Write", "Create", "Delete", "Alter", "Describe", "ClusterAction", "DescribeConfigs", "AlterConfigs",
  "IdempotentWrite", "CreateTokens", "DescribeTokens", "TwoPhaseCommit"];
const MECHANISMS = ["SCRAM-SHA-512", "SCRAM-SHA-256"];
/** The only name of a cluster as a resource. */
const CLUSTER = "kafka-cluster";

/** @param {(text: string) => void} again */
async function addAcl(again) {
  const fields = [
    { name: "permission", label: "Permission", options: ["Allow", "Deny"] },
    { name: "principal", label: "Principal", placeholder: "User:alice", required: true },
    { name: "host", label: "Host", value: "*", required: true },
    { name: "operation", label: "Operation", options: OPERATIONS },
    { name: "resourceType", label: "Resource", options: RESOURCES },
    { name: "patternType", label: "Pattern", options: ["Literal", "Prefixed"] },
    { name: "name", label: "Name", hint: "* for all. A cluster needs no name" },
  ];
  /** @param {Texts} acl */
  const run = (acl) => call("acl-create", { ...acl, name: acl.resourceType === "Cluster" ? CLUSTER : acl.name });
  if (await ask({ title: "Add an ACL", fields, submit: "Add", run })) again("The ACL is added.");
}

/**
 * @param {Acl} acl
 * @param {(text: string) => void} again
 */
async function removeAcl(acl, again) {
  const text = `${acl.permission} ${acl.principal} from ${acl.host}: ${acl.operation} on ${acl.resourceType} ${acl.name}`;
  if (await ask({ title: "Delete the ACL", text, submit: "Delete", danger: true, run: () => call("acl-delete", acl) })) again("The ACL is deleted.");
}

/** @param {(text: string) => void} again */
async function acls(again) {
  const { acls } = await call("acls");
  if (!acls) return h("p", { class: "faint" }, "The brokers have no authorizer: everybody may do everything.");
  /** @param {Acl} acl */
  const name = (acl) => acl.name + (acl.patternType === "Prefixed" ? "…" : "");
  /** @param {Acl} acl */
  const remove = (acl) => h("button", { onclick: () => removeAcl(acl, again), "aria-label": `Delete the ACL of ${acl.principal}` }, "Delete");
  /** @type {Column<Acl>[]} */
  const columns = [
    { title: "Principal", value: (acl) => acl.principal },
    { title: "Permission", value: (acl) => acl.permission, show: (acl) => h("span", { class: acl.permission === "Deny" ? "bad" : "good" }, acl.permission) },
    { title: "Operation", value: (acl) => acl.operation },
    { title: "Resource", value: (acl) => acl.resourceType },
    { title: "Name", value: name },
    { title: "Host", value: (acl) => acl.host },
    { title: "", show: remove },
  ];
  const tools = [h("button", { class: "main right", onclick: () => addAcl(again) }, "Add an ACL")];
  return table({ label: "ACLs", columns, rows: acls, tools, empty: "There are no ACLs." });
}

/**
 * @param {string} user
 * @param {(text: string) => void} again
 */
async function setUser(user, again) {
  const fields = [
    { name: "user", label: "User", value: user, required: true },
    { name: "password", label: "Password", type: "password", required: true },
    { name: "mechanism", label: "Mechanism", options: MECHANISMS },
  ];
  /** @param {Texts} values */
  const run = (values) => call("user-set", values);
  if (await ask({ title: user ? "Change the password" : "Add a user", fields, submit: "Save", run })) again("The user is saved.");
}

/**
 * @param {string} user
 * @param {string} mechanism
 * @param {(text: string) => void} again
 */
async function removeUser(user, mechanism, again) {
  const text = `${user} cannot log in by ${mechanism} any more.`;
  if (await ask({ title: "Delete the password", text, submit: "Delete", danger: true, run: () => call("user-delete", { user, mechanism }) })) {
    again("The password is deleted.");
  }
}

/** @param {(text: string) => void} again */
async function users(again) {
  const { users } = await call("users");
  const rows = users.flatMap(({ user, mechanisms }) => mechanisms.map((mechanism) => ({ user, mechanism })));
  /** @param {Credentials} row */
  const actions = ({ user, mechanism }) => [
    h("button", { onclick: () => setUser(user, again), "aria-label": `Change the password of ${user}` }, "Change password"), " ",
    h("button", { onclick: () => removeUser(user, mechanism, again), "aria-label": `Delete ${user}` }, "Delete"),
  ];
  /** @type {Column<Credentials>[]} */
  const columns = [
    { title: "User", value: (row) => row.user },
    { title: "Mechanism", value: (row) => row.mechanism },
    { title: "", show: actions },
  ];
  const tools = [h("button", { class: "main right", onclick: () => setUser("", again) }, "Add a user")];
  return table({ label: "users", columns, rows, tools, empty: "No user has a SCRAM password." });
}

/** @param {HTMLElement} main */
export async function show(main) {
  /** @type {(place: () => Later) => (text: string) => void} */
  const reload = (place) => (text) => {
    note(text);
    // The broker shows a change a moment after the controller has accepted it.
    setTimeout(place().again, 300);
  };
  /** @type {Later[]} */
  const places = [later(() => acls(reload(() => places[0]))), later(() => users(reload(() => places[1])))];
  main.append(h("h1", {}, "Security"), panel("ACLs", places[0]), panel("Users", places[1]));
  return Promise.all(places.map((place) => place.ready));
}
