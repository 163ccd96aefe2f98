// The dead letters of share groups: choose some, preview them, and send their records back, as `vltava dead-letters` does.

import { call, changer } from "./api.js";
import { action, ask, oneAtATime } from "./dialog.js";
import { fault, h, heading, keptInAddress, link, panel } from "./dom.js";
import { count, number, preview as inOneLine, time, ZONE } from "./format.js";
import { offsetLink } from "./links.js";
import { composed, live } from "./live.js";
import { entry } from "./samples.js";
import { table } from "./table.js";
import { moment } from "./typed.js";

/** How many letters a preview shows. */
const SAMPLES_MAX = 20;

/**
 * The name and the colour of each outcome, and why such a letter is not sent.
 * @type {Record<string, { name: string, colour: string, why?: string }>}
 */
const OUTCOMES = {
  ready: { name: "to send", colour: "accent" },
  sent: { name: "sent", colour: "good" },
  "sent-before": { name: "sent before", colour: "faint" },
  duplicate: { name: "repeated", colour: "faint", why: "Another letter stands for the same record." },
  aborted: { name: "aborted", colour: "faint", why: "Their transaction was aborted, so they are never sent." },
  uncertain: { name: "uncertain", colour: "warn", why: "Their sending was interrupted, or is still going on. Sending them again may double them." },
  unconfirmed: { name: "unconfirmed", colour: "warn", why: "Anybody who may write to the queue could have forged them. If you trust them, name their topic above." },
  masked: { name: "masked", colour: "warn", why: "Only a user who sees all their fields can send them." },
  "no-record": { name: "without a record", colour: "bad", why: "The letter has no copy, and the original is deleted, is newer than the letter, or is hidden from you." },
  "no-topic": { name: "without a topic", colour: "bad", why: "Their partition is deleted or internal, or you may not describe it." },
  refused: { name: "refused", colour: "bad" },
};

const AGAIN = [["none", "Leave them out"], ["uncertain", "Send the uncertain ones again"], ["all", "Send all again"]];

/** @type {Column<LetterSample>[]} */
const SAMPLE_COLUMNS = [
  { title: "Original", value: (letter) => letter.origin, show: originLink },
  { title: `Given up (${ZONE})`, value: (letter) => letter.timestamp, show: (letter) => time(letter.timestamp).slice(0, 19), number: true },
  { title: "Group", value: (letter) => letter.group, show: (letter) => h("span", { title: letter.reason }, letter.group) },
  { title: "State", value: (letter) => OUTCOMES[letter.outcome].name, show: (letter) => outcomeTag(letter.outcome) },
  { title: "Key", value: (letter) => textOf(letter, "key"), show: (letter) => h("span", { class: "mono" }, textOf(letter, "key")) },
  { title: "Value", value: (letter) => textOf(letter, "value"), show: (letter) => h("span", { class: "mono" }, textOf(letter, "value")) },
];

/**
 * The key or the value of a letter's record, decoded if it has a schema.
 * @param {LetterSample} letter
 * @param {PieceName} name
 */
function textOf(letter, name) {
  const decoded = letter.decoded?.[name]?.schema;
  return decoded?.data ? inOneLine(decoded, "auto") : letter[name] ?? "–";
}

/** @param {LetterSample} letter whose origin is `TOPIC-PARTITION@OFFSET` */
function originLink({ origin }) {
  const [, topic, partition, offset] = origin.match(/^(.+)-(\d+)@(\d+)$/) ?? [];
  return offsetLink({ topic, partition }, offset, origin);
}

/** @param {string} outcome */
function outcomeTag(outcome) {
  return h("span", { class: `tag ${OUTCOMES[outcome].colour}`, "data-unsure": OUTCOMES[outcome].name }, OUTCOMES[outcome].name);
}

/** The sum of the reports of several steps. */
class Total {
  /** @type {Map<string, number>} */
  outcomes = new Map();
  /** @type {Map<string, number>} */
  topics = new Map();
  withoutHeaders = 0;
  foreign = 0;
  /** @type {LetterSample[]} */
  samples = [];
  /** @type {string | null} */
  refusal = null;
  /**
   * Why the steps have ended early.
   * @type {string | null}
   */
  failure = null;

  /**
   * The records that a preview has counted.
   * @type {Set<string>}
   */
  counted = new Set();

