// The handlers of handlers.test.ts, which run both on the main thread and in handler threads.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { isMainThread, parentPort } from "node:worker_threads";
import { z } from "zod";
import { task } from "../src/index.js";
import { currentRun, Discard, RetryAfter, Snooze, type Run } from "../src/worker/index.js";

const sized = z.object({
  width: z.number().default(640),
  at: z.iso.datetime().transform((t) => new Date(t)),
});
export const tasks = [
  task("schema", { args: sized }),
  task<number[], Uint8Array>("raw", { result: "bytes" }),
];

/** pending is what a finished job has left behind for the next one to set off. */
let pending: (() => void) | undefined;
const later = () => new Promise<void>((resolve) => (pending = resolve));

class Receipt {
  readonly #id = 1;
  get id() {
    return this.#id;
  }
}

export default {
  echo: (args: unknown) => args,
  schema: ({ width, at }: z.output<typeof sized>) => [width, at.getUTCFullYear()],
  raw: (bytes: number[]) => Buffer.from(bytes),
  ambiguous: () => Buffer.from("123"),
  lossy: () => ({ seen: new Set([1]) }),
  voids: () => Promise.all([sleep(1), sleep(1)]),
  settled: () => Promise.allSettled([sleep(1), ...[1, 2].map(() => Promise.reject(new Error("gone")))]),
  response: () => fetch("data:text/plain,ok"),
  error: () => Object.assign(new Error("skipped"), { code: 7 }),
  instance: () => new Receipt(),
  attach: ({ file }: { file: Buffer }) => ({ copy: Buffer.from(file) }),
  percent: (values: number[], run: Run) => values.forEach((value) => run.progress(value)),
  huge: () => "x".repeat(1 << 20),
  context: async (_: unknown, run: Run) => {
    await sleep(1);
    return [currentRun() === run, run.user, run.labels, typeof run.fence, run.lane];
  },
  attempts: (_: unknown, run: Run) => {
    if (run.attempt === 1) throw new Snooze(1);
    if (!run.lastAttempt) throw new RetryAfter(1, new Error(`will retry: ${run.willRetry(new Error())}`));
    return [run.attempt, run.charged, run.willRetry(new Error()), run.willRetry(new Snooze(1))];
  },
  discard: () => {
    throw new Discard("never again");
  },
  aggregate: () => {
    const error = new AggregateError([new RangeError("first"), new Error("second")], "all", {
      cause: "the cause",
    });
    throw Object.assign(error, { name: "UpstreamError", status: 502, socket: new (class Socket {})() });
  },
  write: async (_: unknown, run: Run) => {
    const reused = new Uint8Array([97]);
    void run.write(reused);
    reused[0] = 98;
    for (const half of "😀".split("")) void run.write(half);
    return await run.write(7 as never).catch((error: Error) => error.message);
  },
  unawaited: (_: unknown, run: Run) => {
    void run.write("x".repeat(3 << 20));
    void run.write("end");
  },
  half: async (_: unknown, run: Run) => {
    for (const part of ["a\ud83d", "b\ud83d", new Uint8Array([99]), "\ud83d"]) await run.write(part);
  },
  cancelled: async (_: unknown, run: Run) => {
    run.signal.addEventListener("abort", () => {
      throw new Error("from a listener");
    });
    await run.write("running\n");
    await sleep(600_000, undefined, { signal: run.signal });
  },
  stray: async (_: unknown, run: Run) => {
    void Promise.reject(new Error("own rejection"));
    if (!isMainThread)
      for (const m of [null, "done", { t: "returned", result: [49] }]) parentPort!.postMessage(m);
    await sleep(20);
    await run.write("x".repeat(3 << 20)); // only the worker's response keeps a thread busy now
    return "stray";
  },
  leave: (what: "error" | "exit" | "write", run: Run) => {
    void later().then(async () => {
      if (what === "exit") process.exit(3);
      if (what === "write") await run.write("late");
      throw new Error("late error");
    });
  },
  next: async () => {
    pending!();
    await sleep(20);
    return "next";
  },
  exit: () => process.exit(3),
  stuck: (busy: boolean) =>
    new Promise(() => {
      if (!busy) return void Promise.reject(new Error("before resolve"));
      setInterval(() => {}, 1000);
      setImmediate(() => assert.fail("before resolve"));
    }),
  flood: async (_: unknown, run: Run) => {
    for (;;) await run.write(new Uint8Array(3 << 20));
  },
};
