// Each method of the installed package, and its errors.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { start, VltavaError } from "vltava";
import { readAll, send, setUp } from "./support.js";

const DAY_MS = 86_400_000;

/**
 * Runs a CommonJS script in a process of its own.
 * @param {string} script
 * @param {Record<string, string>} [variables]
 */
function run(script, variables) {
  return spawnSync(process.execPath, ["-e", script], { encoding: "utf8", env: { ...process.env, ...variables } });
}

test("nodes and leaders", async (t) => {
  const { vltava } = await setUp(t, { nodes: 3, settings: { "auto.create.topics.enable": false } });
  const addresses = (await vltava.nodes()).map((node) => node.address);
  assert.deepEqual(vltava.brokers, addresses);
  await vltava.createTopic("orders", { partitions: 2, replicas: 3 });
  for (const node of [2, 3]) {
    await vltava.lead("orders", 1, node);
    assert.equal(await vltava.leader("orders", 1), node);
  }
  const states = [];
  for (const step of /** @type {const} */ (["pause", "resume", "stop", "start", "kill"])) {
    await vltava[step](2);
    states.push((await vltava.nodes())[1].state);
  }
  assert.deepEqual(states, ["paused", "running", "down", "running", "down"]);
});

test("faults", async (t) => {
  const { vltava, kafka } = await setUp(t);
  const rule = await vltava.fail("Produce", { error: "INVALID_RECORD", topic: "orders", client: "shop", times: 1 });
  await assert.rejects(send(kafka, "orders", "tea"), { type: "INVALID_RECORD" });
  const [slow, deaf] = await Promise.all([
    vltava.fail("Produce", { delayMs: 10 }),
    vltava.fail("Fetch", { drop: true }),
  ]);
  await send(kafka, "orders", "coffee");
  const hits = Object.fromEntries((await vltava.faults()).map((fault) => [fault.id, fault.hits]));
  assert.deepEqual(hits, { [rule]: 1, [slow]: 1, [deaf]: 0 });
  await vltava.clearFaults();
  assert.deepEqual(await vltava.faults(), []);
});

test("a saved state starts and expires", async (t) => {
  const first = await setUp(t);
  await first.vltava.createTopic("orders", { settings: { "retention.ms": DAY_MS } });
  await send(first.kafka, "orders", "tea");
  const from = mkdtempSync("saved state ");
  await first.vltava.save(from);
  const { vltava, kafka } = await setUp(t, { from });
  assert.deepEqual(await readAll(kafka, "orders"), ["tea"]);
  await vltava.expireTopic("orders", 2 * DAY_MS);
  const [stored] = await send(kafka, "orders", "coffee");
  assert.equal(stored.logStartOffset, "2");
});

test("a wrong command rejects, and closing leaves nothing", async () => {
  const vltava = await start();
  // @ts-expect-error: a rule needs an action
  await assert.rejects(vltava.fail("Produce", {}), { name: "VltavaError", message: /lose/ });
  const [node] = await vltava.nodes();
  await vltava[Symbol.asyncDispose]();
  assert.deepEqual([`/proc/${node.pid}`, vltava.directory].filter(existsSync), []);
  await assert.rejects(vltava.nodes(), VltavaError);
});

test("a cluster that is never closed ends with its process", () => {
  // The program inherits standard error, so `run` returns only when that has ended too.
  const { stdout, status } = run("require('vltava').start().then((cluster) => console.log(cluster.directory))");
  assert.equal(status, 0);
  assert.match(stdout, /vltava-test-/);
  assert.ok(!existsSync(stdout.trim()));
});

test("a failed start says why", async () => {
  await assert.rejects(start({ settings: { "num.partitions": "many" } }), /num\.partitions/);
  const script = "require('vltava').start()";
  assert.match(run(script, { VLTAVA: "/no/program" }).stderr, /cannot run \/no\/program.*VLTAVA/);
  assert.match(run(script, { VLTAVA: "false" }).stderr, /false ended before it served/);
  const elsewhere = `Object.defineProperty(process, 'arch', { value: 's390x' }); ${script}`;
  assert.match(run(elsewhere).stderr, /no vltava program for linux-s390x.*VLTAVA/);
});

test("wrong options are refused", async () => {
  // @ts-expect-error: the option is called nodes
  await assert.rejects(start({ brokers: 3 }), /no option 'brokers'/);
  // @ts-expect-error: options have names
  await assert.rejects(start(3), /plain object/);
  // @ts-expect-error: a Map has no properties
  await assert.rejects(start({ settings: new Map([["num.partitions", 3]]) }), /plain object/);
  await assert.rejects(start({ settings: { "num.partition": 3 } }), /did you mean/);
});

test("a user, an address for containers, and a fault that nothing meets", async () => {
  const vltava = await start({ users: { ann: "secret" }, advertise: "127.0.0.1" });
  assert.ok(vltava.advertisedServers);
  const url = `${vltava.advertisedSchemaRegistry}/subjects`;
  const headers = { authorization: `Basic ${globalThis.btoa("ann:secret")}` };
  const answers = await Promise.all([globalThis.fetch(url), globalThis.fetch(url, { headers })]);
  assert.deepEqual([answers[0].status, answers[1].status], [401, 200]);
  await vltava.fail("Produce", { lose: true, topic: "odrers", partition: 0 });
  await assert.rejects(vltava.close(), /no request has met.*partition=0/);
  assert.ok(!existsSync(vltava.directory));
});

test("a fault that cannot be checked rejects once", async () => {
  const vltava = await start();
  await vltava.fail("Produce", { lose: true });
  const [node] = await vltava.nodes();
  process.kill(Number(readFileSync(`/proc/${node.pid}/stat`, "utf8").split(" ")[3]));
  while (await vltava.nodes().catch(() => false));
  await assert.rejects(vltava.close(), /cannot tell whether/);
  await vltava.close();
});
