// A batch whose callback is retried or repeated neither cancels nor doubles its members.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { type Batch, type Client, type EnqueueOptions, type Job, reasonOf } from "../src/index.js";
import { FakeCluster } from "../src/testing.js";
import { Discard, Worker } from "../src/worker/index.js";
import { signal } from "./cluster.js";
import { plan, salted, type Plan } from "./planner.js";
import { collect } from "./results-handler.js";
import { all, fails, quiet, useCluster, work } from "./setup.js";

const connect = useCluster();
const echo = (args: unknown) => (args instanceof Uint8Array ? [...args] : args);
const complete = [
  1,
  1,
  1,
  "a",
  "last",
  [7],
  { total: 2, succeeded: 2, failed: 0, results: [2, 2] },
  "b",
  "last",
  1,
];
let queues = 0;

/** planned runs one job of `plan`, and returns it with the batches that it created. */
async function planned(
  t: TestContext,
  inThread: boolean,
  faults: Plan["faults"],
  options: EnqueueOptions = {},
  keyed = true,
) {
  const client = connect(t, { codec: salted }),
    queue = `q${++queues}`;
  work(client, queue, (worker) => {
    worker.handle("echo", echo).handle("collect", collect);
    if (inThread) worker.handleIn(new URL("./planner.js", import.meta.url), ["plan"]);
    else worker.handle("plan", (args, run) => plan(args as Plan, run));
  });
  const args: Plan = { endpoint: client.link.nodes.urls[0]!, key: keyed ? queue : undefined, faults };
  // The callback is what makes a manual retry keep the job's origin.
  const onFinish = { task: "idle", options: { queue: "idle" } };
  const job = await client.enqueue("plan", args, { queue, backoffFirstMs: 1, onFinish, ...options }),
    { state } = await job.ended();
  const batches = (await all(client.jobs({ queue, kind: "collect" }))).filter((one) => !one.batch);
  return { client, queue, job, state, batches };
}

async function assertComplete(client: Client, queue: string, id: unknown): Promise<void> {
  assert.deepEqual(await client.job(id as string).wait(), {
    total: 10,
    succeeded: 10,
    failed: 0,
    results: complete,
  });
  assert.equal((await all(client.jobs({ queue, kind: "echo" }))).length, 12);
}

for (const inThread of [false, true]) {
  const how = inThread ? "handleIn" : "handle";

  test(`${how}: later attempts complete a batch with a key`, async (t) => {
    const cases: [Plan["faults"], EnqueueOptions][] = [
      [["error", "error"], {}],
      [["snooze", "converted", "again"], { maxAttempts: 1 }],
      [["again"], {}],
      [["timeout"], { maxRunMs: 2000, maxAttempts: 20 }],
    ];
    await Promise.all(
      cases.map(async ([faults, options]) => {
        const { client, queue, job } = await planned(t, inThread, faults, options);
        await assertComplete(client, queue, await job.wait());
      }),
    );
  });

  test(`${how}: a batch is cancelled if no attempt can complete it`, async (t) => {
    const cases: [Plan["faults"], EnqueueOptions, keyed: boolean, state: string][] = [
      [["error"], { maxAttempts: 1 }, true, "failed"],
      [["discard"], {}, true, "failed"],
      [["caught"], {}, true, "succeeded"],
      [["nested"], {}, true, "succeeded"],
      [["error"], {}, false, "succeeded"],
    ];
    for (const [faults, options, keyed, expected] of cases) {
      const { client, state, batches } = await planned(t, inThread, faults, options, keyed);
      assert.equal(state, expected, faults[0]);
      assert.equal((await client.job(batches.at(-1)!.id).ended()).state, "cancelled", faults[0]);
    }
  });

  test(`${how}: a manual retry completes the batch that the attempts left open`, async (t) => {
    const { client, queue, job, state } = await planned(t, inThread, ["error", "error"], { maxAttempts: 2 });
    assert.equal(state, "failed");
    await assertComplete(client, queue, await (await job.retry()).wait());
  });
}

test("a shutdown keeps the batch, a cancellation cancels it, and a timed-out attempt adds nothing", async (t) => {
  const client = connect(t);
  for (const how of ["shutdown", "cancel", "timeout"]) {
    const queue = `q${++queues}`,
      began = signal<Job>(),
      late = signal<string | undefined>();
    const worker = new Worker(client, { lanes: `${queue}:1`, graceMs: 1 }).handle("plan", (_, run) =>
      client.batch("zip", null, { queue: "idle", idempotencyKey: queue }, async (batch) => {
        began.tell(batch.job);
        if (!run.signal.aborted) await once(run.signal, "abort");
        late.tell(await batch.enqueue("late", null, { queue: "idle" }).then(() => "added", reasonOf));
        throw run.signal.reason;
      }),
    );
    const running = worker.run({ signal: new AbortController().signal }),
      limits = how === "timeout" ? { maxRunMs: 1000, backoffFirstMs: 3_600_000 } : { maxAttempts: 1 },
      job = await client.enqueue("plan", null, { queue, ...limits }),
      batch = await began.wait;
    if (how === "cancel") await job.cancel();
    if (how === "shutdown") await worker.stop();
    assert.equal(await late.wait, how === "timeout" ? "LOST_CLAIM" : "added");
    await Promise.all([worker.stop(), running]);
    assert.equal((await batch.get()).state, how === "cancel" ? "cancelled" : "scheduled", how);
  }
});

