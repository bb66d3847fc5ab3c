// Ordinary programs that worked with release fc34218, and what a status route reads of their jobs.
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { z } from "zod";
import { type Cancel, type Chunk, DirectoryStore, task } from "../src/index.js";
import { warnOnceTo } from "../src/log.js";
import { FakeCluster, FakeRun } from "../src/testing.js";
import { Worker } from "../src/worker/index.js";
import { fails, handle, quiet, useCluster, work } from "./setup.js";

const connect = useCluster();

function logging(t: TestContext) {
  const warnings: string[] = [];
  return { warnings, client: connect(t, { logger: { ...quiet, warn: (text) => warnings.push(text) } }) };
}

test("arguments that JSON changes are sent as JSON.stringify writes them, with one warning", async (t) => {
  const { client, warnings } = logging(t);
  class Cleanup {
    run() {}
  }
  const values = [
    { file: Buffer.from("ab") },
    ["a", undefined],
    { error: Object.assign(new Error("x"), { code: 1 }) },
    { lazy: Promise.resolve() },
    { pattern: /x/ },
    new Cleanup(),
    { "\ud800": 1 },
    ...[NaN, new Map([[1, 2]]), () => {}, "\ud800", new Date(NaN)].map((a) => ({ toJSON: () => ({ a }) })),
  ];
  for (const [i, args] of values.entries()) {
    for (let round = 0; round < 2; round++) {
      const job = await client.enqueue("lossy", args, { queue: "lossy" });
      assert.deepEqual((await job.get()).args, JSON.parse(JSON.stringify(args)));
    }
    assert.equal(warnings.length, i + 1, warnings.join("\n"));
  }
  assert.match(warnings[0]!, /lossy.*args\.file is a Buffer.*Buffer\.from/);
  await client.enqueue("lossy", { nanoseconds: 1.8e18 }, { queue: "lossy" });
  assert.match(warnings.at(-1)!, /args\.nanoseconds is a number beyond 2\^53.*bigint/);
});

test("every method that takes a signal takes a run, a Request or an application's context", async (t) => {
  const { client, warnings } = logging(t),
    queue = "contexts";
  work(client, queue, (worker) => worker.handle("child", () => 1));
  const contexts: Cancel[] = [
    new FakeRun({ queue, kind: "child" }).run,
    new Request("http://localhost/"),
    { signal: t.signal, requestId: "r", timeout: 5, dryRun: false } as Cancel,
    { requestId: "r", id: 7 } as Cancel, // its signal is optional
  ];
  for (const [i, o] of contexts.entries()) {
    const job = handle((await client.enqueueMany([{ task: "child", options: { queue } }], o))[0]);
    assert.deepEqual([await job.wait(o), (await job.ended(o)).value, await job.cancel(o)], [1, 1, false]);
    for await (const { text } of job.stream(o)) assert.equal(text, "");
    assert.match(await (await job.response(o)).text(), /SUCCEEDED/);
    const cancelled = await client.enqueue("other", null, { queue: "idle" });
    await cancelled.cancel(o);
    await cancelled.retry(o);
    await client.queues.set("idle", {}, o);
    await client.queues.pause("idle", o);
    await client.queues.resume("idle", o);
    await client.schedules.put({ name: "s", spec: "@yearly", maxInstances: 9 }, "other", null, {
      queue: "idle",
    });
    await client.schedules.backfill("s", new Date("2020-01-01"), new Date("2020-01-02"), o);
    for (const method of ["pause", "resume", "trigger", "delete"] as const)
      await client.schedules[method]("s", o);
    assert.equal(
      warnings.some((text) => text.endsWith("expected one of signal")),
      i === 3,
    );
    await client.schedules.list(o);
    assert.equal((await client.jobs({ ...o, queue }).next()).value?.id, job.id);
    for await (const event of client.events({ ...o, after: "0", job: job.id })) if (event.job) break;
  }
  assert.match(warnings.join("\n"), /ignored: \["requestId","timeout","dryRun"\]; expected one of queue/);
  const aborted = { signal: AbortSignal.abort(new Error("gone")), requestId: "r" };
  await assert.rejects(client.enqueueMany([{ task: "child" }], aborted), /gone/);
});

test("the jobs of enqueueMany can have fields of the caller's own", async (t) => {
  const { client, warnings } = logging(t),
    rows = [{ user: "ana", payload: 1, priority: 3 }];
  const jobs = rows.map((row) => ({ ...row, task: "row", args: row.payload, options: { user: row.user } }));
  const { user, args, priority } = await handle((await client.enqueueMany(jobs))[0]!).get();
  assert.deepEqual([user, args, priority], ["ana", 1, 0]);
  assert.match(warnings.join("\n"), /^[^\n]*ignores the field priority[^\n]*$/);
});

