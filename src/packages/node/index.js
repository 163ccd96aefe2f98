// One method for each command of `vltava dev --test`, which checks them itself. types.d.ts describes the methods.
"use strict";

const { resolve } = require("node:path");
const { Program, VltavaError } = require("./program.js");

/** @import * as api from "./types" */

/** @param {Record<string, unknown>} values */
function pairs(values) {
  return Object.entries(values).flatMap(([key, value]) => (value === undefined ? [] : [`${key}=${value}`]));
}

/** @implements {api.Cluster} */
class Cluster {
  #program;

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
    this.directory = ready.directory;
  }

  close() {
    return this.#program.close();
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
  async createTopic(name, { settings, ...sizes } = {}) {
    await this.command("topic", name, ...pairs({ ...sizes, ...settings }));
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
    return this.#program.ask(words);
  }
}

/** @type {typeof api.start} */
async function start({ nodes, settings = {}, from, port, log } = {}) {
  const given = Object.entries({ nodes, from, port }).filter(([, value]) => value !== undefined);
  const program = new Program([
    ...given.flatMap(([name, value]) => [`--${name}`, `${value}`]),
    ...pairs(settings).flatMap((pair) => ["--override", pair]),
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
