import assert from "node:assert/strict";
import { test } from "node:test";
import { Kafka } from "kafkajs";
import { start } from "vltava";

test("an order is stored", async (t) => {
  const vltava = await start();
  t.after(() => vltava.close());
  const producer = new Kafka({ brokers: vltava.brokers }).producer();
  await producer.connect();
  const [stored] = await producer.send({ topic: "orders", messages: [{ value: "tea" }] });
  await producer.disconnect();
  assert.equal(stored.baseOffset, "0");
});
