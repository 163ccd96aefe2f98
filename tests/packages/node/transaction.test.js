// The broker dies in a transaction, and returns after the transaction's timeout. Acknowledged records are aborted.

import assert from "node:assert/strict";
import { test } from "node:test";
import { careful, readAll, setUp } from "./support.js";

/**
 * @param {import("kafkajs").Kafka} kafka
 * @param {() => Promise<void>} afterFirstWrite
 */
async function transfer(kafka, afterFirstWrite) {
  const entries = ["debit", "credit"];
  const hooks = [afterFirstWrite];
  let written = 0;
  for (let attempt = 1; ; attempt++) {
    const producer = kafka.producer({ transactionalId: "transfer", idempotent: true, maxInFlightRequests: 1 });
    try {
      await producer.connect();
      const transaction = await producer.transaction();
      for (const value of entries.slice(written)) {
        await transaction.send({ topic: "ledger", messages: [{ value }] });
        written++;
        await hooks.pop()?.();
      }
      return await transaction.commit();
    } catch (error) {
      if (attempt === 5) throw error;
      // In a transaction an acknowledgement promises nothing: begin again with the first entry.
      if (careful) written = 0;
    } finally {
      await producer.disconnect();
    }
  }
}

test("a transfer is whole after a crash", async (t) => {
  const { vltava, kafka } = await setUp(t);
  await transfer(kafka, async () => {
    await vltava.kill(1);
    await vltava.start(1);
    await vltava.expireTransaction("transfer");
  });
  assert.deepEqual(await readAll(kafka, "ledger"), ["debit", "credit"], "the transfer is not whole");
});
