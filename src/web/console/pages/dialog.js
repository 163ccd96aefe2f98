// Dialogs that ask for values, or whether something is meant.

import { fault, h } from "./dom.js";

/** @param {Field} field */
function control(field) {
  const attributes = { name: field.name, value: field.value, required: field.required, placeholder: field.placeholder };
  if (field.options) {
    /** @param {string} one */
    const option = (one) => h("option", { value: one }, one);
    return h("select", attributes, field.options.map(option));
  }
  if (field.type === "long") return h("textarea", { ...attributes, rows: field.rows ?? 4, class: "mono" });
  return h("input", { ...attributes, type: field.type ?? "text", autocomplete: "off", min: field.min, step: field.step });
}

/**
 * Asks for `fields` and calls `run` with their texts. The dialog stays open with the reason if that fails. Returns
 * whether it was done. `content(values)` may show more below the fields.
 * @param {Question} question
 * @returns {Promise<boolean>}
 */
export function ask({ title, text, fields = [], submit, danger, run }) {
  /** @type {[Field, Control | HTMLTextAreaElement][]} */
  const controls = fields.map((field) => [field, control(field)]);
  const message = h("div");
  const button = h("button", { class: danger ? "danger" : "main" }, submit);
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const texts = () => Object.fromEntries(controls.map(([field, input]) => [field.name, input.value]));
  const labels = controls.flatMap(([{ label, hint, sample }, input]) => [
    h("label", {}, label, input, hint && h("small", {}, hint)),
    sample && h("button", {
      type: "button",
      onclick: () => sample(texts()).then((text) => (input.value = text), (error) => message.replaceChildren(fault(error))),
    }, "Fill in a sample"),
  ]);
  const form = h("form", { onsubmit: send }, h("h2", {}, title), text && h("p", {}, text),
    h("div", { class: "fields" }, labels), message, h("div", { class: "bar" }, cancel, button));
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { "aria-label": title }, form);
  let isDone = false;

  /** @param {Event} event */
  async function send(event) {
    event.preventDefault();
    button.disabled = true;
    try {
      const more = await run(texts());
      if (more instanceof Node) {
        message.replaceChildren(more);
      } else {
        isDone = true;
        dialog.close();
      }
    } catch (/** @type {any} */ error) {
      message.replaceChildren(fault(error));
    }
    button.disabled = false;
  }

  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(isDone);
    });
  });
}
