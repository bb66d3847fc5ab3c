// Unique jobs, dependencies and batches. Most cases run against the fake and against a node that requires API keys.
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client, type ClientOptions, type EnqueueOptions, type Job, reasonOf, task } from "../src/index.js";
import { FakeCluster, FakeRun } from "../src/testing.js";
import { Discard, Worker, type Run } from "../src/worker/index.js";
import { Cluster, signal } from "./cluster.js";
import { collect } from "./results-handler.js";
import { all, fails, quiet } from "./setup.js";

const hour = 3_600_000;
let cluster: Cluster, producerKey: string, workerKey: string;
before(async () => {
  cluster = await Cluster.start({ nodes: 1 });
  const admin = (command: string) => cluster.run(...command.split(" "), "--data", join(cluster.dir, "n0"));
  const key = (rest: string) => /flk_\w+/.exec(admin(`key create ${rest} --user ana --user ben`))![0];
  producerKey = key("producer --role client");
  workerKey = key("worker --role worker");
  admin("auth on --yes");
});
after(() => cluster?.stop());

type Handlers = Record<string, (args: never, run: Run) => unknown>;

interface Setting {
  client: Client;
  /** at has a queue that no other test uses, and a user. */
  at: { queue: string; user: string };
  add: (kind: string, args?: unknown, options?: EnqueueOptions) => Promise<Job>;
  /** serve starts to run `echo`, `collect` and these handlers. */
  serve: (handlers?: Handlers, inThread?: boolean) => void;
}

function echo(args: unknown): unknown {
  if (args === "fail") throw new Discard("broken");
  return args;
}

let queues = 0;
function setting(t: TestContext, real: boolean, options: ClientOptions = {}): Setting {
  const at = { queue: `q${++queues}`, user: "ana" },
    fake = new FakeCluster({}, { ...options, logger: quiet });
  const connect = (key: string) =>
    new Client({ ...options, endpoints: cluster.endpoints, key, logger: quiet });
  const client = real ? connect(producerKey) : fake.client;
  t.after(() => client.close());
  const serve = (handlers: Handlers = {}, inThread = false): void => {
    const own = real ? connect(workerKey) : undefined,
      worker = own && new Worker(own, { lanes: `${at.queue}:16` });
    for (const [kind, handler] of Object.entries({ echo, ...(inThread ? {} : { collect }), ...handlers }))
      (worker ?? fake).handle(kind, handler);
    if (!worker) return;
    if (inThread) worker.handleIn(new URL("./results-handler.js", import.meta.url), ["collect"]);
    const running = worker.run({ signal: new AbortController().signal });
    t.after(() => Promise.all([worker.stop(), running]).then(() => own.close()));
  };
  return { client, at, serve, add: (kind, args, more) => client.enqueue(kind, args, { ...at, ...more }) };
}

function both(name: string, body: (setting: Setting) => Promise<void>, options?: ClientOptions): void {
  for (const real of [false, true])
    test(`${real ? "real" : "fake"}: ${name}`, (t) => body(setting(t, real, options)));
}

/** gate is a handler that runs until the test opens it. */
function gate() {
  const began = signal<Run>(),
    opened = signal();
  return {
    began: began.wait,
    open: opened.tell,
    handler: (_: unknown, run: Run) => (began.tell(run), opened.wait),
  };
}

const stateOf = async (job: Job) => (await job.get()).state;
const none = { total: 0, unfinished: 0, succeeded: 0, failed: 0, timedOut: 0, cancelled: 0 };
const plain = { ...none, isBatch: false, open: false, blocked: false };

both(
  "a unique key is held until the claim, and only its holder frees it",
  async ({ client, at, add, serve }) => {
    const unique = { unique: "doc:7" },
      first = await add("gate", 1, unique),
      again = await add("gate", 2, unique);
    assert.deepEqual([first.deduplicated, again.deduplicated, again.id], [false, true, first.id]);
    const { args, unique: key } = await first.get();
    assert.deepEqual([args, key], [1, "doc:7"]);
    for (const other of [add("idle", 1, unique), add("gate", 1, { ...unique, user: "ben", queue: "idle" })])
      assert.equal((await other).deduplicated, false);

    const { began, open, handler } = gate();
    serve({ gate: handler });
    await began;
    const second = await add("gate", 3, { ...unique, after: await add("idle") });
    assert.equal(second.deduplicated, false);
    open();
    await first.wait();
    assert.equal((await add("gate", 4, unique)).id, second.id);
    await second.cancel();
    assert.equal((await (await second.retry()).get()).unique, undefined);
    const job = { task: "echo", options: { ...at, ...unique } },
      twins = (await client.enqueueMany([job, job])) as Job[];
    assert.deepEqual(
      twins.map(({ deduplicated }) => deduplicated),
      [false, true],
    );
  },
);

