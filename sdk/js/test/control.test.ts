import assert from "node:assert/strict";
import { mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { z } from "zod";
import { Client, DirectoryStore, type JobFilter, task } from "../src/index.js";
import { FakeCluster } from "../src/testing.js";
import { fails, quiet, useCluster, work } from "./setup.js";

const connect = useCluster();
const hour = 3_600_000;
const measure = task<string, number>("measure", { args: z.string(), maxAttempts: 1 });
function length(text: string): number {
  if (text === "bad") throw new Error("Connection refused");
  return text.length;
}

async function found(client: Client, filter: JobFilter): Promise<string[]> {
  const ids = [];
  for await (const job of client.jobs(filter)) ids.push(job.id);
  return ids;
}

for (const fake of [false, true])
  test(`single jobs in a ${fake ? "fake" : "real"} cluster`, async (t) => {
    const folder = await mkdtemp(join(tmpdir(), "fairlane-control-"));
    t.after(() => rm(folder, { recursive: true }));
    let encodedBytes = 0;
    const decode = (data: Uint8Array) => data.map((byte) => byte ^ 1);
    const encode = (data: Uint8Array) => ((encodedBytes += data.length), decode(data));
    const options = { codec: { encode, decode }, store: new DirectoryStore(folder), logger: quiet };
    const client = fake ? new FakeCluster({}, options).handle(measure, length).client : connect(t, options);
    if (!fake) work(client, "single", (worker) => worker.handle(measure, length));

    const keyed = { queue: "single", idempotencyKey: "once" };
    const job = await client.enqueue(measure, "bad", keyed);
    await job.ended();
    const [attempt, ...others] = await job.attempts();
    assert.deepEqual([attempt!.number, attempt!.outcome, others], [1, "failed", []]);
    assert.match(attempt!.error!, /Connection refused/);
    assert.ok(attempt!.worker && attempt!.durationMs! >= 0);
    await assert.rejects(job.runNow(), fails("WRONG_STATE"));
    await assert.rejects(job.retryWith("other", "x"), fails("INVALID_ARGUMENT", /kind measure/));
    await assert.rejects(job.retryWith(measure, 7 as never), fails("INVALID_ARGUMENT"));
    const edited = await job.retryWith(measure, "x".repeat(2 << 20));
    assert.equal(await edited.wait(), 2 << 20);
    assert.ok(encodedBytes > 2 << 20 && (await readdir(folder)).length > 0);

    await job.delete();
    await assert.rejects(job.get(), fails("UNKNOWN_JOB"));
    assert.equal((await client.enqueue(measure, "bad", keyed)).id, job.id);

    const idle = await client.enqueue("idle", 1, { queue: "idle" });
    assert.notEqual(idle.id, edited.id);
    await assert.rejects(idle.delete(), fails("WRONG_STATE"));
    assert.deepEqual(await idle.update({ priority: 5 }), {
      changed: true,
      state: "pending",
      priority: 5,
      dueAt: undefined,
    });
    await idle.cancel();
    const { args, priority } = await (await idle.retryWith("idle", undefined)).get();
    assert.deepEqual([args, priority], [undefined, 5]);
  });

test("the fake waits for a backoff above the default maximum, and cannot add a limit", async () => {
  const { client } = new FakeCluster({}, { logger: quiet }).handle(measure, length);
  const job = await client.enqueue(measure, "bad", { maxAttempts: 2, backoffFirstMs: hour });
  await job.ended();
  const [first, second] = await job.attempts();
  assert.ok(second!.startedAt!.getTime() - first!.endedAt!.getTime() >= hour);
  await assert.rejects((await client.enqueue("idle", 1)).update({ addLimit: "api" }), /use a test cluster/);
});

test("searches, counts and bulk changes", async (t) => {
  const client = connect(t),
    queue = "bulk";
  work(client, queue, (worker) => worker.handle(measure, length));
  const delayed = await client.enqueue(measure, "later", { queue, delayMs: hour });
  const job = await client.enqueue(measure, "bad", {
    queue,
    idempotencyKey: "order",
    maxAttempts: 2,
    backoffFirstMs: hour,
  });
  for await (const { counts } of client.queues.watch(queue, { signal: AbortSignal.timeout(60_000) }))
    if (counts?.retrying === 1) break;
  const { worker } = (await job.attempts())[0]!;
  const filters: JobFilter[] = [
    { ids: [BigInt(job.id)] },
    { idempotencyKey: "order" },
    { worker },
    { errorContains: "REFUSED" },
    { retrying: true },
  ];
  for (const filter of filters) assert.deepEqual(await found(client, { queue, ...filter }), [job.id]);
  assert.equal(await client.updateMany({ queue, retrying: true }, { runNow: true }), 1);
  await job.ended();
  const { finishedAt } = await job.get();
  assert.deepEqual(await found(client, { queue, finishedFrom: finishedAt! }), [job.id]);
  assert.equal(await client.deleteMany({ queue, finishedBefore: finishedAt! }), 0);
  assert.equal(await client.deleteMany({ queue }), 1);
  await client.limits.set(queue, { maxRunning: 1 });
  assert.equal(await client.updateMany({ queue }, { addLimit: queue }), 1);
  assert.equal((await delayed.update({ addLimit: queue })).changed, false);
  const runAt = new Date(Date.now() + 2 * hour);
  assert.deepEqual((await delayed.update({ runAt })).dueAt, runAt);
  await delayed.runNow();
  assert.equal(await delayed.wait(), 5);
});

test("a refused job does not end a bulk update", async (t) => {
  const client = connect(t),
    queue = "refusing";
  await client.enqueueMany(Array.from({ length: 1000 }, () => ({ task: "k", options: { queue } })));
  await client.enqueue("k", null, { queue, startWithinMs: hour });
  await assert.rejects(
    client.updateMany({ queue }, { delayMs: 2 * hour }),
    fails("INVALID_ARGUMENT", /start_within/),
  );
  assert.equal((await client.queues.get(queue)).counts?.scheduled, 1000);
});

test("values that would widen a selection or be ignored are rejected", async (t) => {
  const client = connect(t),
    queue = "none";
  for (const bad of [
    { ids: [] },
    { ids: "12" },
    { ids: [0] },
    { retrying: false },
    { errorContains: "" },
    { worker: null },
    { finishedFrom: null },
    { finishedBefore: new Date(0) },
  ]) {
    await assert.rejects(found(client, { queue, ...bad } as JobFilter), fails("INVALID_ARGUMENT"));
    await assert.rejects(client.deleteMany({ queue, ...bad } as JobFilter), fails("INVALID_ARGUMENT"));
  }
  await assert.rejects(client.deleteMany({ queue, ids: undefined }), fails("INVALID_ARGUMENT"));
  for (const bad of [{}, { priority: NaN }, { runNow: true, delayMs: 1 }, { priority: 1, delay: 1 }])
    await assert.rejects(client.updateMany({ queue }, bad), fails("INVALID_ARGUMENT"));
});

test("an older node's refusals name their cause", async (t) => {
  // A node rejects a filter outside its message, as an older one rejects it inside.
  const older: typeof fetch = (url, init) => {
    const { filter, ...rest } = JSON.parse(init!.body as string) as { filter?: object };
    return fetch((url as string).replace(/JobControlService|DependencyService/, "UnknownService"), {
      ...init,
      body: JSON.stringify({ ...rest, ...filter }),
    });
  };
  const client = connect(t, { fetch: older });
  await assert.rejects(found(client, { retrying: true }), fails("CLUSTER_TOO_OLD"));
  await assert.rejects(client.cancelMany({ errorContains: "x" }), fails("CLUSTER_TOO_OLD"));
  await assert.rejects(client.retryMany({ finishedBefore: new Date() }), fails("CLUSTER_TOO_OLD"));
  await assert.rejects(found(client, { batch: "1" }), fails("CLUSTER_TOO_OLD"));
  await assert.rejects(client.job("1").seal(), fails("CLUSTER_TOO_OLD"));
  await assert.rejects(client.job("1").results().next(), fails("CLUSTER_TOO_OLD"));
  await assert.rejects(client.job("1").delete(), fails("CLUSTER_TOO_OLD"));
  await assert.rejects(client.job("1").attempts(), fails("CLUSTER_TOO_OLD"));
});

test("a queue's setting can be unset", async (t) => {
  const { queues } = connect(t);
  await queues.set("unset", { retentionMs: 60_000, limits: { maxBackoffMs: 3000 }, maxRunning: 1 });
  const { settings } = await queues.set("unset", {}, { unset: ["retentionMs", "maxBackoffMs"] });
  assert.deepEqual([settings?.retentionMs, settings?.limits ?? {}, settings?.maxRunning], [undefined, {}, 1]);
});
