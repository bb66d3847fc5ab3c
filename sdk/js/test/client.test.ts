import assert from "node:assert/strict";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import { Client, type Event, type FairlaneError, JobError, reasonOf, task } from "../src/index.js";
import { Cluster, freePort } from "./cluster.js";

let cluster: Cluster, client: Client;
before(async () => {
  cluster = await Cluster.start();
  client = new Client({ endpoints: cluster.endpoints });
});
after(async () => {
  await client?.close();
  await cluster?.stop();
});

const greet = task<{ name: string }, string>("greet", { queue: "greetings", user: "ana" });
const reason = (want: string) => (error: unknown) => reasonOf(error) === want;

/**
 * losing gives a client whose answers get lost after the cluster has acted: the next `count` of
 * them.
 */
function losing(count: number, method: string, o: object = {}) {
  const lost = { left: count };
  const own = new Client({
    endpoints: cluster.endpoints,
    ...o,
    fetch: async (url, init) => {
      const res = await fetch(url, init);
      if (!(url as string).endsWith(method) || lost.left === 0) return res;
      lost.left--;
      await res.text();
      throw new TypeError("fetch failed", {
        cause: Object.assign(new Error("other side closed"), { code: "UND_ERR_SOCKET" }),
      });
    },
  });
  return { own, lost };
}

test("a job carries what was given, over any node", async () => {
  for (const url of cluster.endpoints) {
    await using one = new Client({ endpoints: url });
    const job = await one.enqueue(
      greet,
      { name: "😀\u0000 שלום" },
      { labels: { a: "b" }, priority: -3, delayMs: 60_000, maxAttempts: 2 },
    );
    const info = await client.job(job.id).get();
    assert.deepEqual(
      [info.args, info.labels, info.priority, info.maxAttempts, info.state, info.user, info.queue],
      [{ name: "😀\u0000 שלום" }, { a: "b" }, -3, 2, "scheduled", "ana", "greetings"],
    );
  }
});

test("an enqueue whose answer is lost is sent again, and adds one job", async () => {
  const { own, lost } = losing(3, "/Enqueue");
  const job = await own.enqueue(greet, { name: "x" }, { queue: "once" });
  assert.equal(lost.left, 0, "three answers were lost");
  assert.deepEqual((await client.queues.get("once")).counts, { pending: 1 });
  assert.equal((await job.get()).queue, "once");
  await own.close();
});

test("an enqueue that ends before its answer has an unknown outcome; the same key then gives the same job", async () => {
  const { own } = losing(1e9, "/Enqueue", { timeoutMs: 400 });
  await assert.rejects(
    own.enqueue(greet, { name: "y" }, { queue: "keyed", idempotencyKey: "k1" }),
    reason("UNKNOWN_OUTCOME"),
  );
  await own.close();
  const again = await client.enqueue(greet, { name: "y" }, { queue: "keyed", idempotencyKey: "k1" });
  assert.equal(again.deduplicated, true);
  assert.deepEqual((await client.queues.get("keyed")).counts, { pending: 1 });
  await assert.rejects(
    client.enqueue(greet, { name: "other" }, { queue: "keyed", idempotencyKey: "k1" }),
    reason("KEY_REUSED"),
  );
});

test("many jobs in one call have an outcome each, or none is added", async () => {
  const jobs = [
    { task: greet, args: { name: "a" } },
    { task: greet, args: { name: "b" }, options: { idempotencyKey: "k2" } },
    { task: greet, args: { name: "c" }, options: { idempotencyKey: "k2" } },
  ];
  const [a, b, c] = await client.enqueueMany(jobs);
  assert(!(a instanceof Error) && !(b instanceof Error));
  assert.equal((c as FairlaneError).reason, "KEY_REUSED");
  const none = await client.enqueueMany(
    [{ task: greet, args: { name: "" }, options: { queue: "all" } }, ...jobs.slice(2)],
    { allOrNothing: true },
  );
  assert.deepEqual(none.map(reasonOf), ["NOT_ALL", "KEY_REUSED"]);
  await assert.rejects(client.queues.get("all"), reason("UNKNOWN_QUEUE"));
});

