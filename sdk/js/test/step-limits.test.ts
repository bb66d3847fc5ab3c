import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client } from "../src/index.js";
import { Worker } from "../src/worker/index.js";
import { Cluster } from "./cluster.js";
import { World } from "./resume-programs.js";
import { quiet } from "./setup.js";
import handlers from "./step-limits-handlers.js";

// Steps under a named limit, on a real node.

let cluster: Cluster,
  queues = 0;
before(async () => {
  cluster = await Cluster.start({ nodes: 1 });
});
after(() => cluster?.stop());

/** start returns when a step waits for the paused limit. With the shape "line", the limit stays open. */
async function start(
  t: TestContext,
  mode: string,
  shape: string,
  { releaseAfterMs, maxRunMs }: { releaseAfterMs?: number; maxRunMs?: number } = {},
) {
  const sent: string[] = [],
    count = (method: string) => sent.filter((url) => url.endsWith(method)).length,
    client = new Client({
      endpoints: cluster.endpoints,
      logger: quiet,
      fetch: (url, init) => {
        // A busy machine also has slow steps to report.
        if (!/"running":\{/.test(init!.body as string) || /"checkpoints"/.test(init!.body as string))
          sent.push(url as string);
        return fetch(url, init);
      },
    }),
    name = `q${++queues}`,
    w = new World(t, client, name),
    worker = new Worker(client, { lanes: `${name}:1`, graceMs: 3_600_000 });
  assert.equal((await client.limits.set(name, { steps: true })).steps, true);
  if (mode === "handle") worker.handle("agent", handlers.agent, { releaseAfterMs });
  else worker.handleIn(new URL("./step-limits-handlers.js", import.meta.url), ["agent"], { releaseAfterMs });
  void worker.run({ signal: new AbortController().signal });
  t.after(() => worker.stop().then(() => client.close()));
  const job = await w.start("agent", shape, { limitedBy: name, maxAttempts: 1, leaseMs: 600_000, maxRunMs });
  await w.until(() => w.calls().length);
  if (shape !== "line") await client.limits.pause(name);
  writeFileSync(w.log + ".go", "");
  await w.until(() => shape === "line" || count("AwaitSteps"));
  const outcomes = async () => (await job.attempts()).map((one) => `${one.outcome} ${one.cost}`);
  const finish = async (...want: string[]) => {
    await client.limits.resume(name);
    await job.wait();
    const { totalCost, totalStarts } = await client.limits.get(name);
    assert.deepEqual([w.calls(), await outcomes(), totalCost, totalStarts], [[..."abc"], want, 20, 4]);
  };
  return { w, worker, job, count, outcomes, finish };
}

test("a wait causes neither a timeout nor a suspension", async (t) => {
  const { w, finish } = await start(t, "handle", "race", { maxRunMs: 3000 });
  await setTimeout(3500);
  assert.deepEqual(w.calls(), []);
  await finish("succeeded 20");
});

for (const mode of ["handle", "handleIn"]) {
  test(`${mode}: an open limit adds no request`, async (t) => {
    const { count, finish } = await start(t, mode, "line");
    await finish("succeeded 20");
    assert.deepEqual([count("AwaitSteps"), count("SaveCheckpoints")], [0, 6]);
  });

  test(`${mode}: a waiting step does not hold back a signal`, async (t) => {
    const { w, job } = await start(t, mode, "race");
    await job.signal("stop");
    await job.wait();
    assert.deepEqual(w.calls(), []);
  });

  test(`${mode}: a long wait releases the job`, async (t) => {
    const { w, job, finish } = await start(t, mode, "fan", { releaseAfterMs: 50 });
    await w.until(async () => (await job.get()).state === "pending");
    await finish("released 5", "succeeded 15");
  });

  test(`${mode}: a shutdown ends the wait`, async (t) => {
    const { w, worker, outcomes } = await start(t, mode, "fan");
    await worker.stop();
    assert.deepEqual([await outcomes(), w.calls()], [["released 5"], []]);
  });

  test(`${mode}: a cancellation ends the wait`, async (t) => {
    const { w, job } = await start(t, mode, "fan");
    await job.cancel();
    await (await w.start("agent", "line")).wait(); // it needs the slot
    assert.deepEqual(w.calls(), ["first", ..."abc"]);
  });
}
