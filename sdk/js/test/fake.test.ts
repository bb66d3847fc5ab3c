// The same behavior from the fake cluster and from a real one.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import { z } from "zod";
import {
  type Chunk,
  type Client,
  type ClientOptions,
  type EnqueueOptions,
  type Job,
  reasonOf,
  task,
} from "../src/index.js";
import { FakeCluster, FakeRun } from "../src/testing.js";
import { currentRun, Snooze, type Worker, TimedOut } from "../src/worker/index.js";
import { fails, handle, quiet, useCluster, work } from "./setup.js";

const connect = useCluster();
type Register = (worker: { handle: (...args: Parameters<Worker["handle"]>) => unknown }) => void;
type Start = (register: Register, options?: ClientOptions) => Client;

function both(name: string, body: (start: Start) => Promise<void>): void {
  test(`fake: ${name}`, () =>
    body((register, options) => {
      const fake = new FakeCluster({}, options);
      register(fake);
      return fake.client;
    }));
  test(`real: ${name}`, (t: TestContext) =>
    body((register, options) => {
      const client = connect(t, options);
      work(client, "default", register);
      return client;
    }));
}

both("values keep their type and digits", async (start) => {
  const raw = task<unknown, Uint8Array>("raw", { result: "bytes" });
  const warnings: string[] = [],
    logger = { ...quiet, warn: (text: string) => warnings.push(text) };
  const client = start(
    (worker) => {
      worker.handle("echo", (args) => args);
      worker.handle(raw, (args) => args ?? new Uint8Array());
      worker.handle("huge", () => "x".repeat(1 << 20));
    },
    { logger },
  );
  const bom = new Uint8Array([0xef, 0xbb, 0xbf, 0x31]);
  for (const args of [1305412393043492864n, { n: 2 ** 60, id: 2n ** 60n }, undefined, null, bom]) {
    const job = await client.enqueue("echo", args);
    assert.deepEqual([await job.wait(), (await job.get()).args], [args, args]);
  }
  for (const args of [new Uint8Array(), new Uint8Array([0x31])]) {
    const job = await client.enqueue(raw, args),
      [second] = await client.enqueueMany([{ task: raw, args }]);
    for (const one of [job, client.job(job.id, raw), handle(second)])
      assert.deepEqual(await one.wait(), args);
  }
  assert.equal(await (await client.enqueue("echo", new Uint8Array())).wait(), undefined);
  assert.equal(warnings.filter((text) => text.includes("receives as undefined")).length, 1);
  await assert.rejects((await client.enqueue("huge")).wait(), /result rejected/);
});

both("attempts run inside the middleware, and know the last one", async (start) => {
  const seen: unknown[] = [],
    flaky = task<unknown, Uint8Array>("flaky", {
      result: "bytes",
      maxAttempts: 2,
      backoffFirstMs: 1,
      labels: { a: "b" },
    });
  const client = start(
    (worker) =>
      worker.handle(flaky, (_, run) => {
        assert.equal(currentRun(), run);
        if (seen.length > 3) return new Uint8Array([0x31]);
        throw run.attempt === 1 ? new Snooze(0) : new Error("no");
      }),
    {
      middleware: [{ aroundHandler: (run, next) => (seen.push([run.lastAttempt, run.labels["a"]]), next()) }],
    },
  );
  const job = await client.enqueue(flaky, 1);
  await assert.rejects(job.wait(), fails("JOB_FAILED"));
  const again = await job.retry();
  assert.deepEqual(await again.wait(), new Uint8Array([0x31]));
  assert.deepEqual(
    seen,
    [false, false, true, false].map((last) => [last, "b"]),
  );
  await assert.rejects(again.retry(), fails("WRONG_STATE"));
});

