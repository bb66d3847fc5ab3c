import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Client, reasonOf, type ClientOptions } from "../src/index.js";
import type { Json } from "../src/wire.js";
import { Discard, Worker, type DurableRun } from "../src/worker/index.js";
import { SessionCache } from "../src/worker/resume/cache.js";
import { Cluster, signal } from "./cluster.js";
import { all, quiet, useCluster } from "./setup.js";

// The requests that steps and children cost.

const connect = useCluster();
const range = (n: number): number[] => Array.from({ length: n }, (_, i) => i);
let queues = 0;

/** runParent runs one job on one slot. `sent` lists unary requests, which with a fetch are all requests. */
async function runParent(t: TestContext, options: ClientOptions, parent: (run: DurableRun) => unknown) {
  const client = connect(t, options),
    queue = `q${++queues}`,
    { mock } = t.mock.method(client.link, "call"),
    worker = new Worker(client, { lanes: `${queue}:1` })
      .handle("parent", (_, run) => parent(run))
      .handle("echo", (n) => n)
      .handle("fail", () => Promise.reject(new Discard("no")));
  void worker.run({ signal: new AbortController().signal });
  const job = await connect(t).enqueue("parent", null, { queue, priority: 3, maxAttempts: 1 }),
    result = await job.wait().finally(() => worker.stop()),
    calls = mock.calls.map((call) => call.arguments),
    sent = (method = "") =>
      calls.filter(([name]) => name.endsWith(method)).map(([, build]) => build() as Json);
  return { client, job, result, sent };
}

for (const kind of ["echo", "fail"])
  test(`requests grow linearly with the turns of a job whose children ${kind}`, async (t) => {
    const counts = [];
    for (const turns of [4, 16]) {
      const { result, sent } = await runParent(t, { fetch }, async (run) => {
        for (const i of range(turns)) {
          const child = await run.enqueue(`c${i}`, kind, i, { queue: run.queue }),
            [outcome] = await run.waitFor([child], { when: "ended" });
          assert.equal(outcome.result ?? outcome.state, kind === "echo" ? i : "failed");
        }
        return run.attempt;
      });
      assert.equal(result, turns + 1);
      const read = sent("ListPrerequisites").flatMap(({ childIds }) => childIds);
      if (kind === "echo") assert(read.length <= turns, `${read.length} children were read`);
      counts.push(sent().length);
    }
    assert(counts[1]! <= 4 * counts[0]!, counts.join());
  });

test("steps and children use the stream, unless they are large", async (t) => {
  const { client, job, result, sent } = await runParent(t, {}, async (run) => {
    for (const size of [1, 100_000]) await run.step(`s${size}`, () => "x".repeat(size));
    const children = [0, undefined, -1].map((priority, i) =>
      run.enqueue(`c${i}`, "echo", i, { queue: run.queue, priority }),
    );
    return await run.waitFor(await Promise.all(children));
  });
  assert.deepEqual([result, sent("SaveCheckpoints").length, sent("EnqueueChildren")], [[0, 1, 2], 1, []]);
  assert.deepEqual(
    (await all(client.jobs({ parent: job }))).map(({ priority }) => priority),
    [-1, 3, 0],
  );
});

test("concurrent children share a request, and a rejected one does not fail the others", async (t) => {
  const { result, sent } = await runParent(t, { fetch }, async (run) => {
    const add = (name: string, o = {}) => run.enqueue(name, "echo", name, { queue: run.queue, ...o });
    const children = await Promise.all([add("a"), add("b")]);
    for (const [i, bad] of [{ queue: "a/b" }, { limitedBy: "none" }].entries()) {
      const [c, reason, d] = await Promise.all([add(`c${i}`), add("bad", bad).catch(reasonOf), add(`d${i}`)]);
      assert.equal(reason, i ? "UNKNOWN_LIMIT" : "INVALID_ARGUMENT");
      children.push(c, d);
    }
    return await run.waitFor(children);
  });
  assert.deepEqual(result, ["a", "b", "c0", "d0", "c1", "d1"]);
  assert.equal((sent("EnqueueChildren")[0]!["children"] as Json[]).length, 2);
});

