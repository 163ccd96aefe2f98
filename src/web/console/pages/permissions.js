// What may this user do? The broker decides, and names the rule. The address holds the question.

import { RESOURCES, noAcls, patternName, principalLink } from "./acls.js";
import { h, panel, to } from "./dom.js";
import { Feed } from "./feed.js";
import { quotaLink } from "./links.js";
import { built, Part } from "./live.js";
import { table } from "./table.js";

const ALL = "All with ACLs";

/** @param {Child[]} parts */
const listed = (parts) => (parts.length === 0 ? h("span", { class: "faint" }, "none") : parts.map((part, at) => [at > 0 && ", ", part]));

/** @param {Verdict} one */
const reason = (one) => one.reason + (one.through ? `, through ${one.through}` : "");

/**
 * Each operation on one resource, with its rule.
 * @param {ResourceVerdicts} resource
 */
function operations(resource) {
  /** @type {Column<Verdict>[]} */
  const columns = [
    { title: "Operation", value: (one) => one.operation },
    { title: "Decision", value: (one) => (one.isAllowed ? "allowed" : `denied ${one.hasAcl ? 1 : 2}`), show: (one) => h("span", { class: one.isAllowed ? "good" : "bad" }, one.isAllowed ? "allowed" : "denied") },
    { title: "Rule", value: reason },
  ];
  return panel(`${resource.resourceType} ${resource.name}`, table({ label: "operations", columns, rows: resource.decisions, sort: 1 }));
}

/** @param {Answers["permissions"]} answer */
function resources({ resources, isCut, allowsEveryone }) {
  /**
   * @param {ResourceVerdicts} row
   * @param {boolean} isAllowed
   */
  const decided = (row, isAllowed) => row.decisions.filter((one) => one.isAllowed === isAllowed && (isAllowed || one.hasAcl));
  /**
   * @param {string} title
   * @param {boolean} isAllowed
   * @returns {Column<ResourceVerdicts>}
   */
  const column = (title, isAllowed) => ({
    title,
    value: (row) => decided(row, isAllowed).map((one) => one.operation).join(),
    show: (row) => listed(decided(row, isAllowed).map((one) => h("span", { class: isAllowed ? "good" : "bad", title: reason(one) }, one.operation))),
  });
  /** @param {ResourceVerdicts} row */
  const through = (row) => [...new Set(row.decisions.filter((one) => one.hasAcl).map((one) => one.through ?? "own ACL"))].join("; ");
  /** @type {Column<ResourceVerdicts>[]} */
  const columns = [
    { title: "Resource", value: (row) => `${row.resourceType} ${patternName(row)}` },
    column("Allowed", true),
    column("Denied by an ACL", false),
    { title: "Through", value: through },
  ];
  const rows = resources.filter((row) => row.decisions.some((one) => one.hasAcl));
  return panel("Resources", table({ label: "permissions", columns, rows, empty: "No ACL applies." }),
    isCut && h("p", { class: "callout warn" }, "There are more resources than this list has. Ask for one by its name."),
    h("p", { class: "faint" }, "A row for * or a prefix holds for names without a row of their own. ",
      allowsEveryone ? "Resources without any ACL are open to everybody." : "Everything else is denied."));
}

/** @typedef {Answer<"permissions"> & { host: string, resourceType: string }} Found */

/**
 * @param {Texts} asked
 * @returns {Feed<Found>}
 */
function feedOf({ principal, groups, host, resourceType, name }) {
  const question = {
    principal, name, host: host || null, resourceType: resourceType || null,
    groups: groups.split(",").map((one) => one.trim()).filter(Boolean),
  };
  return new Feed(async (read) => ({ ...await read("permissions", question), host, resourceType }));
}

/** @param {Found} found */
function answer(found) {
  const { host, resourceType } = found;
  const roles = found.roles.map(({ role, through }) => [principalLink(role), through !== found.principal && ` (through ${through})`]);
  const facts = panel(found.principal,
    found.refusal && h("p", { class: "callout bad" }, `The directory refuses each login: ${found.refusal}.`),
    found.isSuperUser && h("p", { class: "good" }, "It is one of super.users, and may do everything."),
    h("p", {}, "Groups: ", listed(found.groups.map((one) => principalLink(`Group:${one}`)))),
    found.hasUnknownGroups && h("p", { class: "callout warn" }, "The directory spells this name differently, so the denials of all groups apply."),
    h("p", {}, "Roles: ", listed(roles)),
    found.principal.startsWith("User:") && h("p", {}, quotaLink("Quotas of this user", { principal: found.principal })),
    !host && found.hosts.length > 0 && h("p", { class: "callout warn" }, `Some ACLs apply only from ${found.hosts.join(", ")}. Name a host to count them.`));
  return [facts, resourceType ? operations(found.resources[0]) : !found.isSuperUser && resources(found)];
}

/** @param {string | undefined} principal Without one, the reader's own login is shown. */
export function permissions(principal) {
  return built((read) => Promise.all([read("acls"), read("session")]),
    ([{ acls, policy }, own]) => (acls ? questionAndAnswer(principal, own) : panel("", noAcls(policy))));
}

/**
 * @param {string | undefined} principal
 * @param {Session} own
 */
function questionAndAnswer(principal, own) {
  const result = new Part(answer);
  const given = new URLSearchParams(location.hash.split("?")[1]);
  /** @type {Texts} */
  const asked = {
    principal: principal || own.user || "User:ANONYMOUS",
    groups: given.get("groups") ?? (principal ? "" : own.groups?.join(", ") ?? ""),
    host: given.get("host") ?? "",
    resourceType: given.get("resourceType") ?? "",
    name: given.get("name") ?? "",
  };
  /**
   * @param {string} name
   * @param {string} label
   * @param {string} placeholder
   */
  const field = (name, label, placeholder) =>
    h("label", {}, label, h("input", { name, value: asked[name], placeholder, autocomplete: "off", required: name === "principal" }));
  const kinds = ["", ...RESOURCES].map((kind) => h("option", { value: kind }, kind || ALL));
  /** @param {Event} event */
  function send(event) {
    event.preventDefault();
    for (const [name, value] of new FormData(form)) asked[name] = String(value).trim();
    const { principal, ...rest } = asked;
    const query = String(new URLSearchParams(Object.entries(rest).filter(([, value]) => value)));
    history.replaceState(history.state, "", to("security", "permissions", principal) + (query && `?${query}`));
    result.follow(feedOf(asked));
  }
  const form = h("form", { class: "fields row", onsubmit: send },
    field("principal", "User, group or role", "User:alice"),
    field("groups", "Groups of its login", "with commas"),
    field("host", "From the host", "an IP address"),
    h("label", {}, "Resource", h("select", { name: "resourceType", value: asked.resourceType }, kinds)),
    field("name", "Name of the resource", ""),
    h("button", { class: "main" }, "Show"));
  return [panel("", form), result.follow(feedOf(asked))];
}