both("the limits of a job", async (start) => {
  const client = start((worker) => worker.handle("other", () => {}));
  const cases: [EnqueueOptions, string | undefined][] = [
    [
      { user: "é".repeat(64), maxAttempts: 1, leaseMs: 3000, heartbeatMs: 1000, coordinator: "a/b" },
      undefined,
    ],
    [{ user: "é".repeat(65) }, "TOO_LARGE"],
    [{ labels: { a: "x".repeat(129) } }, "TOO_LARGE"],
    [
      { labels: Object.fromEntries(Array.from({ length: 17 }, (_, i) => [`k${i}`, "v"])) },
      "INVALID_ARGUMENT",
    ],
    [{ queue: "a/b" }, "INVALID_ARGUMENT"],
    [{ maxAttempts: 0 }, "INVALID_ARGUMENT"],
    [{ delayMs: -1 }, "INVALID_ARGUMENT"],
    [{ delayMs: 1, runAt: new Date() }, "INVALID_ARGUMENT"],
    [{ leaseMs: 3000, heartbeatMs: 2000 }, "INVALID_ARGUMENT"],
    [{ needs: { memory: 1 } }, "INVALID_ARGUMENT"],
  ];
  for (const [options, reason] of cases)
    assert.equal(
      await client.enqueue("a", 1, options).then(reasonOf, reasonOf),
      reason,
      JSON.stringify(options),
    );
  await assert.rejects(client.enqueue("a", new Uint8Array((1 << 20) + 1)), fails("TOO_LARGE", /store/));
  await client.enqueue("a", new Uint8Array(1 << 20));
  const keyed = (args: number, idempotencyKey: string) => ({ task: "a", args, options: { idempotencyKey } });
  await client.enqueueMany([keyed(1, "k")]);
  const outcomes = await client.enqueueMany([keyed(1, "new"), keyed(2, "k")], { allOrNothing: true });
  assert.deepEqual(outcomes.map(reasonOf), ["NOT_ALL", "KEY_REUSED"]);
  assert.equal(handle((await client.enqueueMany([keyed(2, "new")]))[0]).deduplicated, false);
});

both("no output vanishes unnoticed", async (start) => {
  const client = start((worker) => {
    worker.handle("cut", (_, run) => run.write(new Uint8Array([0xef, 0xbb, 0xbf, 0x61, 0xe8, 0xaa])));
    worker.handle("long", async (_, run) => {
      for (let i = 0; i < 24; i++) await run.write("x".repeat(1 << 16));
    });
  });
  const read = async (job: Job, of: (chunk: Chunk) => string, allowGaps?: boolean) => {
    let text = "";
    await job.wait();
    for await (const chunk of job.stream({ allowGaps })) text += of(chunk);
    return text;
  };
  assert.equal(await read(await client.enqueue("cut"), ({ text }) => text), "\ufeffa\ufffd");
  const long = await client.enqueue("long");
  await assert.rejects(
    read(long, ({ text }) => text),
    fails("OUTPUT_DROPPED", /allowGaps/),
  );
  assert.equal((await read(long, ({ skipped, text }) => "?".repeat(skipped) + text)).length, 24 << 16);
  assert((await read(long, ({ text }) => text, true)).length <= 1 << 20);
});

test("the fake's handlers get the output of a schema", async () => {
  const tag = task<string[], unknown, string>("tag", {
    args: z.string().transform((text) => text.split(",")),
  });
  const byTask = new FakeCluster().handle(tag, (tags) => tags);
  for (const { client } of [byTask, new FakeCluster({ tag: (tags) => tags })]) {
    assert.deepEqual(await (await client.enqueue(tag, "a,b")).wait(), ["a", "b"]);
    await assert.rejects(client.enqueue(tag, 1 as never), fails("INVALID_ARGUMENT"));
  }
  await assert.rejects((await byTask.client.enqueue("tag", 1)).wait(), /schema rejects/);
});

test("a synchronous handler of the fake has finished when enqueue resolves", async () => {
  const fake = new FakeCluster({ one: () => 1 });
  await fake.client.enqueue("one");
  assert.deepEqual([fake.jobs[0]?.state, fake.jobs[0]?.result], ["SUCCEEDED", "1"]);
});

