import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client, type FairlaneError, type JobFilter, reasonOf } from "../src/index.js";
import { Link } from "../src/link.js";
import { FakeCluster } from "../src/testing.js";
import { type Run, Worker, type WorkerOptions } from "../src/worker/index.js";
import type { Config } from "../src/worker/messages.js";
import { register } from "../src/worker/register.js";
import { Cluster, owned, signal } from "./cluster.js";

// Resources, quotas, prefixes and suspended workers, on a real cluster that requires API keys.

const GiB = 2 ** 30;
let cluster: Cluster, root: Client;

before(async () => {
  cluster = await Cluster.start();
  const data = ["--data", join(cluster.dir, `n${await cluster.leader()}`)];
  const [key] = /flk_\w+/.exec(cluster.run("key", "create", "root", "--role", "admin", ...data))!;
  cluster.run("auth", "on", "--yes", ...data);
  root = new Client({ endpoints: cluster.endpoints, key });
});
after(async () => {
  await root?.close();
  await cluster?.stop();
});

async function secret(name: string, role: string, limits: object = {}): Promise<string> {
  const key = { name, roles: ["ROLE_" + role.toUpperCase()], ...limits };
  return (await root.read<{ secret: string }>("KeyService/PutKey", { key })).secret;
}

function connect(t: TestContext, key: string, warn: (line: string) => void = () => {}): Client {
  const logger = { debug: () => {}, info: () => {}, warn };
  const client = new Client({ endpoints: cluster.endpoints, key, logger });
  t.after(() => client.close());
  return client;
}

const size = (_: unknown, run: Run) => [run.memoryBytes, run.needs];

function work(t: TestContext, client: Client, options: WorkerOptions) {
  const worker = new Worker(client, options).handle("size", size),
    over = worker.run({ signal: t.signal });
  t.after(() => worker.stop().catch(() => undefined));
  return { over, stop: () => worker.stop() };
}

const because = (reason: string) => (error: unknown) => reasonOf(error) === reason;

test("memory and resources are counted exactly, and reach the handler", async (t) => {
  const web = connect(t, await secret("web", "client")),
    queue = "images";
  const greedy = await web.enqueue("size", null, { queue, needs: { gpu: 3 }, startWithinMs: 3_600_000 });
  work(t, connect(t, await secret("gpu", "worker")), {
    lanes: "fast:1@2GiB..4GiB images:4",
    memoryBytes: 24 * GiB,
    resources: { gpu: 2 },
  });
  const fits = await web.enqueue("size", null, { queue, memoryBytes: 22 * GiB, needs: { gpu: 2 } });
  assert.deepEqual(await fits.wait(), [22 * GiB, { gpu: 2 }]);
  const { state, needs, startBy, enqueuedAt } = await greedy.get();
  assert.deepEqual([state, needs, Number(startBy) - Number(enqueuedAt)], ["pending", { gpu: 3 }, 3_600_000]);
  assert((await greedy.why()).constraints.some((one) => one.kind === "WORKER_RESOURCE"));
  // The last 2 GiB are reserved for the other lane.
  const large = await web.enqueue("size", null, { queue, memoryBytes: 22 * GiB + 1, startWithinMs: 1000 });
  await assert.rejects(large.wait(), because("JOB_TIMED_OUT"));
});

test("a result that the key cannot read is an error, not undefined", async (t) => {
  const [owner, other] = [
    connect(t, await secret("owner", "client")),
    connect(t, await secret("other", "client")),
  ];
  work(t, connect(t, await secret("private", "worker")), { lanes: "private:1" });
  const job = await owner.enqueue("size", null, { queue: "private" });
  assert.deepEqual(await job.wait(), [0, {}]);
  await assert.rejects(other.job(job.id).wait(), because("NOT_YOURS"));
  assert.equal((await other.job(job.id).ended()).state, "succeeded");
});

test("a quota rejects each job by itself, and is not retried", async (t) => {
  const web = connect(t, await secret("flood", "client")),
    options = { queue: "small" };
  assert.deepEqual((await root.queues.set("small", { maxJobs: 1 })).settings, { maxJobs: 1 });
  const batched = await Promise.allSettled([1, 2].map(() => web.enqueue("size", null, options)));
  assert.deepEqual(
    batched.map((one) => one.status === "rejected" && reasonOf(one.reason)),
    [false, "QUOTA_EXCEEDED"],
  );
  assert.deepEqual((await web.enqueueMany([{ task: "size", options }])).map(reasonOf), ["QUOTA_EXCEEDED"]);
  await assert.rejects(web.enqueue("size", null, options), because("QUOTA_EXCEEDED"));
});

test("closing a client ends its session", async (t) => {
  const key = await secret("script", "client", { quota: { maxSessions: 1 } }),
    options = { queue: "scripts" };
  const first = connect(t, key),
    second = connect(t, key);
  await first.enqueue("size", null, options);
  await assert.rejects(second.enqueue("size", null, options), because("QUOTA_EXCEEDED"));
  await first.close();
  await second.enqueue("size", null, options);
});