test("a later attempt seals a batch for which it finds no members, also in the fake", async () => {
  const fake = new FakeCluster({ collect }, { logger: quiet });
  fake.handle("plan", async (_, run) => {
    const job = await fake.client.batch("collect", {}, { idempotencyKey: "k" }, () => {
      if (run.attempt === 1) throw new Error("the database is restarting");
    });
    return job.id;
  });
  const id = await (await fake.client.enqueue("plan")).wait();
  assert.equal((await fake.client.job(id as string).get()).prerequisites?.open, false);
});

test("a later attempt finds the existing members in the fake", async () => {
  const fake = new FakeCluster({ collect, echo }, { logger: quiet });
  fake.handle("plan", async (_, run) => {
    const job = await fake.client.batch("collect", {}, { idempotencyKey: "k" }, async (batch) => {
      const first = await batch.enqueue("echo", 1);
      if (run.attempt === 1) throw new Error("the database is restarting");
      await batch.enqueue("echo", 1);
      await batch.enqueue("echo", first.deduplicated);
    });
    return await job.wait();
  });
  const results = [1, 1, true];
  assert.deepEqual(await (await fake.client.enqueue("plan")).wait(), {
    total: 3,
    succeeded: 3,
    failed: 0,
    results,
  });
});

/** withoutExport makes a node respond as those of release 246fb86 do. */
const withoutExport: typeof fetch = (url, init) =>
  fetch((url as string).replace("ExportJobs", "Unknown"), init);

test("a chain is found only as a whole, even without an export, and a failed callback adds nothing later", async (t) => {
  const client = connect(t, { fetch: withoutExport }),
    queue = `q${++queues}`,
    late = signal<unknown>(),
    options = { queue: "idle" };
  const add = (batch: Batch, first: string) =>
    batch.chain([
      { task: first, options },
      { task: "publish", options },
    ]);
  work(client, queue, (worker) =>
    worker.handle("plan", async (_, run) => {
      let kept!: Batch;
      const found: boolean[] = [];
      await client
        .batch("zip", null, { ...options, idempotencyKey: queue }, async (batch) => {
          kept = batch;
          for (const first of run.attempt === 1 ? ["a"] : ["b", "a"])
            found.push(...(await add(batch, first)).map((job) => job.deduplicated));
          if (run.attempt === 1) throw new Error("the database is restarting");
        })
        .catch(async (error: unknown) => {
          late.tell(await kept.enqueue("late", null, options).catch((cause: unknown) => cause));
          throw error;
        });
      return found;
    }),
  );
  const job = await client.enqueue("plan", null, { queue, backoffFirstMs: 1 });
  assert.deepEqual(await job.wait(), [false, false, true, true]);
  assert(fails("BATCH_CLOSED", /its callback has failed/)(await late.wait));
});

test("a repeated callback fails on a cancelled batch, and continues after its repair", async (t) => {
  const client = connect(t),
    queue = `q${++queues}`,
    options = { queue, idempotencyKey: queue };
  const add = (batch: Batch, n: number) =>
    batch.enqueue("echo", n, { queue, idempotencyKey: `${batch.id}:${n}` });
  let first!: Job;
  const failing = client.batch("collect", {}, options, async (batch) => {
    first = batch.job;
    await add(batch, 1);
    throw new Error("gave up");
  });
  await assert.rejects(failing, /gave up/);
  const fill = async (batch: Batch) => [await add(batch, 1), await add(batch, 2)];
  const closed = fails("BATCH_CLOSED", /was cancelled. Repair it, or use another key/);
  await assert.rejects(client.batch("collect", {}, options, fill), closed);
  await assert.rejects(
    client.batch("collect", {}, options, (batch) => fill(batch).catch(() => 0)),
    closed,
  );
  assert.equal((await client.batch("collect", {}, options, () => {})).id, first.id);

  const repaired = await first.repair();
  work(client, queue, (worker) => worker.handle("echo", echo).handle("collect", collect));
  const job = await client.batch("collect", {}, options, fill);
  assert.deepEqual([job.id, job.deduplicated], [repaired.id, true]);
  assert.deepEqual(await job.wait(), { total: 2, succeeded: 2, failed: 0, results: [1, 2] });
});

test("a member that was retried with other arguments is found once, as its retry", async (t) => {
  const client = connect(t),
    queue = `q${++queues}`,
    retried = signal<Job>();
  work(client, queue, (worker) => {
    worker.handle("echo", (args) => (args === "bad" ? Promise.reject(new Discard("broken")) : args));
    worker.handle("plan", async (_, run) => {
      const ids: string[] = [],
        options = { queue: "idle", idempotencyKey: queue, when: "ended" } as const;
      const batch = await client.batch("zip", null, options, async (batch) => {
        const member = await batch.enqueue("echo", "bad", { queue });
        ids.push(member.id);
        if (run.attempt > 1) return;
        await member.ended();
        retried.tell(await member.retryWith("echo", "good"));
        throw new Error("the database is restarting");
      });
      return [ids, (await batch.get()).prerequisites?.total];
    });
  });
  const job = await client.enqueue("plan", null, { queue, backoffFirstMs: 1 });
  assert.deepEqual(await job.wait(), [[(await retried.wait).id], 1]);
});