test("null as a filter or as a worker's user logs a warning", async (t) => {
  const { client, warnings } = logging(t);
  await client.jobs({ queue: null as never }).next();
  new Worker(client, { lanes: "default:1", user: null as never });
  assert.deepEqual(
    warnings.map((text) => /(\w+) is null, so it restricts nothing/.exec(text)?.[1]),
    ["queue", "user"],
  );
});

test("NaN or Infinity in an option is ignored with a warning", async (t) => {
  const { client, warnings } = logging(t);
  assert.equal((await (await client.enqueue("k", null, { priority: NaN })).get()).priority, 0);
  const { settings } = await client.queues.set("open", {
    maxRunning: Infinity,
    limits: { maxRunMs: Infinity },
  });
  assert.deepEqual([settings?.maxRunning, settings?.limits?.["maxRunMs"]], [undefined, undefined]);
  await client.schedules.put({ name: "open", spec: "@yearly", maxInstances: Infinity }, "k", null);
  assert.deepEqual(
    warnings.map((text) => /(\w+) of .* is ignored/.exec(text)?.[1]),
    ["priority", "maxRunning", "maxRunMs", "maxInstances"],
  );
});

test("a schema can describe the producer's values, for a worker that does not use it", async (t) => {
  const { client, warnings } = logging(t),
    remind = task("remind", { args: z.object({ at: z.date() }) });
  const job = await client.enqueue(remind, { at: new Date(0) });
  assert.deepEqual((await job.get()).args, { at: "1970-01-01T00:00:00.000Z" });
  assert.match(warnings.join(), /schema of remind accepts the arguments, but not their JSON form/);
  await assert.rejects(client.enqueue(remind, { at: 1 as never }), fails("INVALID_ARGUMENT", /at: /));
});

test("only a reader that would get wrong text fails when the cluster has dropped output", async (t) => {
  const client = connect(t);
  work(client, "long", (worker) => worker.handle("long", (_, run) => run.write("x".repeat(3 << 19))));
  const job = await client.enqueue("long", null, { queue: "long" }),
    chunks: Chunk[] = [];
  await job.wait();
  for await (const chunk of job.stream()) chunks.push(chunk);
  assert.throws(() => chunks[0]!.text, fails("OUTPUT_DROPPED"));
  assert.equal(
    chunks.reduce((sum, { skipped, text }) => sum + skipped + text.length, 0),
    3 << 19,
  );
  assert.match(await (await job.response()).text(), /"skipped":"\d+"[^]*SUCCEEDED/);
});

test("a record has the decoded result, and its JSON shows it", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "fairlane-js-value-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const flip = (data: Uint8Array) => data.map((byte) => ~byte),
    codec = { encode: flip, decode: flip };
  const client = connect(t, { codec, store: new DirectoryStore(dir, { threshold: 0 }) });
  work(client, "value", (worker) => worker.handle("echo", (args) => args).handle("big", () => [2n ** 60n]));
  const add = (kind: string, args?: unknown) => client.enqueue(kind, args, { queue: "value" });
  for (const value of [{ path: "ä" }, null, 0, undefined, new Uint8Array([255])]) {
    const job = await add("echo", value);
    assert.deepEqual([(await job.ended()).value, (await job.get()).value], [value, value]);
  }
  const record = await (await add("big")).ended();
  assert.deepEqual([record.value, Buffer.from(record.result).toString()], [[2n ** 60n], `[${2n ** 60n}]`]);
  assert.deepEqual(((await Response.json(record).json()) as typeof record).value, [`${2n ** 60n}`]);
  const withoutStore = await connect(t, { codec }).job(record.id).get();
  assert.deepEqual([withoutStore.state, withoutStore.value], ["succeeded", undefined]);
});

test("a mock fetch need not return a session, and the client recovers from a response without one", async (t) => {
  let mocked = true;
  const client = connect(t, {
    fetch: (url, init) => (mocked ? Promise.resolve(Response.json({ id: "7" })) : fetch(url, init)),
  });
  assert.equal((await client.enqueue("mail")).id, "7");
  mocked = false;
  assert.equal((await (await client.enqueue("mail")).get()).kind, "mail");
});

test("the fakes warn of progress beyond 0 to 1", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const direct = new FakeRun();
  for (const value of [42, -1]) direct.run.progress(value);
  assert.deepEqual(
    direct.reports.map(({ fraction }) => fraction),
    [1, 0],
  );
  const { client } = new FakeCluster().handle("percent", (_, run) => run.progress(43));
  for (let i = 0; i < 2; i++) await (await client.enqueue("percent")).wait();
  assert.deepEqual(
    warn.mock.calls.map((call) => /progress (\d+)/.exec(call.arguments[0] as string)?.[1]),
    ["42", "43"],
  );
});

test("the number of causes that are remembered and logged is limited", () => {
  let lines = 0;
  const warn = warnOnceTo(() => lines++);
  for (let i = 0; i < 5000; i++) warn(String(i), "");
  assert.equal(lines, 1000);
});
