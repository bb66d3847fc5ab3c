import { writeSync } from "node:fs";
import { FairlaneError, reasonOf } from "../src/index.js";
import { encode } from "../src/json.js";
import {
  Discard,
  RateLimited,
  RetryAfter,
  Snooze,
  Suspended,
  type Child,
  type DurableRun,
} from "../src/worker/index.js";
import { made, type Options } from "./made.js";

type Step = [string, ...unknown[]];

/** tell writes a line at once, from any thread. */
export function tell(message: object): void {
  writeSync(1, encode(message, "message") + "\n");
}

/** holds of handlers, by job: each ends when the driver says so. */
const holds = new Map<string, { wait: Promise<void>; end: () => void }>();

function hold(job: string) {
  let end = () => {};
  const wait = new Promise<void>((resolve) => (end = resolve));
  const own = holds.get(job) ?? { wait, end };
  holds.set(job, own);
  return own;
}

/** goOn ends the hold of a job, also one that has not begun. */
export function goOn(job: string): void {
  hold(job).end();
}

/** steps does what the payload of a job says; see scenario.ts. */
export async function steps(args: { do: Step[] }, run: DurableRun): Promise<unknown> {
  const event = (name: string, why = "", more = {}) =>
    tell({
      event: name,
      job: run.id,
      attempt: run.attempt,
      fence: String(run.fence),
      queue: run.queue,
      fireMs: run.fireTime?.getTime() ?? 0,
      limitedBy: run.limitedBy,
      cost: run.cost,
      affinity: run.affinity,
      why,
      at: Date.now() / 1000,
      ...more,
    });
  const children = new Map<string, Child>(),
    named = (names: unknown) => (names as string[]).map((name) => children.get(name)!);
  const perform = async (list: Step[]): Promise<unknown> => {
    const values: unknown[] = [];
    for (const [word, ...rest] of list) {
      const ms = Number(rest[0]),
        name = rest[0] as string;
      if (word === "return") return rest[0];
      else if (word === "return_text") return "x".repeat(ms);
      else if (word === "hold") await Promise.race([hold(run.id).wait, pause(run.signal, 2 ** 31 - 1)]);
      else if (word === "busy") await hold(run.id).wait;
      else if (word === "notice_stop")
        await perform([["hold"]]).catch((error: unknown) => event("stopped", reasonOf(error)));
      else if (word === "sleep") await pause(run.signal, ms);
      else if (word === "until_stopped") await pause(run.signal, 2 ** 31 - 1);
      else if (word === "block") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
      else if (word === "write") await run.write(rest[0] as string);
      else if (word === "output_interval") run.setOutputInterval(ms);
      else if (word === "progress") run.progress(ms, rest[1] as string);
      else if (word === "fail") throw new Error(rest[0] as string);
      else if (word === "retry_after") throw new RetryAfter(ms);
      else if (word === "discard") throw new Discard(rest[0] as string);
      else if (word === "set_cost") run.setCost(ms);
      else if (word === "rate_limited") throw new RateLimited(rest[0] as string, Number(rest[1]));
      else if (word === "snooze") throw new Snooze(ms);
      else if (word === "fail_once") {
        if (run.attempt === 1) throw new Error(name);
      } else if (word === "return_all") return values;
      else if (word === "step") {
        const f = () => {
          event("step", "", { name });
          return perform(rest[1] as Step[]);
        };
        values.push(await run.step(name, f));
      } else if (word === "count") {
        const next = (await run.load(name, 0)) + 1;
        await run.save(name, next);
        values.push(next);
      } else if (word === "child") {
        const { do: list, ...given } = rest[1] as Options,
          json = list ? encode({ do: list }, "do") : given["json"],
          { task, args, options } = made({ kind: run.kind, queue: run.queue, ...given, json });
        children.set(name, await run.enqueue(name, task, args, options));
      } else if (word === "wait_for") values.push(await run.waitFor(named(rest[0])));
      else if (word === "wait_ended")
        values.push((await run.waitFor(named(rest[0]), { when: "ended" })).map(({ state }) => state));
      else if (word === "signal") values.push(await run.waitForSignal(name, { timeoutMs: Number(rest[1]) }));
      else if (word === "try") values.push(await perform(rest[0] as Step[]).then(() => "ok", caught));
      else throw new Discard(`no step is called ${word}`);
    }
    return null;
  };
  event("started");
  let why = "returned";
  try {
    return await perform(args.do);
  } catch (error) {
    why = error instanceof FairlaneError ? error.reason : (error as Error).name;
    if (error instanceof Suspended) why = "suspended";
    if (run.signal.aborted) event("stopped", why);
    throw error;
  } finally {
    event("ended", why);
  }
}

function caught(error: unknown): string {
  const reason = reasonOf(error);
  return reason === "SIGNAL_TIMEOUT" || reason === "CHILD_FAILED" ? reason : "error";
}

function pause(signal: AbortSignal, ms: number): Promise<void> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const timer = setTimeout(resolve, ms);
    signal.addEventListener("abort", () => {
      clearTimeout(timer);
      reject(signal.reason as Error);
    });
  });
}

/** Whatever the kind: for handleIn. */
export default new Proxy({}, { get: () => steps }) as Record<string, typeof steps>;
