import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import type { ClientOptions, Job, JobFilter } from "../src/index.js";
import { FakeCluster } from "../src/testing.js";
import { names, World } from "./resume-programs.js";
import { all, fails, quiet, useCluster, work } from "./setup.js";
import handlers from "./timeline-handlers.js";

// What a job shows of its steps, and how a client finds and fixes it.

const connect = useCluster();
let queues = 0;

function start(t: TestContext, mode?: string, options: ClientOptions = {}) {
  const warnings: string[] = [],
    logger = { ...quiet, warn: (...parts: unknown[]) => void warnings.push(parts.map(String).join()) },
    client = connect(t, { logger, ...options }),
    w = new World(t, client, `q${++queues}`);
  if (mode)
    work(client, w.queue, (worker) =>
      mode === "handle"
        ? worker.handle("hang", handlers.hang).handle("review", handlers.review)
        : worker.handleIn(new URL("./timeline-handlers.js", import.meta.url), ["hang"]),
    );
  const running = (job: Job) =>
    w.until(async () => (await job.get()).runningSteps?.map(({ name }) => name).join() === "inner");
  return { client, w, warnings, running };
}

for (const mode of ["handle", "handleIn"])
  test(`${mode}: a slow step is shown until it is saved`, async (t) => {
    const { w, running } = start(t, mode),
      job = await w.start("hang");
    await running(job);
    writeFileSync(w.log + ".go", "");
    await w.until(async () => (await names(job)).length === 3);
    const { state, runningSteps } = await job.get();
    writeFileSync(w.log + ".end", "");
    await job.wait();
    assert.deepEqual([state, runningSteps], ["running", undefined]);
  });

test("a cancellation names the step", async (t) => {
  const { w, running } = start(t, "handle"),
    job = await w.start("hang");
  await running(job);
  await job.cancel();
  await w.until(async () => (await job.get()).failedStep === "inner");
});

test("a rejected report does not fail the step", async (t) => {
  const { w } = start(t, "handle", {
    fetch(url, init) {
      const request = (url as string).endsWith("SaveCheckpoints")
        ? (JSON.parse(init!.body as string) as object)
        : {};
      if (!("running" in request) || "checkpoints" in request) return fetch(url, init);
      writeFileSync(w.log + ".go", "");
      return Promise.resolve(Response.json({ code: "invalid_argument" }, { status: 400 }));
    },
  });
  writeFileSync(w.log + ".end", "");
  await (await w.start("hang", undefined, { maxAttempts: 1 })).wait();
});

test("a job is retried from a step, approved, and keeps its record", async (t) => {
  const { client, w, warnings } = start(t, "handle"),
    job = await w.start("review", undefined, { maxAttempts: 1 }),
    { queue } = w,
    found = async (filter: JobFilter) => (await all(client.jobs({ queue, ...filter }))).map(({ id }) => id);
  assert.equal((await job.ended()).failedStep, "check");
  assert.equal((await job.attempts())[0]!.failedStep?.name, "check");
  assert.deepEqual([await found({ notRetried: true }), (await job.current()).id], [[job.id], job.id]);
  writeFileSync(w.log, "");
  const retry = await job.retry({ fromStep: "answer" });
  await w.suspended(retry, "approved");
  for (const filter of [{ notRetried: true }, { suspended: true }, { awaitedSignal: "approved" }] as const)
    assert.deepEqual(await found(filter), [retry.id]);
  assert.equal(await client.cancelMany({ queue, awaitedSignal: "other" }), 0);
  await retry.signal("aproved");
  assert.match(warnings.join(), /approved/);
  await retry.signal("approved", "yes");
  assert.deepEqual(await (await job.current()).wait(), [false, "yes"]);
  const { currentJob, currentState } = await job.get(),
    kept = new Map((await retry.checkpoints({ values: true, kept: true })).map((one) => [one.name, one]));
  assert.deepEqual([currentJob, currentState], [retry.id, "succeeded"]);
  assert.deepEqual([kept.get("answer")!.cost, kept.get("answer")!.valueDropped], [7, true]);
  assert(!("value" in kept.get("approved")!));
});

test("a queue can keep values", async (t) => {
  const { client, w } = start(t, "handle");
  await client.queues.set(w.queue, { keepStepValues: true });
  writeFileSync(w.log, "");
  const job = await w.start("review");
  await job.signal("approved", "yes");
  await job.wait();
  assert.deepEqual(
    (await job.checkpoints({ values: true, kept: true })).map(({ value }) => value),
    [true, undefined, true, "yes"],
  );
});

test("retries log their warnings", async (t) => {
  const { client, w, warnings } = start(t),
    first = await w.start("hang"),
    dependent = () => w.start("hang", undefined, { after: [first] }),
    [a, b, c] = [await dependent(), await dependent(), await dependent()];
  await first.cancel();
  for (const retry of [
    () => a.retry(),
    () => b.retryWith("hang", 1),
    () => client.retryMany({ ids: [c.id] }),
  ]) {
    await retry();
    assert.match(warnings.splice(0).join(), new RegExp(`\\b${first.id}\\b`));
  }
});

test("position counts the jobs ahead", async (t) => {
  const { w } = start(t),
    positions = [];
  for (const delayMs of [0, 0, 600_000])
    positions.push(await (await w.start("hang", undefined, { delayMs })).position());
  assert.deepEqual(positions, [0, 1, undefined]);
});

test("an older cluster", async (t) => {
  const { client, w } = start(t, undefined, {
    fetch(url, init) {
      if ((url as string).endsWith("/Status"))
        return Promise.resolve(Response.json({ rules: 9, clusterRules: 9 }));
      // The node then rejects these fields as unknown, as an older one does.
      const body = (init!.body as string).replace(/"(current|kept|keepStepValues)"/, '"$1Unknown"');
      return fetch(url, { ...init, body });
    },
  });
  const retried = async (job: Job) => (await job.cancel(), await job.retry()),
    first = await w.start("hang"),
    second = await retried(first),
    third = await retried(second),
    { queue } = w;
  assert.equal((await first.current()).id, third.id);
  assert.deepEqual(await first.checkpoints({ kept: true }), []);
  await assert.rejects(client.queues.set(queue, { keepStepValues: true }), fails("CLUSTER_TOO_OLD"));
  await third.cancel();
  await third.delete();
  assert.equal((await first.current()).id, second.id);
  for (const call of [
    () => first.retry({ fromStep: "a" }),
    () => all(client.jobs({ suspended: true })),
    () => client.cancelMany({ queue, awaitedSignal: "a" }),
    () => client.repairMany({ queue, notRetried: true }),
  ])
    await assert.rejects(call, fails("CLUSTER_TOO_OLD", /format version 10/));
});

test("empty and mistaken values are rejected", async (t) => {
  const { client, w } = start(t);
  for (const filter of [
    { awaitedSignal: "" },
    { suspended: false },
    { notRetried: null },
    { signal: "a" },
  ] as object[]) {
    await assert.rejects(all(client.jobs(filter)), fails("INVALID_ARGUMENT"));
    await assert.rejects(client.cancelMany({ queue: w.queue, ...filter }), fails("INVALID_ARGUMENT"));
  }
  for (const options of [{ fromStep: "" }, { fromStep: "a", fresh: true }])
    await assert.rejects(client.job("1").retry(options), fails("INVALID_ARGUMENT"));
  await assert.rejects(new FakeCluster().client.job("1").retry({ fromStep: "a" }), /a retry from a step/);
});
