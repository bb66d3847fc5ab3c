import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { Client, type ClientOptions, type Middleware } from "../src/index.js";
import { Suspended, Worker, type WorkerOptions } from "../src/worker/index.js";
import { Cluster, owned, signal } from "./cluster.js";
import handlers from "./resume-handlers.js";
import { names, programs, World } from "./resume-programs.js";
import { fails, quiet } from "./setup.js";

// Steps, children and signals on a real node that requires API keys.

let cluster: Cluster, admin: Client;
const keys = { producer: "", parent: "", worker: "" };

before(async () => {
  cluster = await Cluster.start({ nodes: 1 });
  const data = ["--data", join(cluster.dir, "n0")],
    [key] = /flk_\w+/.exec(cluster.run("key", "create", "root", "--role", "admin", ...data))!;
  cluster.run("auth", "on", "--yes", ...data);
  admin = new Client({ endpoints: cluster.endpoints, key });
  const put = async (name: string, roles: string[]) =>
    (await admin.read<{ secret: string }>("KeyService/PutKey", { key: { name, roles, users: ["ana"] } }))
      .secret;
  keys.producer = await put("producer", ["ROLE_CLIENT"]);
  keys.parent = await put("parent", ["ROLE_WORKER", "ROLE_CLIENT"]);
  keys.worker = await put("worker", ["ROLE_WORKER"]);
  await admin.limits.set("one", { maxRunning: 1 });
});
after(async () => {
  await admin?.close();
  await cluster?.stop();
});

let queues = 0;
type Mode = "handle" | "handleIn";

function connect(t: TestContext, options: ClientOptions = {}): World {
  const client = new Client({ endpoints: cluster.endpoints, key: keys.producer, logger: quiet, ...options });
  t.after(() => client.close());
  return new World(t, client, `q${++queues}`);
}

function serve(
  t: TestContext,
  w: World,
  mode: Mode,
  options: ClientOptions = {},
  own?: Partial<WorkerOptions>,
): Worker {
  const client = new Client({ endpoints: cluster.endpoints, key: keys.parent, logger: quiet, ...options }),
    worker = new Worker(client, { lanes: `${w.queue}:1`, ...own });
  if (mode === "handleIn")
    worker.handleIn(new URL("./resume-handlers.js", import.meta.url), Object.keys(handlers));
  else for (const [kind, handler] of Object.entries(handlers)) worker.handle<never, unknown>(kind, handler);
  void worker.run({ signal: new AbortController().signal });
  t.after(() => worker.stop().then(() => client.close()));
  return worker;
}

