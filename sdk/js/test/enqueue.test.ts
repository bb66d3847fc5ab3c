import assert from "node:assert/strict";
import { test } from "node:test";
import * as v from "valibot";
import { z } from "zod";
import { type Client, type JobFilter, type Middleware, reasonOf, task } from "../src/index.js";
import { fails, handle, quiet, useCluster, work } from "./setup.js";

const connect = useCluster();

/** spy records the jobs of each enqueue request. `instead` can respond in place of the cluster. */
function spy(instead?: (bytes: number, count: number) => Response | undefined) {
  const requests: { jobs: number; bytes: number }[] = [];
  const send: typeof fetch = async (url, init) => {
    if (!/Enqueue/.test(url as string)) return await fetch(url, init);
    const body = init!.body as string,
      bytes = Buffer.byteLength(body);
    requests.push({ jobs: (JSON.parse(body) as { jobs?: [] }).jobs?.length ?? 1, bytes });
    return instead?.(bytes, requests.length) ?? (await fetch(url, init));
  };
  return { requests, fetch: send };
}

const counts = async (client: Client, queue: string) => (await client.queues.get(queue)).counts;
const numbered = (count: number, queue: string, pad = "") =>
  Array.from({ length: count }, (_, n) => ({ task: "n", args: { n, pad }, options: { queue } }));

test("undefined in an option means that it is not given", async (t) => {
  const client = connect(t, { timeoutMs: undefined, store: undefined, middleware: undefined });
  const defaults = { queue: "kept", user: "ana", maxAttempts: 2, maxBackoffMs: 5000 };
  const mail = task("mail", { ...defaults, priority: undefined, args: undefined, result: undefined });
  const options = {
    ...Object.fromEntries([...Object.keys(defaults), "backoffMostMs"].map((name) => [name, undefined])),
    labels: { a: "b", c: undefined as never },
    needs: { gpu: undefined as never },
  };
  await client.schedules.put({ name: "kept", spec: "@yearly", zone: undefined }, mail, 1, options);
  for (const job of [
    await client.enqueue(mail, 1, options),
    handle((await client.enqueueMany([{ task: mail, args: 1, options }], { allOrNothing: undefined }))[0]),
    await client.schedules.trigger("kept"),
  ]) {
    const { queue, user, maxAttempts, options, labels } = await job.get();
    assert.deepEqual({ queue, user, maxAttempts, maxBackoffMs: options?.maxBackoffMs }, defaults);
    assert.deepEqual(labels, { a: "b" });
  }
  await client.queues.set("kept", { maxRunning: 3, limits: { maxAttempts: 7 } });
  const { settings } = await client.queues.set("kept", {
    maxRunning: undefined,
    limits: { maxAttempts: undefined },
  });
  assert.deepEqual([settings?.maxRunning, settings?.limits], [3, { maxAttempts: 7 }]);
});

test("a filter or an option that would be ignored is an error, and changes nothing", async (t) => {
  const client = connect(t),
    queue = "filters";
  const job = await client.enqueue("a", 1, { queue, labels: { a: "b" } });
  for (const more of [
    { user: undefined },
    { usr: undefined },
    { state: "failed" },
    { states: [] },
    { states: [undefined] },
    { states: ["unspecified"] },
    { states: "pending" },
    { labels: { a: undefined } },
    { labels: new Map([["a", "c"]]) },
    { kind: 1 },
    { enqueuedFrom: new Date(NaN) },
    { enqueuedBefore: "2020-01-01" },
  ]) {
    const filter = { queue, ...more } as JobFilter;
    await assert.rejects(client.cancelMany(filter), fails("INVALID_ARGUMENT"), JSON.stringify(more));
    await assert.rejects(client.retryMany(filter), fails("INVALID_ARGUMENT"));
  }
  await client.schedules.put({ name: "stays", spec: "@yearly" }, "a", 1);
  for (const call of [
    () => client.cancelMany(Promise.resolve({ queue }) as never),
    () => client.jobs({ state: "failed" } as never).next(),
    () => client.events({ queu: queue } as never).next(),
    () => client.schedules.list({ prefx: "a" } as never),
    () => client.schedules.put({ name: "a", spec: "@daily" }, "a", 1, { dryrun: true } as never),
    () => client.schedules.backfill("stays", new Date(1), new Date(2), { dryrun: true } as never),
    () => client.schedules.delete("stays", { dryRun: true } as never),
    () => client.enqueueMany(numbered(1, queue), { atomic: true } as never),
    () => client.enqueueMany(numbered(1, queue), { allOrNothing: "yes" } as never),
    () => client.enqueueMany([{ task: "a", opts: { queue } }] as never),
    () => client.enqueueMany([{ task: "a", data: 1, options: { queue } }] as never),
    () => client.enqueueMany(numbered(1, queue), { allOrNothng: true, signal: t.signal } as never),
    () => client.jobs({ status: "failed", signal: t.signal } as never).next(),
    () => client.cancelMany({ queue, requestId: "r", signal: t.signal } as never),
    () => job.cancel({ dryRun: true, signal: t.signal } as never),
    () => client.enqueue("a", Promise.resolve(1), { queue }),
    () => client.enqueue("a", { seen: new Set([1]) }, { queue }),
    () => client.queues.set(queue, { retentionJobs: Infinity }),
    () => job.cancel({ dryRun: true } as never),
    () => job.wait({ timeout: 5 } as never),
    () => job.wait(AbortSignal.abort() as never),
  ])
    await assert.rejects(call, fails("INVALID_ARGUMENT"), String(call));
  assert.deepEqual(await counts(client, queue), { pending: 1 });
  const listed = await client.jobs({ queue, user: undefined, labels: { x: undefined as never } }).next();
  assert.equal(listed.value?.id, job.id);
  assert.equal(await job.cancel(new Request("http://localhost/")), true);
});