test("jobs that are added at the same time share calls; a bad one is told alone", async () => {
  let calls = 0;
  await using own = new Client({
    endpoints: cluster.endpoints,
    fetch: (url, init) => fetch(url, { ...init, keepalive: ++calls < 0 }),
  });
  const queue = "shared",
    all = Array.from({ length: 200 }, (_, i) =>
      own.enqueue(greet, { name: String(i) }, { queue: i === 77 ? "a/b" : queue }).then(
        (job) => job.id,
        (error: FairlaneError) => error.metadata["field"],
      ),
    );
  const ends = await Promise.all(all);
  assert.equal(ends[77], "job.queue");
  assert.equal(new Set(ends).size, 200);
  assert.deepEqual((await client.queues.get(queue)).counts, { pending: 199 });
  assert.equal((await client.queues.get(queue)).demand, 199);
  assert(calls > 199, "after the refusal each went alone");
  calls = 0;
  await Promise.all(Array.from({ length: 200 }, () => own.enqueue(greet, { name: "" }, { queue })));
  assert(calls < 10, `${calls} calls for 200 jobs`);
});

test("of two cancels one did it; who waits is told; a cancelled job runs again as a new one", async () => {
  const job = await client.enqueue(greet, { name: "z" });
  const wait = assert.rejects(
    job.wait(),
    (error) => error instanceof JobError && error.reason === "CANCELLED" && error.job === job.id,
  );
  const did = await Promise.all([job.cancel(), job.cancel(), job.cancel()]);
  assert.deepEqual(did.filter(Boolean), [true]);
  await wait;
  assert.equal((await (await job.retry()).get()).retryOf, job.id);
});

test("errors have reason, code and metadata; what is wrong at the sender never leaves it", async () => {
  await assert.rejects(client.job("987654321").get(), (error: FairlaneError) => {
    assert.deepEqual(
      [error.reason, error.code, error.metadata["job"]],
      ["UNKNOWN_JOB", "FL1202", "987654321"],
    );
    return true;
  });
  await assert.rejects(client.job("987654321").wait(), reason("UNKNOWN_JOB"));
  await assert.rejects(
    client.enqueue("x", "a".repeat(1 << 20)),
    (e: FairlaneError) => e.reason === "TOO_LARGE" && /json/.test(e.message),
  );
  await client.enqueue("x", "a".repeat((1 << 20) - 2));
  assert.throws(() => client.job("12x"), /expected a job ID/);
});

test("events: none twice and none missing, from the last id on, also at another node", async () => {
  const from = client.events({ after: "0" });
  const { value: first } = await from.next();
  await from.return();
  const added = await client.enqueueMany(
    Array.from({ length: 20 }, (_, i) => ({
      task: greet,
      args: { name: String(i) },
      options: { queue: "told" },
    })),
  );
  const seen: Event[] = [];
  let after = (first as Event).id;
  for (const url of [...cluster.endpoints, ...cluster.endpoints]) {
    await using one = new Client({ endpoints: url });
    let left = 7;
    for await (const event of one.events({ after, queue: "told" })) {
      after = event.id;
      if (event.kind === "job_enqueued") seen.push(event);
      if (--left === 0 || seen.length === 20) break;
    }
    if (seen.length === 20) break;
  }
  assert.deepEqual(
    seen.map((event) => event.job),
    added.map((job) => (job as { id: string }).id),
  );
});

test("queues and schedules", async () => {
  assert.deepEqual((await client.queues.set("slow", { maxRunning: 2, mode: "fifo" })).settings, {
    maxRunning: 2,
    mode: "fifo",
  });
  await client.queues.pause("slow");
  assert.equal((await client.queues.get("slow")).paused, true);
  assert((await client.queues.list()).some((queue) => queue.name === "slow"));
  const nightly = { name: "reports/north", spec: "0 2 * * mon-fri", zone: "Europe/Berlin" };
  const put = async (name: string, o: object = {}) => await client.schedules.put(nightly, greet, { name }, o);
  assert.deepEqual([(await put("n")).change, (await put("n")).change], ["created", "unchanged"]);
  const plan = await put("m", { dryRun: true, priority: 3 });
  assert.deepEqual(
    [plan.change, plan.differences.map(({ field }) => field)],
    ["updated", ["job.priority", "job.payload"]],
  );
  const { revision } = await client.schedules.get(nightly.name);
  await assert.rejects(put("m", { expectRevision: String(Number(revision) + 1) }), reason("STALE_REVISION"));
  const [next] = await client.schedules.next(nightly.name);
  assert.match(next!.local, /T02:00:00\+0[12]:00$/);
  assert.equal(next!.at.getTime(), Date.parse(next!.local));
  assert.equal((await client.schedules.next({ name: "x", spec: "@hourly" }, 3)).length, 3);
  const job = await client.schedules.trigger(nightly.name);
  assert.equal((await job.get()).schedule, nightly.name);
  const [tick] = await client.schedules.history(nightly.name);
  assert.deepEqual([tick!.result, tick!.reason, tick!.job], ["fired", "trigger", job.id]);
  const day = 86_400_000,
    [from, to] = [new Date(Date.now() - 8 * day), new Date(Date.now() - day)];
  assert.equal(await client.schedules.backfill(nightly.name, from, to, { dryRun: true }), 5);
  await assert.rejects(
    client.schedules.put({ name: "x", spec: "0 99 * * *" }, greet, { name: "" }),
    reason("BAD_SPEC"),
  );
});