both("uniqueUntil ended holds the key until a cancelled handler returns", async ({ add, serve }) => {
  const options = { unique: "k", uniqueUntil: "ended" } as const,
    { began, open, handler } = gate();
  serve({ gate: handler });
  const first = await add("gate", 1, options),
    next = await add("echo", 1, { after: first, when: "ended" });
  await began;
  await first.cancel();
  assert.equal((await add("gate", 2, options)).id, first.id);
  assert.equal(await stateOf(next), "scheduled");
  open();
  await next.wait();
  assert.equal((await add("gate", 2, options)).deduplicated, false);
});

both("a debounced job runs once, with the last arguments", async ({ add, serve }) => {
  const options = { unique: "k", debounceMs: hour, maxDebounceMs: 2 * hour };
  serve();
  const job = await add("echo", "a", options),
    { state, dueAt } = await job.get();
  assert.equal(state, "scheduled");
  await add("echo", "b", { unique: "k", debounceMs: 5 * hour });
  await add("echo", "ignored", { unique: "k" });
  assert.equal(Number((await job.get()).dueAt) - Number(dueAt), hour);
  await job.runNow();
  assert.equal(await job.wait(), "b");
});

both(
  "a debounced duplicate replaces the options, and a newer job supersedes an older one",
  async ({ add, serve }) => {
    const options = { unique: "k", debounceMs: hour },
      { began, open, handler } = gate();
    const first = await add("gate", 1, { ...options, priority: 1, labels: { a: "1" } });
    await add("gate", 2, { ...options, labels: { b: "2" }, maxAttempts: 7, backoffFirstMs: 1 });
    const { priority, labels, maxAttempts } = await first.get();
    assert.deepEqual([priority, labels, maxAttempts], [0, { b: "2" }, 7]);
    await first.runNow();
    serve({ gate: (args, run) => handler(args, run).then(() => Promise.reject(new Error("broken"))) });
    await began;
    const second = await add("gate", 3, options);
    open();
    const { state, attempt, supersededBy } = await first.ended();
    assert.deepEqual([state, attempt, supersededBy], ["cancelled", 1, second.id]);
    await assert.rejects(first.retry(), fails("WRONG_STATE", new RegExp(`job ${second.id}`)));
  },
);

both("a batch has ended only when its whole tree has", async ({ client, at, add, serve }) => {
  const { queue } = at,
    { began, open, handler } = gate();
  const batch = await client.batch("collect", {}, at, (outer) =>
    outer.batch("collect", {}, { queue }, async (inner) => {
      await inner.enqueue("gate", null, { queue });
      await inner.enqueue("echo", "fail", { queue });
    }),
  );
  const cleanup = await add("echo", 1, { after: batch, when: "ended" });
  serve({ gate: handler });
  await began;
  const [inner] = await all(client.jobs({ batch }));
  assert.equal((await client.job(inner!.id).ended()).state, "cancelled");
  assert.equal(await stateOf(cleanup), "scheduled");
  open();
  await cleanup.wait();
});

