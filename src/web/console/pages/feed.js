// Keeps one answer of the node up to date, and knows how old it is. live.js decides which feeds run.

import { call } from "./api.js";

/** The pause between two loads grows with the time that a load takes, within these bounds. */
const PAUSE_MIN_MS = 5000;
const PAUSE_MAX_MS = 10_000;
const PAUSE_FACTOR = 10;
const RETRY_MS = 2000;
/** An answer is old if its refresh takes longer than this, or at this age. */
const LATE_MS = 5000;
const OLD_MS = 20_000;

/** Lets only so many calls run at once. */
class Lane {
  /** @type {Action[]} */
  waiting = [];

  /** @param {number} free */
  constructor(free) {
    this.free = free;
  }

  /**
   * @template Result
   * @param {() => Promise<Result>} work
   */
  async run(work) {
    if (this.free > 0) this.free -= 1;
    else await new Promise((resolve) => this.waiting.push(() => resolve(null)));
    try {
      return await work();
    } finally {
      const next = this.waiting.shift();
      if (next) next();
      else this.free += 1;
    }
  }
}

/** A browser opens six connections to a host. The pulse and a dialog must get one, even while all feeds hang. */
const ALL = new Lane(4);
const IN_BACKGROUND = new Lane(1);

/** @template {object} Value */
export class Feed {
  /** @type {Value & { receivedAt: number, lacks?: string[] } | undefined} */
  answer;
  /**
   * Why the last load has failed.
   * @type {Error & { status?: number } | undefined}
   */
  error;
  /** Whether a node has failed or returned since the answer was asked for. */
  isOvertaken = false;
  onchange = () => {};

  #dueAt = 0;
  #isDueAgain = false;
  #wasRestarted = false;
  /** @type {{ since: number, stop: AbortController } | undefined} */
  #loading;

  /**
   * With `pauseMs: Infinity`, the answer is a snapshot: it is loaded again only while it is missing or lacks something.
   * @param {(read: Read) => Promise<Value>} load
   * @param {FeedOptions} options
   */
  constructor(load, options = {}) {
    this.load = load;
    this.options = options;
  }

  get isSnapshot() {
    return this.options.pauseMs === Infinity;
  }

  get hasOutcome() {
    return Boolean(this.answer || this.error);
  }

  /** For how long the running load has gone beyond the usual time; 0 if it has not. */
  get waitedMs() {
    const ms = Date.now() - (this.#loading?.since ?? Infinity);
    return ms > LATE_MS ? ms : 0;
  }

  get isOld() {
    if (!this.answer || this.isSnapshot) return false;
    return Boolean(this.error) || this.waitedMs > 0 || Date.now() - this.answer.receivedAt > OLD_MS;
  }

  get #isFinal() {
    return this.isSnapshot && this.answer && !this.error && !this.answer.lacks?.length;
  }

  /** Begins a load, if one is due. */
  tick() {
    if (!this.#loading && !this.#isFinal && Date.now() >= this.#dueAt) this.#run();
  }

  /** Loads again as soon as the running load has ended. */
  renew() {
    this.#dueAt = 0;
    this.#isDueAgain = Boolean(this.#loading);
  }

  /** Loads again at once: the running load may wait for a node that has failed. A slow load still ends some time. */
  restart() {
    this.isOvertaken = !this.isSnapshot;
    if (this.#loading && !this.#wasRestarted) {
      this.#wasRestarted = true;
      this.stop();
    }
    this.renew();
  }

  stop() {
    this.#loading?.stop.abort();
    this.#loading = undefined;
  }

  async #run() {
    const since = Date.now();
    const stop = new AbortController();
    this.#loading = { since, stop };
    this.#isDueAgain = false;

    /** @type {Read} */
    const read = (name, body) => {
      const work = () => ALL.run(() => call(name, body, { signal: stop.signal }));
      return this.options.isInBackground ? IN_BACKGROUND.run(work) : work();
    };
    const [outcome] = await Promise.allSettled([this.load(read)]);
    if (stop.signal.aborted) return;

    this.#take(outcome);
    this.#loading = undefined;
    this.#wasRestarted = false;
    this.isOvertaken &&= this.#isDueAgain;
    this.#dueAt = this.#isDueAgain ? 0 : Date.now() + this.#pauseMs(Date.now() - since);
    this.onchange();
  }

  /** @param {PromiseSettledResult<Value>} outcome */
  #take(outcome) {
    if (outcome.status === "fulfilled") {
      this.answer = { ...outcome.value, receivedAt: Date.now() };
      this.error = undefined;
      return;
    }
    this.error = outcome.reason;
    // What is deleted, or forbidden by now, is not shown any longer.
    if (this.error?.status === 403 || this.error?.status === 404) this.answer = undefined;
  }

  /** @param {number} takenMs */
  #pauseMs(takenMs) {
    const { pauseMs, pauseMaxMs = PAUSE_MAX_MS } = this.options;
    // Each refusal is a line in the audit log.
    if (this.error?.status === 403) return PAUSE_MAX_MS;
    if (this.error && !this.options.isInBackground) return RETRY_MS;
    if (pauseMs && !this.isSnapshot) return pauseMs;
    return Math.min(Math.max(takenMs * PAUSE_FACTOR, PAUSE_MIN_MS), pauseMaxMs);
  }
}
