import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Job } from "../src/index.js";
import { FakeCluster, FakeRun } from "../src/testing.js";
import { Suspended, Worker, type DurableRun } from "../src/worker/index.js";
import { checkGenerated, outputOf } from "./replay-generated.js";
import handlers from "./replay-handlers.js";
import { World } from "./resume-programs.js";
import { quiet, useCluster, work } from "./setup.js";

// A resumed handler takes the same path, and gives the same output.

const connect = useCluster(),
  day = { timeoutMs: 86_400_000 };

interface Case {
  /** handler is a kind, and optionally a mode. */
  handler: string;
  /** The signals of each group are sent when the job is suspended for the first of them. */
  signals?: string[][];
  result?: unknown;
  error?: RegExp;
  calls?: string;
  output?: string;
  needsCluster?: true;
}

const signals = [["go"]],
  refund = { signals, result: "refund 20" };
const cases: Case[] = [
  { handler: "review slow", signals, result: "go", calls: "record" },
  { handler: "review", signals: [["go", "approve"], ["more"]], result: "go", calls: "record" },
  ...["step", "sleep", "timer", "branch"].map((mode) => ({
    handler: `race ${mode}`,
    signals,
    result: "fast",
    calls: "slow",
  })),
  { handler: "late wait", signals, result: "go", needsCluster: true },
  { handler: "late step", signals, result: "go", calls: "ask", needsCluster: true },
  { handler: "late listener", result: "done" },
  { handler: "stalled", result: "done", needsCluster: true },
  { handler: "ignoresSuspension", signals, result: "done" },
  { handler: "timeouts", signals, result: "b" },
  { handler: "branches", signals, result: 2, calls: "0,1,2,3,4,5,6,7" },
  { handler: "reordered", signals, result: "ca", calls: "a,b,c" },
  { handler: "refund", ...refund, calls: "900,refund 20" },
  { handler: "refund inside", ...refund, calls: "900,refund 20,refund 20,refund 20", needsCluster: true },
  { handler: "refund once", ...refund, calls: "900,outside,outside,refund 20", needsCluster: true },
  { handler: "refund always", signals, error: /path/, calls: "900,outside,outside,900", needsCluster: true },
  { handler: "retryLoop", result: 3, calls: "call,call,call" },
  ...["snooze", "numbered", "cursor"].map((mode) => ({
    handler: `poll ${mode}`,
    result: "ready",
    calls: "ready,ready,ready,ready",
  })),
  { handler: "collect", result: "done", calls: "a,b,c,a,c" },
  { handler: "collect wait", signals, result: "done", calls: "a,b,c,a,c" },
  ...["plain", "rewrite", "cursor", "prelude"].map((mode) => ({
    handler: `words ${mode}`,
    output: "one two two three ",
  })),
  { handler: "words echo", output: "one one two two two two three three " },
  { handler: "progress", result: [false, true] },
  { handler: "sleeps", error: /sleep "a" is used twice/ },
];

async function waitsFor(job: Job, signal: string): Promise<boolean> {
  const { suspension, finishedAt, error } = await job.get();
  assert(!finishedAt, error);
  return [suspension?.signal, ...(suspension?.otherSignals ?? [])].includes(signal);
}

async function check(w: World, expected: Case): Promise<void> {
  const [kind, mode] = expected.handler.split(" "),
    job = await w.start(kind!, mode);
  for (const group of expected.signals ?? []) {
    await w.until(() => waitsFor(job, group[0]!));
    for (const name of group) await job.signal(name);
  }
  await w.until(async () => (await job.get()).finishedAt);
  if (expected.error) await assert.rejects(job.wait(), expected.error);
  else assert.deepEqual(await job.wait(), expected.result);
  if (expected.calls) assert.equal(w.calls().join(), expected.calls);
  if (expected.output) assert.equal(await outputOf(job), expected.output);
}

async function checkAll(t: TestContext, all: Case[], world: (t: TestContext) => World): Promise<void> {
  await Promise.all(all.map((one) => t.test(one.handler, (t) => check(world(t), one))));
}

