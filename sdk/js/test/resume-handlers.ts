// The handlers of resume-programs.ts. They run with handle, with handleIn and in the fake cluster.
import assert from "node:assert/strict";
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { reasonOf, task } from "../src/index.js";
import { ChildFailed, SignalTimeout, Suspended, type ResumableRun } from "../src/worker/index.js";

/** `log` is a file that gets a line for each paid call. A file beside it is a switch that the test sets. */
export interface Args {
  log: string;
  mode?: string;
}

export const pay = <T>({ log }: Args, call: string, value: T): T => {
  appendFileSync(log, call + "\n");
  return value;
};
export const isSet = ({ log }: Args, name: string): boolean => existsSync(`${log}.${name}`);

export const draw = task<Args & { text: string }, string>("draw", { maxAttempts: 1 });
const raw = task<null, Uint8Array>("raw", { result: "bytes" });
const day = { timeoutMs: 86_400_000 };
const utf8 = (text: string) => new TextEncoder().encode(text);

/** here are the options that let a child run on its parent's worker, under its limits. */
const here = ({ queue, limitedBy }: ResumableRun) => ({ queue, limitedBy: [...limitedBy] });

const mistakes: Record<string, (run: ResumableRun, paid: () => number) => Promise<unknown>> = {
  stepTwice: async (run, paid) => [await run.step("a", paid), await run.step("a", paid)],
  longName: (run, paid) => run.step("ä".repeat(65), paid),
  notAFunction: (run) => run.step("a", Promise.resolve(1) as never),
  notJSON: (run) => run.step("a", () => new Map()),
  tooLarge: (run) => run.step("a", () => "x".repeat(256 << 10)),
  tooMuch: async (run) => {
    for (let i = 0; i < 11; i++) await run.save(`c${i}`, "x".repeat(200 << 10));
  },
  childTwice: async (run) => [await run.enqueue("a", "idle"), await run.enqueue("a", "idle")],
  otherKind: async (run) => {
    await run.enqueue("a", run.attempt === 1 ? "idle" : "other");
    throw new Error("again");
  },
  notAwaited: (run) => run.enqueue("forgotten", "idle"),
  forbidden: (run) => run.enqueue("a", "idle", null, { unique: "k" } as object),
  forbiddenDefault: (run) => run.enqueue("a", task<null>("idle", { idempotencyKey: "k" }), null),
  otherUser: (run) => run.enqueue("a", "idle", null, { user: "bob" } as object),
  noTimeout: (run) => run.waitForSignal("s", {} as never),
  notAChild: (run) => run.waitFor([run.id as never]),
};

