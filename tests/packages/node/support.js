// Helpers of the examples.

import { Kafka, logLevel } from "kafkajs";
import { start } from "vltava";

/** With APP=naive each application makes its usual mistake, and its test fails. */
export const careful = process.env.APP !== "naive";

/** Short waits between attempts keep the tests quick. */
export const retry = { initialRetryTime: 20, maxRetryTime: 200, retries: 100 };

/**
 * A cluster that ends with the test, and a client for it.
 * @param {import("node:test").TestContext} t
 * @param {import("vltava").Options} [options]
 */
export async function setUp(t, options) {
  const vltava = await start(options);
  t.after(() => vltava.close());
  return { vltava, kafka: new Kafka({ brokers: vltava.brokers, clientId: "shop", retry, logLevel: logLevel.NOTHING }) };
}

/**
 * Writes a record with a producer of its own.
 * @param {Kafka} kafka
 * @param {string} topic
 * @param {string} value
 */
export async function send(kafka, topic, value) {
  const producer = kafka.producer();
  await producer.connect();
  return producer.send({ topic, messages: [{ value }] }).finally(() => producer.disconnect());
}

/**
 * The committed records of a topic with one partition. A last record marks the end, so no timeout has to.
 * @param {Kafka} kafka
 * @param {string} topic
 */
export async function readAll(kafka, topic) {
  await send(kafka, topic, "end");
  const consumer = kafka.consumer({ groupId: "test", readUncommitted: false, maxWaitTimeInMs: 20 });
  await consumer.subscribe({ topic, fromBeginning: true });
  /** @type {string[]} */
  const values = [];
  await new Promise((resolve, reject) => {
    consumer
      .run({
        async eachMessage({ message }) {
          if (`${message.value}` === "end") resolve(undefined);
          else values.push(`${message.value}`);
        },
      })
      .catch(reject);
  });
  await consumer.disconnect();
  return values;
}
