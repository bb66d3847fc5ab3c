// The output interval, and how a worker batches output. sdk/scenarios/output_interval.txt has what all SDKs share.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import type { Job, Middleware } from "../src/index.js";
import { FakeCluster, FakeRun } from "../src/testing.js";
import { Sender } from "../src/worker/output.js";
import handlers from "./output-handlers.js";
import { all, fails, useCluster, work } from "./setup.js";

const connect = useCluster();
const patient: Middleware = {
  aroundHandler(run, next) {
    run.setOutputInterval?.(60_000);
    return next();
  },
};

test("bad intervals are rejected", () => {
  const { run } = new FakeRun();
  for (const good of [0, 0.5, 60_000]) run.setOutputInterval(good);
  for (const bad of [-1, 60_001, NaN, Infinity, "0", null, undefined])
    assert.throws(() => run.setOutputInterval(bad as number), fails("INVALID_ARGUMENT", /0 to 60000/));
});

test("the fake cluster has all output", async () => {
  const fake = new FakeCluster().handle("tokens", async (_, run) => {
    run.setOutputInterval(60_000);
    await run.write("held");
  });
  const chunks = await all((await fake.client.enqueue("tokens", null)).stream());
  assert.equal(chunks.map(({ text }) => text).join(""), "held");
});

/** sending runs a sender whose clock and responses the test controls. */
function sending(t: TestContext) {
  let now = 0,
    respond = (): void => {};
  t.mock.method(performance, "now", () => now);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const calls: string[][] = [],
    stop = new AbortController();
  const sender = new Sender({
    signal: stop.signal,
    send: (parts) => {
      const texts = parts.map((part) => atob(part["data"] as string)),
        statuses = parts.map((part, i) => ({ end: String(Number(part["offset"]) + texts[i]!.length) }));
      calls.push(texts);
      return new Promise((resolve) => (respond = () => resolve({ statuses })));
    },
    status() {},
    taken() {},
    rejected() {},
    warn() {},
  });
  void sender.run();
  t.after(() => stop.abort());
  return {
    calls,
    write: (fence: string, text: string, ms?: number) => (sender.write(fence, Buffer.from(text), ms), turn()),
    respond: () => (respond(), turn()),
    advance: (ms: number) => ((now += ms), t.mock.timers.tick(ms), turn()),
  };
}

test("an idle worker sends immediately, and writes during a call share the next one", async (t) => {
  const { calls, write, respond } = sending(t);
  await write("3", "later");
  await write("1", "a", 0);
  await write("2", "x", 0);
  await write("1", "b", 0);
  await write("2", "y", 0);
  assert.deepEqual(calls, [["a"]]);
  await respond();
  assert.deepEqual(calls, [["a"], ["xy", "b"]]);
});

test("only urgent text is sent within the gap", async (t) => {
  const { calls, write, respond, advance } = sending(t);
  for (let run = 0; run < 50; run++) {
    await write(String(run), ".");
    await respond();
    await advance(1);
  }
  await respond();
  const parts = calls.map((call) => call.length);
  assert.deepEqual(parts, [1, 9, 10, 10, 10, 10]);
  for (const [text, ms] of [["a", 0] as const, ["a".repeat(256 << 10), 250] as const]) {
    calls.length = 0;
    await write("1", ".");
    assert.equal(calls.length, 0);
    await write("2", text, ms);
    const starts = calls[0]?.map((part) => part[0]);
    assert.deepEqual(starts, [".", "a"]);
    await respond();
  }
});

test("text keeps its earliest deadline", async (t) => {
  const { calls, write, respond, advance } = sending(t);
  await write("1", "a", 60_000);
  await write("1", "b", 20);
  await write("1", "c", 60_000);
  await write("2", "default");
  await advance(19);
  assert.deepEqual(calls, []);
  await advance(1);
  await respond();
  await advance(229);
  assert.deepEqual(calls, [["abc"]]);
  await advance(1);
  assert.deepEqual(calls, [["abc"], ["default"]]);
});

async function textUntil(job: Job, done: (text: string, progress: unknown) => unknown): Promise<string> {
  let text = "";
  for await (const chunk of job.stream()) if (done((text += chunk.text), chunk.progress)) break;
  await job.cancel();
  return text;
}

for (const queue of ["main", "threads"]) {
  test(`middleware and handlers set the interval: ${queue}`, async (t) => {
    const client = connect(t, { middleware: [patient] });
    work(client, queue, (worker) =>
      queue === "main"
        ? worker.handle("held", handlers.held).handle("everyToken", handlers.everyToken)
        : worker.handleIn(new URL("output-handlers.js", import.meta.url), ["held", "everyToken"]),
    );
    const held = await client.enqueue("held", null, { queue });
    assert.equal(await textUntil(held, (_, progress) => progress), "sent.");
    const everyToken = await client.enqueue("everyToken", null, { queue });
    assert.equal(await textUntil(everyToken, (text) => text), "ab");
  });
}