/** watch returns a fetch that lets `each` see, and send, the requests about checkpoints and children. */
function watch(
  each: (
    method: string,
    request: Record<string, unknown>,
    send: () => Promise<Response>,
  ) => Promise<Response>,
): typeof fetch {
  return (url, init) =>
    each(
      (url as string).replace(/.*\//, ""),
      JSON.parse(init!.body as string) as Record<string, unknown>,
      () => fetch(url, { ...init, signal: null }),
    );
}

for (const mode of ["handle", "handleIn"] as const) {
  for (const [name, program] of Object.entries(programs))
    test(`${mode}: ${name}`, async (t) => {
      const w = connect(t);
      serve(t, w, mode, {}, { singleCalls: mode === "handleIn" && queues % 2 === 0 });
      await program(w);
    });

  test(`${mode}: a graceful shutdown saves the running step and the cost`, async (t) => {
    const w = connect(t),
      worker = serve(t, w, mode, {}, { graceMs: 0 }),
      job = await w.start("stopped");
    await w.until(() => w.calls().length);
    await worker.stop();
    const [{ outcome, cost } = assert.fail()] = await job.attempts();
    assert.deepEqual(
      [outcome, cost, w.calls(), await names(job)],
      ["released", 7, ["DRAINING true"], ["step first"]],
    );
  });

  test(`${mode}: a step survives SIGKILL immediately after it returns`, async (t) => {
    const w = connect(t),
      env = { FAIRLANE_ENDPOINTS: cluster.endpoints.join(), FAIRLANE_API_KEY: keys.worker },
      program = new URL("./resume-worker.js", import.meta.url).pathname,
      child = owned(spawn(process.execPath, [program, w.queue, mode], { env, stdio: "inherit" })),
      exited = once(child, "exit");
    t.after(() => child.kill("SIGKILL"));
    const job = await w.start("crash", "SIGKILL", { leaseMs: 3000, maxAttempts: 100 });
    assert.deepEqual(await exited, [null, "SIGKILL"]);
    assert.deepEqual(await names(job), ["step before"]);
    serve(t, w, mode, { key: keys.worker });
    await job.wait();
    assert.deepEqual(w.calls(), ["before", "after"]);
  });

  test(`${mode}: middleware sees children and the suspension, which is not logged`, async (t) => {
    const seen: string[] = [],
      logged: string[] = [];
    const middleware: Middleware = {
      async aroundEnqueue(jobs, next) {
        for (const job of jobs) job.options = { ...job.options, user: "bob", labels: { via: "middleware" } };
        await next();
        seen.push(jobs.map(({ kind, id }) => id && kind).join());
      },
      aroundHandler: (run, next) =>
        next().catch((error: unknown) => seen.push(`${error instanceof Suspended} ${run.willRetry(error)}`)),
    };
    const w = connect(t),
      logger = { ...quiet, warn: (line: string) => /attempt|outcome/.test(line) && logged.push(line) };
    serve(t, w, mode, { middleware: [middleware], logger });
    const job = await w.start("book");
    await w.suspended(job, "approved");
    assert.deepEqual([seen, logged], [["draw,draw", "raw", "true true", "true true"], []]);
    for (const { labels, user } of await w.children(job))
      assert.deepEqual([labels, user], [{ via: "middleware" }, "ana"]);
  });
}

test("a lost response duplicates no child, and a late resend reverts no cursor", async (t) => {
  const w = connect(t),
    lost = new Set<string>(),
    saves: (() => Promise<Response>)[] = [];
  const fetch = watch(async (method, request, send) => {
    const response = await send(),
      key = JSON.stringify(request);
    if (!/^(Save|EnqueueChildren)/.test(method) || lost.has(key)) return response;
    lost.add(key);
    if (method === "SaveCheckpoints") saves.push(send);
    throw new Error("the connection was reset");
  });
  const client = new Client({ endpoints: cluster.endpoints, key: keys.parent, fetch }),
    worker = new Worker(client, { lanes: `${w.queue}:1` }).handle("count", async (_, run) => {
      for (const n of [1, 2]) await run.save("n", n);
      assert.equal((await saves[0]!()).status, 200);
      await run.waitFor([await run.enqueue("only", "idle")]);
    });
  void worker.run({ signal: new AbortController().signal });
  t.after(() => worker.stop().then(() => client.close()));
  const job = await w.start("count", undefined, { maxAttempts: 1 });
  await w.suspended(job);
  assert.equal(lost.size, 4);
  assert.equal((await w.children(job)).length, 1);
  assert.equal((await job.checkpoints({ values: true }))[0]!.value, 2);
});

test("a stale attempt learns that it has lost its claim before it pays for a step", async (t) => {
  const w = connect(t),
    frozen = signal(),
    thaw = signal(),
    ended = signal();
  const fetch = watch(async (_method, _request, send) => {
    frozen.tell();
    await thaw.wait;
    return await send();
  });
  const observe: WorkerOptions["observe"] = ({ kind }) => kind === "ended" && ended.tell();
  serve(t, w, "handle", { fetch }, { observe });
  const job = await w.start("concurrent", undefined, { maxRunMs: 1000, maxAttempts: 1 });
  await frozen.wait;
  assert.equal((await job.ended()).state, "timed_out");
  thaw.tell();
  await ended.wait;
  assert.deepEqual([w.calls(), await names(job)], [[], []]);
});

test("a job with many steps and children resumes with few requests", async (t) => {
  const w = connect(t),
    counts: Record<string, number> = {},
    all = Array.from({ length: 1100 }, (_, i) => i);
  const fetch = watch((method, _request, send) => {
    counts[method] = (counts[method] ?? 0) + 1;
    return send();
  });
  const client = new Client({ endpoints: cluster.endpoints, key: keys.parent, fetch }),
    worker = new Worker(client, { lanes: `${w.queue}:32` });
  worker.handle("echo", (n) => n);
  worker.handle("wide", async (_, run) => {
    for (const i of all.slice(0, 10)) await run.step(`${i}`, () => i);
    const children = await run.enqueueMany(
      all.map((i) => ({ name: `${i}`, task: "echo", args: i, options: { queue: run.queue } })),
    );
    await run.waitForSignal("go", { timeoutMs: 600_000 });
    const results = await run.waitFor(children);
    for (const child of children) await run.waitFor([child]);
    return results;
  });
  void worker.run({ signal: new AbortController().signal });
  t.after(() => worker.stop().then(() => client.close()));
  const job = await w.start("wide", undefined, { leaseMs: 600_000 });
  await w.suspended(job, "go");
  await w.until(async () => (await job.get()).children?.succeeded === all.length);
  await job.signal("go");
  assert.deepEqual(await job.wait(), all);
  assert.deepEqual(counts, {
    SaveCheckpoints: 14, // a confirmation, ten steps, and three requests for two waits
    EnqueueChildren: 2,
    ListCheckpoints: 2,
    ListPrerequisites: 1, // the response to the wait has the other children
  });
});

test("values pass the codec and the store, and a plain signal works beside them", async (t) => {
  const objects = new Map<string, Uint8Array>(),
    flip = (data: Uint8Array) => data.map((byte) => ~byte);
  const options: ClientOptions = {
    codec: { encode: flip, decode: flip },
    store: { put: (key, data) => objects.set(key, data), get: (key) => objects.get(key)! },
  };
  const w = connect(t, options),
    plain = connect(t).client;
  serve(t, w, "handleIn", options);
  const job = await w.start("book");
  await w.suspended(job, "approved");
  assert.deepEqual((await job.checkpoints({ values: true }))[0]!.value, ["a", "b"]);
  assert((await plain.job(job.id).checkpoints({ values: true }))[0]!.value instanceof Uint8Array);
  await job.signal("large", "x".repeat(300_000));
  assert((await job.checkpoints()).at(-1)!.sizeBytes < 200);
  await assert.rejects(plain.job(job.id).signal("larger", "x".repeat(300_000)), fails("TOO_LARGE", /store/));
  await plain.job(job.id).signal("approved", { by: "plain" });
  assert.deepEqual(await job.wait(), [[52, 50], "BA", "plain"]);
  for (const mode of ["tooLarge", "tooMuch"]) await (await w.start("mistake", mode)).wait();
});

test("at a quota, a parent waits for its children and then continues", async (t) => {
  const w = connect(t);
  await admin.queues.set(w.queue, { maxJobs: 3 });
  serve(t, w, "handle");
  const job = await w.start("fanOut", undefined, { maxAttempts: 1 });
  assert.equal(await job.wait(), "01234");
  assert.equal((await job.get()).attempt, 4);
});

test("a bulk retry can start fresh, and a key without the client role cannot enqueue", async (t) => {
  const w = connect(t),
    worker = serve(t, w, "handle", { key: keys.worker }),
    job = await w.start("parent", undefined, { maxAttempts: 1 });
  assert.match((await job.ended()).error, /client/);
  await worker.stop();
  serve(t, w, "handle");
  writeFileSync(w.log + ".fixed", "");
  assert.equal(await w.client.retryMany({ ids: [job.id] }, { fresh: true }), 1);
  await w.client.job((await job.get()).retriedAs!).wait();
  assert.deepEqual(w.calls(), ["key", "key", "draw good", "draw bad"]);
});

test("a worker runs on an older node, fails before it pays for a step, and resumes jobs after the upgrade", async (t) => {
  let upgraded = false;
  const beaten = signal();
  // An older node knows neither the field nor the service.
  const older = createServer((req, res) => {
    const parts: Buffer[] = [];
    req.on("data", (part: Buffer) => parts.push(part));
    req.on("end", () => {
      const given = Buffer.concat(parts).toString("latin1"),
        body = Buffer.from(upgraded ? given : given.replace('"resumable"', '"resumablE"'), "latin1"),
        path = upgraded ? req.url! : req.url!.replace("ResumeService", "NewerService");
      const forwarded = request(
        cluster.endpoints[0] + path,
        { method: "POST", headers: req.headers },
        (answer) => {
          if (path.endsWith("/Heartbeat") && answer.statusCode === 200) beaten.tell();
          answer.pipe(res.writeHead(answer.statusCode!, answer.headers));
        },
      );
      res.on("close", () => forwarded.destroy());
      forwarded.on("error", () => res.destroy()).end(body);
    });
  });
  await once(older.listen(0, "127.0.0.1"), "listening");
  const w = connect(t),
    endpoints = `127.0.0.1:${(older.address() as AddressInfo).port}`;
  serve(t, w, "handle", { endpoints }, { singleCalls: true });
  t.after(() => older.close().closeAllConnections());
  const job = await w.start("concurrent", undefined, { maxAttempts: 1 });
  assert.match((await job.ended()).error, /older release/);
  assert.deepEqual(w.calls(), []);
  // A cancel, or else the short lease, makes the worker send a heartbeat.
  const held = await w.start("hold", undefined, { leaseMs: 6000 });
  await w.until(() => w.calls().length);
  await held.cancel();
  await beaten.wait;
  upgraded = true;
  assert.deepEqual(await (await w.start("concurrent")).wait(), [1, 2]);
});
