import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, before, test, type TestContext } from "node:test";
import { Client, reasonOf, type ClientOptions, type Middleware } from "../src/index.js";
import { startCluster } from "../src/testing.js";
import { Worker, type WorkerEvent, type WorkerOptions } from "../src/worker/index.js";
import { signal } from "./cluster.js";
import { serve } from "./proxies.js";

// One bad job, proxy or callback does not harm the worker's other jobs.

let cluster: Awaited<ReturnType<typeof startCluster>>, client: Client;
before(async () => {
  cluster = await startCluster();
  client = new Client({ endpoints: cluster.endpoint });
});
after(async () => {
  await client?.close();
  await cluster?.[Symbol.asyncDispose]();
});

function work(t: TestContext, o: WorkerOptions, own: ClientOptions, set: (worker: Worker) => void) {
  const log: string[] = [],
    logger = { debug() {}, info() {}, warn: (...line: unknown[]) => void log.push(JSON.stringify(line)) };
  const worker = new Worker(new Client({ endpoints: cluster.endpoint, logger, ...own }), o);
  set(worker);
  const over = worker.run({ signal: new AbortController().signal });
  t.after(() => Promise.all([worker.stop(), over]));
  return { log, worker };
}

/** limited is a proxy that answers with status 413 to the requests that `refuses` picks. */
async function limited(t: TestContext, refuses: (path: string, bytes: number) => boolean): Promise<string> {
  const proxy = createServer((req, res) => {
    if (refuses(req.url!, Number(req.headers["content-length"] ?? 0))) {
      req.resume().on("end", () => res.writeHead(413).end("<html>Request Entity Too Large</html>"));
      return;
    }
    const upstream = request(
      cluster.endpoint + req.url!,
      { method: "POST", headers: req.headers },
      (answer) => answer.pipe(res.writeHead(answer.statusCode!, answer.headers)),
    );
    req.pipe(upstream.on("error", () => res.destroy()));
    res.on("close", () => upstream.destroy());
  });
  return await serve(t, proxy);
}

test("behind a proxy's size limit, a result fails visibly, output is split, and the slot is free", async (t) => {
  const events: WorkerEvent[] = [],
    queue = "proxy",
    endpoints = await limited(t, (_, bytes) => bytes > 8000);
  const options = {
    lanes: "proxy:1",
    singleCalls: true,
    observe: (event: WorkerEvent) => events.push(event),
  };
  const { log, worker } = work(t, options, { endpoints }, (worker) =>
    worker
      .handle("result", (size: number) => "x".repeat(size))
      .handle("output", (_, run) => void run.write("y".repeat(50_000)))
      .handle("error", () => Promise.reject(new Error("z".repeat(10_000)))),
  );
  const large = await client.enqueue("result", 10_000, { queue });
  await assert.rejects(large.wait(), /result of 10002 bytes .* rejected: .*413/);
  assert.equal((await large.get()).attempt, 1);

  let text = "";
  for await (const chunk of (await client.enqueue("output", null, { queue })).stream()) text += chunk.text;
  assert.equal(text, "y".repeat(50_000));

  const failed = await client.enqueue("error", null, { queue, maxAttempts: 1 });
  await assert.rejects(failed.wait(), /Error: z{200,300}\n\nthe full outcome was rejected/);
  assert.equal(await (await client.enqueue("result", 2, { queue })).wait(), "xx");
  const ends = events.filter(({ job }) => job === large.id).map(({ kind }) => kind);
  assert.deepEqual(ends, ["started", "ended", "refused"]);
  assert(
    log.some((line) => line.includes(`result ${large.id} failed: result of`)),
    log.join("\n"),
  );
  await worker.stop(); // while the proxy is there
});

