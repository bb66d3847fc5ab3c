import { clearTimeout, setTimeout } from "node:timers"; // not the global ones, which Jest's fake timers stop
import type { Client } from "../client.js";
import { strayMessage } from "../log.js";
import { readResults } from "../prerequisites.js";
import type { Json } from "../wire.js";
import { current } from "../worker/current.js";
import { execute, type Handling } from "../worker/execute.js";
import type { Outcome } from "../worker/messages.js";
import type { Backend } from "../worker/resume/claim.js";
import { Running } from "../worker/run.js";
import { FakeCheckpoints } from "./checkpoints.js";
import { isUnfinished, limitsOf, maxAttemptsOf, setStart, wire, type Entry } from "./entry.js";

// One attempt of a job in the fake cluster.

const maxTimerMs = 2 ** 31 - 1;

/**
 * attempt runs the handler, and returns its outcome or, once maxRunMs has passed in real time, undefined. The
 * handler is then told to stop and is left behind, as on a worker whose claim is lost.
 */
export async function attempt(
  entry: Entry,
  fence: string,
  handling: Handling,
  client: Client,
  call: Backend["call"],
): Promise<Outcome | undefined> {
  const running = begin(entry, fence, client, call),
    maxRunMs = Number(limitsOf(entry).maxRunMs ?? 0),
    began = performance.now();
  const executed = current.run(running, () => execute(running, handling, client));
  let timer: NodeJS.Timeout | undefined;
  const timeout = (resolve: (none?: undefined) => void) => {
    timer = setTimeout(resolve, Math.min(maxRunMs, maxTimerMs)).unref();
  };
  const done = await (maxRunMs ? Promise.race([executed, new Promise<undefined>(timeout)]) : executed);
  clearTimeout(timer);
  if (done && !(maxRunMs && performance.now() - began >= maxRunMs)) {
    running.end();
    return done.outcome;
  }
  current.run(running, () => running.stop("TIMED_OUT"));
  void executed.then(() => running.end());
  return undefined;
}

function begin(entry: Entry, fence: string, client: Client, call: Backend["call"]): Running {
  const { job, times, clock } = entry,
    startedMs = clock.now(entry);
  let written = 0;
  Object.assign(entry, { active: true, fence, output: [], progress: undefined });
  Object.assign(times, { startedMs, dueMs: undefined });
  entry.attempts.push({ number: ++job.attempt, worker: "fake", startedMs, outcome: "running" });
  const running: Running = new Running(fence, structuredClone(wire(entry)), {
    write: (data) => {
      entry.output.push(new Uint8Array(data));
      running.has((written += data.length));
    },
    results: (query) => readResults(client, job.id, query, running.signal()),
    isFake: true,
    backend: () => {
      const { payloads, middleware } = client,
        stop = (status: string) => running.stop(status === "LOST" ? "LOST_CLAIM" : "CANCELLED");
      return { session: "1", leaseMs: Infinity, payloads, middleware, call, stop };
    },
    stray: (error) => client.log("warn", strayMessage, { job: job.id }, error),
    progress: (fraction, message) => {
      if (running.stoppedAt === undefined) entry.progress = { fraction, message, atMs: clock.now(entry) };
    },
  });
  return (entry.running = running);
}

/** endAttempt records an outcome, which is undefined after a timeout. */
export function endAttempt(entry: Entry, outcome: Outcome | undefined): void {
  const { job, times } = entry,
    endedMs = entry.clock.now(entry);
  const record = (outcome: string, fields?: Json) =>
    Object.assign(entry.attempts.at(-1)!, { endedMs, outcome, ...fields });
  const isLast = () => ++entry.charged >= maxAttemptsOf(entry);
  entry.active = false;
  job.output = Buffer.concat(entry.output).toString();
  if (outcome && entry.running!.cost !== undefined) entry.attempts.at(-1)!["cost"] = entry.running!.cost;
  let delayMs = 0;
  if (!isUnfinished(entry)) record("cancelled");
  else if (!outcome) {
    record("timed_out");
    job.error = "the attempt exceeded max_run and timed out";
    entry.timedOut = isLast() || limitsOf(entry).onTimeout === "ON_TIMEOUT_FAIL";
    if (entry.timedOut) entry.end("FAILED", endedMs);
  } else if ("result" in outcome) {
    record("succeeded");
    entry.result = new Uint8Array(outcome.result);
    job.result = Buffer.from(entry.result).toString();
    if (entry.resume) entry.resume.checkpoints = new FakeCheckpoints();
    entry.end("SUCCEEDED", endedMs);
  } else if ("error" in outcome) {
    record("failed", { error: (job.error = outcome.error) });
    if (outcome.cause) entry.message["failedChild"] = outcome.cause;
    if (isLast() || outcome.discard) entry.end("FAILED", endedMs);
    delayMs = outcome.retryAfterMs ?? backoff(entry);
  } else {
    record("snoozeMs" in outcome ? "snoozed" : "suspend" in outcome ? "suspended" : "released");
    if ("snoozeMs" in outcome) delayMs = outcome.snoozeMs;
  }
  if (!isUnfinished(entry)) return;
  entry.fence = times.startedMs = undefined;
  setStart(entry, { delayMs }, endedMs);
}

function backoff(entry: Entry): number {
  const { backoffFirstMs = 1000, backoffFactorPercent = 200 } = limitsOf(entry);
  const { backoffMostMs = Math.max(Number(backoffFirstMs), 600_000) } = limitsOf(entry);
  const factor = (Number(backoffFactorPercent) / 100) ** Math.min(entry.charged - 1, 100);
  return Math.floor(Math.min(Number(backoffFirstMs) * factor, Number(backoffMostMs)));
}
