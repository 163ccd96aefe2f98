// The one way in which pages load and refresh. A part of a page names its call, and draws the answer:
//
//     live("topics", {}, ({ topics }, also) => table({ rows: topics, … }))
//
// The part is drawn again with each new answer, for as long as it is on the page. `also` gives further answers, each as
// soon as it has come. This file says what is old or missing, and takes the green out of such a part.

import { events } from "./api.js";
import { fault, h, withCode } from "./dom.js";
import { Feed } from "./feed.js";
import { duration } from "./format.js";
import { stringify } from "./json.js";
import { patch, still } from "./patch.js";
import { pulse } from "./pulse.js";

const TICK_MS = 250;
/** A broker shows a change a moment after the controller has accepted it, and measures its tenants twice a second. */
const AFTER_CHANGE_MS = [200, 1200];

/**
 * The calls that cost the brokers more than their time shows.
 * @type {Partial<Record<keyof Answers, FeedOptions>>}
 */
const PACES = {
  counters: { pauseMaxMs: Infinity },
  "group-why": { pauseMs: 15_000 },
  history: { pauseMs: Infinity },
  "topic-usage": { pauseMs: 15_000 },
};
const IN_BACKGROUND = { pauseMs: 60_000, isInBackground: true };

/** @type {Set<Part<any>>} */
const parts = new Set();
/**
 * The feeds of plain calls. Parts that make the same call share one.
 * @type {Map<string, Feed<any>>}
 */
const shared = new Map();
/** @type {Set<Feed<any>>} */
let running = new Set();

/**
 * @template {keyof Answers} Name
 * @param {Name} name
 * @param {object} body
 * @param {FeedOptions} [options]
 * @returns {Feed<Answer<Name>>}
 */
function feedOf(name, body, options = PACES[name]) {
  const key = stringify([name, body, options]);
  const feed = shared.get(key) ?? new Feed((read) => read(name, body), options);
  shared.set(key, feed);
  return feed;
}

/**
 * A part of a page. Most are made by the functions below.
 * @template {object} Value
 */
