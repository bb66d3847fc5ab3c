import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { freePort } from "./cluster.js";
import type { Act } from "./device-locks.js";
import { firstLine, gate, startWorker } from "./process-setup.js";
import { useCluster } from "./setup.js";

const connect = useCluster(),
  seed = Number(process.env["SEED"] ?? 1),
  attempts = 2000;

test(`2,000 attempts with timeouts, cancels and kills: no two live processes share a GPU (SEED=${seed})`, async (t) => {
  let state = seed;
  const random = () => (state = (Math.imul(state, 1664525) + 1013904223) >>> 0) / 2 ** 32;
  const [trace] = gate(t),
    gpus = (await Promise.all([1, 2, 3].map(freePort))).join();
  const { add, worker, exited } = await startWorker(t, connect(t), {
    slots: "6",
    resources: { gpu: 3 },
    isolateGpus: true,
    stopMs: 300,
    file: "device-locks.js",
    flags: ["--import", new URL("./device-locks.js", import.meta.url).href],
    env: { CUDA_VISIBLE_DEVICES: gpus, ALL_GPUS: gpus, TRACE: trace },
  });
  // Per thousand jobs. Whatever replaces a process is rare, because a new one takes long to start.
  const odds = {
    "throw none": 50,
    "wait cancel": 15,
    "deaf cancel": 8,
    "wait timeout": 5,
    "deaf timeout": 8,
    "deaf kill": 12,
  };
  const urn = Object.entries(odds).flatMap(([plan, count]) => Array<string>(count).fill(plan));
  const draw = (n: number) => {
    const [act, end] = (urn[Math.floor(random() * 1000)] ?? "return none").split(" ") as [Act, string];
    return { act, end, gpu: random() < (Math.floor(n / 250) % 2 ? 0.97 : 0.03) ? 2 : 1 };
  };
  const lines = (word: string) => readFileSync(trace, "utf8").match(new RegExp(`^${word} .*`, "gm")) ?? [];
  // On a slow machine, a job can time out before its handler begins, so there are spare ones.
  const plans = Array.from({ length: attempts + 60 }, (_, n) => draw(n)).values(),
    ends: Record<string, number> = {};
  const produce = async () => {
    for (const { act, end, gpu } of plans) {
      const job = await add("act", act, { needs: { gpu }, maxRunMs: end === "timeout" ? 700 : undefined });
      if (end === "kill") process.kill(await firstLine<number>(job), "SIGKILL");
      if (end === "cancel") await firstLine(job).then(() => job.cancel());
      const { state, error } = await job.ended(),
        expected = { cancel: "cancelled", timeout: "timed_out", kill: "failed" }[end];
      assert.equal(state, expected ?? (act === "throw" ? "failed" : "succeeded"), `job ${job.id}: ${error}`);
      if (end === "kill") assert.match(error, /killed by SIGKILL/);
      ends[end] = (ends[end] ?? 0) + 1;
    }
  };
  await Promise.all(Array.from({ length: 12 }, produce));
  worker.kill();
  assert.deepEqual(await exited, [0, null]);

  t.diagnostic(
    `${lines("attempt").length} attempts in ${lines("process").length} processes: ${JSON.stringify(ends)}`,
  );
  assert.deepEqual([...lines("shared"), ...lines("wrong")], []);
  assert(lines("attempt").length >= attempts);
  assert(lines("process").length > ends["kill"]!);
});
