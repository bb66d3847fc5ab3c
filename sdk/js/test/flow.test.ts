// Limits in the fake cluster, and the cases that sdk/scenarios does not cover.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Client, type EnqueueOptions, FairlaneError, reasonOf, task } from "../src/index.js";
import type { Link } from "../src/link.js";
import { FakeCluster, FakeRun } from "../src/testing.js";
import type { Json } from "../src/wire.js";
import { GiveBack, RateLimited, Worker } from "../src/worker/index.js";
import type { Config } from "../src/worker/messages.js";
import type { Sender } from "../src/worker/output.js";
import { register } from "../src/worker/register.js";
import { report } from "../src/worker/report.js";
import { outcomeOf } from "../src/worker/steer.js";
import { fails, useCluster, work } from "./setup.js";

const connect = useCluster();
const ask = task<{ tokens?: number; throttled?: number }, number>("ask", {
  limitedBy: "llm",
  maxAttempts: 1,
});

function asking(): FakeCluster {
  return new FakeCluster().handle(ask, ({ tokens, throttled = 0 }, run) => {
    if (tokens !== undefined) run.setCost(tokens);
    if (run.attempt <= throttled) throw new RateLimited("llm", 30_000);
    return run.attempt;
  });
}
const succeeded = (fake: FakeCluster) => fake.jobs.filter(({ state }) => state === "SUCCEEDED").length;

test("bad values are rejected where they are given", async () => {
  const fake = new FakeRun({ limitedBy: "llm", cost: 0 }),
    { client } = new FakeCluster();
  fake.run.setCost(1e12);
  for (const bad of [-1, 1e12 + 1, 1.5, NaN, "7", undefined])
    assert.throws(() => fake.run.setCost(bad as number), /setCost expects/);
  assert.deepEqual([fake.actualCost, fake.run.cost, fake.run.limitedBy], [1e12, 0, ["llm"]]);
  assert.throws(() => new RateLimited(30 as never), /expected a name/);
  assert.deepEqual(outcomeOf(new RateLimited("llm", NaN)), { snoozeMs: 1000, limit: "llm" });
  assert("error" in outcomeOf(Object.assign(new Error("another library's"), { name: "RateLimited" })));
  for (const bad of [7, [7], new Set(["llm"])])
    await assert.rejects(client.enqueue(ask, {}, { limitedBy: bad as never }), /a string or an array/);
  for (const bad of [500, "500/1m", { amount: 5 }, { amount: NaN, periodMs: 1 }])
    await assert.rejects(client.limits.set("llm", { rate: bad as never }), /positive period/);
  await assert.rejects(client.limits.set("llm", { maxRunning: NaN }), /whole number/);
  await assert.rejects(client.limits.pause("llm", { forMs: 0 }), /positive number/);
  await assert.rejects(client.limits.delete("llm", { user: "ana", key: "" }), /key is empty/);
  assert.throws(() => new Worker(client, { lanes: "a:1", warm: 9 }), /from 1 to 8/);
});

test("fake: a rate admits jobs as the clock moves", async () => {
  const fake = asking();
  await fake.client.limits.set("llm", { rate: { amount: 12, periodMs: 60_000 } });
  for (let i = 0; i < 8; i++) await fake.client.enqueue(ask, {});
  assert.equal(succeeded(fake), 2); // the burst
  await fake.advance(19_999);
  assert.deepEqual([succeeded(fake), (await fake.client.limits.get("llm")).state.pending], [5, 3]);
  await fake.client.job("8").wait();
  assert.deepEqual([succeeded(fake), fake.elapsedMs], [8, 30_000]);
});

test("fake: the actual cost replaces the estimate", async () => {
  const fake = asking(),
    { client } = fake;
  await client.limits.set("llm", { costRate: { amount: 600, periodMs: 60_000 }, maxCost: 1000 });
  await (await client.enqueue(ask, { tokens: 40 }, { cost: 1000 })).wait();
  assert.deepEqual([(await client.limits.get("llm")).state.cost, fake.elapsedMs], [60, 0]);
  await (await client.enqueue(ask, { tokens: 5000 })).wait();
  const { state, totalCost } = await client.limits.get("llm");
  assert.deepEqual([state.cost, totalCost], [-940, 1040]);
  await (await client.enqueue(ask, {})).wait();
  assert.equal(fake.elapsedMs, 94_100);
});

test("fake: RateLimited pauses only the user, and charges no attempt", async () => {
  const fake = asking(),
    { client } = fake;
  await client.limits.set("llm", { per: "user", maxPauseMs: 20_000 });
  const first = await client.enqueue(ask, { throttled: 1 }, { user: "ana" });
  for (const user of ["ana", "ben"]) await client.enqueue(ask, {}, { user });
  assert.equal(fake.jobs.map(({ state }) => state).join(), "PENDING,PENDING,SUCCEEDED");
  const { states } = await client.limits.get("llm");
  assert.equal(states.map(({ user, paused }) => `${user} ${paused}`).join(), "ana true,ben false");
  assert.deepEqual([await first.wait(), (await first.get()).charged, fake.elapsedMs], [2, 0, 20_000]);
  await client.limits.pause("llm");
  const last = await client.enqueue(ask, {});
  await fake.advance(1e9);
  assert.equal((await last.get()).state, "pending");
  await client.limits.resume("llm");
  assert.equal(await last.wait(), 1);
});

