import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { Client, type FairlaneError, type JobError, reasonOf, task } from "../src/index.js";
import {
  Discard,
  GiveBack,
  RetryAfter,
  Snooze,
  Worker,
  type WorkerEvent,
  type WorkerOptions,
} from "../src/worker/index.js";
import { Cluster, signal } from "./cluster.js";

let cluster: Cluster, client: Client;
const logged: string[] = [];
const logger = {
  debug: () => {},
  info: () => {},
  warn: (line: string, details?: object) => void logged.push(line + JSON.stringify(details)),
};
before(async () => {
  cluster = await Cluster.start();
  client = new Client({ endpoints: cluster.endpoints, logger });
});
after(async () => {
  await client?.close();
  await cluster?.stop();
});

/** work runs a worker for one test. */
function work(t: TestContext, lanes: string, set: (worker: Worker) => void, o: Partial<WorkerOptions> = {}) {
  const events: WorkerEvent[] = [],
    stop = new AbortController();
  const worker = new Worker(client, { lanes, observe: (event) => events.push(event), stopMs: 500, ...o });
  set(worker);
  const over = worker.run({ signal: stop.signal });
  over.catch(() => undefined);
  const end = () => {
    stop.abort();
    return over;
  };
  t.after(() => end().catch(() => undefined));
  return {
    events,
    end,
    over,
    kinds: (job: string) => events.filter((event) => event.job === job).map((event) => event.kind),
  };
}

const short = { leaseMs: 3000, heartbeatMs: 1000 };
const until = (abort: AbortSignal) =>
  new Promise<never>((_, reject) => abort.addEventListener("abort", () => reject(abort.reason as Error)));

for (const singleCalls of [false, true]) {
  const way = singleCalls ? "single calls" : "a stream",
    queue = singleCalls ? "single" : "stream";

  test(`over ${way}: results, failures, retries and snoozes are as the handler says`, async (t) => {
    const sum = task<{ a: number; b: number }, number>("sum", { queue }),
      seen: string[] = [];
    const { kinds, end } = work(
      t,
      `${queue}:3`,
      (worker) =>
        worker
          .handle(sum, ({ a, b }) => a + b)
          .handle("bytes", (args: Uint8Array) => args.slice(1))
          .handle("discard", () => {
            throw new Discard("never again");
          })
          .handle("snooze", (_, run) => {
            seen.push(`snooze ${run.attempt}`);
            if (run.attempt === 1) throw new Snooze(100);
            return run.fence > 0n;
          })
          .handle("lack", (_, run) => {
            if (run.attempt === 1) throw new GiveBack("no disk", 300);
            return "later";
          })
          .handle("retry", (_, run) => {
            if (run.attempt < 3) throw new RetryAfter(50, new Error("not yet"));
            return run.attempt;
          })
          .handle("large", (size: number) => "x".repeat(size)),
      { singleCalls },
    );
    const job = await client.enqueue(sum, { a: 1, b: 2 });
    assert.equal(await job.wait(), 3);
    assert.deepEqual(
      await (await client.enqueue("bytes", new Uint8Array([1, 0, 255]), { queue })).wait(),
      new Uint8Array([0, 255]),
    );
    const failed = await client.enqueue("discard", null, { queue });
    await assert.rejects(
      failed.wait(),
      (e: JobError) => e.reason === "JOB_FAILED" && /never again[^]*worker\.test/.test(e.error),
    );
    assert.equal((await failed.get()).attempt, 1);
    const snoozed = await client.enqueue("snooze", null, { queue, maxAttempts: 1 });
    assert.equal(await snoozed.wait(), true);
    const lack = await client.enqueue("lack", null, { queue, maxAttempts: 1 });
    assert.equal(await lack.wait(), "later");
    assert.equal((await lack.get()).charged, 0);
    // The second one is more than a message may have.
    for (const size of [1 << 20, 4 << 20]) {
      const large = await client.enqueue("large", size, { queue });
      await assert.rejects(large.wait(), /result rejected: .*1048576/);
      assert.equal((await large.get()).attempt, 1);
    }
    assert.equal(await (await client.enqueue("retry", null, { queue, maxAttempts: 3 })).wait(), 3);
    await end();
    assert.deepEqual(kinds(job.id), ["started", "ended", "finished"]);
  });

  test(`over ${way}: a cancel reaches the handler long before the next heartbeat`, async (t) => {
    const told = signal<unknown>(),
      began = signal();
    cluster.run(
      "cluster",
      "settings",
      "set",
      "--lease",
      "3h",
      "--heartbeat",
      "1h",
      "-e",
      cluster.endpoints.join(),
    );
    t.after(() =>
      cluster.run(
        "cluster",
        "settings",
        "set",
        "--lease",
        "1m",
        "--heartbeat",
        "20s",
        "-e",
        cluster.endpoints.join(),
      ),
    );
    work(
      t,
      `${queue}c:1`,
      (worker) =>
        worker.handle("endless", async (_, run) => {
          began.tell();
          await until(run.signal).catch(told.tell);
        }),
      { singleCalls },
    );
    const job = await client.enqueue("endless", null, { queue: queue + "c" });
    await began.wait;
    await new Promise((go) => setTimeout(go, 200)); // the first look of a watch is over
    assert.equal(await job.cancel(), true);
    assert.equal(reasonOf(await told.wait), "CANCELLED");
  });
}