test("jobs are found, explained, cancelled and run again by what they have in common", async () => {
  const queue = "many",
    labels = { run: "7" };
  const changes = client.queues.watch(queue),
    first = await client.enqueue(greet, { name: "0" }, { queue, labels });
  const all = [first.id];
  for (let i = 1; i < 5; i++) all.unshift((await client.enqueue(greet, { name: "" }, { queue, labels })).id);
  const list = async (filter: object) => {
    const ids: string[] = [];
    for await (const job of client.jobs({ queue, ...filter })) ids.push(job.id);
    return ids;
  };
  assert.deepEqual(await list({ labels }), all);
  assert.deepEqual(await list({ labels: { run: "8" } }), []);
  const { summary, constraints, start, steps } = await first.why();
  assert.match(summary, /^Job \d+ is pending: /);
  assert.deepEqual(
    [constraints[0]?.kind, start[0]?.kind, steps[0]?.rule],
    ["NO_LANE", "ADD_LANE", "enqueued"],
  );
  for await (const { counts, hasWork } of changes) {
    if (counts?.pending !== 5) continue;
    assert.equal(hasWork, true);
    break;
  }
  await first.cancel();
  assert.equal(await client.cancelMany({ queue, labels }), 4);
  assert.deepEqual(await list({ states: ["pending"] }), []);
  assert.equal(await client.retryMany({ queue, enqueuedFrom: new Date(0) }), 5);
  assert.equal((await list({ states: ["pending"] })).length, 5);
  await assert.rejects(client.cancelMany({}), reason("INVALID_ARGUMENT"));
});

test("a closed client leaves no connection behind", async (t) => {
  const server = createServer((_, res) => res.end("{}"));
  server.keepAliveTimeout = 0; // it never closes one by itself
  await new Promise<void>((go) => server.listen(0, "127.0.0.1", go));
  t.after(() => server.close());
  const connections = () => new Promise<number>((go) => server.getConnections((_, count) => go(count)));
  const own = new Client({ endpoints: `127.0.0.1:${(server.address() as AddressInfo).port}` });
  await Promise.all([own.queues.list(), own.queues.list()]);
  assert.equal(await connections(), 2);
  await own.close();
  while (await connections()) await new Promise((go) => setTimeout(go, 10));
});

test("first contact: one sentence with the address and what to do, although calls have no time limit", async () => {
  const at = cluster.endpoints[0]!;
  for (const [endpoints, words] of [
    [`127.0.0.1:${await freePort()}`, /127\.0\.0\.1:\d+: .*ECONNREFUSED.*Is the node running/],
    [at.replace("http:", "https:"), /does not use TLS/],
  ] as const) {
    await using lost = new Client({ endpoints, timeoutMs: 3_600_000 });
    await assert.rejects(lost.enqueue(greet, { name: "" }), words);
  }
});

test("hundreds of calls at once, half of them aborted: each caller knows, or knows that nobody does", async () => {
  await client.enqueue(greet, { name: "first" }, { queue: "herd" });
  const stop = new AbortController();
  const all = Array.from({ length: 300 }, (_, i) =>
    client
      .enqueue(greet, { name: String(i) }, { queue: "herd", signal: i % 2 ? stop.signal : undefined })
      .then(
        () => "added",
        (error: unknown) => {
          if (reasonOf(error) === "UNKNOWN_OUTCOME") return "unknown";
          assert.equal(error, stop.signal.reason);
          return "not sent";
        },
      ),
  );
  setTimeout(() => stop.abort(new Error("enough")), 30);
  const ends = await Promise.all(all),
    count = (end: string) => ends.filter((one) => one === end).length;
  assert(count("added") >= 150);
  const pending = (await client.queues.get("herd")).counts?.pending ?? 0;
  assert(
    pending >= 1 + count("added") && pending <= 1 + count("added") + count("unknown"),
    `${pending} jobs for ${count("added")} added`,
  );
});