test("a schema checks what the worker will see, and the input is sent", async (t) => {
  const client = connect(t),
    queue = "schemas";
  const schemas = [
    z.object({ tags: z.string().transform((text) => text.split(",")) }),
    v.objectAsync({
      tags: v.pipeAsync(
        v.string(),
        v.transformAsync((text) => Promise.resolve(text.split(","))),
      ),
    }),
  ];
  const tasks = schemas.map((args, i) =>
    task<{ tags: string[] }, string[], { tags: string }>(`t${i}`, { queue, args }),
  );
  work(client, queue, (worker) => tasks.forEach((one) => worker.handle(one, ({ tags }) => tags)));
  for (const one of tasks) {
    const job = await client.enqueue(one, { tags: "a,b" }),
      bad = { tags: 1 as never };
    assert.deepEqual([await job.wait(), (await job.get()).args], [["a", "b"], { tags: "a,b" }]);
    await assert.rejects(client.enqueue(one, bad), fails("INVALID_ARGUMENT", /tags: /));
    await assert.rejects(client.schedules.put({ name: "s", spec: "@daily" }, one, bad), /tags: /);
    const both = client.enqueueMany([{ tags: "a" }, bad].map((args) => ({ task: one, args })));
    await assert.rejects(both, /jobs\[1\]: .*tags: /);
  }
  assert.deepEqual(await counts(client, queue), { succeeded: 2 });
});

test("concurrent enqueues keep their order and share a request, beside a slow schema", async (t) => {
  const { requests, fetch } = spy(),
    client = connect(t, { fetch }),
    stop = new AbortController();
  const slow = task("slow", {
    args: v.pipeAsync(
      v.number(),
      v.checkAsync(() => new Promise(() => {})),
    ),
  });
  const stuck = client.enqueue(slow, 1, { signal: stop.signal }),
    checked = task("checked", { args: z.number() });
  const jobs = await Promise.all(
    Array.from({ length: 30 }, (_, n) =>
      n % 3 ? client.enqueue("plain", n % 2 ? n : new Uint8Array(n)) : client.enqueue(checked, n),
    ),
  );
  assert.deepEqual(
    requests.map((one) => one.jobs),
    [30],
  );
  assert(jobs.every((job, i) => Number(job.id) === Number(jobs[0]!.id) + i));
  stop.abort(new Error("gone"));
  await assert.rejects(stuck, /gone/);
});

test("requests are split by count and by bytes, in order", async (t) => {
  const { requests, fetch } = spy(),
    client = connect(t, { fetch });
  const wide = numbered(12, "split", '語"'.repeat(25_000));
  const jobs = (await client.enqueueMany([...numbered(2100, "split"), ...wide])).map(handle);
  assert(jobs.every((job, i) => Number(job.id) === Number(jobs[0]!.id) + i));
  assert.deepEqual(
    [jobs.length, requests.length, (await jobs[1500]!.get()).args],
    [2112, 5, { n: 1500, pad: "" }],
  );
  await Promise.all(wide.map(({ task, args, options }) => client.enqueue(task, args, options)));
  assert(requests.length === 8 && requests.every(({ bytes }) => bytes < 1 << 20), JSON.stringify(requests));
});

