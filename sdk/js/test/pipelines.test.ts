// Chains, callbacks, retries in place and repairs.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { z } from "zod";
import { Client, type ClientOptions, type EnqueueOptions, type Job, reasonOf, task } from "../src/index.js";
import { FakeCluster } from "../src/testing.js";
import { Discard } from "../src/worker/index.js";
import { flip } from "./planner.js";
import { all, fails, handle, quiet, useCluster, work } from "./setup.js";

const connect = useCluster();
let queues = 0;

/** setting has the kinds "step", which fails while its name is in `broken`, and "report". */
function setting(t: TestContext, clientOptions?: ClientOptions) {
  const client = connect(t, clientOptions),
    queue = `q${++queues}`,
    broken = new Set<string>(),
    ran: string[] = [];
  const step = task<string, string>("step", { queue }),
    report = task<string, unknown[]>("report", { queue });
  const serve = () =>
    work(client, queue, (worker) => {
      worker.handle(step, (name, run) => {
        if (broken.has(name)) throw new Discard("broken");
        ran.push(name);
        return run.origin;
      });
      worker.handle(report, async (name, run) => {
        const [{ id, origin, state } = assert.fail()] = await all(run.results());
        return [name, run.user, run.batch ?? "no batch", state, id === origin ? "first" : "retry"];
      });
    });
  const steps = (...names: string[]) => names.map((args) => ({ task: step, args }));
  const reports = async () => {
    const jobs = (await all(client.jobs({ queue, kind: "report" }))).reverse();
    return await Promise.all(jobs.map(({ id }) => client.job(id).wait()));
  };
  return { client, queue, broken, ran, step, report, serve, steps, reports };
}

test("a chain runs in order for its first job's user, and a key on that job covers it", async (t) => {
  const { client, ran, step, serve, steps } = setting(t);
  const jobs = [
      { task: step, args: "a", options: { user: "ana", idempotencyKey: "chain" } },
      ...steps("b", "c"),
    ],
    chain = await client.chain(jobs),
    again = await client.chain(jobs);
  assert.deepEqual(
    again.map(({ id, deduplicated }) => [id, deduplicated]),
    chain.map(({ id }) => [id, true]),
  );
  const { user, after, origin } = await chain[2]!.get();
  assert.deepEqual([user, after, origin], ["ana", [chain[1]!.id], chain[2]!.id]);
  assert.equal((await chain[2]!.why()).blockedBy, chain[0]!.id);
  serve();
  assert.equal(await chain[2]!.wait(), chain[2]!.id);
  assert.deepEqual(ran, ["a", "b", "c"]);
  assert.deepEqual(await client.chain([]), []);
});

test("a chain that is rejected or too large creates nothing", async (t) => {
  const { client, queue, step, steps } = setting(t);
  const last = (options: EnqueueOptions) => client.chain([...steps("a"), { task: step, args: "b", options }]);
  await assert.rejects(last({ after: "999999" }), fails("UNKNOWN_JOB"));
  await assert.rejects(last({ queue: "a/b" }), fails("INVALID_ARGUMENT", /jobs\[1\]\.queue/));
  await assert.rejects(
    client.chain(steps(...Array<string>(1001).fill("a"))),
    fails("INVALID_ARGUMENT", /a chain has at most 1,000/),
  );
  const large = "x".repeat(600_000);
  await assert.rejects(client.chain(steps(large, large)), fails("TOO_LARGE", /for a chain/));
  assert.deepEqual(await all(client.jobs({ queue })), []);
});

test("a callback runs after every outcome, through the middleware and the codec", async (t) => {
  const seen: unknown[] = [];
  const { client, broken, step, report, serve, reports } = setting(t, {
    codec: { encode: flip, decode: flip },
    middleware: [
      {
        async aroundEnqueue(jobs, next) {
          await next();
          seen.push(jobs.map(({ kind, id, options }) => `${kind} ${options.user} ${Boolean(id)}`));
        },
      },
    ],
  });
  const add = (name: string, options?: EnqueueOptions) =>
    client.enqueue(step, name, { ...options, user: "ana", onFinish: { task: report, args: name } });
  broken.add("bad");
  await add("good", { idempotencyKey: "good" });
  assert.deepEqual(seen, [["step ana true", "report ana true"]]);
  assert.equal((await add("good", { idempotencyKey: "good" })).deduplicated, true);
  const bad = await add("bad");
  await (await add("unwanted")).cancel();
  const withDefault = task<string>("step", { ...step.options, onFinish: { task: report, args: "batch" } });
  await client.batch(withDefault, "zip", { user: "ben" }, (batch) =>
    batch.chain([{ task: step, args: "member", options: { onFinish: { task: report, args: "member" } } }]),
  );
  serve();
  await reports();
  broken.clear();
  await bad.retry();
  assert.deepEqual(await reports(), [
    ["good", "ana", "no batch", "succeeded", "first"],
    ["bad", "ana", "no batch", "failed", "first"],
    ["unwanted", "ana", "no batch", "cancelled", "first"],
    ["batch", "ben", "no batch", "succeeded", "first"],
    ["member", "ben", "no batch", "succeeded", "first"],
    ["bad", "ana", "no batch", "succeeded", "retry"],
  ]);
});

