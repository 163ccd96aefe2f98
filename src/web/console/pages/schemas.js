// The subjects of the schema registry; for each its versions, their differences, and a new one.

import { call } from "./api.js";
import { coloured } from "./coloured.js";
import { fault, h, heading, later, link, panel, tabs, to } from "./dom.js";
import { time } from "./format.js";
import { stringify } from "./json.js";
import { REFERENCES_HINT, TYPES, addSubject, configure, references, register, remove } from "./schema-changes.js";
import { table } from "./table.js";

/** How many unchanged lines are shown around a change. */
const CONTEXT = 6;

/**
 * A button for a dialog. `changed` follows if the dialog has changed something.
 * @param {string} title
 * @param {() => Promise<boolean>} dialog
 * @param {Action} changed
 * @param {string} [kind]
 */
function action(title, dialog, changed, kind) {
  return h("button", { class: kind, onclick: async () => await dialog() && changed() }, title);
}

/**
 * The buttons that show and change the settings of a subject, or of the registry without one.
 * @param {string | null} subject
 * @param {SchemaSettings} known
 * @param {Action} changed
 */
function settings(subject, { level, mode }, changed) {
  return [
    level && action(`Compatibility: ${level}`, () => configure(subject, "compatibility", level), changed),
    mode && action(`Mode: ${mode}`, () => configure(subject, "mode", mode), changed),
  ];
}

/** @param {Action} again */
async function list(again) {
  const { subjects, ...known } = await call("schemas");
  if (!subjects) return h("p", {}, "This cluster has no schema registry. ", h("code", {}, "schema.registry.listener"), " turns it on.");
  /** @type {Column<Subject>[]} */
  const columns = [
    { title: "Subject", value: (one) => one.subject, show: (one) => link(one.subject, "schemas", one.subject) },
    { title: "Type", value: (one) => TYPES[one.type] },
    { title: "Latest version", value: (one) => one.version, number: true },
    { title: "Id", value: (one) => one.id, show: (one) => String(one.id), number: true },
  ];
  return [
    h("div", { class: "bar" }, settings(null, known, again), action("Register a schema", addSubject, again, "main right")),
    table({ label: "subjects", columns, rows: subjects, empty: "There are no schemas that you may see." }),
  ];
}

/**
 * The versions that have the schema of a record.
 * @param {string} id
 * @param {string} subject
 */
async function owners(id, subject) {
  const { versions } = await call("schema-owners", { id, subject });
  /** @type {Column<SchemaOwner>[]} */
  const columns = [
    { title: "Subject", value: (one) => one.subject, show: (one) => link(one.subject, "schemas", one.subject, "versions", one.version) },
    { title: "Version", value: (one) => one.version, number: true },
  ];
  if (versions.length === 1) location.replace(to("schemas", versions[0].subject, "versions", versions[0].version));
  return table({ label: "versions with this schema", columns, rows: versions, empty: "No subject that you may see has it." });
}

/**
 * Lines behind their marks. Those far from a change are left out.
 * @param {string[]} lines
 */
function difference(lines) {
  /** @param {string} line */
  const isChanged = (line) => line[0] !== " ";
  if (!lines.some(isChanged)) return h("p", { class: "faint" }, "There is no difference.");
  const isShown = lines.map((_, at) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(isChanged));
  const shown = h("pre", { class: "schema diff", tabindex: 0 });
  lines.forEach((line, at) => {
    if (isShown[at]) shown.append(h(/** @type {const} */ ({ "+": "ins", "-": "del" })[line[0]] ?? "span", {}, line));
    else if (isShown[at - 1] ?? true) shown.append(h("span", { class: "faint" }, " …"));
  });
  return shown;
}

/**
 * @param {string} subject
 * @param {SchemaVersion} chosen
 */
async function content(subject, { version, id, type }) {
  const { text, references: others, metadata, rules } = await call("schema", { subject, version });
  /** @param {SchemaReference} one */
  const used = (one) => h("li", {}, h("code", {}, one.name), ": ",
    link(`${one.subject}, version ${one.version}`, "schemas", one.subject, "versions", one.version));
  /**
   * @param {string} title
   * @param {object | null} value
   */
  const extra = (title, value) => value && [h("h3", {}, title), h("pre", { class: "schema" }, coloured(stringify(value, 2)))];
  return [
    h("p", { class: "faint" }, `${TYPES[type]}, id ${id}`),
    h("pre", { class: "schema", tabindex: 0 }, coloured(text)),
    others.length > 0 && [h("h3", {}, "References"), h("ul", {}, others.map(used))],
    extra("Metadata", metadata),
    extra("Rules", rules),
  ].flat();
}

/**
 * @param {string} subject
 * @param {SchemaVersion[]} versions
 * @param {SchemaVersion} chosen
 */
function changes(subject, versions, { version }) {
  const others = versions.filter((one) => one.version !== version);
  if (others.length === 0) return h("p", { class: "faint" }, "This is the only version.");
  const before = others.find((one) => one.version < version) ?? /** @type {SchemaVersion} */ (others.at(-1));
  const options = others.map((one) => h("option", { value: one.version }, `version ${one.version}`));
  const against = h("select", { value: before.version, onchange: () => place.again() }, options);
  /** @type {Later} */
  const place = later(async () => difference((await call("schema", { subject, version, against: Number(against.value) })).lines));
  return [h("div", { class: "bar" }, h("label", {}, "Compared with", against)), place];
}

