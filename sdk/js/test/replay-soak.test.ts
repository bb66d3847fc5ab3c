import assert from "node:assert/strict";
import { test } from "node:test";
import { checkGenerated } from "./replay-generated.js";
import { useCluster, work } from "./setup.js";

const connect = useCluster();

test("many generated handlers can be interrupted at every point", (t) => checkGenerated(t, connect(t), 2, 5));

test("with a store, a job can have 10,000 steps", async (t) => {
  const objects = new Map<string, Uint8Array>(),
    client = connect(t, {
      store: { put: (key, data) => objects.set(key, data), get: (key) => objects.get(key)! },
    });
  let calls = 0;
  work(client, "long", (worker) =>
    worker.handle("long", async (_, run) => {
      const branch = async (_: unknown, first: number) => {
        for (let i = first; i < 10_000; i += 50)
          await run.step(`step ${i}`, () => (calls++, "x".repeat(i % 2 ? 300 : 12_000)));
      };
      await Promise.all(Array.from({ length: 50 }, branch));
      if (run.attempt === 1) throw new Error("again");
    }),
  );
  const job = await client.enqueue("long", null, { queue: "long", backoffFirstMs: 1 });
  await job.wait();
  assert.equal(calls, 10_000);
});
