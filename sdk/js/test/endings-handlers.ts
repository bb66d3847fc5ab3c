// The handlers of endings.test.ts. Each job has a directory, where its work leaves traces.
import { AsyncLocalStorage } from "node:async_hooks";
import { spawn } from "node:child_process";
import { pbkdf2 } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { threadId, Worker as Thread } from "node:worker_threads";
import { FairlaneError, reasonOf } from "../src/index.js";
import { Discard, TimedOut, type Run } from "../src/worker/index.js";

export const request = new AsyncLocalStorage<string>();

const ticker = (file: string): string =>
  `setInterval(() => require("node:fs").appendFileSync(${JSON.stringify(file)}, "."), 2); setTimeout(process.exit, 120_000)`;

/** works are ways to keep appending to a file. */
export const works = {
  timer: (file: string) => setInterval(() => appendFileSync(file, "."), 2),
  promises: async (file: string) => {
    for (;;) {
      await promisify(pbkdf2)("a", "b", 5000, 8, "sha1");
      appendFileSync(file, ".");
    }
  },
  thread: (file: string) => new Thread(ticker(file), { eval: true }),
  child: (file: string) => spawn(process.execPath, ["-e", ticker(file)], { stdio: "ignore" }).unref(),
  stubbornChild: (file: string) =>
    spawn(process.execPath, ["-e", `process.on("SIGTERM", () => {}); ${ticker(file)}`]),
};

export interface Leave {
  file: string;
  work: keyof typeof works;
  then: "wait" | "spin" | "exit";
}

const stopped = (run: Run): Promise<unknown> =>
  run.signal.aborted ? Promise.resolve() : once(run.signal, "abort");

export default {
  thread: () => threadId,
  async leave({ file, work, then }: Leave, run: Run) {
    void works[work](file);
    while (then === "spin");
    if (then === "exit") process.exit(3);
    await stopped(run);
    return "returned";
  },
  async reason(dir: string, run: Run) {
    await stopped(run);
    const why: unknown = run.signal.reason;
    const seen = [why instanceof TimedOut, why instanceof FairlaneError, reasonOf(why)];
    writeFileSync(join(dir, `reason${run.attempt}`), JSON.stringify(seen));
    throw why;
  },
  async tidy(file: string, run: Run) {
    writeFileSync(file, "");
    await sleep(600_000, undefined, { signal: run.signal });
  },
  compute(file: string, { signal }: Run) {
    try {
      writeFileSync(file, "");
      for (;;) signal.throwIfAborted();
    } finally {
      writeFileSync(file, "cleaned up");
    }
  },
  async enter(file: string | null, run: Run) {
    const found = request.getStore() ?? null;
    request.enterWith(run.id);
    run.signal.addEventListener("abort", () => request.enterWith("a listener"));
    if (file) {
      writeFileSync(file, "");
      await stopped(run);
    }
    return found;
  },
  fail(discard: boolean) {
    throw discard ? new Discard("no use") : new RangeError("no luck");
  },
  numbers: () => ({
    vector: new Float32Array([0.5, 2]),
    ids: new BigInt64Array([2n ** 60n]),
    count: 2n ** 60n,
  }),
};
