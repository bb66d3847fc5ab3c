// Handlers for outage.test.ts, which runs each on the main thread and in a handler thread.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import { orAbort } from "../src/time.js";
import type { DurableRun } from "../src/worker/index.js";

type Work = (run: DurableRun, url: string) => Promise<unknown>;

/** outage makes the test stop the handler, and resolves after that without observing it. */
const outage = (run: DurableRun): Promise<unknown> => run.results().next();

/** across starts work that only the stop ends, and swallows its error. */
const across =
  (start: (signal: AbortSignal, url: string) => Promise<unknown>): Work =>
  (run, url) =>
    Promise.allSettled([start(run.signal, url), outage(run)]);

/** after uses a signal that the handler took before the stop. */
const after =
  (use: (signal: AbortSignal, url: string) => unknown): Work =>
  async (run, url) => {
    const { signal } = run;
    await outage(run);
    await Promise.allSettled([Promise.resolve().then(() => use(signal, url))]);
  };

export const observing: Record<string, Work> = {
  "reads aborted": after((signal) => signal.aborted),
  "reads reason": after((signal) => signal.reason),
  "calls throwIfAborted": after((signal) => signal.throwIfAborted()),
  "calls the prototype's getter": after((signal) => Reflect.get(AbortSignal.prototype, "aborted", signal)),
  "fetches later": after((signal, url) => fetch(url, { signal })),
  "derives a signal later": after((signal) => AbortSignal.any([signal]).aborted),
  "takes the signal later": (run) => outage(run).then(() => run.signal.aborted),
  writes: (run) => outage(run).then(() => run.write("late").catch(() => {})),
  "starts a step": (run) => outage(run).then(() => run.step("next", () => 1).catch(() => {})),
  listens: across((signal) => once(signal, "abort")),
  "sets onabort": across((signal) => new Promise((resolve) => (signal.onabort = resolve))),
  fetches: across((signal, url) => fetch(url, { signal })),
  sleeps: across((signal) => setTimeout(1e8, null, { signal })),
  spawns: across((signal) => once(spawn("sleep", ["600"], { signal }), "exit")),
  "listens to a derived signal": across((signal) => once(AbortSignal.any([signal]), "abort")),
  "reads a derived signal": async (run) => {
    const derived = AbortSignal.any([AbortSignal.any([run.signal])]);
    await outage(run).catch(() => {});
    return derived.aborted;
  },
};

export const unaware: Record<string, Work> = {
  "ignores the signal": outage,
  "reports progress": (run) => outage(run).then(() => run.progress(1)),
  "destructures the run": after(() => {}),
  "copies the run later": (run) => outage(run).then(() => ({ ...run })),
  "has stopped using the signal": async (run) => {
    run.signal.throwIfAborted();
    await setTimeout(1, null, { signal: run.signal });
    await orAbort(Promise.resolve(), run.signal);
    await outage(run);
  },
};

const works = { ...observing, ...unaware };

export default {
  async job({ work, url }, run) {
    await works[work]!(run, url);
  },
  async writesFirst(_, run) {
    await Promise.all([run.write("one "), run.write("two")]);
  },
  async streams(_, run) {
    await run.write("before");
    await outage(run);
    await run.write("after");
    throw new Error("the write did not reject");
  },
  async step({ work, url }, run) {
    await run.step("work", async () => void (await works[work]!(run, url))).catch(() => {});
    await run.save("cursor", 1).catch(() => {});
  },
  async failingStep(_, run) {
    await run
      .step("work", () => outage(run).then(() => Promise.reject(new Error("offline"))))
      .catch(() => {});
  },
  async saves(_, run) {
    await run.step("held", () => 1);
  },
  async abandonsSave(_, run) {
    await Promise.race([run.step("held", () => 1), once(run.signal, "abort")]);
  },
  async waitsForNextStop(_, run) {
    await outage(run);
    run.progress(1);
    for (; ; await setTimeout(1)) await outage(run);
  },
} satisfies Record<string, (args: { work: string; url: string }, run: DurableRun) => Promise<void>>;