export default {
  draw(args: Args & { text: string }) {
    pay(args, `draw ${args.text}`, null);
    if (args.text === "bad" && !isSet(args, "fixed")) throw new Error("no ink");
    return args.text.toUpperCase();
  },

  raw: () => utf8("42"),

  async hold(args: Args, run: ResumableRun) {
    pay(args, "hold", null);
    while (!run.signal.aborted) await setTimeout(5);
  },

  async book(args: Args, run: ResumableRun) {
    run.setCost(run.attempt);
    const outline = await run.step("outline", () => pay(args, "outline", ["a", "b"]));
    const pages = await run.enqueueMany(
      outline.map((text, i) => ({
        name: `page:${i}`,
        task: draw,
        args: { ...args, text },
        options: here(run),
      })),
    );
    const cover = await run.enqueue("cover", raw, null, { ...here(run), after: pages });
    const [bytes, ...pictures] = await run.waitFor([cover, ...pages.toReversed()]);
    const approved = await run.waitForSignal<{ by: string }>("approved", day);
    assert.deepEqual(await run.waitForSignal("approved", day), approved);
    assert.deepEqual(await run.waitFor([]), []);
    return await run.step("bind", () => pay(args, "bind", [[...bytes], pictures.join(""), approved.by]));
  },

  async values(args: Args, run: ResumableRun) {
    const all = {
      date: new Date(0),
      none: undefined,
      nil: null,
      big: 2n ** 60n,
      empty: utf8(""),
      json: utf8("1"),
    };
    const got: Record<string, unknown> = {};
    for (const [name, value] of Object.entries(all))
      got[name] = await run.step(name, () => pay(args, name, value));
    assert.deepEqual(got, { ...all, date: "1970-01-01T00:00:00.000Z" });
    const own = new RangeError("forgotten");
    await assert.rejects(
      run.step("flaky", () => Promise.reject(own)),
      (error) => error === own,
    );
    await run.save("count", (await run.load("count", 0)) + 1);
    if (run.attempt === 1) throw new Error("again");
    await Promise.all([run.save("last", "x".repeat(100_000)), run.save("last", "short")]);
    return [await run.step("flaky", () => "ok"), await run.load("count"), await run.load("last")];
  },

  async timeouts(_: Args, run: ResumableRun) {
    const empty = await run.waitForSignal("empty", day);
    const late = await run.waitForSignal("late", { timeoutMs: 1 }).catch((error: unknown) => {
      if (error instanceof SignalTimeout) return `${error.signal} timed out`;
      throw error;
    });
    await run.waitForSignal("more", day);
    return [empty, late];
  },

  impatient: (_: Args, run: ResumableRun) => run.waitForSignal("never", { timeoutMs: 1 }),

  /** swallow waits beside a running step, catches its suspension, and then returns or throws. */
  async swallow(args: Args, run: ResumableRun) {
    const slow = run.step("slow", () => setTimeout(50).then(() => pay(args, "slow", 1)));
    const inner = () =>
      run.waitForSignal("go", day).catch((error: unknown) => {
        assert(error instanceof Suspended && run.willRetry(error));
        return "fallback";
      });
    const value = await run.step("wrapped", inner).catch(() => undefined);
    if (value !== undefined) return [await slow, value];
    const later = await Promise.allSettled([
      run.step("later", () => pay(args, "later", 1)),
      run.enqueue("later", "idle"),
      run.waitForSignal("other", day),
    ]);
    pay(args, later.map((one) => one.status === "rejected" && reasonOf(one.reason)).join(), null);
    if (args.mode === "throw") throw new Error("wrapped");
    return "swallowed";
  },

  async concurrent(args: Args, run: ResumableRun) {
    return await Promise.all([
      run.step("slow", () => setTimeout(50).then(() => pay(args, "slow", 1))),
      run.step("fails", () => (run.attempt === 1 ? Promise.reject(new Error("again")) : 2)),
    ]);
  },

  /** deployed is other code in its second attempt. */
  async deployed(args: Args, run: ResumableRun) {
    const values = [];
    for (const name of run.attempt === 1 ? ["a", "b", "c"] : ["new", "c", "a"])
      values.push(await run.step(name, () => pay(args, name, `${name}${run.attempt}`)));
    if (run.attempt > 1) return values;
    await run.enqueue("forgotten", "idle");
    throw new Error("deploy");
  },

  unsaved: (args: Args, run: ResumableRun) =>
    run.step("pay", () => Promise.reject(pay(args, run.stepKey("pay"), new Error("no response")))),

  async parent(args: Args, run: ResumableRun) {
    const key = await run.step("key", () => pay(args, "key", run.stepKey("key")));
    assert.equal(key, run.stepKey("key"));
    const good = await run.enqueue("good", draw, { ...args, text: "good" }, here(run)),
      bad = await run.enqueue("bad", draw, { ...args, text: "bad" }, here(run));
    if (args.mode === "ended")
      return (await run.waitFor([bad, good], { when: "ended" })).map(
        ({ state, result }) => `${state} ${result}`,
      );
    try {
      return [key, ...(await run.waitFor([good, bad]))];
    } catch (error) {
      if (!(error instanceof ChildFailed)) throw error;
      assert.deepEqual([error.child, error.state], ["bad", "failed"]);
      throw new Error("the book is incomplete", { cause: error });
    }
  },

  async nested(args: Args, run: ResumableRun): Promise<unknown> {
    const depth = Number(args.mode);
    return await run.waitFor([
      await run.enqueue("next", depth ? "nested" : "idle", { ...args, mode: String(depth - 1) }, here(run)),
    ]);
  },

  /** stopped is told to stop during its first step. */
  async stopped(args: Args, run: ResumableRun) {
    await run.step("first", async () => {
      run.setCost(5);
      pay(args, "first", null);
      while (!run.signal.aborted) await setTimeout(5);
    });
    run.setCost(7);
    try {
      await run.step("second", () => pay(args, "second", null));
    } catch (error) {
      pay(args, `${reasonOf(error)} ${error === run.signal.reason}`, null);
      throw error;
    }
  },

  async fanOut(args: Args, run: ResumableRun) {
    const children = [];
    for (let i = 0; i < 5; i++)
      children.push(await run.enqueue(`${i}`, draw, { ...args, text: `${i}` }, here(run)));
    return (await run.waitFor(children)).join("");
  },

  async crash(args: Args, run: ResumableRun) {
    await run.step("before", () => pay(args, "before", null));
    if (run.attempt === 1) process.kill(process.pid, args.mode);
    await run.step("after", () => pay(args, "after", null));
  },

  mistake: (args: Args, run: ResumableRun) => mistakes[args.mode!]!(run, () => pay(args, "paid", 1)),
};
