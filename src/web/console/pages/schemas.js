// The subjects of the schema registry; for each its versions, their differences, and a new one.

import { call, changer, events } from "./api.js";
import { coloured } from "./coloured.js";
import { action } from "./dialog.js";
import { fault, h, heading, link, note, panel, redraw, tabs, to } from "./dom.js";
import { time } from "./format.js";
import { stringify } from "./json.js";
import { built, live } from "./live.js";
import { still } from "./patch.js";
import { REFERENCES_HINT, TYPES, addSubject, configure, references, registered, remove } from "./schema-changes.js";
import { table } from "./table.js";

/** How many unchanged lines are shown around a change. */
const CONTEXT = 6;

/**
 * The buttons that show and change the settings of a subject, or of the registry without one.
 * @param {string | null} subject
 * @param {SchemaSettings} known
 */
function settings(subject, { level, mode }) {
  return [
    level && action(`Compatibility: ${level}`, () => configure(subject, "compatibility", level)),
    mode && action(`Mode: ${mode}`, () => configure(subject, "mode", mode)),
  ];
}

/** @param {Answers["schemas"]} answer */
function list({ subjects, ...known }) {
  if (!subjects) return h("p", {}, "This cluster has no schema registry. ", h("code", {}, "schema.registry.listener"), " turns it on.");
  /** @type {Column<Subject>[]} */
  const columns = [
    { title: "Subject", value: (one) => one.subject, show: (one) => link(one.subject, "schemas", one.subject) },
    { title: "Type", value: (one) => TYPES[one.type] },
    { title: "Latest version", value: (one) => one.version, number: true },
    { title: "Id", value: (one) => one.id, show: (one) => String(one.id), number: true },
  ];
  return [
    h("div", { class: "bar" }, settings(null, known), action("Register a schema", () => addSubject(subjects), { class: "main right" })),
    table({ label: "subjects", columns, rows: subjects, empty: "There are no schemas that you may see." }),
  ];
}

/**
 * The versions that have the schema of a record.
 * @param {Answers["schema-owners"]} answer
 */
function owners({ versions }) {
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
 * @param {SchemaVersion} chosen
 * @param {Answers["schema"]} schema
 */
function content({ id, type }, { text, references: others, metadata, rules }) {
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
  ];
}

/**
 * @param {string} subject
 * @param {SchemaVersion[]} versions
 * @param {SchemaVersion} chosen
 * @param {{ against?: number }} choice the version that the reader compares with
 * @param {Also} also
 */
function changes(subject, versions, { version }, choice, also) {
  const others = versions.filter((one) => one.version !== version);
  if (others.length === 0) return h("p", { class: "faint" }, "This is the only version.");
  const before = others.find((one) => one.version === choice.against) ?? others.find((one) => one.version < version) ?? others[others.length - 1];
  /** @param {Event & { target: HTMLSelectElement }} event */
  const onchange = (event) => {
    choice.against = Number(event.target.value);
    redraw(event);
  };
  const options = others.map((one) => h("option", { key: one.version, value: one.version }, `version ${one.version}`));
  const compared = also("the differences", "schema", { subject, version, against: before.version });
  return [
    h("div", { class: "bar" }, h("label", {}, "Compared with", h("select", { key: version, value: before.version, onchange }, options))),
    compared && difference(compared.lines),
  ];
}

/**
 * @param {string} subject
 * @param {SchemaVersion[]} versions
 * @param {string} number
 * @param {{ against?: number }} choice
 * @param {Also} also
 */
function history(subject, versions, number, choice, also) {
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
  const deletion = action(`Delete this version${chosen.deleted ? " for good" : ""}`, async () => {
    const isDone = await remove(subject, chosen.version, chosen.deleted, versions[0].version);
    if (isDone && chosen.deleted) location.hash = versions.length > 1 ? to("schemas", subject) : to("schemas");
  }, { class: "danger" });
  const schema = also("the schema", "schema", { subject, version: chosen.version });
  return [all, h("div", { class: "pair" },
    panel(`Version ${chosen.version}`, h("div", { class: "bar" }, deletion), schema && still("div", { key: String(chosen.id) }, () => content(chosen, schema))),
    panel("Changes", changes(subject, versions, chosen, choice, also)))];
}

