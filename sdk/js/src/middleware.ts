import { invalid, type FairlaneError } from "./errors.js";
import type { EnqueueOptions } from "./task.js";
import type { Run } from "./worker/run.js";

/** A job that is about to be enqueued. Middleware can change its `options`, including `options.trace`. */
export interface OutgoingJob {
  readonly kind: string;
  /** The arguments are already encoded, so a change has no effect. */
  readonly args: unknown;
  /** The job's options, including the task's defaults. */
  options: EnqueueOptions;
  /** The job ID, once `next` has resolved. */
  id?: string;
  /** Why `enqueueMany` could not enqueue this job. */
  error?: FairlaneError;
}

/**
 * Runs code around enqueues, handlers and steps. Each method must call `next` once, or throw. `next` rejects
 * with the original error. The first middleware in a list is the outermost.
 *
 *     const tenant: Middleware = { aroundHandler: (run, next) => storage.run(run.user, next) };
 */
export interface Middleware {
  /** Wraps one call of `enqueue` or `enqueueMany`. An error before `next` prevents the enqueue. */
  aroundEnqueue?(jobs: readonly OutgoingJob[], next: () => Promise<void>): unknown;
  /** Wraps one attempt. If this catches the handler's error, the job succeeds without a result. */
  aroundHandler?(run: Run, next: () => Promise<void>): unknown;
  /** Wraps a step's function, unless the step is replayed. If this catches its error, the step's value is undefined. */
  aroundStep?(run: Run, name: string, next: () => Promise<void>): unknown;
}

/** Validates the option `middleware`. */
export function checkMiddleware(given: readonly Middleware[] = []): readonly Middleware[] {
  const want =
    "expected an array of objects with aroundEnqueue, aroundHandler or aroundStep, such as [tracing()]";
  if (!Array.isArray(given)) throw invalid("middleware", "not an array", want);
  return (given as readonly Middleware[]).map((one, i) => {
    const methods = [typeof one?.aroundEnqueue, typeof one?.aroundHandler, typeof one?.aroundStep];
    if (methods.includes("function") && methods.every((type) => type === "function" || type === "undefined"))
      return one;
    throw invalid(`middleware[${i}]`, "not a middleware", want);
  });
}

/** Layer is one method of a middleware, bound to its jobs or its run. */
export type Layer = (next: () => Promise<void>) => unknown;

/**
 * Runs `inner` inside the layers, and settles only after it has. A layer that forgets to await `next`
 * therefore neither frees a slot early nor hides an error.
 */
export async function around(layers: readonly Layer[], inner: () => Promise<void>, at = 0): Promise<void> {
  const layer = layers[at];
  if (!layer) return await inner();
  let rest: Promise<void> | undefined,
    settled = false,
    returned = false;
  const next = (): Promise<void> => {
    if (rest || returned) throw new Error("a middleware called next twice, or after it had returned");
    rest = around(layers, inner, at + 1).finally(() => (settled = true));
    rest.catch(() => undefined);
    return rest;
  };
  try {
    await layer(next);
  } catch (error) {
    await rest?.catch(() => undefined);
    throw error;
  } finally {
    returned = true;
  }
  if (!rest) throw new Error("a middleware returned without calling next; throw an error to stop the call");
  if (!settled) await rest;
}