test("a job that is too large for the cluster or a proxy does not affect the others", async (t) => {
  const { fetch } = spy((bytes) => (bytes > 50_000 ? new Response("", { status: 413 }) : undefined));
  const warnings: string[] = [];
  const client = connect(t, { fetch, logger: { ...quiet, warn: (text) => warnings.push(text) } });
  const jobs = numbered(20, "large", "x".repeat(10_000));
  jobs[3]!.args.pad = "x".repeat(1 << 20);
  jobs[7]!.args.pad = "x".repeat(60_000);
  jobs[12]!.task = "k".repeat(200);
  const reasons = (await client.enqueueMany(jobs)).map(reasonOf);
  assert.deepEqual(
    reasons,
    jobs.map((_, i) => ([3, 7, 12].includes(i) ? "TOO_LARGE" : undefined)),
  );
  assert.deepEqual(await counts(client, "large"), { pending: 17 });
  assert.match(warnings.join(), /3 of 20 jobs/);
});

test("after a later request fails, each job says whether it was added", async (t) => {
  const stop = new AbortController();
  const { fetch } = spy((_, count) => {
    if (count === 1) return undefined;
    stop.abort(new Error("gone"));
    return new Response("", { status: 502 });
  });
  const client = connect(t, { fetch });
  const reasons = (await client.enqueueMany(numbered(2001, "partial"), stop)).map(reasonOf);
  assert.deepEqual(
    reasons,
    reasons.map((_, i) => [undefined, "UNKNOWN_OUTCOME", "NOT_SENT"][Math.floor(i / 1000)]),
  );
  assert.deepEqual(await counts(client, "partial"), { pending: 1000 });
});

test("an invalid job in a later request is named by its own index, and affects no other", async (t) => {
  const client = connect(t, { logger: { debug() {}, info() {}, warn() {} } });
  const jobs = Array.from({ length: 1005 }, (_, i) => ({
    task: "k",
    options: { queue: i === 1002 ? "a/b" : "later" },
  }));
  const failed = (await client.enqueueMany(jobs)).flatMap((one, i) =>
    reasonOf(one) ? [`${i} ${(one as Error).message}`] : [],
  );
  assert.match(failed.join("\n"), /^1002 jobs\[1002\]\.queue .* This job was not enqueued\.$/);
  assert.deepEqual(await counts(client, "later"), { pending: 1004 });
});

test("an option of the wrong type, and a bulk change without a filter, are explained in the SDK's terms", async (t) => {
  const client = connect(t);
  for (const [options, why] of [
    [{ user: 5 }, /user is 5; expected a string/],
    [{ labels: { id: 5 } }, /labels\.id is 5; expected a string/],
    [{ priority: 1.5 }, /priority is 1\.5; expected a whole number/],
  ] as const)
    await assert.rejects(client.enqueue("k", null, options as never), why);
  await assert.rejects(client.cancelMany({}), /filter is empty.*enqueuedBefore: new Date\(\)/);
});

test("allOrNothing is one request, or an error", async (t) => {
  const { requests, fetch } = spy(),
    client = connect(t, { fetch }),
    atomic = { allOrNothing: true };
  await assert.rejects(client.enqueueMany(numbered(1001, "atomic"), atomic), /at most 1,000/);
  await assert.rejects(
    client.enqueueMany(numbered(2, "atomic", "語".repeat(200_000)), atomic),
    fails("TOO_LARGE"),
  );
  await client.enqueueMany(numbered(2, "atomic", "x".repeat(520_000)), atomic);
  assert.deepEqual(
    requests.map((one) => one.jobs),
    [2],
  );
});

test("middleware sees the defaults and the outcomes, and its changes stay with the call", async (t) => {
  const seen: unknown[] = [];
  const outer: Middleware = {
    async aroundEnqueue(jobs, next) {
      for (const { options, args } of jobs) {
        if (args === "forbidden") throw new Error("not allowed");
        options.user = options.queue;
        options.labels!["tenant"] = "t";
      }
      await next().catch(() => undefined);
      seen.push(...jobs.map((job) => job.id ?? job.error?.reason));
    },
  };
  const client = connect(t, { middleware: [outer] }),
    mail = task("mail", { queue: "wrapped", idempotencyKey: "k", labels: { a: "b" } });
  const job = await client.enqueue(mail, 1),
    { user, labels } = await job.get();
  assert.deepEqual([user, labels, mail.options.labels], ["wrapped", { a: "b", tenant: "t" }, { a: "b" }]);
  await client.enqueueMany([1, 2].map((args) => ({ task: mail, args })));
  assert.deepEqual(seen, [job.id, job.id, "KEY_REUSED"]);
  await assert.rejects(client.enqueue(mail, 2), fails("KEY_REUSED"));
  await assert.rejects(client.enqueue(mail, "forbidden"), /not allowed/);
});
