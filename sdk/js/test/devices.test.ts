import assert from "node:assert/strict";
import { test } from "node:test";
import { gpuNames } from "../src/worker/devices.js";
import { Worker, type WorkerOptions } from "../src/worker/index.js";
import type { Seen } from "./process-handlers.js";
import { firstLine, gate, isAlive, startWorker, until } from "./process-setup.js";
import { useCluster } from "./setup.js";

const connect = useCluster(),
  gpus = (gpu: number) => ({ needs: { gpu } });

for (const way of ["handle", "threads"] as const) {
  test(`${way}: each attempt has its own devices, and a quantity has none`, async (t) => {
    const resources = { gpu: 3, cpu_millis: 64_000 },
      { add, run } = await startWorker(t, connect(t), { way, slots: "2", resources }),
      [file, open] = gate(t),
      first = await add("hold", file, { needs: { gpu: 1, cpu_millis: 500 } });
    assert.deepEqual((await firstLine<Seen>(first)).devices, { gpu: [0] });
    assert.deepEqual((await run<Seen>("see", null, gpus(2))).devices, { gpu: [1, 2] });
    assert.deepEqual((await run<Seen>("see")).devices, {});
    open();
    assert.deepEqual((await run<Seen>("see", null, gpus(3))).devices, { gpu: [0, 1, 2] });
  });
}

test("a job is released while a stopped attempt has its devices, which costs no attempt", async (t) => {
  const { add, log } = await startWorker(t, connect(t), { way: "handle", slots: "2", resources: { gpu: 1 } }),
    [file, open] = gate(t),
    stopped = await add("hold", file, { ...gpus(1), maxRunMs: 1000 });
  assert.equal((await stopped.ended()).state, "timed_out");
  const next = await add<Seen>("see", null, { ...gpus(1), maxRunMs: 5000 });
  await until(() => log().includes("a stopped attempt still uses the devices that this job needs"));
  open();
  assert.deepEqual((await next.wait()).devices, { gpu: [0] });
  assert((await next.get()).attempt > 1);
});

test("isolateGpus: a process keeps its GPUs for the next job, and ends before another gets them", async (t) => {
  const env = { CUDA_VISIBLE_DEVICES: "5, GPU-b,7" },
    { run } = await startWorker(t, connect(t), { resources: { gpu: 2 }, isolateGpus: true, env });
  assert.equal((await run<Seen>("see")).visible, "-1");
  const one = await run<Seen>("see", null, gpus(1));
  assert.deepEqual([one.visible, one.devices], ["5", { gpu: [0] }]);
  assert.deepEqual(await run("see", null, gpus(1)), one);
  assert.equal((await run<Seen>("see", null, gpus(2))).visible, "5,GPU-b");
  assert(!isAlive(one.pid));

  if (process.platform !== "linux") return;
  const [crashing, detached] = await run<[number, number]>("detach", null, gpus(2));
  process.kill(crashing, "SIGKILL");
  await run("see", null, gpus(1));
  assert(!isAlive(detached));
});

test("a worker warns once of a job's memory, unless it has a budget or the lane a cap", async (t) => {
  for (const [options, expected] of [
    [{ lanes: "memory:1" }, 1],
    [{ lanes: "memory:1", memoryBytes: 2 ** 30 }, 0],
    [{ lanes: "memory:1@1GiB" }, 0],
  ] as const) {
    const lines: string[] = [],
      client = connect(t, { logger: { debug() {}, info() {}, warn: (line) => lines.push(line) } });
    for (const kind of ["a", "b"]) await client.enqueue(kind, null, { queue: "memory", memoryBytes: 1000 });
    await new Worker(client, { ...options, exitWhenIdleMs: 0 })
      .handleRest(() => {})
      .run({ signal: t.signal });
    assert.equal(lines.filter((line) => /no memory budget.*memoryBytes/.test(line)).length, expected);
  }
});

test("options that cannot take effect are rejected with a remedy", async (t) => {
  const worker = (o: Partial<WorkerOptions>) => new Worker(connect(t), { lanes: "a:1", ...o });
  for (const resources of [undefined, { gpu: 1025 }])
    assert.throws(() => worker({ isolateGpus: true, resources }), /declare 1 to 1024 GPUs/);
  for (const visible of ["", "0", "0,0", "0,-1,2", "0,,2"])
    assert.throws(() => gpuNames(2, visible), /lists only [01];/);
  assert.throws(() => worker({ enforceMemory: "yes" as never }), /expected true or false/);
  assert.throws(() => worker({}).handle("a", () => {}, { processes: true } as never), /only for handleIn/);
  for (const o of [{ enforceMemory: true }, { isolateGpus: true, resources: { gpu: 1 } }]) {
    const mixed = worker(o).handleIn("a.mjs", ["a"], { processes: true }).handleIn("a.mjs", ["b"]);
    await assert.rejects(mixed.run(), /handler for "b" does not run in a process; .*processes: true/);
  }
});