export class Part {
  #notices = h("div", { class: "notices", role: "status" });
  #content = h("div", { class: "content" }, h("p", { class: "faint", key: "loading" }, "Loading …"));
  element = h("div", { class: "part", "aria-busy": true }, this.#notices, this.#content);

  /** @type {Feed<Value> | undefined} */
  #main;
  /**
   * The other feeds of the last drawing, each with the words for what it gives.
   * @type {Map<Feed<any>, string | null>}
   */
  #others = new Map();
  #draw;

  /** @param {(answer: Value & { receivedAt: number }, also: Also) => Child} draw */
  constructor(draw) {
    this.#draw = draw;
    this.element.addEventListener("redraw", (event) => {
      event.stopPropagation();
      this.redraw();
    });
  }

  get feeds() {
    return [...(this.#main ? [this.#main] : []), ...this.#others.keys()];
  }

  /**
   * Shows the answers of `feed` from now on. The old content stays until the first of them.
   * @param {Feed<Value>} feed
   */
  follow(feed) {
    this.#main = feed;
    this.element.setAttribute("aria-busy", "true");
    parts.add(this);
    // By then the caller has put the part on the page.
    queueMicrotask(() => this.redraw());
    return this.element;
  }

  redraw() {
    if (this.#main?.hasOutcome) {
      this.#others = new Map();
      const drawn = this.#drawMain(this.#main);
      withhold(this.element, false, false);
      patch(this.#content, drawn);
    }
    tick();
  }

  /** @param {Feed<Value>} feed */
  #drawMain({ answer, error }) {
    /** @type {Also} */
    const also = (what, name, body = {}) => {
      const feed = feedOf(name, body, what === null ? IN_BACKGROUND : undefined);
      this.#others.set(feed, what);
      return feed.answer;
    };
    try {
      return answer ? this.#draw(answer, also) : fault(/** @type {Error} */ (error));
    } catch (/** @type {any} */ failure) {
      return fault(failure);
    }
  }

  /**
   * Says what is old or missing, apart from what the page has `said` already.
   * @param {Set<string>} said
   */
  annotate(said) {
    const main = /** @type {Feed<Value>} */ (this.#main);
    const others = [...this.#others].filter(([, what]) => what !== null);
    const ofMain = shortcomings(main);
    const ofOthers = others.flatMap(([feed, what]) => shortcomings(feed, what));
    // What keeps the main answer from coming keeps the others too.
    const sentences = pulse.isLost || main.isOld ? [...ofMain, ...ofOthers].slice(0, 1) : [...ofMain, ...ofOthers];

    const unsaid = [...new Set(sentences)].filter((sentence) => !said.has(sentence));
    unsaid.forEach((sentence) => said.add(sentence));
    patch(this.#notices, unsaid.map((sentence) => h("p", { class: "callout warn" }, withCode(sentence))));

    const isUnsure = pulse.isDoubtful || ofMain.length > 0 || main.isOvertaken || (main.isSnapshot && ofOthers.length > 0);
    withhold(this.element, isUnsure || ofOthers.length > 0, isUnsure);
    const isLoading = !main.hasOutcome || others.some(([feed]) => !feed.hasOutcome);
    if (isLoading) this.element.setAttribute("aria-busy", "true");
    else this.element.removeAttribute("aria-busy");
    this.#content.classList.toggle("is-former", !main.hasOutcome);
  }
}

/**
 * Sentences on what is wrong with a feed's answer. `what` names the content of a feed that is not the part's main one.
 * @param {Feed<any>} feed
 * @param {string | null} [what]
 * @returns {string[]}
 */
function shortcomings({ answer, error, isOld, isSnapshot, waitedMs }, what) {
  const subject = what ? `${what[0].toUpperCase()}${what.slice(1)}: ` : "";
  const why = error && !pulse.isLost ? ` ${error.message}` : "";
  if (answer) {
    const age = duration(Date.now() - answer.receivedAt);
    const isOutOfDate = isOld || (pulse.isLost && !isSnapshot);
    const outOfDate = what ? `${subject}out of date, from ${age} ago.` : `This is out of date: it is from ${age} ago.`;
    return [...(isOutOfDate ? [outOfDate + why] : []), ...answer.lacks ?? []];
  }
  // The error of the main feed is the part's content. What the reader may not see is simply left out.
  if (error) return what && error.status !== 403 ? [`${subject}unknown.${why}`] : [];
  return waitedMs > 0 ? [`${subject}${what ? "no" : "No"} answer has come for ${duration(waitedMs)}.`] : [];
}

/**
 * Takes the green out of a part, or gives it back. Without the `words`, a green tag says "unknown", and an element with
 * the attribute `data-unsure` says that.
 * @param {Element} part
 * @param {boolean} colour
 * @param {boolean} words
 */
function withhold(part, colour, words) {
  /** @type {NodeListOf<HTMLElement>} */
  const claims = part.querySelectorAll(".good, .is-good, [data-green], [data-unsure]");
  for (const claim of [...claims].filter((one) => one.closest(".part") === part)) {
    const { dataset, classList } = claim;
    const green = dataset.green ?? ["good", "is-good"].find((name) => classList.contains(name));
    const unsure = dataset.unsure ?? (green && classList.contains("tag") ? "unknown" : undefined);
    if (green) {
      classList.toggle(green, !colour);
      if (colour) dataset.green = green;
      else delete dataset.green;
    }

    if (words && unsure !== undefined && dataset.sure === undefined) {
      dataset.sure = claim.textContent ?? "";
      claim.textContent = unsure;
    } else if (!words && dataset.sure !== undefined) {
      claim.textContent = dataset.sure;
      delete dataset.sure;
    }
  }
}

/** Runs the feeds that the page's parts use, ends all others, and brings the notices up to date. */
export function tick() {
  for (const part of parts) {
    if (!part.element.isConnected) parts.delete(part);
  }

  const used = new Set([...parts].flatMap((part) => part.feeds));
  for (const feed of running) {
    if (!used.has(feed)) feed.stop();
  }
  for (const [key, feed] of shared) {
    if (!used.has(feed)) shared.delete(key);
  }
  running = used;

  for (const feed of used) {
    feed.onchange = () => [...parts].filter((part) => part.feeds.includes(feed)).forEach((part) => part.redraw());
    if (!document.hidden || !feed.hasOutcome) feed.tick();
  }
  const said = new Set(pulse.sentences);
  for (const part of parts) part.annotate(said);
}

/**
 * A part that shows the answer of a call.
 * @template {keyof Answers} Name
 * @param {Name} name
 * @param {object} body
 * @param {(answer: Answer<Name> & { receivedAt: number }, also: Also) => Child} draw
 */
export function live(name, body, draw) {
  return new Part(draw).follow(feedOf(name, body));
}

/**
 * A part that needs no answer before it is drawn.
 * @param {(also: Also) => Child} draw
 */
export function composed(draw) {
  return new Part((_, also) => draw(also)).follow(new Feed(async () => ({}), { pauseMs: Infinity }));
}

/**
 * A part that is built once from what `load` gives, and is then left to itself: a form. It may have parts of its own.
 * @template Loaded
 * @param {(read: Read) => Promise<Loaded>} load
 * @param {(loaded: Loaded) => Child} build
 */
export function built(load, build) {
  /** @type {Part<{ loaded: Loaded }>} */
  const part = new Part(({ loaded }) => still("div", { key: "built" }, () => build(loaded)));
  return part.follow(new Feed(async (read) => ({ loaded: await load(read) }), { pauseMs: Infinity }));
}

setInterval(tick, TICK_MS);
window.addEventListener("resize", () => [...parts].forEach((part) => part.redraw()));
pulse.events.addEventListener("change", () => {
  running.forEach((feed) => feed.restart());
  tick();
});
events.addEventListener("changed", () => {
  for (const ms of AFTER_CHANGE_MS) setTimeout(() => running.forEach((feed) => feed.renew()), ms);
});