  /**
   * Moves the letters whose records an earlier step has counted from "ready" to "duplicate". When letters are sent, the
   * queue's receipts do that.
   * @param {LetterReport} report
   * @param {Record<string, string[]>} ready the records of this step, by topic: `PARTITION@OFFSET CHECKSUM`
   */
  holdBackCounted(report, ready) {
    for (const [topic, ids] of Object.entries(ready)) {
      for (const record of ids.map((id) => `${topic}-${id}`)) {
        if (!this.counted.has(record)) {
          this.counted.add(record);
          continue;
        }
        report.outcomes.ready -= 1;
        report.outcomes.duplicate = (report.outcomes.duplicate ?? 0) + 1;
        report.topics[topic] -= 1;
        const sample = report.samples.find((letter) => letter.outcome === "ready" && record.startsWith(`${letter.origin} `));
        if (sample) sample.outcome = "duplicate";
      }
    }
  }

  /** @param {Answers["dead-letter-step"]} step */
  add({ report, ready }) {
    this.holdBackCounted(report, ready);
    for (const [outcome, letters] of Object.entries(report.outcomes)) this.outcomes.set(outcome, (this.outcomes.get(outcome) ?? 0) + letters);
    for (const [topic, records] of Object.entries(report.topics)) this.topics.set(topic, (this.topics.get(topic) ?? 0) + records);
    this.withoutHeaders += report.withoutHeaders;
    this.foreign += report.foreign;
    this.refusal ??= report.refusal;

    // Letters that were sent before give way to the others.
    const isOld = (/** @type {LetterSample} */ letter) => Number(letter.outcome === "sent-before");
    this.samples = [...this.samples, ...report.samples].sort((a, b) => isOld(a) - isOld(b)).slice(0, SAMPLES_MAX);
  }
}

/**
 * Takes steps through all `spans` until they end, a step fails, or `signal` stops the work. A step that has begun is
 * always finished, because an interrupted one would leave its letters uncertain.
 * @param {LetterOrder} order
 * @param {LetterSpan[]} spans
 * @param {HTMLProgressElement} progress
 * @param {AbortSignal} signal
 */
async function walk(order, spans, progress, signal) {
  const total = new Total();
  const change = changer();
  progress.max = spans.reduce((sum, span) => sum + Number(span.end) - Number(span.next), 0) || 1;
  progress.value = 0;
  try {
    for (let span of spans) {
      while (span.next < span.end) {
        if (signal.aborted) throw new Error("Stopped before the end of the queue.");
        const answer = await (order.mode === "send" ? change("dead-letter-step", { order, span }) : call("dead-letter-step", { order, span }));
        total.add(answer);
        if (answer.failure) throw new Error(answer.failure);
        progress.value += Number(answer.span.next) - Number(span.next);
        span = answer.span;
      }
    }
  } catch (/** @type {any} */ error) {
    total.failure = error.message;
  }
  return total;
}

/**
 * The counts of a preview or of a sending, what they mean, and some of the letters.
 * @param {Total} total
 */
function describe(total) {
  const outcomes = Object.keys(OUTCOMES).filter((outcome) => total.outcomes.has(outcome));
  const cards = outcomes.map((outcome) => h("div", { class: "card" },
    h("strong", { class: OUTCOMES[outcome].colour }, number(total.outcomes.get(outcome))),
    h("span", {}, OUTCOMES[outcome].name),
    h("small", {}, OUTCOMES[outcome].why)));

  const warnings = [
    total.withoutHeaders > 0 && `Without headers, because only the letter's copy is left: ${count(total.withoutHeaders, "record")}.`,
    total.foreign > 0 && `Left out, because their headers name no original: ${count(total.foreign, "record")}.`,
    total.refusal,
  ];

  const chosen = [...total.outcomes.values()].reduce((sum, letters) => sum + letters, 0);
  const title = chosen > total.samples.length ? `${total.samples.length} of ${count(chosen, "letter")}` : "Letters";
  return [
    total.failure && fault(new Error(total.failure)),
    h("div", { class: "cards" }, cards),
    warnings.filter(Boolean).map((text) => h("p", { class: "callout warn" }, text)),
    panel(title, table({ label: "dead letters", columns: SAMPLE_COLUMNS, rows: total.samples, empty: "No dead letter matches." })),
  ];
}

/**
 * The form that chooses letters, and a function that reads its filter.
 * @param {(event: Event) => void} onsubmit
 * @param {Action} oninput
 */
