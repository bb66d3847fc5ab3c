// What an attempt offers after the worker has stopped it for an outage. The test takes the place of the
// connection thread and the cluster, so no lease runs. The outage scenarios in sdk/scenarios use real ones.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createServer } from "node:http";
import { after, test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Client, type Middleware } from "../src/index.js";
import { orAbort } from "../src/time.js";
import { Attempts } from "../src/worker/attempts.js";
import type { Handling } from "../src/worker/execute.js";
import { Worker } from "../src/worker/index.js";
import type { Outcome } from "../src/worker/messages.js";
import { Rooms } from "../src/worker/rooms.js";
import { signal } from "./cluster.js";
import handlers, { observing, unaware } from "./outage-handlers.js";
import { serve } from "./proxies.js";

const file = new URL("./outage-handlers.js", import.meta.url).href,
  threads = new Rooms(file, 1e8, () => {}),
  fence = "7";
after(() => threads.close());

/** start runs one attempt. The outage begins when it reads its results or saves the step "held". */
async function start(
  t: TestContext,
  kind: keyof typeof handlers,
  o: { rooms?: Rooms; work?: string; middleware?: Middleware[] },
) {
  const url = "http://" + (await serve(t, createServer())), // never responds
    client = new Client({ endpoints: url }),
    [recovered, progressed, returned, done] = [signal(), signal(), signal(), signal<Outcome>()],
    saved: string[] = [],
    output: Uint8Array[] = [];
  t.after(() => client.close());
  const call = async (
    method: string,
    build: () => { checkpoints?: { name: string }[] },
    how: { signal: AbortSignal },
  ) => {
    const name = build().checkpoints?.[0]?.name;
    await setImmediate();
    if (method.endsWith("ListPrerequisites") || name === "held") attempts.stopForOutage(fence);
    if (name === "held") await orAbort(recovered.wait, how.signal);
    return { replay: true, orders: name ? [saved.push(name)] : [] };
  };
  t.mock.method(client.link, "call", call);
  const { rooms, work, middleware = [] } = o;
  const handling: Handling = rooms
    ? { inThread: (running) => rooms.run(running, undefined, undefined).finally(returned.tell) }
    : { handler: (args, run) => handlers[kind](args as never, run).finally(returned.tell) };
  const attempts: Attempts = new Attempts({
    handling: () => handling,
    middleware,
    payloads: client.payloads,
    client,
    stopMs: 1e8,
    drain: new AbortController().signal,
    log() {},
    warn() {},
    send(m) {
      if (m.t === "done") done.tell(m.all[0]!.outcome);
      else if (m.t === "write") output.push(m.data);
      else if (m.t === "progress") progressed.tell();
      // A handler thread's second write reaches the main thread after this stop.
      if (m.t === "write" && kind === "writesFirst") queueMicrotask(() => attempts.stopForOutage(fence));
    },
  });
  const job = { id: "1", kind, prerequisites: {}, json: JSON.stringify({ work, url }) };
  attempts.start([{ fence, job, lane: "", timed: false, leaseMs: 60_000 }], "1");
  const offered = done.wait.then((outcome) => ({
    outcome:
      "error" in outcome
        ? /claim was lost|cancelled|terminated|maxRunMs/.exec(outcome.error)?.[0]
        : "success",
    saved: [...saved],
    output: Buffer.concat(output).toString(),
  }));
  /** recoverLate ends the outage once the handler has ended, and an outcome that did not wait would be reported. */
  const recoverLate = () => returned.wait.then(() => setImmediate()).then(recovered.tell);
  return { attempts, offered, progressed: progressed.wait, recover: recovered.tell, recoverLate };
}

const nothing = { outcome: "claim was lost", saved: [], output: "" },
  success = { ...nothing, outcome: "success" };

for (const rooms of [undefined, threads]) {
  const mode = rooms ? "handleIn" : "handle";

  for (const work of Object.keys(observing))
    test(`${mode}: a handler that ${work} offers no result, step or cursor`, async (t) => {
      for (const kind of ["job", "step"] as const)
        assert.deepEqual(await (await start(t, kind, { rooms, work })).offered, nothing);
    });

  for (const work of Object.keys(unaware))
    test(`${mode}: a handler that ${work} keeps its work`, async (t) => {
      const job = await start(t, "job", { rooms, work });
      assert.deepEqual(await job.offered, success);
      const step = await start(t, "step", { rooms, work });
      assert.deepEqual(await step.offered, { ...success, saved: ["work", "cursor"] });
    });

  test(`${mode}: a write after the stop rejects`, async (t) => {
    assert.deepEqual(await (await start(t, "streams", { rooms })).offered, { ...nothing, output: "before" });
  });

  test(`${mode}: output that was written before the stop is kept`, async (t) => {
    const { offered } = await start(t, "writesFirst", { rooms });
    assert.deepEqual(await offered, { ...success, output: "one two" });
  });

  test(`${mode}: a step's error after the stop is not saved, and a fallback does not count`, async (t) => {
    assert.deepEqual(await (await start(t, "failingStep", { rooms })).offered, nothing);
  });

  test(`${mode}: a handler that waits for a save continues`, async (t) => {
    const { offered, recover } = await start(t, "saves", { rooms });
    recover();
    assert.deepEqual(await offered, { ...success, saved: ["held"] });
  });

  test(`${mode}: a completed step is saved before its job is released`, async (t) => {
    const { offered, recoverLate } = await start(t, "abandonsSave", { rooms });
    await recoverLate();
    assert.deepEqual(await offered, { ...nothing, saved: ["held"] });
  });

  test(`${mode}: middleware that observes the stop prevents a success`, async (t) => {
    const middleware: Middleware[] = [
      { aroundHandler: (run, next) => next().then(() => run.signal.aborted) },
    ];
    const { offered } = await start(t, "job", { rooms, middleware, work: "ignores the signal" });
    assert.equal((await offered).outcome, nothing.outcome);
  });

  for (const [reason, outcome] of [
    ["CANCELLED", "cancelled"],
    ["TIMED_OUT", "maxRunMs"],
    ["LOST_CLAIM", "claim was lost"],
  ] as const)
    test(`${mode}: ${reason} still stops a handler after an outage`, async (t) => {
      const { attempts, offered, progressed } = await start(t, "waitsForNextStop", { rooms });
      await progressed;
      attempts.stop(fence, reason);
      assert.deepEqual(await offered, { ...nothing, outcome });
    });
}

test("the completed step of a thread that is terminated is saved", async (t) => {
  const rooms = new Rooms(file, 1, () => {});
  t.after(() => rooms.close());
  const { offered, recoverLate } = await start(t, "saves", { rooms });
  await recoverLate();
  assert.deepEqual(await offered, { ...nothing, outcome: "terminated", saved: ["held"] });
});

test("on a runtime that hides derived signals, having the signal counts as observing the stop", () => {
  const program = `
    import { abortAndWatch } from "${new URL("../src/worker/observers.js", import.meta.url).href}";
    AbortSignal.any = () => new AbortController().signal;
    abortAndWatch(new AbortController(), "stop", () => console.log("observed"));`;
  assert.equal(
    execFileSync(process.execPath, ["--input-type=module", "-e", program]).toString(),
    "observed\n",
  );
});

test("runThroughOutages must be a boolean", async (t) => {
  await using client = new Client({ endpoints: await serve(t, createServer()) });
  assert.throws(
    () => new Worker(client, { lanes: "a:1", runThroughOutages: "false" as never }),
    /true or false/,
  );
});
