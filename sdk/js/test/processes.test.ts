import assert from "node:assert/strict";
import { test } from "node:test";
import { Worker } from "../src/worker/index.js";
import { MiB, type Seen } from "./process-handlers.js";
import { firstLine, gate, isAlive, startWorker, until } from "./process-setup.js";
import handlers from "./resume-handlers.js";
import { programs, World } from "./resume-programs.js";
import { useCluster } from "./setup.js";

// handleIn with processes. handlers.test.ts has what must be the same as in threads.

const connect = useCluster();

test("a crash fails only its own attempt, and its error names the cause", async (t) => {
  const { add, run, log } = await startWorker(t, connect(t), {
      slots: "2",
      flags: ["--max-old-space-size=64"],
    }),
    [file, open] = gate(t),
    other = await add<Seen>("hold", file),
    { pid } = await firstLine<Seen>(other);
  await assert.rejects(run("signal", "SIGSEGV"), /process was killed by SIGSEGV/);
  await assert.rejects(run("signal", "SIGKILL"), /killed by SIGKILL, possibly because the system ran out/);
  await assert.rejects(run("heap", true), /ran out of JavaScript heap memory and was killed by SIG/);
  await assert.rejects(run("heap", false), /ran out of JavaScript heap memory.*--max-old-space-size/);
  assert.match(log(), /FATAL ERROR/);
  open();
  assert.equal((await other.wait()).pid, pid);
});

for (const then of ["spin", "obey"]) {
  test(`a stopped handler's process tree is dead before its slot is reused: ${then}`, async (t) => {
    const { add, run, log } = await startWorker(t, connect(t), { stopMs: then === "spin" ? 500 : 60_000 }),
      job = await add("tree", then),
      pids = await firstLine<number[]>(job);
    assert.deepEqual(pids.filter(isAlive), pids);
    await job.cancel();
    await run("see");
    assert.deepEqual(pids.filter(isAlive), []);
    assert.equal(log().includes("so its process is killed"), then === "spin");
  });
}

test("a blocked handler sees its signal, and keeps its process if it stops", async (t) => {
  const { add, run } = await startWorker(t, connect(t), { stopMs: 60_000 }),
    job = await add("compute"),
    pid = await firstLine<number>(job);
  await job.cancel();
  assert.equal((await run<Seen>("see")).pid, pid);
});

test("a blocked handler's process tree dies with a killed worker", async (t) => {
  const { add, worker } = await startWorker(t, connect(t)),
    pids = await firstLine<number[]>(await add("tree", "spin"));
  worker.kill("SIGKILL");
  await until(() => !pids.some(isAlive));
});

for (const signal of ["SIGINT", "SIGTERM"]) {
  test(`${signal} to every process of a worker is a graceful shutdown`, async (t) => {
    const { add, worker, exited } = await startWorker(t, connect(t), { graceMs: 120_000 }),
      [file, open] = gate(t),
      job = await add<Seen>("hold", file),
      { pid } = await firstLine<Seen>(job);
    for (const target of [pid, -worker.pid!]) process.kill(target, signal);
    open();
    assert.equal((await job.wait()).pid, pid);
    assert.deepEqual([await exited, isAlive(pid)], [[0, null], false]);
  });
}

test("a job that exceeds its memory fails alone, also through a subprocess", async (t) => {
  const { add, run } = await startWorker(t, connect(t), { slots: "2", enforceMemory: true }),
    [file, open] = gate(t),
    limit = { memoryBytes: 200 * MiB },
    other = await add("hold", file, limit);
  await firstLine(other);
  for (const inChild of [false, true]) {
    const job = await add(
        "allocate",
        { mib: 250, ms: 60_000, inChild },
        { ...limit, maxAttempts: 2, backoffFirstMs: 1 },
      ),
      { error, attempt } = await job.ended();
    assert.match(
      error,
      /^the job used \d+ MiB, more than its declared memory of 200 MiB, so its process was killed$/,
    );
    assert.equal(attempt, 2);
  }
  await run("allocate", { mib: 250, ms: 300 }); // it declares no memory
  open();
  await other.wait();
});

test("what earlier jobs left in a process does not count, and a process that is too large is replaced", async (t) => {
  const { run } = await startWorker(t, connect(t), { enforceMemory: true }),
    allocate = () => run<number>("allocate", { mib: 150, ms: 500 }, { memoryBytes: 280 * MiB }),
    pid = await allocate();
  assert.equal(await allocate(), pid);
  assert.notEqual(await allocate(), pid);
  assert(!isAlive(pid));
});

test("a file that cannot be loaded stops the worker", async (t) => {
  const worker = new Worker(connect(t), { lanes: "broken:1" }).handleIn("missing.mjs", ["a"], {
    processes: true,
  });
  await assert.rejects(worker.run({ signal: t.signal }), /cannot load .*missing\.mjs: Cannot find module/);
});

test("the codec and the worker's middleware apply to a process", async (t) => {
  const flip = (data: Uint8Array) => data.map((byte) => ~byte),
    client = connect(t, { codec: { encode: flip, decode: flip } }),
    kinds: string[] = [];
  const worker = new Worker(client, {
    lanes: "codec:1",
    exitWhenIdleMs: 0,
    middleware: [{ aroundHandler: (run, next) => (kinds.push(run.kind), next()) }],
  });
  const job = await client.enqueue("echo", { name: "Ana" }, { queue: "codec" });
  worker.handleIn(new URL("./handlers.js", import.meta.url), ["echo"], { processes: true });
  await worker.run({ signal: t.signal });
  assert.deepEqual([await job.wait(), kinds], [{ name: "Ana" }, ["echo"]]);
});

for (const [i, [name, program]] of Object.entries(programs).entries()) {
  test(`steps, children and signals: ${name}`, async (t) => {
    t.after(() => worker.stop()); // before the client closes
    const world = new World(t, connect(t), `resume${i}`),
      worker = new Worker(connect(t), { lanes: `${world.queue}:1` });
    worker.handleIn(new URL("./resume-handlers.js", import.meta.url), Object.keys(handlers), {
      processes: true,
    });
    await world.client.limits.set("one", { maxRunning: 1 });
    void worker.run({ signal: t.signal });
    await program(world);
  });
}
