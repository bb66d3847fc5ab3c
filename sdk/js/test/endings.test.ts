import assert from "node:assert/strict";
import { existsSync, mkdtempSync, readFileSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { task, type Client, type EnqueueOptions } from "../src/index.js";
import { logTo } from "../src/log.js";
import { Worker, type Run, type WorkerOptions } from "../src/worker/index.js";
import handlers, { request, works, type Leave } from "./endings-handlers.js";
import { fails, useCluster } from "./setup.js";

// How attempts end: what stops with them, what the next job inherits, and what the log says.

const connect = useCluster(),
  root = mkdtempSync(join(tmpdir(), "fairlane-js-endings-"));
after(() => rmSync(root, { recursive: true }));

async function until(done: () => unknown): Promise<void> {
  for (const limit = Date.now() + 60_000; !done(); await sleep(5)) assert(Date.now() < limit, String(done));
}

interface Line {
  level: string;
  message: string;
  err?: Error;
}

let queues = 0;

/** start runs a worker with one slot on a queue of its own. */
async function start(t: TestContext, way: "handle" | "handleIn", o: Partial<WorkerOptions> = {}) {
  const lines: Line[] = [],
    queue = `endings${++queues}`,
    dir = mkdtempSync(join(root, "job-"));
  const at = (level: string) => (message: string, details?: { err?: Error }) =>
    void lines.push({ level, message, err: details?.err });
  t.after(() => worker.stop()); // before the client closes
  const client: Client = connect(t, {
    logger: { debug() {}, info() {}, warn: at("warn"), error: at("error") },
  });
  await client.queues.set(queue, { workerBackoffMs: 0 });
  const worker = new Worker(client, { lanes: `${queue}:1`, graceMs: 0, ...o });
  if (way === "handleIn")
    worker.handleIn(new URL("./endings-handlers.js", import.meta.url), Object.keys(handlers));
  else
    for (const [kind, f] of Object.entries(handlers))
      worker.handle(kind, f as (args: unknown, run: Run) => unknown);
  void worker.run({ signal: t.signal });
  const enqueue = (kind: string, args?: unknown, options?: EnqueueOptions) =>
    client.enqueue(kind, args, { queue, maxAttempts: 1, backoffFirstMs: 0, ...options });
  const run = async (kind: string, args?: unknown) => (await enqueue(kind, args)).wait();
  return { client, worker, lines, queue, dir, file: join(dir, "trace"), enqueue, run };
}

/** A file that work appends to every few milliseconds no longer grows. */
async function assertEnded(file: string): Promise<void> {
  const size = () => (existsSync(file) ? statSync(file).size : 0),
    before = size();
  await sleep(300);
  assert.equal(size(), before);
}

for (const way of ["handle", "handleIn"] as const) {
  test(`${way}: a timeout has its own reason, and is logged as one`, async (t) => {
    const { lines, dir, enqueue, run } = await start(t, way);
    await run("thread"); // the worker is ready
    const job = await enqueue("reason", dir, { maxRunMs: 300, maxAttempts: 2 });
    await assert.rejects(job.wait(), fails("JOB_TIMED_OUT"));
    const once = await enqueue("tidy", join(dir, "once"), {
      maxRunMs: 300,
      maxAttempts: 2,
      onTimeout: "fail",
    });
    await assert.rejects(once.wait(), fails("JOB_TIMED_OUT"));
    await run("thread");
    for (const name of ["reason1", "reason2"])
      assert.deepEqual(JSON.parse(readFileSync(join(dir, name), "utf8")), [true, true, "LOST_CLAIM"]);
    const timedOut = "timed out: it exceeded maxRunMs (300 ms)";
    assert.deepEqual(
      lines
        .filter(({ message }) => message.includes("attempt"))
        .map(({ level, message }) => `${level} ${message}`),
      [
        `warn fairlane: attempt 1 of 2 of reason ${job.id} ${timedOut}`,
        `error fairlane: attempt 2 of 2 of reason ${job.id} ${timedOut}`,
        `error fairlane: attempt 1 of 2 of tidy ${once.id} ${timedOut}`,
      ],
    );
  });

  test(`${way}: only a permanent failure is logged as an error, with the error object`, async (t) => {
    const { lines, enqueue } = await start(t, way);
    for (const discard of [false, true]) await (await enqueue("fail", discard, { maxAttempts: 2 })).ended();
    assert.deepEqual(
      lines.filter(({ message }) => message.includes("attempt")).map(({ level, err }) => [level, err?.name]),
      [
        ["warn", undefined],
        ["error", "RangeError"],
        ["error", "Discard"],
      ],
    );
  });

  test(`${way}: a job does not inherit the store that an earlier one entered`, async (t) => {
    const { file, enqueue, run } = await start(t, way);
    assert.equal(await run("enter", null), null);
    const job = await enqueue("enter", file);
    await until(() => existsSync(file));
    await job.cancel();
    assert.equal(await run("enter", null), null);
  });

  test(`${way}: typed arrays in a result arrive as arrays`, async (t) => {
    const { run } = await start(t, way);
    assert.deepEqual(await run("numbers"), { vector: [0.5, 2], ids: [2n ** 60n], count: 2n ** 60n });
  });
}

test("handlers inherit the store in which the worker was started", async (t) => {
  const { run } = await request.run("the application", () => start(t, "handle"));
  for (let i = 0; i < 2; i++) assert.equal(await run("enter", null), "the application");
});

test("an outcome that is rejected after maxRunMs is logged as a timeout", async (t) => {
  const { client, lines, queue } = await start(t, "handle");
  const worker = new Worker(client, { lanes: `${queue}_late:1` });
  const job = await client.enqueue("late", null, { queue: `${queue}_late`, maxRunMs: 200, maxAttempts: 1 });
  worker.handle("late", async () => void (await job.ended()));
  void worker.run({ signal: t.signal });
  await until(() => lines.length);
  await worker.stop();
  assert.match(
    lines.map(({ level, message }) => `${level} ${message}`).join(),
    /^error .* timed out: [^,]*$/,
  );
});

for (const work of Object.keys(works) as Leave["work"][]) {
  test(`what a cancelled handler leaves in its thread ends before the slot is reused: ${work}`, async (t) => {
    const { file, enqueue, run } = await start(t, "handleIn", { stopMs: 600 });
    const job = await enqueue("leave", { file, work, then: "wait" });
    await until(() => existsSync(file));
    await job.cancel();
    await run("thread");
    await assertEnded(file);
  });
}

for (const then of ["wait", "spin", "exit"] as const) {
  test(`a child process ends with an attempt that times out or exits: ${then}`, async (t) => {
    const { file, enqueue, run } = await start(t, "handleIn", { stopMs: 300 });
    await run("thread");
    const { state, error } = await (
      await enqueue("leave", { file, work: "child", then }, { maxRunMs: 500 })
    ).ended();
    if (state === "failed") assert.match(error, /exited with status 3/);
    await run("thread");
    await assertEnded(file);
  });
}

test("a result after the grace period counts, although the thread is replaced", async (t) => {
  const { worker, file, enqueue } = await start(t, "handleIn");
  const job = await enqueue("leave", { file, work: "child", then: "wait" });
  await until(() => existsSync(file));
  await worker.stop();
  await assertEnded(file);
  assert.equal(await job.wait(), "returned");
});

for (const kind of ["tidy", "compute"]) {
  test(`a handler that stops when told to keeps its thread, even if it blocks: ${kind}`, async (t) => {
    const { file, enqueue, run } = await start(t, "handleIn", { stopMs: 60_000 });
    const thread = await run("thread"),
      job = await enqueue(kind, file);
    await until(() => existsSync(file));
    await job.cancel();
    assert.equal(await run("thread"), thread);
    assert.equal(readFileSync(file, "utf8"), kind === "compute" ? "cleaned up" : "");
  });
}

test("a job option that is null counts as not given, but a bulk filter's does not", async (t) => {
  const client = connect(t),
    names =
      "queue user priority delayMs runAt maxAttempts maxRunMs backoffMostMs labels needs limitedBy after batch unique cost trace";
  const none = Object.fromEntries(names.split(" ").map((name) => [name, null])) as EnqueueOptions;
  const job = await client.enqueue(task("nulls", { ...none, queue: "nulls", maxAttempts: 7 }), null, none);
  const { queue, maxAttempts, state } = await job.get();
  assert.deepEqual([queue, maxAttempts, state], ["nulls", 7, "pending"]);
  await assert.rejects(client.cancelMany({ queue: "nulls", user: null as never }), fails("INVALID_ARGUMENT"));
});

test("every kind of logger gets a permanent failure", (t) => {
  const error = Object.assign(new Error("no"), { cycle: {} }),
    calls: unknown[][] = [];
  error.cycle = error;
  const record = (...all: unknown[]) => void calls.push(all),
    base = { debug() {}, info() {}, warn() {}, error: record };
  t.mock.method(console, "error", record);
  const pino = { ...base, bindings() {} },
    winston = { ...base, transports: [], log: record };
  for (const logger of [undefined, pino, winston]) logTo(logger)("error", "failed", {}, error);
  assert.deepEqual(
    [calls[0]![2], ...calls.slice(1).map(([first]) => (first as Line).err)],
    [error, error, error],
  );
  logTo({ debug() {}, info() {}, warn: (_, details) => record(JSON.stringify(details)) })(
    "error",
    "failed",
    {},
    error,
  );
  assert.match(String(calls[3]![0]), /Error: no/);
});
