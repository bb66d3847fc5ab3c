import { existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { isMainThread } from "node:worker_threads";
import type { DurableRun } from "../src/worker/index.js";

class Own extends Error {
  override name = "Own";
}

/** until blocks a handler thread, whose steps must be reported anyway. */
async function until(file: string, { signal }: DurableRun): Promise<void> {
  while (!existsSync(file) && !signal.aborted)
    if (isMainThread) await setTimeout(10);
    else Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
}

export default {
  hang: async ({ log }: { log: string }, run: DurableRun) => {
    await run.step("quick", () => 1);
    await run.step("outer", () => run.step("inner", () => until(log + ".go", run)));
    await until(log + ".end", run);
  },

  review: async ({ log }: { log: string }, run: DurableRun) => {
    const first = await run.step("first", () => existsSync(log));
    const isGood = await run.step("answer", () => (run.setCost(7), existsSync(log)));
    await run.step("check", () => {
      if (!isGood) throw new Error("a bad answer");
    });
    return [first, await run.waitForSignal("approved", { timeoutMs: 600_000 })];
  },

  traced: async (_: unknown, run: DurableRun) => {
    const value = await run.step("outer", () => run.step("inner", () => 1)),
      own = new Own(),
      caught = await run.step("bad", () => Promise.reject(own)).catch((error: unknown) => error);
    const isSame = await run.load("is same", caught === own);
    await run.save("is same", isSame);
    await run.step("wait", () => run.waitForSignal("go", { timeoutMs: 600_000 }));
    return [value, isSame];
  },
};