both("invalid options and references create nothing", async ({ client, at, add }) => {
  const other = await add("idle"),
    batch = await add("idle", 0, { open: true }),
    foreign = await add("idle", 0, { user: "ben", open: true });
  await add("idle", 0, { unique: "held", after: other, when: "ended" });
  const unique = "k",
    debounceMs = hour;
  const cases: Record<string, EnqueueOptions[]> = {
    INVALID_ARGUMENT: [
      { debounceMs },
      { uniqueUntil: "ended" },
      { unique, maxDebounceMs: hour },
      { unique, debounceMs, maxDebounceMs: 1 },
      { unique, debounceMs, uniqueUntil: "ended" },
      { unique, debounceMs, delayMs: 1 },
      { when: "never" as never },
      { after: Array.from({ length: 101 }, (_, i) => i + 1) },
      { batch: other },
      { batch, after: other },
    ],
    UNKNOWN_JOB: [{ after: 2n ** 63n }, { batch: "999999" }, { after: [other, foreign] }, { batch: foreign }],
    UNIQUE_CONFLICT: [{ batch }, { after: other }, { after: batch }, { open: true }].map((one) => ({
      ...one,
      unique: "held",
    })),
  };
  for (const [reason, options] of Object.entries(cases))
    for (const [i, one] of options.entries())
      await assert.rejects(add("idle", 0, one), fails(reason), `${reason} ${i}`);
  await assert.rejects(other.seal(), fails("INVALID_ARGUMENT"));
  const jobs = [{ batch }, { after: foreign }].map((one) => ({ task: "idle", options: { ...at, ...one } }));
  assert.deepEqual((await client.enqueueMany(jobs, { allOrNothing: true })).map(reasonOf), [
    "NOT_ALL",
    "UNKNOWN_JOB",
  ]);
  assert.equal((await all(client.jobs({ queue: at.queue }))).length, 4);
});

both("a job waits for its prerequisites, and a failure cancels the chain", async ({ add, serve }) => {
  const good = await add("echo", 1),
    bad = await add("echo", "fail"),
    next = await add("collect", {}, { after: [BigInt(bad.id), good] }),
    last = await add("echo", 2, { after: next.id }),
    always = await add("collect", {}, { after: [bad, good], when: "ended" });
  const info = await last.get();
  assert.deepEqual([info.state, info.dueAt, info.after], ["scheduled", undefined, [next.id]]);
  assert.deepEqual(info.prerequisites, { ...plain, total: 1, unfinished: 1, blocked: true });
  const { state, dueAt } = await last.runNow();
  assert.deepEqual([state, dueAt], ["scheduled", undefined]);

  serve();
  const outcome = { total: 2, succeeded: 1, failed: 1, results: [1, "failed: true"] };
  assert.deepEqual(await always.wait(), outcome);
  await assert.rejects(next.wait(), fails("CANCELLED", new RegExp(`prerequisite job ${bad.id} failed`)));
  assert.deepEqual((await last.ended()).prerequisites, { ...plain, total: 1, cancelled: 1, cause: next.id });
  assert.equal((await (await add("echo", 3, { after: bad })).ended()).prerequisites?.cause, bad.id);
  assert.equal(await (await add("echo", 3, { after: [good, good] })).wait(), 3);

  const retried = await next.retry();
  assert.deepEqual(((await retried.wait()) as typeof outcome).results, outcome.results);
  const { origin, prerequisites } = await retried.get();
  assert.equal(prerequisites?.source ?? origin, next.id); // only a cluster retries it in place
  await good.delete();
  await assert.rejects(all(always.results()), fails("RESULTS_MISSING", /1 of the .* was deleted/));
  assert.deepEqual(
    (await all(always.results({ allowMissing: true }))).map(({ id }) => id),
    [bad.id],
  );
});

const flip = (data: Uint8Array) => data.map((byte) => byte ^ 1);
const encrypted = { codec: { encode: flip, decode: flip } };

async function readsResults({ client, at, add, serve }: Setting, inThread = false): Promise<void> {
  const { queue } = at,
    numbers = Array.from({ length: 1001 }, (_, i) => i);
  serve({}, inThread);
  const job = await client.batch("collect", {}, { ...at, when: "ended" }, async (batch) => {
    await batch.enqueueMany(numbers.map((args) => ({ task: "echo", args, options: { queue } })));
    await batch.enqueue("echo", "fail", { queue });
  });
  assert.deepEqual(await job.wait(), {
    total: 1002,
    succeeded: 1001,
    failed: 1,
    results: [...numbers, "failed: true"],
  });

  const [kept, deleted] = [await add("echo", 7), await add("echo", 8)],
    pause = await add("idle"),
    options = { after: [kept, deleted, pause], when: "ended" } as const;
  const strict = await add("collect", {}, options),
    lenient = await add("collect", { allowMissing: true, task: { kind: "echo", result: "bytes" } }, options);
  await deleted.wait();
  await deleted.delete();
  await pause.cancel();
  assert.equal(await strict.wait(), "RESULTS_MISSING");
  assert.deepEqual(await lenient.wait(), {
    total: 3,
    succeeded: 2,
    failed: 0,
    results: [[55], "cancelled: false"],
  });
}
both("a handler pages through its members' encrypted results", readsResults, encrypted);
test("real: so does a handler in a thread", (t) => readsResults(setting(t, true, encrypted), true));