/**
 * Goes to a subject's latest version, or to the list without a subject.
 * @param {Action} again
 * @param {string | false} [subject]
 */
function leave(again, subject) {
  const next = subject ? to("schemas", subject) : to("schemas");
  if (location.hash === next) again();
  else location.hash = next;
}

/**
 * @param {string} subject
 * @param {SchemaVersion[]} versions
 * @param {string} number
 * @param {Action} again
 */
function history(subject, versions, number, again) {
  const chosen = number ? versions.find((one) => String(one.version) === number) : versions.find((one) => !one.deleted) ?? versions[0];
  /** @param {SchemaVersion} one */
  const name = (one) => h("a", { href: to("schemas", subject, "versions", one.version), "aria-current": one === chosen && "true" }, `Version ${one.version}`);
  /** @type {Column<SchemaVersion>[]} */
  const columns = [
    { title: "Version", value: (one) => one.version, show: name },
    { title: "Id", value: (one) => one.id, show: (one) => String(one.id), number: true },
    { title: "Type", value: (one) => TYPES[one.type] },
    { title: "Registered", value: (one) => one.time, show: (one) => time(one.time) },
    { title: "State", value: (one) => one.deleted, show: (one) => (one.deleted ? h("span", { class: "tag warn" }, "deleted") : "live") },
  ];
  const all = panel("", table({ label: `versions of ${subject}`, columns, rows: versions, down: true, perPage: 10 }));
  if (!chosen) return [all, fault(new Error(`There is no version ${number} among these.`))];
  const gone = () => (chosen.deleted ? leave(again, versions.length > 1 && subject) : again());
  const deletion = action(`Delete this version${chosen.deleted ? " for good" : ""}`, () => remove(subject, chosen.version, chosen.deleted), gone, "danger");
  return [all, h("div", { class: "pair" },
    panel(`Version ${chosen.version}`, h("div", { class: "bar" }, deletion), later(() => content(subject, chosen))),
    panel("Changes", changes(subject, versions, chosen)))];
}

/**
 * @param {string} subject
 * @param {SchemaVersion[]} versions
 * @param {Action} again
 */
async function check(subject, versions, again) {
  const latest = versions.find((one) => !one.deleted) ?? versions[0];
  const known = await call("schema", { subject, version: latest.version });
  const type = h("select", { value: latest.type }, Object.entries(TYPES).map(([value, title]) => h("option", { value }, title)));
  const text = h("textarea", { class: "mono", rows: 20, spellcheck: "false", value: known.text });
  const used = known.references.map((one) => `${one.name}=${one.subject}:${one.version}`).join("\n");
  const others = h("textarea", { class: "mono", rows: 2, spellcheck: "false", value: used });
  const verdict = h("div", { role: "status" }, h("p", { class: "faint" }, "Change the schema, and check it. Nothing is registered by a check."));
  const registering = h("button", {}, "Register");
  /** @param {SubmitEvent} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    try {
      const draft = { subject, type: type.value, schema: text.value, references: references(others.value) };
      if (event.submitter === registering) {
        await register(draft);
        leave(again, subject);
        return;
      }
      const { compatible, reasons, lines } = await call("schema-check", draft);
      verdict.replaceChildren(h("div", {},
        h("p", {}, h("span", { class: `tag ${compatible ? "good" : "bad"}` }, compatible ? "compatible" : "not compatible")),
        h("ul", { class: "reasons" }, reasons.map((reason) => h("li", {}, reason))),
        lines && difference(lines)));
    } catch (/** @type {any} */ error) {
      verdict.replaceChildren(fault(error));
    }
  };
  const form = h("form", { class: "fields", onsubmit },
    h("label", {}, "Type", type),
    h("label", {}, "Schema", text),
    h("label", {}, "References", others, h("small", {}, REFERENCES_HINT)),
    h("div", { class: "bar" }, h("button", { class: "main" }, "Check"), registering));
  return h("div", { class: "pair" }, panel("New version", form), panel("Result", verdict));
}

/**
 * @param {string} subject
 * @param {string} tab
 * @param {string} number
 * @param {Action} again
 */
async function one(subject, tab, number, again) {
  const { versions, ...known } = await call("subject", { subject });
  const isDeleted = versions.every((version) => version.deleted);
  const gone = () => (isDeleted ? leave(again) : again());
  const deletion = action(`Delete the subject${isDeleted ? " for good" : ""}`, () => remove(subject, null, isDeleted), gone, "danger right");
  return [
    h("div", { class: "bar" }, settings(subject, known, again), deletion),
    tabs([["versions", "Versions"], ["check", "New version"]], tab, "schemas", subject),
    tab === "check" ? await check(subject, versions, again) : history(subject, versions, number, again),
  ].flat();
}

/**
 * The address is `SUBJECT/TAB/VERSION`, or an empty subject and the id of a schema, with a subject of its context.
 * @param {HTMLElement} main
 * @param {string[]} path
 */
export async function show(main, [subject, tab, number]) {
  const again = () => place.again();
  /** @type {Later} */
  const place = later(() => (subject ? one(subject, tab ?? "versions", number, again) : tab ? owners(tab, number) : list(again)));
  const title = subject || tab
    ? heading(subject || `Schema ${tab}`, { above: link("Schemas", "schemas") })
    : heading("Schemas", { text: "The subjects of the schema registry." });
  main.append(title, subject ? place : panel("", place));
  return place.ready;
}
