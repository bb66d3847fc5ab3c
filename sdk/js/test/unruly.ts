// The handler of threads.test.ts, which misbehaves as its arguments say.
import { AsyncResource } from "node:async_hooks";
import { setImmediate as turn, setTimeout as sleep } from "node:timers/promises";
import { parentPort } from "node:worker_threads";
import type { Run } from "../src/worker/index.js";

export type Act =
  "return" | "post" | "reject" | "throw" | "lateReject" | "lateWrite" | "lateExit" | "exit" | "wait" | "spin";

/** left is what earlier jobs of this thread do during the next one. */
const left: (() => void)[] = [];

export default {
  async unruly({ n, act }: { n: number; act: Act }, run: Run) {
    for (const late of left.splice(0)) setImmediate(late);
    const leave = (f: () => unknown) => left.push(AsyncResource.bind(() => void Promise.resolve().then(f)));
    const forged = new TextEncoder().encode(JSON.stringify({ n: -1 }));
    await turn();
    if (act === "post") {
      parentPort!.postMessage({ t: "returned", result: forged });
      parentPort!.postMessage({ t: "done", outcome: { result: forged } });
    } else if (act === "reject") void Promise.reject(new Error(`stray ${n}`));
    else if (act === "lateReject") leave(() => Promise.reject(new Error(`stray ${n}`)));
    else if (act === "lateWrite") leave(() => run.write("foreign"));
    else if (act === "lateExit") leave(() => process.exit(4));
    else if (act === "throw") throw new Error(`thrown ${n}`);
    else if (act === "exit") process.exit(3);
    else if (act === "wait" || act === "spin") {
      await run.write("waiting\n");
      while (act === "spin");
      await sleep(600_000, undefined, { signal: run.signal });
    }
    await run.write(String(n));
    await turn();
    return { n };
  },
};