test("output that cannot be stored fails the write and the attempt", async (t) => {
  const endpoints = await limited(t, (path, bytes) => path.endsWith("AppendOutput") || bytes > 8000);
  const thrown = signal<unknown>();
  const { worker } = work(t, { lanes: "lost:1", singleCalls: true }, { endpoints }, (worker) =>
    worker
      .handle("waits", (_, run) => run.write(new Uint8Array(2 << 20)).catch(thrown.tell))
      .handle("returns", (_, run) => void run.write(new Uint8Array(20_000))),
  );
  for (const kind of ["waits", "returns"]) {
    const job = await client.enqueue(kind, null, { queue: "lost", maxAttempts: 1 });
    await assert.rejects(job.wait(), /output rejected: .*413/);
  }
  assert.equal(reasonOf(await thrown.wait), "OUTPUT_REJECTED");
  await worker.stop();
});

test("a job that never stops writing does not hold back the output of another", async (t) => {
  work(t, { lanes: "writers:2", graceMs: 0, stopMs: 60_000 }, {}, (worker) =>
    worker.handle("write", async (heavy, run) => {
      await run.write("first\n");
      while (heavy && !run.signal.aborted) await run.write(new Uint8Array(2 << 20));
      if (!heavy) await once(run.signal, "abort");
    }),
  );
  for (const heavy of [true, false]) {
    const job = await client.enqueue("write", heavy, { queue: "writers" });
    for await (const chunk of job.stream({ allowGaps: true })) {
      if (!heavy) assert.equal(chunk.text, "first\n");
      break;
    }
  }
});

test("the retries of a hung job do not take the other slots", async (t) => {
  const release = signal();
  let calls = 0;
  const { log } = work(t, { lanes: "hung:3", stopMs: 100 }, {}, (worker) =>
    worker.handle("hang", () => (calls++, release.wait)).handle("quick", () => "quick"),
  );
  const options = {
    queue: "hung",
    maxRunMs: 1000,
    maxAttempts: 3,
    backoffFirstMs: 100,
    exclusionWindowMs: 0,
  };
  await (await client.enqueue("hang", null, options)).ended();
  release.tell();
  assert.match(log.join(), /an earlier attempt is still running on this worker/);
  assert.equal(calls, 1);
});

test("a logger or an observer that throws affects no job", async (t) => {
  const printed = t.mock.method(console, "warn", () => {}),
    broken = () => assert.fail("broken");
  work(
    t,
    { lanes: "callbacks:1", observe: broken },
    { logger: { debug: broken, info: broken, warn: broken } },
    (worker) =>
      worker.handle("second", (_, run) => (run.attempt === 2 ? "done" : Promise.reject(new Error("first")))),
  );
  assert.equal(
    await (await client.enqueue("second", null, { queue: "callbacks", backoffFirstMs: 1 })).wait(),
    "done",
  );
  assert(printed.mock.calls.some((call) => String(call.arguments[0]).includes("attempt 1 of 4")));
});

test("middleware that misuses next neither loses a result nor hides an error", async (t) => {
  const ways: Record<string, Middleware["aroundHandler"]> = {
    forgets: (_, next) => void next(),
    skips: () => {},
    repeats: (_, next) => next().then(next),
    catches: (_, next) => next().catch(() => {}),
  };
  const middleware: Middleware[] = [{ aroundHandler: (run, next) => ways[run.kind]!(run, next) }];
  work(t, { lanes: "layers:1", middleware }, {}, (worker) =>
    worker.handleRest(async (fails) => {
      await new Promise((go) => setTimeout(go, 5));
      return fails ? Promise.reject(new Error("from the handler")) : "result";
    }),
  );
  const result = async (kind: string, fails = false) =>
    await (await client.enqueue(kind, fails, { queue: "layers", maxAttempts: 1 })).wait();
  assert.equal(await result("forgets"), "result");
  await assert.rejects(result("forgets", true), /from the handler/);
  await assert.rejects(result("skips"), /without calling next/);
  await assert.rejects(result("repeats"), /called next twice/);
  assert.equal(await result("catches", true), undefined);
});
