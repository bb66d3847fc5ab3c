import { invalid } from "./errors.js";
import { checkText, encode, type Loss } from "./json.js";
import type { EnqueueOptions as JobOptions } from "./options.gen.js";
import { encodeJobOptions } from "./options.js";
import { traceMessage, type TraceContext } from "./trace.js";
import { isBytes, tagOf } from "./values.js";
import type { Json } from "./wire.js";

/** Options for a job. Retry and timeout options that you omit are inherited from the queue, then from the cluster. */
export interface EnqueueOptions<C = AnyTask | string> extends JobOptions {
  /**
   * A job that runs after any outcome of this one, and reads it with `run.results()`. The two are enqueued
   * atomically. It gets this job's user, and does not join its batch.
   */
  onFinish?: Callback<C>;
  /**
   * The caller's trace context, which the handler finds in `run.trace`. It does not affect
   * `idempotencyKey`. An invalid value is dropped, and so is any value in a schedule or on a cluster
   * with nodes of an older release.
   */
  trace?: Partial<TraceContext>;
}

/** The job of the option `onFinish`. */
export interface Callback<C = AnyTask | string> {
  task: C;
  args?: NoInfer<InputOf<C>>;
  options?: Omit<EnqueueOptions, "onFinish" | "after" | "batch" | "open" | "unique">;
}

/** InputOf is the type of the arguments for a task or a kind. */
export type InputOf<T> = [Exclude<T, string>] extends [never] ? unknown : InputOfTask<T>;
type InputOfTask<T> = T extends Task<infer A, unknown, infer I> ? Input<A, I> : never;

/**
 * Binds a job kind to the types of its arguments and result. It contains no handler code. The handler
 * receives `A` and returns `R`. `enqueue` takes `I`, which differs from `A` if a schema converts it.
 */
export interface Task<A, R, I = NoInfer<A>> {
  readonly kind: string;
  readonly options: EnqueueOptions;
  readonly args?: Schema<A, I>;
  readonly result?: "bytes";
  /** Only for the type checker. */
  readonly _?: (args: A) => R;
}

/** AnyTask is what the client reads of a task of any type. */
export type AnyTask = Omit<Task<unknown, unknown>, "_">;

/** Returns is what a job's handle needs of a task with any arguments. */
export interface Returns<R> {
  readonly kind: string;
  readonly result?: "bytes";
  readonly _?: (args: never) => R;
}

/** What `enqueue` takes: the input type, and also the output type if its JSON form is valid input. */
export type Input<A, I> = I | ([A] extends [I] ? never : [AsJSON<A>] extends [I] ? A : never);
export type AsJSON<T> = T extends { toJSON(): infer J }
  ? J
  : T extends object
    ? { [K in keyof T]: AsJSON<T[K]> }
    : T;

/**
 * Validates arguments of type `I` and converts them to `A`. Schemas from zod, valibot and arktype
 * implement it; see https://standardschema.dev
 */
export interface Schema<A, I = NoInfer<A>> {
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => Checked<A> | Promise<Checked<A>>;
    // I is inferred from the first form. The second lets Schema<A> and Task<A, R> accept any input type.
    readonly types?:
      { readonly input: I; readonly output: A } | { readonly input: unknown; readonly output: A } | undefined;
  };
}
export type Checked<A> =
  | { readonly value: A; readonly issues?: undefined }
  | {
      readonly issues: readonly {
        readonly message: string;
        readonly path?: readonly unknown[] | undefined;
      }[];
    };

/**
 * Defines a task. Its options are defaults that each enqueue can override.
 *
 *     export const resize = task<{ url: string }, { path: string }>("image.resize", { queue: "images" });
 */
export function task<A = unknown, R = void, I = A>(
  kind: string,
  options: EnqueueOptions & {
    /** A schema that `enqueue` and the worker validate the arguments with. The handler gets its output. */
    args?: Schema<A, I>;
    /** Makes `wait` always return a Uint8Array. Otherwise, bytes that are empty or valid JSON are decoded. */
    result?: "bytes";
  } = {},
): Task<A, R, I> {
  if (typeof kind !== "string" || !kind)
    throw invalid("kind", JSON.stringify(kind), "expected a non-empty string that names the task");
  const { args, result, ...rest } = options;
  if (args && typeof args["~standard"]?.validate !== "function")
    throw invalid("args", "not a schema", "expected a Standard Schema, such as one from zod 3.24 or later");
  if (result !== undefined && result !== "bytes")
    throw invalid("result", "not supported", 'expected "bytes", or omit it for a JSON result');
  newJob(kind, {}, { ...rest, onFinish: undefined }); // reports a misspelled option where the task is defined
  return { kind, options: rest, args, ...(result && { result }) };
}

/** payloadOf encodes arguments. A Uint8Array is copied and sent as bytes, and everything else as JSON. */
export function payloadOf(args: unknown, lost: (loss: Loss) => void, field = "args"): Json {
  // The cluster does not distinguish empty bytes from no arguments.
  if (isBytes(args)) return args.length ? { data: new Uint8Array(args) } : {};
  if (args === undefined) return {};
  const json = encode(args, field, lost);
  // Nothing is left of a promise or a Response, so no handler can use it. Without `lost`, encode throws.
  if (json === "{}" && tagOf(args) !== "Object") encode(args, field);
  return { json };
}

/** newJob is the message of a job, before the codec and the store. */
export function newJob(kind: string, payload: Json, { trace, ...o }: EnqueueOptions): Json {
  if (o.onFinish)
    throw invalid(
      "option onFinish",
      "set by a middleware",
      "set it in the call, or as a default of the task",
    );
  const out: Json = { kind, ...encodeJobOptions(o), ...payload },
    context = traceMessage(trace);
  if (context) out["trace"] = context;
  checkText(kind, "kind");
  return out;
}
