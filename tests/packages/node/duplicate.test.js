// The broker stores a record, but its answer is lost. The producer sends the record again.

import assert from "node:assert/strict";
import { test } from "node:test";
import { careful, readAll, setUp } from "./support.js";

/** @param {import("kafkajs").Kafka} kafka */
async function openShop(kafka) {
  // Only an idempotent producer numbers its records, so that the broker knows a repeated one.
  const producer = kafka.producer({ idempotent: careful });
  await producer.connect();
  return {
    order: (/** @type {string} */ value) => producer.send({ topic: "orders", messages: [{ value }] }),
    close: () => producer.disconnect(),
  };
}

test("a lost answer makes no duplicate", async (t) => {
  const { vltava, kafka } = await setUp(t);
  const shop = await openShop(kafka);
  await shop.order("tea");
  await vltava.fail("Produce", { lose: true, times: 1 });
  await shop.order("coffee");
  await shop.close();
  assert.deepEqual(await readAll(kafka, "orders"), ["tea", "coffee"], "an order was written twice");
});