test("the fake works while a test fakes the timers, as Jest does", async (t) => {
  const { client } = new FakeCluster({
    flaky: (_, run) => (run.attempt > 1 ? "ran" : Promise.reject(new Error("no"))),
  });
  const mocks = (["queueMicrotask", "setImmediate"] as const).map((name) => t.mock.method(globalThis, name));
  assert.equal(await (await client.enqueue("flaky")).wait(), "ran");
  const callers = mocks.flatMap(({ mock }) => mock.calls.map(({ stack }) => stack.stack!.split("\n")[2]));
  assert.doesNotMatch(callers.join(), /build\/src/);
});

test("a delay takes no time in the fake, and moves only the times of a job that is awaited", async () => {
  const fake = new FakeCluster({ one: () => 1 }, { logger: quiet });
  const delayed = await fake.client.enqueue("one", null, { delayMs: 3_600_000 }),
    prompt = await (await fake.client.enqueue("one")).ended();
  assert.deepEqual([fake.jobs[0]?.state, fake.elapsedMs], ["SUCCEEDED", 0]);
  assert(Number((await delayed.ended()).startedAt) - Number(prompt.finishedAt) > 1_800_000);
});

test("the timer of maxRunMs keeps the process alive only for a wait", async () => {
  const program = `
    import { FakeCluster } from ${JSON.stringify(new URL("../src/testing.js", import.meta.url))};
    const { client } = new FakeCluster({ hang: () => new Promise(() => {}) });
    await client.enqueue("hang", null, { maxRunMs: 3_600_000 });
    console.log((await (await client.enqueue("hang", null, { maxRunMs: 50 })).ended()).state);`;
  const args = ["--input-type=module", "-e", program];
  assert.equal(
    (await promisify(execFile)(process.execPath, args, { timeout: 60_000 })).stdout,
    "timed_out\n",
  );
});

test("the fakes stop a handler with TimedOut", async () => {
  let signal: AbortSignal | undefined;
  const { client } = new FakeCluster({ hang: (_, run) => new Promise(() => (signal = run.signal)) });
  await (await client.enqueue("hang", null, { maxRunMs: 1, maxAttempts: 1 })).ended();
  const [timed, lost] = [new FakeRun(), new FakeRun()];
  timed.stop("TIMED_OUT");
  lost.stop("LOST_CLAIM");
  assert.deepEqual(
    [signal!, timed.run.signal, lost.run.signal].map(({ reason }) => reason instanceof TimedOut),
    [true, true, false],
  );
});

test("FakeRun takes the last attempt", () => {
  const last = (o?: ConstructorParameters<typeof FakeRun>[0]) => new FakeRun(o).run.lastAttempt;
  assert.deepEqual(
    [last(), last({ attempt: 9, lastAttempt: false }), last({ attempt: undefined })],
    [false, false, false],
  );
  assert.deepEqual([last({ lastAttempt: true }), last({ attempt: 2, maxAttempts: 2 })], [true, true]);
  assert.throws(() => last({ attempt: 1, maxAttempts: 2, lastAttempt: true }), /contradicts/);
});

test("the environment affects neither the fake nor the start of a cluster", async () => {
  const program = `
    import { FakeCluster, startCluster } from ${JSON.stringify(new URL("../src/testing.js", import.meta.url))};
    await (await startCluster()).stop();
    for (const name of ["API_KEY_FILE", "TLS_CA", "ENDPOINTS"]) process.env["FAIRLANE_" + name] = "/no/such file";
    console.log(await (await new FakeCluster({ one: () => "ran" }).client.enqueue("one")).wait());`;
  const proxy = "http://127.0.0.1:1";
  const env = {
    ...process.env,
    HTTP_PROXY: proxy,
    http_proxy: proxy,
    NO_PROXY: "",
    no_proxy: "",
    NODE_USE_ENV_PROXY: "1",
  };
  const { stdout, stderr } = await promisify(execFile)(
    process.execPath,
    ["--input-type=module", "-e", program],
    { env },
  );
  assert.equal(stdout, "ran\n");
  assert.doesNotMatch(stderr, /fairlane/);
});
