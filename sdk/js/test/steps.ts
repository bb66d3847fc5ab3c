import { writeSync } from "node:fs";
import { FairlaneError } from "../src/index.js";
import { encode } from "../src/json.js";
import { Discard, RateLimited, RetryAfter, Snooze, type Run } from "../src/worker/index.js";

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
export async function steps(args: { do: [string, ...unknown[]][] }, run: Run): Promise<unknown> {
  const event = (name: string, why = "") =>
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
    });
  event("started");
  let why = "returned";
  try {
    for (const [word, ...rest] of args.do) {
      const ms = Number(rest[0]);
      if (word === "return") return rest[0];
      else if (word === "return_text") return "x".repeat(ms);
      else if (word === "hold") await Promise.race([hold(run.id).wait, pause(run.signal, 2 ** 31 - 1)]);
      else if (word === "sleep") await pause(run.signal, ms);
      else if (word === "until_stopped") await pause(run.signal, 2 ** 31 - 1);
      else if (word === "block") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
      else if (word === "write") await run.write(rest[0] as string);
      else if (word === "progress") run.progress(ms, rest[1] as string);
      else if (word === "fail") throw new Error(rest[0] as string);
      else if (word === "retry_after") throw new RetryAfter(ms);
      else if (word === "discard") throw new Discard(rest[0] as string);
      else if (word === "set_cost") run.setCost(ms);
      else if (word === "rate_limited") throw new RateLimited(rest[0] as string, Number(rest[1]));
      else if (word === "snooze") throw new Snooze(ms);
      else throw new Discard(`no step is called ${word}`);
    }
    return null;
  } catch (error) {
    why = error instanceof FairlaneError ? error.reason : (error as Error).name;
    if (run.signal.aborted) event("stopped", why);
    throw error;
  } finally {
    event("ended", why);
  }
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
