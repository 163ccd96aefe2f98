// The one way in which pages change something: a button opens a dialog, which may show a preview, and sends the change.
//
// There is one dialog at a time. What is sent is what was previewed, a repeated press has no second effect, and the
// outcome is told even if the dialog was closed meanwhile. Afterwards all parts of the page refresh by themselves.

import { changer } from "./api.js";
import { fault, h, note } from "./dom.js";

/** A dialog that takes longer to open is announced. */
const LATE_MS = 2000;

/**
 * The page on which a button was pressed whose dialog is loading or open.
 * @type {string | null}
 */
let pressedOn = null;

const page = () => location.hash.split("?")[0];

/**
 * A button that `open`s a dialog, perhaps after some calls.
 * @param {string} title
 * @param {() => unknown} open
 * @param {Attributes} attributes
 */
export function action(title, open, attributes = {}) {
  async function onclick() {
    if (pressedOn === page()) return;
    const own = (pressedOn = page());
    const late = setTimeout(() => document.querySelector("dialog[open]") || note(`${title}: waiting for the node …`), LATE_MS);
    try {
      await open();
    } catch (/** @type {any} */ error) {
      note(error.message);
    }
    clearTimeout(late);
    if (pressedOn === own) pressedOn = null;
  }
  return h("button", { type: "button", ...attributes, onclick }, title);
}

/**
 * Returns a function that does a long task unless another one is going on, and shows its error in `result`.
 * @param {HTMLElement} result
 * @param {Action} onbegin
 * @returns {(task: () => Promise<unknown>) => Promise<void>}
 */
export function oneAtATime(result, onbegin) {
  return async (task) => {
    if (result.hasAttribute("aria-busy")) return;
    result.setAttribute("aria-busy", "true");
    onbegin();
    await task().catch((error) => result.replaceChildren(fault(error)));
    result.removeAttribute("aria-busy");
  };
}

/**
 * A warning in a preview.
 * @param {string} text
 */
export function warning(text) {
  return h("p", { class: "callout bad" }, text);
}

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
 * Asks for `fields`, and calls `run` with their texts. The dialog stays open with the reason if that fails.
 *
 * A `preview` comes before that, and its result goes to `run`. If the result has something to be `shown`, `run` waits
 * for a second press. Returns whether the change was made while the dialog was open.
 * @template {{ shown?: Child }} Plan
 * @template Result
 * @param {Question<Plan, Result>} question
 * @returns {Promise<boolean>}
 */
export async function ask({ title, text, details, fields = [], submit, danger, preview, run, done }) {
  if (pressedOn !== page() || document.querySelector("dialog[open]")) return false;

  /** @type {[Field, Control | HTMLTextAreaElement][]} */
  const controls = fields.map((field) => [field, control(field)]);
  const texts = () => Object.fromEntries(controls.map(([field, input]) => [field.name, input.value]));
  const message = h("div", { role: "status" });
  /** @param {Child} children */
  const say = (children) => message.replaceChildren(h("div", {}, children));
  const labels = controls.flatMap(([{ label, hint, sample }, input]) => [
    h("label", {}, label, input, hint && h("small", {}, hint)),
    sample && h("button", {
      type: "button",
      onclick: () => sample(texts()).then((text) => (input.value = text), (error) => say(fault(error))),
    }, "Fill in a sample"),
  ]);

  // The second click of a double click has seen neither the dialog nor the preview.
  const onclick = (/** @type {MouseEvent} */ event) => {
    if (event.detail > 1) event.preventDefault();
  };
  const button = h("button", { class: danger ? "danger" : "main", onclick }, submit);
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const form = h("form", { onsubmit: press, oninput: dropPreview }, h("h2", {}, title), text && h("p", {}, text), details,
    h("div", { class: "fields" }, labels), message, h("div", { class: "bar" }, cancel, button));
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { "aria-label": title }, form);

  const change = changer();
  /** @type {Plan | undefined} */
  let plan;
  let isSending = false;
  let isDone = false;

  function dropPreview() {
    if (plan?.shown && !isSending) say([]);
    plan = undefined;
  }

  /**
   * Makes the plan for `typed`. Returns whether the change can follow without another press.
   * @param {Texts} typed
   * @param {Child} [above]
   */
  async function look(typed, above) {
    const planned = await preview?.(typed);
    if (!dialog.open || JSON.stringify(typed) !== JSON.stringify(texts())) return false;
    plan = planned;
    if (plan?.shown) say([above, plan.shown, h("p", {}, "Nothing has changed yet. Press the button again to confirm.")]);
    return !plan?.shown;
  }

  /** @param {Texts} typed */
  async function send(typed) {
    isSending = true;
    cancel.textContent = "Close";
    say(h("p", { class: "faint" }, "Saving …"));
    try {
      const result = await run(typed, change, /** @type {Plan} */ (plan));
      if (done) note(typeof done === "string" ? done : done(result));
      isDone = dialog.open;
      dialog.close();
    } finally {
      isSending = false;
      cancel.textContent = "Cancel";
    }
  }

  /** @param {Event} event */
  async function press(event) {
    event.preventDefault();
    button.disabled = true;
    const typed = texts();
    try {
      if (plan?.shown || await look(typed)) await send(typed);
    } catch (/** @type {any} */ error) {
      await tell(error, typed);
    }
    button.disabled = false;
  }

  /**
   * @param {Error & { code?: string }} error
   * @param {Texts} typed
   */
  async function tell(error, typed) {
    if (!dialog.open) return note(`${title}: ${error.message}`);
    if (error.code === "NO_ANSWER") return say([plan?.shown, fault(error), h("p", {}, "Press the button again: nothing is done twice.")]);

    const wasShown = plan?.shown;
    plan = undefined;
    say(fault(error));
    if (wasShown && error.code === "CHANGED") await look(typed, fault(error)).catch(() => {});
  }

  document.body.append(dialog);
  dialog.showModal();
  await new Promise((resolve) => dialog.addEventListener("close", resolve));
  dialog.remove();
  if (isSending) note("The change is already on its way. Its outcome follows.");
  return isDone;
}
