/// <reference lib="esnext.disposable" />

/** Properties of a node or a topic, under Kafka's names. */
export type Settings = Record<string, string | number | boolean>;

export interface Options {
  /** The number of nodes. The default is one. */
  nodes?: number;
  settings?: Settings;
  /** A directory that `save` has written. The cluster starts from a copy of it. */
  from?: string;
  /** The port of the first broker. The default is free ports. */
  port?: number;
  /** Sends the nodes' logs to standard error. */
  log?: boolean;
  /** SCRAM users with their passwords. Clients must then log in. */
  users?: Record<string, string>;
  /** The host by which applications in containers reach this machine. */
  advertise?: string;
}

export interface Node {
  id: number;
  address: string;
  state: "running" | "paused" | "down";
  pid: number | null;
  /** The path of the node's log file, unless the logs go to standard error. */
  log: string | null;
}

/**
 * One way to fail. `error` answers with that error and does no work. `lose` does the work and closes the connection.
 * `drop` does no work and never answers. `delayMs` waits first.
 */
export type Action = { error: string } | { lose: true } | { drop: true } | { delayMs: number };

/** An action, for all requests of an API or only those of one topic or partition, of one client id, or the next few. */
export type Rule = Action & { topic?: string; partition?: number; client?: string; times?: number };

/** A rule that `fail` has added, and the number of requests that it has hit. */
export interface Fault {
  id: number;
  rule: string;
  hits: number;
}

export interface TopicOptions {
  partitions?: number;
  replicas?: number;
  settings?: Settings;
}

/** Nodes on free ports, with their data in a temporary directory. A method resolves when it has taken effect. */
export interface Cluster extends AsyncDisposable {
  /** The brokers' addresses. */
  readonly brokers: string[];
  /** The same, joined by commas. */
  readonly bootstrapServers: string;
  readonly clusterId: string;
  /** The URL of the schema registry, unless it is turned off. */
  readonly schemaRegistry: string | null;
  /** The brokers' addresses for containers, joined by commas; null without the option `advertise`. */
  readonly advertisedServers: string | null;
  readonly advertisedSchemaRegistry: string | null;
  readonly directory: string;

  /**
   * Ends the nodes and removes their files. The end of this process does so too.
   * Rejects if a fault has met no request, unless `faults` has listed it.
   */
  close(): Promise<void>;
  /** The nodes as they are now. Their ids begin at 1. */
  nodes(): Promise<Node[]>;
  /** Ends a node as a crash does. */
  kill(node: number): Promise<void>;
  /** Shuts a node down in order. */
  stop(node: number): Promise<void>;
  /** Freezes a node. Its connections stay open. */
  pause(node: number): Promise<void>;
  /** Lets a paused node go on. */
  resume(node: number): Promise<void>;
  /** Starts a node again, with its data and its port. */
  start(node: number): Promise<void>;
  /** Makes requests of an API, such as "Produce", fail. Resolves to the id of the rule. */
  fail(api: string, rule: Rule): Promise<number>;
  /** The rules of `fail`, also those that are used up. */
  faults(): Promise<Fault[]>;
  /** Removes all rules of `fail`. */
  clearFaults(): Promise<void>;
  /** Creates a topic, and resolves when it takes records. */
  createTopic(name: string, options?: TopicOptions): Promise<void>;
  /** The node that leads a partition, if any does. */
  leader(topic: string, partition: number): Promise<number | null>;
  /** Makes a node the leader of a partition. */
  lead(topic: string, partition: number, node: number): Promise<void>;
  /** Ends the sessions of all members of a group, which forces a rebalance. */
  expireGroup(group: string): Promise<void>;
  /** Aborts an open transaction as its timeout does. */
  expireTransaction(transactionalId: string): Promise<void>;
  /** Runs retention and compaction once, as if `ageMs` had passed. */
  expireTopic(topic: string, ageMs: number): Promise<void>;
  /** Copies the cluster's data into a new or empty directory, for the option `from`. The nodes restart. */
  save(directory: string): Promise<void>;
  /** Sends any command, and resolves to its answer. */
  command(...words: string[]): Promise<Record<string, unknown>>;
}

/** The program did not start, refused a command, or has ended; or a fault has met no request. */
export class VltavaError extends Error {}

/** Starts a cluster, and resolves when it serves. The variable VLTAVA names another program than the installed one. */
export function start(options?: Options): Promise<Cluster>;
