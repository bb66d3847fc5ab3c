// The handlers of replay.test.ts. They run with handle, with handleIn and in the fake cluster.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { FairlaneError } from "../src/index.js";
import { SignalTimeout, Snooze, type DurableRun } from "../src/worker/index.js";
import { isSet, pay, type Args } from "./resume-handlers.js";

const day = { timeoutMs: 86_400_000 };

class Overloaded extends Error {
  readonly status = 529;
}

/** count logs a call, and returns how often it has been made. */
function count(args: Args, call: string): number {
  pay(args, call, null);
  return readFileSync(args.log, "utf8")
    .split("\n")
    .filter((line) => line === call).length;
}

/** flaky returns a function that fails in its first calls. */
const flaky = (args: Args, call: string, failures: number) => (): string => {
  if (count(args, call) <= failures) throw new Overloaded(call);
  return call;
};

function overloaded(error: unknown): undefined {
  if (!(error instanceof Overloaded && error.status === 529)) throw error;
}

export function gate(): { open: () => void; opened: Promise<void> } {
  let open!: () => void;
  const opened = new Promise<void>((resolve) => (open = resolve));
  return { open, opened };
}

const handlers: Record<string, (args: Args, run: DurableRun) => unknown> = {
  async refund(args, run) {
    const amount =
      (await run.step("first", flaky(args, "900", 1)).catch(overloaded)) ??
      (await run.step("second", () => "20"));
    await run.waitForSignal("go", day).catch(() => {});
    await run.step("approved", () => true);
    if (args.mode === "once" || args.mode === "always")
      flaky(args, "outside", args.mode === "once" ? 1 : 2)();
    return await run.step("refund", flaky(args, `refund ${amount}`, args.mode === "inside" ? 2 : 0));
  },

  async retryLoop(args, run) {
    let tries = 1;
    while (!(await run.step("call", flaky(args, "call", 2)).catch(overloaded))) tries++;
    await run.sleep("pause", 1);
    return tries;
  },

  async poll(args, run) {
    for (let i = await run.load("i", 0); ; i++) {
      if (await run.step("ready", flaky(args, "ready", 3)).catch(overloaded)) return "ready";
      if (args.mode === "snooze") throw new Snooze(1);
      if (args.mode === "cursor") await run.save("i", i + 1);
      await run.sleep(`pause ${i}`, 1);
    }
  },

  async collect(args, run) {
    const errors: unknown[] = [];
    for (const [i, name] of ["a", "b", "c"].entries())
      await run.step(name, flaky(args, name, 1 - (i % 2))).catch((error) => errors.push(error));
    if (args.mode === "wait") await run.waitForSignal("go", day);
    if (errors.length) throw new AggregateError(errors);
    return "done";
  },

  async race(args, run) {
    const decided = gate();
    const slow = (async () => {
      if (args.mode === "branch") await run.step("before", () => setTimeout(300));
      return await run.step("slow", () => decided.opened.then(() => pay(args, "slow", "slow")));
    })();
    const fast = () => run.step("fast", () => "fast");
    const other = {
      step: fast,
      sleep: () => run.sleep("limit", 20),
      timer: () => setTimeout(50),
      branch: () => setTimeout(600),
    }[args.mode!]!();
    const winner = (await Promise.race([slow, other])) ?? (await fast());
    decided.open();
    await run.waitForSignal("go", day);
    return winner;
  },

  async review(args, run) {
    const verdict = await Promise.race(
      ["approve", "go"].map((name) => run.waitForSignal(name, day).then(() => name)),
    );
    if (args.mode === "slow") await setTimeout(1200);
    else await run.waitForSignal("more", day);
    return await run.step("record", () => pay(args, "record", verdict));
  },

  /** late works outside a step until the job has been suspended. */
  async late(args, run) {
    const approval = run.waitForSignal("approve", day).then(() => "approve"),
      branch = async () => {
        await setTimeout(200);
        if (args.mode === "step") await run.step("ask", () => pay(args, "ask", null));
        return await run.waitForSignal("go", day).then(() => "go");
      };
    if (args.mode !== "listener") return await Promise.race([approval, branch()]);
    approval.catch(() => {});
    return await setTimeout(200, "done");
  },

  /** stalled continues from a timer that is already due when its wait throws. */
  async stalled(_, run) {
    if (run.attempt > 1) return "done";
    await run.waitForSignal("never", day).catch(() => {
      const timer = setTimeout(1);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      return timer;
    });
    return "suspended";
  },

  async ignoresSuspension(_, run) {
    await run.waitForSignal("go", day).catch(() => setTimeout(20));
    return "done";
  },

  timeouts: (_, run) =>
    Promise.race([
      run.waitForSignal("a", day),
      run.step("b", () => run.waitForSignal("b", { timeoutMs: 30 })),
    ]).catch(async (error: unknown) => {
      assert(error instanceof SignalTimeout && error instanceof FairlaneError);
      await run.waitForSignal("go", { timeoutMs: 3_600_000 });
      return error.signal;
    }),

  async branches(args, run) {
    const steps = async () => {
      for (let i = 0; i < 8; i++) await run.step(`${i}`, () => setTimeout(15, pay(args, `${i}`, i)));
    };
    await Promise.all([run.waitForSignal("go", day), steps()]);
    return run.attempt;
  },

  async reordered(args, run) {
    const step = (name: string) => run.step(name, () => pay(args, name, name));
    if (run.attempt > 1) return (await step("c")) + (await step("a"));
    await Promise.all(["a", "b", "c"].map(step));
    return await run.waitForSignal("go", day);
  },

  async words(args, run) {
    const { mode } = args,
      words = ["one ", "two ", "two ", "three "],
      start = await run.load("next", 0);
    if (mode === "prelude") await run.write(words.slice(0, start).join(""));
    for (let i = start; i < words.length; i++) {
      let ran = false;
      await run.step(`${i}`, () => ((ran = true), run.write(words[i]!)));
      if (mode === "echo" || (mode === "rewrite" && !ran))
        for (const letter of words[i]!) await run.write(letter);
      if (mode === "cursor" || mode === "prelude") await run.save("next", i + 1);
      await run.sleep(`pause ${i}`, 1);
    }
  },

  async progress(args, run) {
    for (let i = 0; i < 3; i++) await run.step(`${i}`, flaky(args, `${i}`, 3));
    return [run.lastAttempt, run.willRetry(new Error())];
  },

  async sleeps(_, run) {
    await run.sleep("none", -1);
    await run.sleep("a", 1);
    await run.sleep("a", 1);
  },

  async deploy(args, run) {
    await run.step("first", async () => {
      pay(args, "first", null);
      while (!isSet(args, "stopping")) await setTimeout(5);
      await run.step("inner", () => run.write(pay(args, "inner", "text")));
    });
    return await run.step("second", () => pay(args, "second", "second")).catch(() => "fallback");
  },
};
export default handlers;
