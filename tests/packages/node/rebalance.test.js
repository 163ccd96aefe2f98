// A consumer loses its partition between its work and its commit. The record is delivered again.

import assert from "node:assert/strict";
import { test } from "node:test";
import { careful, send, setUp } from "./support.js";

/** Stands for a database, which changes the balance and the offset in one transaction. */
class Account {
  balance = 0;
  nextOffset = 0;

  /**
   * @param {number} amount
   * @param {number} offset
   */
  book(amount, offset) {
    if (careful && offset < this.nextOffset) return;
    this.balance += amount;
    this.nextOffset = offset + 1;
  }
}

/**
 * @param {import("kafkajs").Kafka} kafka
 * @param {Account} account
 * @param {() => Promise<void>} beforeFirstCommit
 */
async function bookNextPayment(kafka, account, beforeFirstCommit) {
  const consumer = kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 20 });
  // After a refused commit the consumer joins again, and goes on from the last committed offset.
  const committed = new Promise((resolve) => consumer.on(consumer.events.COMMIT_OFFSETS, resolve));
  const hooks = [beforeFirstCommit];
  await consumer.subscribe({ topic: "payments", fromBeginning: true });
  await consumer.run({
    async eachMessage({ message }) {
      account.book(Number(`${message.value}`), Number(message.offset));
      await hooks.pop()?.();
    },
  });
  await committed;
  await consumer.disconnect();
}

test("a rebalance books no payment twice", async (t) => {
  const { vltava, kafka } = await setUp(t);
  await send(kafka, "payments", "100");
  const account = new Account();
  await bookNextPayment(kafka, account, () => vltava.expireGroup("billing"));
  assert.equal(account.balance, 100, "a payment was booked twice");
});