// Terminating the thread while it closes its sockets can abort the whole process.
test("the connection thread ends itself", async (t) => {
  let code: number | undefined;
  process.once("worker", (thread) => thread.once("exit", (status) => (code = status)));
  const { end } = work(t, "exits:4", (worker) => worker.handle("k", () => 1), { singleCalls: true });
  await (await client.enqueue("k", null, { queue: "exits" })).wait();
  await end();
  assert.equal(code, 0);
});

test("output arrives while the job runs; a new attempt is told; letters stay whole", async (t) => {
  const go = signal(),
    paged = signal();
  work(t, "llm:1", (worker) =>
    worker.handle("answer", async (_, run) => {
      if (run.attempt === 1) {
        await run.write("wrong. ");
        await Promise.all([go.wait, paged.wait]);
        throw new RetryAfter(0);
      }
      run.progress(0.5, "ha\0lf");
      for (const byte of Buffer.from("Grüße 😀")) await run.write(new Uint8Array([byte]));
      await run.write("!");
    }),
  );
  const job = await client.enqueue("answer", null, { queue: "llm" });
  // Readers that leave early hold up nobody.
  for await (const event of job.sse()) {
    assert.match(event, /^event: attempt\ndata: {"attempt":1}\n\n$/);
    break;
  }
  await (await job.response()).body!.cancel();
  const page = job.response().then(async (res) => {
    const utf8 = new TextDecoder();
    let events = "";
    for await (const part of res.body!) {
      events += utf8.decode(part, { stream: true });
      if (events.includes("wrong")) paged.tell();
    }
    return events;
  });
  let text = "",
    restarts = 0,
    progress = 0;
  for await (const chunk of job.stream()) {
    if (chunk.restarted) {
      restarts++;
      text = "";
    }
    text += chunk.text;
    progress = chunk.progress?.fraction ?? progress;
    if (text.startsWith("wrong")) go.tell();
  }
  assert.deepEqual([text, restarts, progress], ["Grüße 😀!", 1, 0.5]);
  const events = await page;
  assert.match(
    events,
    /"wrong. "[^]*event: attempt\ndata: {"attempt":2}[^]*"fraction":0.5[^]*JOB_STATE_SUCCEEDED/,
  );
  await assert.rejects(client.job("987654321").response(), (e) => reasonOf(e) === "UNKNOWN_JOB");
});

test("a megabyte of output waits for the cluster and arrives whole", async (t) => {
  const size = 3 << 20;
  work(t, "big:1", (worker) =>
    worker.handle("pour", async (_, run) => {
      for (let i = 0; i < size; i += 1 << 18) await run.write(new Uint8Array(1 << 18).fill(65 + (i >> 18)));
    }),
  );
  const job = await client.enqueue("pour", null, { queue: "big" });
  let at = 0;
  for await (const chunk of job.stream()) {
    at += chunk.skipped;
    for (const byte of chunk.data) if (byte !== 65 + (at++ >> 18)) assert.fail(`wrong byte at ${at}`);
  }
  assert.equal(at, size);
});

test("a job ends once, however much of its output is left to be sent", async (t) => {
  const size = 900 << 10;
  const { end, kinds } = work(t, "left:1", (worker) =>
    worker.handle("leave", (_, run) => {
      for (const letter of "ab") void run.write(letter.repeat(size)); // nobody waits
      return "done";
    }),
  );
  const job = await client.enqueue("leave", null, { queue: "left" });
  assert.equal(await job.wait(), "done");
  await end();
  assert.deepEqual(kinds(job.id), ["started", "ended", "finished"]);
  let bytes = 0;
  for await (const chunk of job.stream()) bytes += chunk.skipped + chunk.data.length;
  assert.equal(bytes, 2 * size);
});

// Two minutes for a long run: FAIRLANE_BLOCK_MS=120000 ./ci --test-name-pattern="blocks the event loop"
const blockMs = Number(process.env["FAIRLANE_BLOCK_MS"] ?? 6500);

test(`a handler that blocks the event loop for ${blockMs} ms, with leases of 3000 ms, keeps its claim`, async (t) => {
  const { kinds, end } = work(t, "block:1", (worker) =>
    worker.handle("block", () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blockMs);
      return "done";
    }),
  );
  const job = await client.enqueue("block", null, { queue: "block", ...short, maxAttempts: 1 });
  assert.equal(await job.wait(), "done");
  await end();
  assert.deepEqual(kinds(job.id), ["started", "ended", "finished"]);
  assert(
    logged.some((line) => /event loop was blocked/.test(line) && line.includes(`block ${job.id}`)),
    logged.join("\n"),
  );
});