both("a batch runs once it is sealed, even if it is empty", async ({ client, at, add, serve }) => {
  serve();
  const empty = await client.batch("collect", {}, at, () => {});
  assert.deepEqual(await empty.wait(), { total: 0, succeeded: 0, failed: 0, results: [] });

  const batch = await add("collect", {}, { open: true }),
    member = await add("echo", 1, { batch });
  await member.wait();
  const { sealBy, ...counts } = (await batch.get()).prerequisites!;
  assert.deepEqual(counts, { ...none, total: 1, succeeded: 1, isBatch: true, open: true, blocked: true });
  assert.ok(Number(sealBy) > Date.now() + 23 * hour);
  await assert.rejects(member.delete(), fails("WRONG_STATE"));
  const listed = await all(client.jobs({ batch }));
  assert.deepEqual(
    listed.map((one) => [one.id, one.batch]),
    [[member.id, batch.id]],
  );
  assert.deepEqual([await client.job(batch.id).seal(), await batch.seal()], [true, false]);
  await assert.rejects(add("echo", 2, { batch }), fails("BATCH_CLOSED"));
  await batch.wait();
  await member.delete();
});

both("batches nest, and a running member adds more", async ({ client, at, add, serve }) => {
  const { queue } = at,
    { began, open, handler } = gate();
  serve({ gate: handler });
  const job = await client.batch("collect", {}, at, (batch) => {
    void batch.enqueue("gate", null, { queue });
    void batch.batch("collect", {}, { queue }, async (inner) => {
      await inner.enqueue("echo", 2, { queue, after: await inner.enqueue("echo", 1, { queue }) });
    });
  });
  await add("echo", 3, { batch: (await began).batch });
  open();
  await job.wait();
  const results = (await all(job.results())).map(({ result }) => result);
  assert.deepEqual(results, [undefined, { total: 2, succeeded: 2, failed: 0, results: [1, 2] }, 3]);
});

both(
  "an error cancels a batch and its members, but a failed member only the batch",
  async ({ client, at, serve }) => {
    const { queue } = at,
      jobs: Job[] = [],
      stop = new AbortController();
    const aborted = client.batch("collect", {}, { ...at, signal: stop.signal }, async (batch) => {
      jobs.push(batch.job);
      await batch.batch("collect", {}, { queue }, async (inner) =>
        jobs.push(inner.job, await inner.enqueue("idle")),
      );
      stop.abort(new Error("the producer gave up"));
    });
    await assert.rejects(aborted, /gave up/);
    const incomplete = client.batch("collect", {}, at, async (batch) => {
      jobs.push(batch.job);
      await batch.enqueueMany([{ task: "idle" }, { task: "idle", options: { user: "ben" } }]);
    });
    await assert.rejects(incomplete, fails("UNKNOWN_JOB"));
    for (const job of jobs) assert.equal((await job.ended()).state, "cancelled");
    assert.equal((await jobs[2]!.get()).error, `cancelled with batch ${jobs[1]!.id}`);

    let sibling!: Job;
    const job = await client.batch("collect", {}, at, async (batch) => {
      sibling = await batch.enqueue("idle");
      await batch.enqueue("echo", "fail", { queue });
    });
    serve();
    await assert.rejects(job.wait(), fails("CANCELLED"));
    assert.equal(await stateOf(sibling), "pending");
  },
);