for (const mode of ["handle", "handleIn"]) {
  const register = (worker: Worker): Worker => {
    if (mode === "handleIn")
      worker.handleIn(new URL("./replay-handlers.js", import.meta.url), Object.keys(handlers));
    else for (const [kind, handler] of Object.entries(handlers)) worker.handle(kind, handler);
    return worker;
  };

  test(mode, { concurrency: 8 }, async (t) => {
    const warnings: string[] = [],
      client = connect(t, { logger: { ...quiet, warn: (line: string) => warnings.push(line) } });
    work(client, mode.toLowerCase(), register);
    await checkAll(t, cases, (t) => new World(t, client, mode.toLowerCase(), () => setTimeout(40)));
    assert.doesNotMatch(warnings.join(), /unhandled|uncaught|another path/);
  });

  test(`${mode}: a shutdown releases a job between steps, even if the handler catches it`, async (t) => {
    const w = new World(t, connect(t), `deploy${mode.length}`),
      worker = register(new Worker(w.client, { lanes: `${w.queue}:1`, graceMs: 600_000 })),
      job = await w.start("deploy");
    void worker.run({ signal: t.signal });
    await w.until(() => w.calls().length);
    const stopped = worker.stop();
    writeFileSync(w.log + ".stopping", "");
    await stopped;
    assert.deepEqual([(await job.attempts())[0]!.outcome, w.calls()], ["released", ["inner"]]);
    work(w.client, w.queue, register);
    assert.deepEqual([await job.wait(), await outputOf(job), w.calls()], ["second", "text", ["second"]]);
  });
}

test("FakeCluster", { concurrency: true }, (t) =>
  checkAll(
    t,
    cases.filter((one) => !one.needsCluster),
    (t) => {
      const fake = new FakeCluster(handlers, { logger: quiet });
      return new World(t, fake.client, "default", () => setTimeout(20).then(() => fake.advance(20)));
    },
  ),
);

test("FakeRun ends a sleep only if nothing else has happened", async () => {
  const handler = (_: null, run: DurableRun) =>
    Promise.race([run.sleep("limit", 60_000), run.waitForSignal("go", day)]);
  for (const signals of [{}, { go: "sent" }]) {
    const first = new FakeRun();
    await assert.rejects(first.call(handler, null), Suspended);
    assert.deepEqual(first.suspension, { sleep: "limit", timeoutMs: 60_000 });
    assert.equal(await first.next({ signals }).call(handler, null), signals.go);
  }
});

test("a reader learns that the job is waiting, and a signal that is used twice is logged", async (t) => {
  const warnings: string[] = [],
    client = connect(t, { logger: { ...quiet, warn: (line: string) => warnings.push(line) } });
  work(client, "chat", (worker) =>
    worker.handle("chat", async (_, run) => {
      await run.step("ask", () => run.write("May I?"));
      for (let i = 0; i < 2; i++) await run.waitForSignal("go", day);
    }),
  );
  const job = await client.enqueue("chat", null, { queue: "chat" });
  for await (const chunk of job.stream()) if (chunk.waiting && !chunk.text) break;
  let events = "";
  for await (const event of job.sse()) {
    events += event;
    if (event === 'event: waiting\ndata: {"signal":"go"}\n\n') await job.signal("go");
  }
  assert.equal(events.match(/(?<=event: )\w+/g)!.join(), "attempt,output,waiting,attempt,output,done");
  assert.match(warnings.join(), /"go".* second wait/);
});

test("with a store, steps can exceed 2 MiB, and a failed read does not change the path", async (t) => {
  const objects = new Map<string, Uint8Array>();
  let reads = 0;
  const get = (key: string) => (reads++ ? objects.get(key)! : assert.fail("the store is down")),
    client = connect(t, { store: { put: (key, data) => objects.set(key, data), get } });
  work(client, "store", (worker) =>
    worker.handle("long", async (_, run) => {
      await run.step("text", () => run.write("x".repeat(300_000))).catch(() => run.write("fallback"));
      await Promise.all(Array.from({ length: 200 }, (_, i) => run.step(`${i}`, () => `${i}`.padEnd(12_000))));
      await run.sleep("pause", 1);
    }),
  );
  const job = await client.enqueue("long", null, { queue: "store", backoffFirstMs: 1 });
  assert.equal((await outputOf(job)).length, 300_000);
});

test("a parent waits again for a child that is repaired after its wait", async (t) => {
  const w = new World(t, connect(t), "repair");
  let calls = 0;
  work(w.client, w.queue, (worker) =>
    worker
      .handle("child", (_, run) => (calls++ ? run.waitForSignal("go", day) : assert.fail()))
      .handle("parent", async (_, run) =>
        run.waitFor([await run.enqueue("only", "child", null, { queue: run.queue, maxAttempts: 1 })]),
      ),
  );
  const job = await w.start("parent"),
    { failedChild } = await job.ended(),
    retry = await job.retry();
  await w.suspended(retry);
  await w.client.job(failedChild!).signal("go", "repaired");
  assert.deepEqual(await retry.wait(), ["repaired"]);
});

test("generated handlers can be interrupted at every point", (t) => checkGenerated(t, connect(t), 1, 1));
