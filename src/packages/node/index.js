// One method for each command of `vltava dev --test`, which checks them itself. types.d.ts describes the methods.
"use strict";

const { resolve } = require("node:path");
const { Program, VltavaError } = require("./program.js");

/** @import * as api from "./types" */

/**
 * Refuses a number, an array or a Map in the place of an object: it would count as an empty one.
 * @template T
 * @param {T} value
 * @param {string} name
 */
function object(value, name) {
  if (Object.prototype.toString.call(value) === "[object Object]") return value;
  throw new VltavaError(`${name} must be a plain object`);
}

/** @param {Record<string, unknown>} values */
function pairs(values) {
  return Object.entries(values).flatMap(([key, value]) => (value === undefined ? [] : [`${key}=${value}`]));
}

/** @implements {api.Cluster} */
class Cluster {
  #program;
  #hasFaults = false;

  /**
   * @param {Program} program
   * @param {Record<string, any>} ready
   */
  constructor(program, ready) {
    this.#program = program;
    this.bootstrapServers = ready.bootstrap_servers;
    this.brokers = ready.bootstrap_servers.split(",");
    this.clusterId = ready.cluster_id;
    this.schemaRegistry = ready.schema_registry;
    this.advertisedServers = ready.advertised_servers;
    this.advertisedSchemaRegistry = ready.advertised_schema_registry;
    this.directory = ready.directory;
  }

  async close() {
    const hasFaults = this.#hasFaults;
    this.#hasFaults = false;
    try {
      if (hasFaults) await this.#checkFaults();
    } finally {
      await this.#program.close();
    }
  }

  async #checkFaults() {
    const unknown = "cannot tell whether requests have met the faults";
    // A command that is still running is interrupted, not waited for.
    if (!this.#program.isIdle) throw new VltavaError(`${unknown}: a command has had no answer`);
    const { unused } = await this.command("fail", "unused").catch((error) => {
      throw new VltavaError(`${unknown}: ${error.message}`);
    });
    if (unused.length) throw new VltavaError(`no request has met these faults: ${unused.join("; ")}`);
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }

  async nodes() {
    return (await this.command("nodes")).nodes;
  }

  /** @param {number} node */
  async kill(node) {
    await this.command("kill", `${node}`);
  }

  /** @param {number} node */
  async stop(node) {
    await this.command("stop", `${node}`);
  }

  /** @param {number} node */
  async pause(node) {
    await this.command("pause", `${node}`);
  }

  /** @param {number} node */
  async resume(node) {
    await this.command("resume", `${node}`);
  }

  /** @param {number} node */
  async start(node) {
    await this.command("start", `${node}`);
  }

  /** @type {api.Cluster["fail"]} */
  async fail(name, rule) {
    // Unknown keys go to the program too, which says what is right.
    const { lose, drop, delayMs, ...rest } = { lose: false, drop: false, delayMs: undefined, ...rule };
    const flags = [...(lose ? ["lose"] : []), ...(drop ? ["drop"] : [])];
    const delay = delayMs === undefined ? undefined : `${Math.round(delayMs)}ms`;
    return (await this.command("fail", name, ...flags, ...pairs({ delay, ...rest }))).id;
  }

  async faults() {
    return (await this.command("fail")).rules;
  }

  async clearFaults() {
    await this.command("fail", "none");
  }

  /** @type {api.Cluster["createTopic"]} */
  async createTopic(name, options = {}) {
    const { settings, ...sizes } = object(options, "the options");
    await this.command("topic", name, ...pairs({ ...sizes, ...object(settings ?? {}, "settings") }));
  }

  /** @type {api.Cluster["leader"]} */
  async leader(topic, partition) {
    return (await this.command("leader", `${topic}-${partition}`)).leader;
  }

  /** @type {api.Cluster["lead"]} */
  async lead(topic, partition, node) {
    await this.command("lead", `${topic}-${partition}`, `${node}`);
  }

  /** @param {string} group */
  async expireGroup(group) {
    await this.command("expire", "group", group);
  }

  /** @param {string} transactionalId */
  async expireTransaction(transactionalId) {
    await this.command("expire", "transaction", transactionalId);
  }

  /** @type {api.Cluster["expireTopic"]} */
  async expireTopic(topic, ageMs) {
    await this.command("expire", "topic", topic, `${Math.round(ageMs)}ms`);
  }

  /** @param {string} directory */
  async save(directory) {
    await this.command("save", resolve(directory));
  }

  /** @param {string[]} words */
  command(...words) {
    this.#hasFaults ||= words.length > 2 && words[0] === "fail";
    return this.#program.ask(words);
  }
}

/** @type {typeof api.start} */
async function start(options = {}) {
  const { nodes, settings = {}, from, port, log, users = {}, advertise, ...rest } = object(options, "the options");
  const [unknown] = Object.keys(rest);
  if (unknown !== undefined) {
    throw new VltavaError(`there is no option '${unknown}'; use nodes, settings, from, port, log, users or advertise`);
  }
  const given = Object.entries({ nodes, from, port, advertise }).filter(([, value]) => value !== undefined);
  const program = new Program([
    "--refuse-unknown",
    ...given.flatMap(([name, value]) => [`--${name}`, `${value}`]),
    ...pairs(object(settings, "settings")).flatMap((pair) => ["--override", pair]),
    ...pairs(object(users, "users")).flatMap((pair) => ["--user", pair]),
    ...(log ? ["--log"] : []),
  ]);
  try {
    return new Cluster(program, await program.ready);
  } catch (error) {
    await program.close();
    throw error;
  }
}

module.exports = { start, VltavaError };