both(
  "a repeated producer completes an open batch, and leaves a sealed one alone",
  async ({ client, at, add }) => {
    const options = { ...at, idempotencyKey: at.queue },
      first = await add("idle", 0, { ...options, open: true });
    const giveUp = () => Promise.reject(new Error("gave up"));
    await assert.rejects(client.batch("idle", 0, options, giveUp), /gave up/);
    await client.batch("idle", 0, options, () => {});
    await client.batch("idle", 0, options, (batch) => batch.enqueue("idle"));
    const job = await client.batch("idle", 0, options, giveUp),
      { total, open } = (await job.get()).prerequisites!;
    assert.deepEqual([job.id, job.deduplicated, total, open], [first.id, true, 1, false]);
  },
);

test("fake: debouncing and the expiry of a batch follow its clock", async () => {
  const fake = new FakeCluster({ echo, collect }),
    { client } = fake;
  for (let i = 0; i <= 20; i++, await fake.advance(500))
    await client.enqueue("echo", i, { unique: "k", debounceMs: 1000 });
  assert.deepEqual(
    fake.jobs.map(({ result }) => result),
    ["19", undefined],
  );

  const slow = await client.batch("collect", {}, {}, (batch) =>
    batch.enqueue("echo", 1, { unique: "slow", debounceMs: hour }),
  );
  await slow.wait();
  assert.equal(fake.elapsedMs, 10_500 + hour);

  const batch = await client.enqueue("collect", {}, { open: true }),
    member = await client.enqueue("idle", 0, { batch });
  await fake.advance(24 * hour - 1);
  assert.equal(await stateOf(batch), "scheduled");
  await fake.advance(1);
  assert.deepEqual([await stateOf(batch), await stateOf(member)], ["timed_out", "cancelled"]);
});

test("fake: a batch is not sealed before an enqueue that its callback did not await", async () => {
  const slow = async (data: Uint8Array) => (await setTimeout(20), data);
  const { client } = new FakeCluster({ echo, collect }, { codec: { encode: slow, decode: slow } });
  const job = await client.batch("collect", {}, {}, (batch) => void batch.enqueue("echo", 1));
  assert.deepEqual(await job.wait(), { total: 1, succeeded: 1, failed: 0, results: [1] });
});

test("fake: it warns once that a retry does not take the job's place", async () => {
  const warnings: string[] = [];
  const { client } = new FakeCluster(
    { echo },
    { logger: { ...quiet, warn: (text: string) => warnings.push(text) } },
  );
  const first = await client.enqueue("echo", "fail"),
    second = await client.enqueue("echo", 1, { after: first });
  await second.ended();
  await (await second.retry()).wait();
  assert.equal(warnings.length, 0);
  await first.retry();
  await second.retry();
  assert.deepEqual(
    warnings.map((text) => /in its place.*use a test cluster/.test(text)),
    [true],
  );
});

test("FakeRun supplies results and their counts", async () => {
  const { run } = new FakeRun({ results: [{ result: 1 }, { state: "failed", error: "broken" }] });
  assert.deepEqual(await collect({}, run), {
    total: 2,
    succeeded: 1,
    failed: 1,
    results: [1, "failed: true"],
  });
  assert.deepEqual(await all(new FakeRun().run.results()), []);
});

test("references are checked, keep their digits, and reach middleware as IDs", async () => {
  const seen: unknown[] = [];
  const { client } = new FakeCluster(
    {},
    {
      middleware: [{ aroundEnqueue: (jobs, next) => (seen.push(jobs[0]!.options.after), next()) }],
    },
  );
  const job = await client.enqueue(task<null>("idle"), null);
  await assert.rejects(client.enqueue("idle", 0, { after: [job, 2n ** 64n - 1n] }), fails("UNKNOWN_JOB"));
  assert.deepEqual(seen, [undefined, [job.id, "18446744073709551615"]]);
  for (const [bad, words] of [
    [2 ** 53, /cannot hold it exactly/],
    [Promise.resolve(job), /await the enqueue/],
    [new Error("quota"), /was not enqueued: quota/],
    [[null], /expected a job or its ID/],
    ["", /expected a job ID/],
  ] as const)
    for (const options of [{ batch: bad }, { after: [bad] }])
      await assert.rejects(client.enqueue("idle", 0, options as never), fails("INVALID_ARGUMENT", words));
  await assert.rejects(client.cancelMany({ queue: "q", batch: undefined }), fails("INVALID_ARGUMENT"));
  await assert.rejects(client.batch("idle", 0, (() => {}) as never, undefined as never), /not a function/);
});