test("a default name gets the prefix of the key, and an explicit one does not", async (t) => {
  const web = connect(t, await secret("shop_web", "client", { prefix: "shop_", users: ["*"] })),
    shop = connect(t, await secret("shop", "worker", { prefix: "shop_" }));
  work(t, shop, { lanes: "shop_mail:1" });
  const { worker } = await (await web.enqueue("size", null, { queue: "shop_mail" })).ended();
  assert.match(worker!, new RegExp(`^shop_.*-${process.pid}-`));
  await assert.rejects(work(t, shop, { lanes: "shop_mail:1", name: "mine" }).over, because("OUTSIDE_KEY"));
});

test("a worker waits for the previous session of its key, and can be stopped meanwhile", async (t) => {
  const lines: string[] = [],
    both = signal();
  const laptop = connect(t, await secret("laptop", "worker", { maxSlots: 1 }), (line) => {
    if (lines.push(line) === 2) both.tell();
  });
  const request = { name: "crashed", nonce: "1", lanes: "one:1" };
  const { session } = await laptop.read("WorkerService/Register", request);
  await assert.rejects(work(t, laptop, { lanes: "one:2" }).over, because("OUTSIDE_KEY")); // waiting cannot help
  const impatient = work(t, laptop, { lanes: "one:1" });
  work(t, laptop, { lanes: "one:1" });
  await both.wait;
  await impatient.stop();
  await laptop.read("WorkerService/Deregister", { session });
  await (await root.enqueue("size", null, { queue: "one" })).wait();
  assert.deepEqual(
    lines.map((line) => /previous session to expire, in about \d+ s/.test(line)),
    [true, true],
  );
});

for (const singleCalls of [false, true]) {
  test(`a suspended worker gets no job until it wakes up (singleCalls: ${singleCalls})`, async (t) => {
    const src = new URL("../src/", import.meta.url).href,
      queue = `sleep_${singleCalls}`;
    const program = `
      import { Client } from "${src}index.js";
      import { Worker } from "${src}worker/index.js";
      const worker = new Worker(new Client(), { lanes: "${queue}:2", singleCalls: ${singleCalls} });
      await worker.handle("size", () => "sleeper").run();`;
    const key = await secret(queue, "worker"),
      env = { ...process.env, FAIRLANE_ENDPOINTS: cluster.endpoints.join(), FAIRLANE_API_KEY: key };
    const sleeper = owned(spawn(process.execPath, ["--input-type=module", "-e", program], { env }));
    t.after(() => sleeper.kill("SIGKILL"));
    const enqueue = () => root.enqueue("size", null, { queue });
    assert.equal(await (await enqueue()).wait(), "sleeper");
    sleeper.kill("SIGSTOP");
    await setTimeout(6000); // the leader waits 3 s
    const job = await enqueue(),
      awake = work(t, connect(t, key), { lanes: `${queue}:1`, name: "awake" });
    const { worker, attempt } = await job.ended();
    assert.deepEqual([worker, attempt], ["awake", 1]);
    await awake.stop();
    sleeper.kill("SIGCONT");
    assert.equal(await (await enqueue()).wait(), "sleeper");
  });
}

test("an empty value or an unknown option does not widen a bulk change", async (t) => {
  const web = connect(t, await secret("bulk", "client")),
    job = await web.enqueue("size", null, { queue: "bulk" });
  const empty = { queue: "", user: "", kind: null, states: [], labels: {}, enqueuedBefore: new Date(0) };
  for (const [name, value] of Object.entries({ ...empty, dryRun: true, queues: "bulk" })) {
    const filter = { [name]: value } as JobFilter,
      names = (error: FairlaneError) => error.metadata["field"]!.endsWith(name);
    await assert.rejects(web.cancelMany(filter), names);
    await assert.rejects(web.retryMany(filter), names);
  }
  const listed = await web.jobs({ queue: "bulk", kind: "", states: [] }).next();
  assert.equal(listed.value?.id, job.id);
  assert.equal(await web.cancelMany({ queue: "bulk", signal: t.signal }), 1);
});

test("bad amounts are rejected, and the fake passes good ones on", async () => {
  const { client } = new FakeCluster({ size });
  for (const bad of [{ gpu: 0 }, { gpu: 1.5 }, { gpu: "1" }, new Map([["gpu", 1]]), [1]] as never[]) {
    await assert.rejects(client.enqueue("size", null, { needs: bad }), /needs is/);
    assert.throws(() => new Worker(client, { lanes: "a:1", resources: bad }), /resources is/);
  }
  assert.throws(() => new Worker(client, { lanes: "a:1", memoryBytes: -1 }), /memoryBytes is/);
  const job = await client.enqueue("size", null, { memoryBytes: 600, needs: { gpu: 1 } });
  assert.deepEqual([await job.wait(), (await job.get()).needs], [[600, { gpu: 1 }], { gpu: 1 }]);
});

test("a leader that ignores a worker's resources is an error, and no session is left", async (t) => {
  const methods: string[] = [];
  const link = new Link({
    endpoints: "http://fake",
    fetch: (url) => {
      methods.push((url as string).replace(/.*\//, ""));
      return Promise.resolve(Response.json({ session: "7" }));
    },
  });
  const config = { name: "a", lanes: "a:1", resources: { gpu: 1 } } as Partial<Config> as Config;
  await assert.rejects(
    register(link, config, t.signal, () => {}),
    because("CLUSTER_TOO_OLD"),
  );
  assert.deepEqual(methods, ["Register", "Deregister"]);
});
