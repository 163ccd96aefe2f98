// The Node.js side of scripts/packages-drill.

import assert from "node:assert/strict";
import { test } from "node:test";
import { send, setUp } from "./support.js";

if (process.argv[2] === "many") {
  test("many", { concurrency: 8 }, async (all) => {
    const tests = Array.from({ length: 200 }, (_, number) =>
      all.test(`${number}`, async (t) => {
        const { vltava, kafka } = await setUp(t);
        // A second test on the same broker could not create the topic.
        await vltava.createTopic("mine");
        const [stored] = await send(kafka, "mine", "tea");
        assert.equal(stored.baseOffset, "0");
      }),
    );
    await Promise.all(tests);
  });
} else {
  for (const nodes of [...Array(21).fill(1), ...Array(21).fill(3)]) {
    test("timing", async (t) => {
      const began = performance.now();
      const { vltava, kafka } = await setUp(t, { nodes });
      await vltava.createTopic("orders");
      await send(kafka, "orders", "tea");
      console.log(`nodes=${nodes} ms=${Math.round(performance.now() - began)}`);
    });
  }
}