/**
 * @param {Read} read
 * @param {string} subject
 */
async function latestSchema(read, subject) {
  const { versions } = await read("subject", { subject });
  const latest = versions.find((one) => !one.deleted) ?? versions[0];
  return { ...await read("schema", { subject, version: latest.version }), type: latest.type };
}

/**
 * The form for a new version. A verdict is shown only beside the draft and the level that it is about.
 * @param {string} subject
 * @param {Answers["schema"] & { type: string }} known the schema to begin with
 * @param {AbortSignal} signal
 */
function draftForm(subject, known, signal) {
  const type = h("select", { value: known.type }, Object.entries(TYPES).map(([value, title]) => h("option", { value }, title)));
  const text = h("textarea", { class: "mono", rows: 20, spellcheck: "false", value: known.text });
  const used = known.references.map((one) => `${one.name}=${one.subject}:${one.version}`).join("\n");
  const others = h("textarea", { class: "mono", rows: 2, spellcheck: "false", value: used });
  const hint = h("p", { class: "faint" }, "Change the schema, and check it. Nothing is registered by a check.");
  const verdict = h("div", { role: "status" }, hint);
  const registering = h("button", {}, "Register");
  const change = changer();
  let edits = 0;

  function dropVerdict() {
    edits += 1;
    verdict.replaceChildren(hint);
  }
  events.addEventListener("changed", dropVerdict, { signal });

  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    const checked = edits;
    try {
      const draft = { subject, type: type.value, schema: text.value, references: references(others.value) };
      if (event.submitter === registering) {
        note(registered(await change("schema-register", draft)));
        if (!signal.aborted) location.hash = to("schemas", subject);
        return;
      }
      const { compatible, reasons, lines } = await call("schema-check", draft);
      if (edits !== checked) return;
      const words = compatible ? "compatible" : "not compatible";
      verdict.replaceChildren(h("div", {},
        h("p", {}, h("span", { class: `tag ${compatible ? "good" : "bad"}`, "data-unsure": words }, words)),
        h("ul", { class: "reasons" }, reasons.map((reason) => h("li", {}, reason))),
        lines && difference(lines)));
    } catch (/** @type {any} */ error) {
      verdict.replaceChildren(fault(error));
    }
  }
  const form = h("form", { class: "fields", onsubmit, oninput: dropVerdict },
    h("label", {}, "Type", type),
    h("label", {}, "Schema", text),
    h("label", {}, "References", others, h("small", {}, REFERENCES_HINT)),
    h("div", { class: "bar" }, h("button", { class: "main" }, "Check"), registering));
  return h("div", { class: "pair" }, panel("New version", form), panel("Result", verdict));
}

/**
 * The buttons for a subject's settings and its deletion.
 * @param {string} subject
 * @param {Answers["subject"]} answer
 */
function subjectBar(subject, { versions, ...known }) {
  const isDeleted = versions.every((version) => version.deleted);
  const deletion = action(`Delete the subject${isDeleted ? " for good" : ""}`, async () => {
    if (await remove(subject, null, isDeleted, versions[0].version) && isDeleted) location.hash = to("schemas");
  }, { class: "danger right" });
  return h("div", { class: "bar" }, settings(subject, known), deletion);
}

/**
 * The address is `SUBJECT/TAB/VERSION`, or an empty subject and the id of a schema, with a subject of its context.
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export function show([subject, tab, number], signal) {
  if (!subject && !tab) return [heading("Schemas", { text: "The subjects of the schema registry." }), panel("", live("schemas", {}, list))];
  const title = heading(subject || `Schema ${tab}`, { above: link("Schemas", "schemas") });
  if (!subject) return [title, panel("", live("schema-owners", { id: tab, subject: number }, owners))];

  const parts = tabs([["versions", "Versions"], ["check", "New version"]], tab ?? "versions", "schemas", subject);
  if (tab === "check") {
    return [title, live("subject", { subject }, (answer) => subjectBar(subject, answer)), parts,
      built((read) => latestSchema(read, subject), (known) => draftForm(subject, known, signal))];
  }
  const choice = {};
  return [title, live("subject", { subject }, (answer, also) =>
    [subjectBar(subject, answer), parts.cloneNode(true), history(subject, answer.versions, number, choice, also)])];
}
