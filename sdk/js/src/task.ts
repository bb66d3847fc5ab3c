import { invalid } from "./errors.js";
import { checkText, encode } from "./json.js";
import type { EnqueueOptions as JobOptions } from "./options.gen.js";
import { encodeJobOptions } from "./options.js";
import { traceMessage, type TraceContext } from "./trace.js";
import { toBase64, type Json } from "./wire.js";

/** Options for a job. Retry and timeout options that you omit are inherited from the queue, then from the cluster. */
export interface EnqueueOptions extends JobOptions {
  /**
   * The caller's trace context, which the handler finds in `run.trace`. It does not affect
   * `idempotencyKey`. An invalid value is dropped, and so is any value in a schedule or on a cluster
   * with nodes of an older release.
   */
  trace?: Partial<TraceContext>;
}

/** Binds a job kind to the types of its arguments and result. It contains no handler code. */
export interface Task<A, R> {
  readonly kind: string;
  readonly options: EnqueueOptions;
  readonly args?: Schema<A>;
  /** Only for the type checker. */
  readonly _?: (args: A) => R;
}

/**
 * Validates arguments before the handler receives them. Schemas from zod, valibot and arktype
 * implement it; see https://standardschema.dev
 */
export interface Schema<A> {
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => Checked<A> | Promise<Checked<A>>;
    readonly types?: { readonly input: unknown; readonly output: A } | undefined;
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
export function task<A = unknown, R = void>(
  kind: string,
  options: EnqueueOptions & { args?: Schema<A> } = {},
): Task<A, R> {
  if (typeof kind !== "string" || !kind)
    throw invalid("kind", JSON.stringify(kind), "expected a non-empty string that names the task");
  const { args, ...rest } = options;
  newJob(kind, undefined, rest); // a misspelled option is told here
  return { kind, options: rest, args };
}

/**
 * newJob is the message of a job. A Uint8Array as arguments goes as it is, everything else as JSON.
 */
export function newJob(kind: string, args: unknown, { trace, ...o }: EnqueueOptions): Json {
  const out: Json = { kind, ...encodeJobOptions(o) },
    context = traceMessage(trace);
  if (context) out["trace"] = context;
  checkText(kind, "kind");
  if (args instanceof Uint8Array) out["data"] = toBase64(args);
  else if (args !== undefined) out["json"] = encode(args, "args");
  return out;
}