test("fake: concurrency per key, with an override", async () => {
  let open!: () => void;
  const gate = new Promise<void>((resolve) => (open = resolve)),
    started: string[] = [];
  const { client } = new FakeCluster({ fetch: (_, run) => (started.push(run.limitedBy[0]!), gate) });
  await client.limits.set("site", { per: "key", maxRunning: 1 });
  await client.limits.set("site", { maxRunning: 3 }, { key: "b" });
  const jobs = await Promise.all(
    [..."aaaabbbb"].map((key) => client.enqueue("fetch", 1, { limitedBy: "site:" + key })),
  );
  await setImmediate();
  assert.deepEqual(started, ["site:a", "site:b", "site:b", "site:b"]);
  open();
  await Promise.all(jobs.map((job) => job.wait()));
});

test("the fake rejects what a cluster rejects", async (t) => {
  async function outcomes(client: Client): Promise<Record<string, string | undefined>> {
    const { limits } = client;
    await limits.set("all", { maxCost: 9, queues: "default" });
    await limits.set("other", {});
    await limits.set("user", { per: "user" });
    await limits.set("key", { per: "key" });
    const long = "key:" + "k".repeat(256);
    const single = ["all", "none", "key", "user:a", "key:", "key:a:b", "key:a\nb", long, long + "k", ""];
    const several = ["all all", "all other", "key:a key:b", "all user key:a", "all user key:a other"];
    const cases: EnqueueOptions[] = [
      ...[...single, ...several.map((text) => text.split(" ")), []].map((limitedBy) => ({ limitedBy })),
      { limitedBy: "all", cost: 10 },
      { limitedBy: "all", queue: "b" },
      { cost: -1 },
      { affinity: "a".repeat(129) },
    ];
    const calls: Record<string, () => Promise<unknown>> = {
      ...Object.fromEntries(cases.map((one) => [JSON.stringify(one), () => client.enqueue("k", 1, one)])),
      "one of many": async () => (await client.enqueueMany([{ task: "k" }, { task: ask, args: {} }]))[1],
      "in use": () => limits.delete("all"),
      "per in use": () => limits.set("all", { per: "key" }),
      unused: () => limits.delete("other"),
      deleted: () => limits.pause("other"),
      "user of a cluster": () => limits.set("all", { maxRunning: 1 }, { user: "ana" }),
      "key of a user": () => limits.pause("user", { user: "ana", key: "a" }),
      "no key": () => limits.pause("key", { user: "ana" }),
      "setting in an override": () => limits.set("user", { maxCost: 1 }, { user: "ana" }),
      negative: () => limits.set("user", { maxRunning: -1 }),
      name: () => limits.set("a b", {}),
    };
    const found: Record<string, string | undefined> = {};
    for (const [name, call] of Object.entries(calls)) found[name] = await call().then(reasonOf, reasonOf);
    return found;
  }
  const actual = await outcomes(connect(t));
  assert.deepEqual(await outcomes(new FakeCluster().client), actual);
  assert.deepEqual([actual["in use"], actual["one of many"]], ["LIMIT_IN_USE", "UNKNOWN_LIMIT"]);
});

test("a cancelled job that is given back reports its cost", async (t) => {
  const client = connect(t),
    options = { queue: "leaves", limitedBy: "leaves" };
  await client.limits.set("leaves", { maxRunning: 1 });
  work(client, "leaves", (worker) =>
    worker.handle("leaves", async (cancel, run) => {
      run.setCost(cancel ? 70 : 0);
      if (!cancel) return;
      await Promise.all([once(run.signal, "abort"), client.job(run.id).cancel()]);
      throw new GiveBack("cancelled", 0);
    }),
  );
  await client.enqueue("leaves", true, options);
  await (await client.enqueue("leaves", false, options)).wait();
  assert.equal((await client.limits.get("leaves")).totalCost, 70);
});

test("a worker omits what an older cluster rejects", async () => {
  const older = (request: object) => {
    const text = JSON.stringify(request),
      metadata = { value: "not a field of this message" };
    return /"(warm|cost|limit)"/.test(text)
      ? Promise.reject(new FairlaneError("INVALID_ARGUMENT", "unknown", { metadata }))
      : Promise.resolve(JSON.parse(text) as Json);
  };
  const sender = { rest: () => undefined, rejected: () => undefined } as unknown as Sender;
  const finish = async (outcome: Parameters<typeof report>[1]) =>
    (await report("1", outcome, sender, older))[0];
  assert.deepEqual(await finish({ snoozeMs: 5, limit: "llm" }), { snooze: { delayMs: "5" } });
  assert.deepEqual(await finish({ result: new Uint8Array(), cost: 0 }), { success: { result: "" } });
  const link = { call: (_: string, build: () => object) => older(build()) } as unknown as Link;
  const answer = await register(
    link,
    { name: "w", warm: 2 } as Config,
    new AbortController().signal,
    () => {},
  );
  assert.deepEqual(Object.keys(answer), ["name", "nonce"]);

  const details = [{ type: "google.rpc.ErrorInfo", value: btoa("\n\x0eUNKNOWN_METHOD") }];
  const fetch = () => Promise.resolve(Response.json({ code: "unimplemented", details }, { status: 501 }));
  await using client = new Client({ endpoints: "http://older", fetch });
  await assert.rejects(client.limits.list(), fails("CLUSTER_TOO_OLD", /upgrade/));
});
