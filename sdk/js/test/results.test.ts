import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { reasonOf } from "../src/index.js";
import { signal } from "./cluster.js";
import { fails, handle, useCluster, work } from "./setup.js";

// Waits that share requests. These clients use only fetch.

const connect = useCluster();
const idle = { queue: "idle" };

/** spy records a client's requests for results. `send` can replace those to WaitResults. */
function spy(t: TestContext, send: (url: string, init: RequestInit) => Promise<Response> = fetch) {
  const polls: { ids: string[]; signal: AbortSignal }[] = [],
    watches: string[] = [],
    polled = signal();
  const client = connect(t, {
    fetch: (given, init) => {
      const url = given as string;
      if (url.endsWith("/WatchJob")) watches.push(url);
      if (!url.endsWith("/WaitResults")) return fetch(url, init);
      polls.push({ ...(JSON.parse(init!.body as string) as { ids: string[] }), signal: init!.signal! });
      polled.tell();
      return send(url, init!);
    },
  });
  return { client, polls, watches, polled: polled.wait };
}

test("waits that begin together share requests of at most 256 jobs", async (t) => {
  const { client, polls, watches } = spy(t),
    numbers = Array.from({ length: 300 }, (_, i) => i),
    jobs = await client.enqueueMany(
      numbers.map((args) => ({ task: "echo", args, options: { queue: "many" } })),
    ),
    results = Promise.all(jobs.map((job) => handle(job).wait()));
  work(client, "many", (worker) => worker.handle("echo", (n) => n));
  assert.deepEqual(await results, numbers);
  assert.deepEqual([polls[0]!.ids.length, polls[1]!.ids.length, watches], [256, 44, []]);
});

test("each wait has its own error and signal, and a later one joins the group", async (t) => {
  const { client, polls, polled, watches } = spy(t),
    job = await client.enqueue("k", 1, idle),
    stop = new AbortController(),
    impatient = job.wait(stop).catch((error: unknown) => error),
    patient = job.wait().catch(reasonOf);
  await polled;
  await assert.rejects(client.job("999999").wait(), { reason: "UNKNOWN_JOB", code: "FL1202" });
  assert.deepEqual(polls[1]!.ids, [job.id, "999999"]);
  await assert.rejects(client.job("9".repeat(20)).wait());
  stop.abort("stop");
  assert.equal(await impatient, "stop");
  await job.cancel();
  assert.deepEqual([await patient, watches.length], ["CANCELLED", 1]);
});

test("the request ends with the last wait, and waits end with the client", async (t) => {
  const { client, polls, polled } = spy(t),
    job = await client.enqueue("k", 1, idle),
    stop = new AbortController(),
    waiting = job.wait(stop);
  await polled;
  stop.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  assert(polls[0]!.signal.aborted);
  await Promise.all([assert.rejects(job.wait(), fails("CLIENT_CLOSED")), client.close()]);
});

test("an empty response is followed by a pause", async (t) => {
  const { client, polls, polled } = spy(t, () => Promise.resolve(Response.json({})));
  t.mock.method(performance, "now", () => 0);
  void client.job("1").wait().catch(reasonOf);
  await polled;
  await setTimeout(50); // timers fire in order, so this ends before the pause
  assert.equal(polls.length, 1);
  while (polls.length < 2) await setTimeout(5);
});

const refusals: Record<string, (url: string, init: RequestInit) => Promise<Response>> = {
  "an older node": (url, init) => fetch(url.replace("ResultService", "NewerService"), init),
  "a gateway": () => Promise.resolve(Response.json({ code: "unimplemented" }, { status: 501 })),
  "a proxy with a list of paths": () => Promise.resolve(new Response("Forbidden", { status: 403 })),
};
for (const [name, refuse] of Object.entries(refusals))
  test(`waits use WatchJob for a minute after a refusal by ${name}`, async (t) => {
    const { client, polls, watches } = spy(t, refuse),
      job = await client.enqueue("k", 1, idle),
      now = performance.now.bind(performance);
    await job.cancel();
    for (const _ of [1, 2]) await assert.rejects(job.wait(), fails("CANCELLED"));
    assert.deepEqual([polls.length, watches.length], [1, 2]);
    t.mock.method(performance, "now", () => now() + 60_000);
    await assert.rejects(job.wait(), fails("CANCELLED"));
    assert.equal(polls.length, 2);
  });
