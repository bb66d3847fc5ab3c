import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { Client, type Job, reasonOf } from "../src/index.js";
import { Worker, type WorkerEvent } from "../src/worker/index.js";
import { Cluster, signal } from "./cluster.js";

let cluster: Cluster, client: Client;
before(async () => {
  cluster = await Cluster.start();
  client = new Client({
    endpoints: cluster.endpoints,
    logger: { debug: () => {}, info: () => {}, warn: () => {} },
  });
});
after(async () => {
  await client?.close();
  await cluster?.stop();
});

// More of them for a long run.
const kills = Number(process.env["FAIRLANE_KILLS"] ?? 3);

test(`${kills} leaders are killed: every job runs, one at a time, and output has no gap`, async () => {
  const runs = new Map<string, bigint[]>(),
    events: WorkerEvent[] = [],
    stop = new AbortController(),
    many = signal();
  let running = 0,
    most = 0,
    lastFence = 0n;
  const worker = new Worker(client, { lanes: "one:1", observe: (event) => events.push(event) }).handle(
    "count",
    async (_, run) => {
      most = Math.max(most, ++running);
      assert(run.fence > lastFence, "fences only rise");
      lastFence = run.fence;
      runs.set(run.id, [...(runs.get(run.id) ?? []), run.fence]);
      if (runs.size === 10) many.tell();
      for (let i = 0; i < 10; i++) {
        await run.write(`${i}\n`);
        await new Promise((go) => setTimeout(go, 5));
      }
      running--;
    },
  );
  const over = worker.run({ signal: stop.signal });
  over.catch(many.tell);
  const jobs: Job[] = [];
  const add = async (count: number) => {
    for (let i = 0; i < count; i++) jobs.push(await client.enqueue("count", i, { queue: "one" }));
  };
  await add(20);
  await many.wait;
  // Producers and readers go on while leaders die.
  const text = async (job: Job) => {
    let out = "";
    for await (const chunk of job.stream()) out = (chunk.restarted ? "" : out) + chunk.text;
    return out;
  };
  const reading = text(await client.enqueue("count", "read", { queue: "one" }));
  for (let i = 0; i < kills; i++) {
    const adding = add(40);
    await cluster.killLeader();
    await adding;
  }
  await Promise.all(jobs.map((job) => job.wait()));
  assert.equal(await reading, "0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n");
  stop.abort();
  await over;
  assert.equal(new Set(jobs.map((job) => job.id)).size, 20 + 40 * kills);
  assert.equal(runs.size, 21 + 40 * kills, "no enqueue took effect twice");
  assert.equal(most, 1, "one slot never runs two jobs");
  const twice = [...runs].filter(([, fences]) => fences.length > 1);
  assert.deepEqual(twice, [], "no claim was given up");
  assert.equal(events.filter((event) => event.kind === "finished").length, 21 + 40 * kills);
  assert.deepEqual(
    events.filter((event) => event.kind === "lost" || event.kind === "refused"),
    [],
  );
});

test("without a majority for longer than a lease, handlers are told; all goes on when a node is back", async () => {
  const told = signal<unknown>(),
    began = signal(),
    stop = new AbortController();
  const worker = new Worker(client, { lanes: "cut:1" }).handle("wait", async (_, run) => {
    if (run.attempt > 1) return "second";
    began.tell();
    await new Promise<void>((go) => run.signal.addEventListener("abort", () => go()));
    told.tell(run.signal.reason);
  });
  const over = worker.run({ signal: stop.signal });
  const job = await client.enqueue("wait", null, { queue: "cut", leaseMs: 3000, heartbeatMs: 1000 });
  await began.wait;
  const leader = await cluster.leader(),
    other = (leader + 1) % 3;
  await Promise.all([cluster.kill(leader), cluster.kill(other)]);
  assert.equal(reasonOf(await told.wait), "LOST_CLAIM");
  await using hasty = new Client({ endpoints: cluster.endpoints, timeoutMs: 1000, firstContactMs: 10_000 });
  await assert.rejects(hasty.enqueue("wait", null, { queue: "cut" }), /no response within 1000 ms/);
  cluster.begin(leader);
  cluster.begin(other);
  const job2 = await client.enqueue("wait", null, { queue: "never" });
  assert.equal(await job.wait(), "second");
  assert.equal((await job2.get()).state, "pending");
  stop.abort();
  await over;
});

test("an outage is reported as one lost event if the work is dropped", async () => {
  const events: WorkerEvent[] = [],
    stop = new AbortController(),
    signalNodes = (name: NodeJS.Signals): void =>
      cluster.endpoints.forEach((_, i) => cluster.signal(i, name));
  const over = new Worker(client, { lanes: "outage:1", observe: (event) => events.push(event) })
    .handle("partial", async (_, run) => {
      if (run.attempt > 1) return;
      signalNodes("SIGSTOP");
      await once(run.signal, "abort");
      signalNodes("SIGCONT");
    })
    .run({ signal: stop.signal });
  const job = await client.enqueue("partial", null, { queue: "outage", leaseMs: 6000, heartbeatMs: 1000 });
  await job.wait();
  stop.abort();
  await over;
  const kinds = events.filter(({ attempt }) => attempt === 1).map(({ kind }) => kind);
  // On a slow machine, the lease can expire before the release.
  assert.match(kinds.join(" "), /^started lost ended( released)?$/);
});