test("enqueueMany keeps each job with its callback, and rejects only the jobs that are wrong", async (t) => {
  const { client, queue, step, report } = setting(t);
  const job = (own: EnqueueOptions = {}, options: EnqueueOptions = {}) => ({
    task: step,
    args: "a",
    options: { ...own, onFinish: { task: report, args: "r", options } },
  });
  await client.enqueue("other", null, { queue: "other", idempotencyKey: "used" });
  const jobs: { task: typeof step; args: string; options?: EnqueueOptions }[] = Array.from(
    { length: 600 },
    () => job(),
  );
  jobs[0] = { task: step, args: "plain" };
  jobs[3] = job({ after: "999999" });
  jobs[4] = job({}, { idempotencyKey: "used" });
  jobs[5] = { ...job(), args: "x".repeat(1 << 20) };
  jobs[590] = job({}, { queue: "a/b" });
  const outcomes = await client.enqueueMany(jobs);
  assert.deepEqual(
    outcomes.flatMap((one, i) => (reasonOf(one) ? `${i} ${reasonOf(one)}` : [])),
    ["3 UNKNOWN_JOB", "4 KEY_REUSED", "5 TOO_LARGE", "590 INVALID_ARGUMENT"],
  );
  assert.match((outcomes[590] as Error).message, /jobs\[590\]\.onFinish\.queue/);
  const stored = (await all(client.jobs({ queue }))).reverse(),
    ids = outcomes.filter((one) => !reasonOf(one)).map((one) => handle(one).id);
  assert.deepEqual(
    stored.filter(({ kind }) => kind === "step").map(({ id }) => id),
    ids,
  );
  assert.deepEqual(
    stored.flatMap(({ after }) => after ?? []),
    ids.slice(1),
  );

  const atomic = await client.enqueueMany([job(), jobs[4]], { allOrNothing: true });
  assert.deepEqual(atomic.map(reasonOf), ["NOT_ALL", "KEY_REUSED"]);
  await assert.rejects(client.enqueue(step, "a", jobs[4].options), fails("KEY_REUSED", /^onFinish: /));
  await assert.rejects(
    client.enqueue(step, "a", jobs[590].options),
    fails("INVALID_ARGUMENT", /job\.onFinish\.queue/),
  );
  assert.equal((await all(client.jobs({ queue }))).length, stored.length);
});

test("a callback that cannot work is rejected before anything is sent", async () => {
  await using client = new Client({ endpoints: "127.0.0.1:1", fetch: () => assert.fail("sent") });
  const typed = task("report", { args: z.number() });
  const wrong: [unknown, RegExp][] = [
    [typed, /expected \{ task, args, options \}/],
    ["report", /expected \{ task, args, options \}/],
    [{ task: typed, args: "a" }, /^onFinish: .*the schema rejects/],
    [{ task: "report", payload: 1 }, /field payload/],
    [{ task: task("report", { unique: "k" }) }, /option unique is set on a callback/],
    [{ task: "report", options: { when: "succeeded" } }, /use chain instead/],
    ...[{ after: "1" }, { batch: "1" }, { open: true }, { onFinish: { task: "a" } }].map(
      (options): [unknown, RegExp] => [{ task: "report", options }, /is set on a callback/],
    ),
  ];
  for (const [onFinish, words] of wrong)
    await assert.rejects(client.enqueue("a", 1, { onFinish } as never), fails("INVALID_ARGUMENT", words));
  const onFinish = { task: "report" };
  await assert.rejects(client.enqueue("a", 1, { onFinish, unique: "k", debounceMs: 1 }), /debounceMs/);
  await assert.rejects(
    client.schedules.put({ name: "s", spec: "@daily" }, "a", 1, { onFinish }),
    /not supported in a schedule/,
  );
  // @ts-expect-error the callback's arguments have the type of its task
  await assert.rejects(client.enqueue(task("a"), 1, { onFinish: { task: typed, args: "a" } }));
});