test("a wait asks the leader to await children only if the handler has nothing else to do", async (t) => {
  const other = connect(t);
  const worker = new Worker(other, { lanes: "elsewhere:1" }).handle("echo", (n) => n);
  void worker.run({ signal: new AbortController().signal });
  const finished = async (run: DurableRun, name: string) => {
    const child = await run.enqueue(name, "echo", name, { queue: "elsewhere", labels: { a: "b" } });
    await other.job(child.id).wait();
    return [child];
  };
  try {
    const { sent } = await runParent(t, { fetch }, async (run) => {
      await run.step("encloses", async () => run.waitFor(await finished(run, "a")));
      const waiting = run.waitFor(await finished(run, "b"));
      await run.step("beside", () => waiting);
      await Promise.race([run.waitFor(await finished(run, "c")), run.sleep("long", 600_000)]);
    });
    const begun = sent("SaveCheckpoints").filter(
      ({ waits }) => (waits as Json[] | undefined)?.[0]?.["children"],
    );
    assert.deepEqual(
      begun.map(({ awaitChildren }) => awaitChildren),
      [true, undefined, undefined],
    );
    const streamed = await runParent(t, {}, async (run) => {
      const [child] = await run.waitFor(await finished(run, "a"), { when: "ended" });
      return [child!.kind, child!.queue, child!.labels, child!.result];
    });
    assert.deepEqual([streamed.result, streamed.sent()], [["echo", "elsewhere", { a: "b" }, "a"], []]);
  } finally {
    await worker.stop();
  }
});

test("the cache keeps only succeeded children, and drops the least recently used parent", () => {
  const cache = new SessionCache("1", 250_000),
    result = "x".repeat(100_000),
    children = (...states: string[]) =>
      new Map(states.map((state, i) => [`${i}`, { state: "JOB_STATE_" + state, result }]));
  for (const parent of "abac") cache.keep(parent, children("FAILED", "SUCCEEDED"));
  assert.deepEqual(
    [..."abc"].map((parent) => cache.take(parent)?.size),
    [1, undefined, 1],
  );
  cache.keep("d", children("SUCCEEDED", "SUCCEEDED", "SUCCEEDED"));
  assert.equal(cache.take("d")?.size, 2);
});

for (const fault of ["killed", "frozen"])
  test(`shared waits, saves and children survive a leader that is ${fault}`, async (t) => {
    const cluster = await Cluster.start(),
      client = new Client({ endpoints: cluster.endpoints, logger: quiet }),
      worker = new Worker(client, { lanes: "default:16" }),
      [started, frozen] = [signal(), signal()],
      calls: string[] = [];
    t.after(() =>
      worker
        .stop()
        .then(() => client.close())
        .finally(() => cluster.stop()),
    );
    worker.handle("echo", (n) => n);
    worker.handle("parent", async (n, run) => {
      await run.step("first", () => void (calls.push(`first ${run.id}`) === 8 && started.tell()));
      await frozen.wait;
      const [child] = await Promise.all([
        run.enqueue("child", "echo", n),
        run.step("second", () => calls.push(`second ${run.id}`)),
      ]);
      return (await run.waitFor([child]))[0];
    });
    await client.format.require("the test", {});
    void worker.run({ signal: new AbortController().signal });
    const results = Promise.all(
      range(8).map(async (n) => (await client.enqueue("parent", n, { maxAttempts: 1 })).wait()),
    );
    await started.wait;
    const leader = await cluster.leader();
    cluster.signal(leader, "SIGSTOP"); // so that the next requests get no response
    frozen.tell();
    if (fault === "killed") setTimeout(() => void cluster.kill(leader), 50);
    assert.deepEqual(await results, range(8));
    assert.deepEqual([calls.length, (await all(client.jobs({ kind: "echo" }))).length], [16, 8]);
  });