function filterForm(onsubmit, oninput) {
  const controls = {
    topic: h("input", { name: "topic", placeholder: "any" }),
    group: h("input", { name: "group", placeholder: "any" }),
    text: h("input", { name: "text", type: "search", placeholder: "in the record or the reason", "data-search": true }),
    since: h("input", { name: "since", type: "datetime-local" }),
    until: h("input", { name: "until", type: "datetime-local" }),
  };
  const keep = keptInAddress(controls);
  // This choice is not kept in the address, so that a shared link cannot double records.
  const again = h("select", { name: "again" }, AGAIN.map(([value, title]) => h("option", { value }, title)));

  const form = h("form", { class: "fields columns", onsubmit, oninput },
    h("label", {}, "From the topic", controls.topic),
    h("label", {}, "Given up by the group", controls.group),
    h("label", {}, "With the text", controls.text),
    h("label", {}, "Given up since", controls.since),
    h("label", {}, "Given up until", controls.until),
    h("label", {}, "Letters that were sent before", again),
    h("div", { class: "bar" }, h("button", {}, "Preview")));

  function readFilter() {
    keep();
    return {
      topic: controls.topic.value.trim() || null,
      group: controls.group.value || null,
      text: controls.text.value || null,
      since: controls.since.value ? moment(controls.since.value) : null,
      until: controls.until.value ? moment(controls.until.value) : null,
      again: again.value,
    };
  }
  return { form, readFilter };
}

/**
 * Asks whether the records of a preview are to be sent.
 * @param {Total} preview
 */
function confirmSending(preview) {
  const targets = [...preview.topics].map(([topic, records]) => `${count(records, "record")} to ${topic}`).join(", ");
  const text = `This sends ${targets}. All groups that read there get them, not only the one that gave them up.`;
  return ask({ title: "Send the records back", text, submit: "Send", run: () => null });
}

/**
 * The page of one queue. Only what the last preview has covered can be sent: its filter, and the letters of that time.
 * @param {string} queue
 * @param {AbortSignal} signal
 */
function showQueue(queue, signal) {
  const { form, readFilter } = filterForm(submit, withdrawOffer);
  const offer = h("span", { class: "right" });
  const result = h("div", { role: "status" });
  form.lastElementChild?.append(offer);
  const actions = link("All records of the queue", "topics", queue);

  /** Stops the preview or the sending that is going on. */
  let work = new AbortController();
  signal.addEventListener("abort", () => work.abort());

  function withdrawOffer() {
    offer.replaceChildren();
  }

  /**
   * Walks through the queue with a progress bar, and shows the result.
   * @param {LetterOrder} order
   * @param {LetterSpan[]} spans
   */
  async function run(order, spans) {
    work = new AbortController();
    if (signal.aborted) work.abort();

    const activity = order.mode === "send" ? "Sending …" : "Reading the queue …";
    const progress = h("progress", { "aria-label": activity });
    const stop = h("button", { onclick: () => work.abort() }, "Stop");
    result.replaceChildren(h("div", { class: "panel bar" }, activity, progress, stop));

    const total = await walk(order, spans, progress, work.signal);
    result.replaceChildren(composed(() => describe(total)));
    return total;
  }

  const alone = oneAtATime(result, withdrawOffer);

  async function preview() {
    const filter = readFilter();
    const { spans } = await call("dead-letter-spans", { topic: queue });
    const total = await run({ queue, filter, mode: "preview" }, spans);

    const ready = total.outcomes.get("ready");
    const hasFilterChanged = JSON.stringify(readFilter()) !== JSON.stringify(filter);
    if (!ready || total.failure || hasFilterChanged) return;

    async function send() {
      if (await confirmSending(total)) await alone(() => run({ queue, filter, mode: "send" }, spans));
    }
    offer.append(action(`Send ${count(ready, "record")} back`, send, { class: "main" }));
  }

  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    alone(preview);
  }

  alone(preview);
  return [heading(queue, { above: link("Dead letters", "dead-letters"), actions }), panel("", form), result];
}

/**
 * @param {Answers["dead-letter-queues"]} answer
 * @param {Also} also
 */
function listQueues({ queues, prefix }, also) {
  /** @type {Answers["topic-details"] | undefined} */
  let details;
  /** @param {string[]} names */
  const onPage = (names) => (details = also("the numbers of letters", "topic-details", { names }));
  /** @type {Column<string>[]} */
  const columns = [
    { title: "Queue", value: (queue) => queue, show: (queue) => link(queue, "dead-letters", queue) },
    { title: "Letters, sent back or not", show: (queue) => number(entry(details?.rows, queue)?.records), number: true },
  ];
  const empty = `There are no queues that you may see. A queue is a topic whose name begins with "${prefix}", `
    + "and that has errors.deadletterqueue.group.enable=true.";
  return table({ label: "dead-letter queues", columns, rows: queues, onPage, empty });
}

/**
 * @param {string[]} path
 * @param {AbortSignal} signal
 */
export function show([queue], signal) {
  if (queue) return showQueue(queue, signal);
  const text = "The records that share groups have given up on. Open a queue to send them back to their topics.";
  return [heading("Dead letters", { text }), panel("", live("dead-letter-queues", {}, listQueues))];
}