test("work that blocks goes on in threads beside each other, and one that heeds nothing is ended", async (t) => {
  const { kinds, end } = work(
    t,
    "rooms:3",
    (worker) => worker.handleIn(new URL("./blocking.js", import.meta.url), ["meet", "deaf"]),
    { graceMs: 0 },
  );
  const [one, other] = [join(cluster.dir, "one"), join(cluster.dir, "other")];
  const jobs = await client.enqueueMany(
    [
      [one, other],
      [other, one],
    ].map((args) => ({ task: "meet", args, options: { queue: "rooms" } })),
  );
  const deaf = await client.enqueue("deaf", null, { queue: "rooms" });
  await Promise.all(jobs.map((job) => (job as typeof deaf).wait())); // neither returns before the other runs
  while (!kinds(deaf.id).includes("started")) await new Promise((go) => setTimeout(go, 20));
  assert.equal(await deaf.cancel(), true);
  while (!kinds(deaf.id).includes("ended")) await new Promise((go) => setTimeout(go, 20));
  const left = await client.enqueue("deaf", null, { queue: "rooms" });
  while (!kinds(left.id).includes("started")) await new Promise((go) => setTimeout(go, 20));
  await end(); // no HANDLERS_LEFT
  assert.equal((await left.get()).charged, 0);
});

test("drain: a job that returns within the grace period counts, and nothing new is claimed", async (t) => {
  const began = signal(),
    release = signal();
  const { end } = work(
    t,
    "stay:1",
    (worker) =>
      worker.handle("held", async (_, run) => {
        began.tell();
        await Promise.race([release.wait, until(run.signal)]);
        return "counts";
      }),
    { graceMs: 3_600_000 },
  );
  const held = await client.enqueue("held", null, { queue: "stay" });
  await began.wait;
  const over = end();
  const late = await client.enqueue("held", null, { queue: "stay" });
  release.tell();
  await over;
  assert.equal(await held.wait(), "counts");
  const after = await late.get();
  assert.deepEqual([after.state, after.attempt], ["pending", 0]);
});

test("drain: an endless job is given back without a charge", async (t) => {
  const began = signal();
  const { end } = work(
    t,
    "leave:1",
    (worker) =>
      worker.handle("long", async (_, run) => {
        began.tell();
        await until(run.signal);
      }),
    { graceMs: 200, stopMs: 60_000 },
  );
  const long = await client.enqueue("long", null, { queue: "leave" });
  await began.wait;
  await end();
  const job = await long.get();
  assert.deepEqual([job.state, job.charged], ["pending", 0]);
});

test("a worker declares its schedules before it takes a job, and may take kinds that it does not know", async (t) => {
  const report = task<{ region: string }, string>("report", { queue: "declared" });
  const schedule = { name: "reports/all", spec: "@daily" };
  const { events } = work(t, "declared:1", (worker) =>
    worker
      .declare(schedule, report, { region: "north" }, { maxAttempts: 2 })
      .handleRest((args, run) => [run.kind, args, run.fireCause, run.maxAttempts, run.lane]),
  );
  while (!events.length) await new Promise((go) => setTimeout(go, 20));
  const job = await client.schedules.trigger("reports/all");
  assert.deepEqual(await job.wait(), ["report", { region: "north" }, "trigger", 2, "declared:1"]);
  const wrong = new Worker(client, { lanes: "declared:1" })
    .handle(report, () => "")
    .declare({ name: "x", spec: "0 99 * * *" }, report, { region: "" });
  await assert.rejects(
    wrong.run({ signal: new AbortController().signal }),
    (e) => reasonOf(e) === "BAD_SPEC",
  );
});

test("another process that takes the name ends this worker; bad lanes are told", async (t) => {
  const first = work(t, "named:1", (worker) => worker.handle("n", () => 1), { name: "the-one" });
  while (!first.events.length) await new Promise((go) => setTimeout(go, 20));
  const over = assert.rejects(first.over, (e: FairlaneError) => e.reason === "SESSION_REPLACED");
  work(t, "named:1", (worker) => worker.handle("n", () => 2), { name: "the-one" });
  await over;
  const bad = new Worker(client, { lanes: "a:0" }).handle("n", () => 1);
  await assert.rejects(
    bad.run({ signal: new AbortController().signal }),
    (e: FairlaneError) => e.reason === "BAD_LANES" && e.code === "FL1302",
  );
});

test("exitWhenIdleMs counts from the last job, and the worker logs why it exits", async () => {
  const lines: string[] = [];
  const info = (line: string) => void lines.push(line);
  await using own = new Client({ endpoints: cluster.endpoints, logger: { ...logger, info } });
  for (const exitWhenIdleMs of [-1, NaN, "5" as never, null as never])
    assert.throws(() => new Worker(own, { lanes: "idle:1", exitWhenIdleMs }), /exitWhenIdleMs/);
  await own.enqueue("idle", null, { queue: "idle" });
  let ended = Infinity;
  const worker = new Worker(own, { lanes: "idle:2", exitWhenIdleMs: 200, graceMs: 0 });
  worker.handle("idle", async () => {
    await new Promise((resolve) => setTimeout(resolve, 300));
    ended = performance.now();
  });
  await worker.run();
  assert.ok(performance.now() - ended >= 200);
  assert.equal(lines.filter((line) => line.includes("exiting because the worker is idle")).length, 1);
});
