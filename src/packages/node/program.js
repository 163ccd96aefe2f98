// Finds and runs `vltava dev --test`, and pairs its answers with the commands.
"use strict";

const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");

/** @typedef {Record<string, any>} Answer */

class VltavaError extends Error {
  name = "VltavaError";
}

function findProgram() {
  if (process.env.VLTAVA) return process.env.VLTAVA;
  const platform = `${process.platform}-${process.arch}`;
  try {
    return require.resolve(`vltava-${platform}/bin/vltava`);
  } catch {
    throw new VltavaError(
      `there is no vltava program for ${platform}: ` +
        `install the file vltava-${platform}-VERSION.tgz that is built with this package, or set VLTAVA to a program`,
    );
  }
}

class Program {
  #child;
  #closed;
  /** @type {{ resolve: (answer: Answer) => void, reject: (error: Error) => void }[]} */
  #waiting = [];
  #hasEnded = false;
  #isClosing = false;

  /** @param {string[]} options */
  constructor(options) {
    const path = findProgram();
    let reason = `${path} ended before it served: see its standard error`;
    this.#child = spawn(path, ["dev", "--test", ...options], { stdio: ["pipe", "pipe", "inherit"] });
    this.#child.on("error", (error) => {
      reason = `cannot run ${path} (${error.message}): set VLTAVA to a vltava program`;
    });
    // A write fails only when the program has ended, which "close" reports.
    this.#child.stdin.on("error", () => {});
    createInterface({ input: this.#child.stdout }).on("line", (line) => {
      reason = "the cluster has ended";
      this.#receive(line);
    });
    this.#closed = new Promise((resolve) => {
      this.#child.on("close", () => {
        this.#hasEnded = true;
        for (const { reject } of this.#waiting.splice(0)) reject(new VltavaError(reason));
        resolve(undefined);
      });
    });
    /** The first line, which comes unasked when the nodes serve. */
    this.ready = this.#nextAnswer();
  }

  get isIdle() {
    return this.#waiting.length === 0;
  }

  /** @param {string[]} words */
  async ask(words) {
    if (this.#hasEnded || this.#isClosing) throw new VltavaError("the cluster has ended");
    this.#child.stdin.write(`${JSON.stringify(words)}\n`);
    return this.#nextAnswer();
  }

  async close() {
    this.#isClosing = true;
    this.#holdEventLoop();
    if (this.#child.pid !== undefined) this.#child.kill("SIGTERM");
    await this.#closed;
  }

  /** @returns {Promise<Answer>} */
  #nextAnswer() {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      this.#holdEventLoop();
    });
  }

  /** @param {string} line */
  #receive(line) {
    const caller = this.#waiting.shift();
    this.#holdEventLoop();
    try {
      const answer = JSON.parse(line);
      if (answer.ok) caller?.resolve(answer);
      else caller?.reject(new VltavaError(answer.error));
    } catch {
      caller?.reject(new VltavaError(`not an answer of vltava, so check VLTAVA: ${line.slice(0, 200)}`));
    }
  }

  /** Keeps this process alive only while somebody waits, so that a forgotten `close` does not hang the tests. */
  #holdEventLoop() {
    const output = /** @type {import("node:net").Socket} */ (this.#child.stdout);
    for (const handle of [this.#child, output]) {
      if (this.#isClosing || this.#waiting.length > 0) handle.ref();
      else handle.unref();
    }
  }
}

module.exports = { Program, VltavaError };