test("a duplicate that drops options is logged once, on every path", async (t) => {
  const dropped: unknown[] = [],
    warn = (message: string): void => void dropped.push(/waiting job: (\w+)/.exec(message)?.[1]);
  const { client, step } = setting(t, { logger: { ...quiet, warn } }),
    debounced = { unique: "k", debounceMs: 3_600_000 };
  await client.format.require("protobuf", {}); // or the first large request is JSON
  const plain = { task: step, args: "b", options: debounced };
  const paths: [EnqueueOptions, () => Promise<unknown>][] = [
    [{ priority: 5 }, () => client.enqueue(step, "b", debounced)],
    [{ cost: 7 }, () => client.enqueue(step, "b".repeat(20_000), debounced)], // sent as protobuf
    [{ affinity: "gpu" }, () => Promise.all([1, 2, 3].map(() => client.enqueue(step, "b", debounced)))],
    [{ maxAttempts: 2 }, () => client.enqueueMany([plain])],
    [{ labels: { a: "b" } }, () => client.chain([plain])],
  ];
  for (const [options, duplicate] of [...paths, ...paths]) {
    await client.enqueue(step, "a", { ...debounced, ...options });
    await duplicate();
  }
  assert.deepEqual(dropped, ["priority", "cost", "affinity", "max_attempts", "labels"]);
});

test("a retry takes the job's place, and a repair runs the rest once", async (t) => {
  const { client, broken, ran, serve, steps } = setting(t);
  broken.add("b");
  const [, b, c, d] = (await client.chain(steps("a", "b", "c", "d"))) as [Job, Job, Job, Job];
  serve();
  await d.ended();
  assert((await d.why()).needsRetry?.includes(b.id));
  const plan = await d.planRepair();
  assert.deepEqual([plan.retried, plan.refused, plan.inProgress], [3, undefined, false]);
  assert.deepEqual(new Set(plan.jobs.map(({ id }) => id)), new Set([b.id, c.id, d.id]));
  assert.equal((await b.get()).retriedAs, undefined);

  broken.clear();
  const retried = await b.retry();
  assert.equal(await retried.wait(), b.id);
  assert.equal((await retried.get()).origin, b.id);
  const again = await b.retry();
  assert.deepEqual([retried.deduplicated, again.deduplicated, again.id], [false, true, retried.id]);
  const repaired = await d.repair();
  assert.equal(await repaired.wait(), d.id);
  assert.deepEqual([(await d.repair()).id, ran], [repaired.id, ["a", "b", "c", "d"]]);
});

test("a repair reports a job that it cannot retry, and continues when it is repeated", async (t) => {
  const { client, queue, broken, step, serve } = setting(t);
  const members: Job[] = [];
  broken.add("bad");
  const batch = await client.batch(step, "zip", {}, async (batch) => {
    members.push(await batch.enqueue(step, "bad"), await batch.enqueue(step, "unwanted"));
  });
  await members[1]!.cancel();
  serve();
  await members[0]!.ended();
  assert.equal((await batch.planRepair()).refused?.metadata["job"], members[1]!.id);
  broken.clear();
  const words = new RegExp(`job ${members[1]!.id}: .*retried \\d jobs?, and repeating it continues`);
  await assert.rejects(batch.repair(), fails("WRONG_STATE", words));
  await members[1]!.retry();
  assert.equal(await (await batch.repair()).wait(), batch.id);
  assert.equal((await all(client.jobs({ queue, states: ["succeeded"] }))).length, 3);
});

test("repairMany counts and repairs the matching pipelines", async (t) => {
  const { client, queue, broken, ran, serve, steps } = setting(t);
  broken.add("a");
  const chains = [await client.chain(steps("a", "b")), await client.chain(steps("a", "b", "c"))];
  serve();
  for (const chain of chains) await chain.at(-1)!.ended();
  broken.clear();
  const filter = { queue, states: ["failed" as const] };
  await assert.rejects(client.repairMany({ ...filter, dryRun: true } as never), fails("INVALID_ARGUMENT"));
  assert.equal(await client.repairMany(filter, { dryRun: true }), 5);
  assert.equal(await client.repairMany(filter), 5);
  for (const chain of chains) await (await chain.at(-1)!.retry()).wait();
  assert.deepEqual([await client.repairMany(filter), ran.sort().join("")], [0, "aabbc"]);
});

test("an older cluster gets no request that it would misread, and the fake refers to a cluster", async () => {
  const sent = new Set<string>();
  const fetch = (url: unknown) => {
    sent.add((url as string).split("/").at(-1)!);
    return Promise.resolve(Response.json({ rules: 8, clusterRules: 8 }));
  };
  await using old = new Client({ endpoints: "127.0.0.1:1", fetch });
  const calls = (client: Client) => [
    () => client.job("1").repair(),
    () => client.job("1").planRepair(),
    () => client.repairMany({ queue: "q" }, { dryRun: true }),
    () => client.chain([{ task: "a" }, { task: "b" }]),
    () => client.enqueue("a", 1, { onFinish: { task: "b" } }),
    () => client.enqueueMany([{ task: "a" }, { task: "a", options: { onFinish: { task: "b" } } }]),
  ];
  for (const call of calls(old)) await assert.rejects(call, fails("CLUSTER_TOO_OLD", /format version 9/));
  assert.deepEqual([...sent], ["Status"]);
  for (const call of calls(new FakeCluster({}, { logger: quiet }).client))
    await assert.rejects(call, /does not support (repair|chain|onFinish); use a test cluster/);
});
