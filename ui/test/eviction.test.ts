import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Job } from "../src/api.js";
import { call, enqueue, inspect, signed, signInAs, startWorker } from "./driver.js";

test("a job whose values were dropped keeps its page, and its queue says since when", async () => {
  const id = await enqueue("chat", { json: JSON.stringify("x".repeat(1_000_000)) }),
    worker = await startWorker("chat");
  await worker.end((await worker.claim(0))!, { success: { result: btoa("paid") } });
  await call("ClusterService/SetSettings", { settings: { maxStateBytes: 1 << 20 } });
  const read = () => call<{ job: Job }>("JobService/Get", { id, allowDropped: true });
  while (!(await read()).job.valuesDropped) await sleep(200);

  await signInAs("client", { users: ["ana"] });
  const text = await signed.shows(`jobs/${id}`, /succeeded/, /result and output were dropped/);
  assert.doesNotMatch(text, /No output yet/);
  await inspect("dropped-job");
  await signed.shows("queues/chat", /Results: \d[^.]*\. Job records: all\. Failures: all\./);
  await inspect("history-depth");
});
