import type { Client } from "../client.js";
import { reasonOf } from "../errors.js";
import { describeLoss, encode } from "../json.js";
import type { Warn } from "../log.js";
import { around, type Layer, type Middleware } from "../middleware.js";
import { maxPayloadBytes } from "../payloads.js";
import { checkArgs } from "../schema.js";
import type { Schema } from "../task.js";
import { resultOf } from "../types.js";
import { isBytes } from "../values.js";
import type { Outcome } from "./messages.js";
import type { DurableRun } from "./resume/types.js";
import type { Running } from "./run.js";
import { Discard, outcomeOf } from "./steer.js";

export type Handler = (args: unknown, run: DurableRun) => unknown;

/** Handling is a handler, with its task if it was registered with one. */
export type Handling = {
  releaseAfterMs?: number;
  /** processes is the pool of a handler that runs in child processes. */
  processes?: { warmGpus(): (readonly number[])[] };
  task?: { readonly kind: string; readonly args?: Schema<unknown>; readonly result?: "bytes" };
} & (
  | { handler: Handler }
  /** inThread returns the encoded result. It gets the arguments only if the task has a schema. */
  | { inThread: (running: Running, args: unknown) => Promise<Uint8Array> }
);

/** Executed is how an attempt ended. `error` is what was thrown, if anything. */
export interface Executed {
  outcome: Outcome;
  error?: unknown;
}

const empty = new Uint8Array();

/**
 * Runs one attempt inside the middleware: decodes and validates the arguments, calls the handler, and
 * encodes its result. It never throws.
 */
export async function execute(
  running: Running,
  handling: Handling,
  {
    middleware,
    payloads,
    warn,
  }: { middleware: readonly Middleware[]; payloads?: Client["payloads"]; warn?: Warn },
): Promise<Executed> {
  const { run } = running,
    { task } = handling;
  running.warnings = warn;
  running.middleware = middleware;
  running.releaseAfterMs = handling.releaseAfterMs;
  let result: Uint8Array = empty;
  let isComplete = false;
  const attempt = async (): Promise<void> => {
    if (payloads && running.job["data"]) running.job = await payloads.openJob(running.job);
    const checked = task?.args && (await checkArgs(task, running.args()).catch(discard));
    let returned: unknown;
    try {
      returned = await ("handler" in handling
        ? handling.handler(task?.args ? checked : running.args(), run)
        : handling.inThread(running, checked));
    } catch (error) {
      if (running.resumes) await running.settle({ error });
      throw error;
    }
    // Middleware is the application's code too, so with it the work is complete only when it returns.
    isComplete = !layers.length && !running.observedOutage;
    if (running.resumes) await running.settle();
    const bytes = "handler" in handling ? encoded(returned, task?.result, running) : (returned as Uint8Array);
    running.checkOutput();
    const seal = payloads && !payloads.keeps(bytes);
    const sealed = seal ? await payloads.sealResult(bytes).catch(discard) : bytes;
    result = payloads ? withinLimit(sealed) : sealed;
  };
  const layers: Layer[] = [];
  for (const one of middleware) if (one.aroundHandler) layers.push((next) => one.aroundHandler!(run, next));
  let executed: Executed;
  try {
    await (layers.length ? around(layers, attempt) : attempt());
    if (!isComplete) running.checkUnobserved();
    executed = { outcome: { result } };
  } catch (error) {
    // Middleware can fail in a step of its own, before the handler.
    if (running.resumes) await running.settle({ error }).catch(() => {});
    executed = { outcome: outcomeOf(error), error };
  }
  // Middleware can catch or replace the error of a suspension or a release too.
  if (running.state?.suspension) executed = { outcome: { suspend: running.state.suspension } };
  else if (running.state?.isReleased) executed = { outcome: outcomeOf(running.stopped) };
  if (!("result" in executed.outcome)) running.observeOutage();
  running.isDecided = true;
  if (running.incomplete && !running.runsAgain(executed.outcome))
    for (const cancel of running.incomplete.values()) await cancel();
  return executed;
}

/** Another attempt would meet the same invalid value. */
function discard(error: unknown): never {
  throw reasonOf(error) === "INVALID_ARGUMENT" ? new Discard((error as Error).message) : error;
}

function encoded(value: unknown, declared: "bytes" | undefined, running: Running): Uint8Array {
  const { kind } = running.run;
  if (isBytes(value)) {
    if (!declared && !isBytes(resultOf(value))) {
      running.warn(
        "bytes",
        `the handler of ${kind} returned bytes that are empty or valid JSON, so job.wait() decodes them. ` +
          'To get the bytes, give the task the option result: "bytes"',
      );
    }
    return new Uint8Array(value); // the handler can reuse its buffer before the result is sent
  }
  if (declared)
    throw new Discard('the task has result: "bytes", but its handler did not return a Uint8Array');
  if (value === undefined) return empty;
  try {
    return new TextEncoder().encode(
      encode(value, "result", (loss) => running.warn(...describeLoss(kind, loss))),
    );
  } catch (error) {
    throw new Discard(`the result cannot be sent: ${(error as Error).message}`);
  }
}

function withinLimit(result: Uint8Array): Uint8Array {
  if (result.length <= maxPayloadBytes) return result;
  throw new Discard(
    `result rejected: it is ${result.length} bytes, and the maximum is ${maxPayloadBytes}. Return less data, or give ` +
      "the clients of workers and producers a store for large values: new Client({ store })",
  );
}
