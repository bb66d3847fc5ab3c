import type { Client } from "../client.js";
import { around, type Layer, type Middleware } from "../middleware.js";
import { checkArgs } from "../schema.js";
import type { Schema } from "../task.js";
import type { Outcome } from "./messages.js";
import type { Run, Running } from "./run.js";
import { Discard, outcomeOf, resultBytes } from "./steer.js";
import { reasonOf } from "../errors.js";

export type Handler = (args: unknown, run: Run) => unknown;

/** Handling is a handler, with its task if it was registered with one. */
export interface Handling {
  task?: { readonly kind: string; readonly args?: Schema<unknown>; readonly result?: "bytes" };
  handler: Handler;
}

/** Executed is how an attempt ended. `error` is what was thrown, if anything. */
export interface Executed {
  outcome: Outcome;
  error?: unknown;
}

/**
 * Runs one attempt inside the middleware: decodes and validates the arguments, calls the handler, and
 * encodes its result. It never throws.
 */
export async function execute(
  running: Running,
  { task, handler }: Handling,
  { middleware, payloads }: { middleware: readonly Middleware[]; payloads?: Client["payloads"] },
): Promise<Executed> {
  const { run } = running;
  let result: Uint8Array = new Uint8Array();
  const attempt = async (): Promise<void> => {
    if (payloads) running.job = await payloads.openJob(running.job);
    const args = task?.args ? await checkArgs(task, running.args()).catch(discard) : running.args();
    const bytes = resultBytes(await handler(args, run));
    result = payloads ? await payloads.sealResult(bytes) : bytes;
  };
  const layers: Layer[] = [];
  for (const one of middleware) if (one.aroundHandler) layers.push((next) => one.aroundHandler!(run, next));
  try {
    await (layers.length ? around(layers, attempt) : attempt());
    return { outcome: { result } };
  } catch (error) {
    return { outcome: outcomeOf(error), error };
  }
}

/** Another attempt would read the same arguments. */
function discard(error: unknown): never {
  throw reasonOf(error) === "INVALID_ARGUMENT" ? new Discard((error as Error).message) : error;
}
