import { FairlaneError, invalid, reasonOf } from "./errors.js";
import { idOf, idsOf } from "./ids.js";
import type { Job } from "./job.js";
import { describeLoss } from "./json.js";
import type { Warn } from "./log.js";
import { around, type Layer, type Middleware, type OutgoingJob } from "./middleware.js";
import { aliases, jobOptions } from "./options.gen.js";
import { isNonFinite, mergeOptions, warnNonFinite } from "./options.js";
import { checkArgs } from "./schema.js";
import { isFailure, type Outcome } from "./split.js";
import {
  newJob,
  payloadOf,
  type AnyTask,
  type EnqueueOptions,
  type Input,
  type InputOf,
  type Task,
} from "./task.js";
import { argsOf } from "./types.js";
import { tagOf } from "./values.js";
import type { Json } from "./wire.js";

// Jobs on their way from the caller through validation and middleware.

/** A job for `enqueueMany`. */
export interface NewJob<A = unknown, R = unknown, I = NoInfer<A>> {
  task: Task<A, R, I> | string;
  args?: NoInfer<Input<A, I>>;
  options?: EnqueueOptions;
}

/** The jobs for a list of tasks. */
export type NewJobs<T> = {
  readonly [K in keyof T]: { task: T[K]; args?: NoInfer<InputOf<T[K]>>; options?: EnqueueOptions };
};

/** The outcomes for a list of tasks. */
export type Enqueued<T> = { -readonly [K in keyof T]: Job<ResultOf<T[K]>> | FairlaneError };
/** The handles for a list of tasks. */
export type Members<T> = { -readonly [K in keyof T]: Job<ResultOf<T[K]>> };
type ResultOf<T> = T extends { readonly _?: (args: never) => infer R } ? R : unknown;

/** Draft is a job whose arguments are encoded, so that the caller can no longer change them. */
export interface Draft {
  task: AnyTask;
  args: unknown;
  options: EnqueueOptions;
  payload: Json;
  message: Json;
  /** callback is the job of the option onFinish, which `options` no longer has. */
  callback?: Draft;
}

export function draft(warn: Warn, named: AnyTask | string, args: unknown, given: EnqueueOptions = {}): Draft {
  const task = typeof named === "string" ? { kind: named, options: {} } : named;
  if (typeof task?.kind !== "string")
    throw invalid("task", "not a task", "expected a kind, or what task() returns");
  const options = mergeOptions(task.options, given),
    payload = payloadOf(args, (loss) => warn(...describeLoss(task.kind, loss)));
  if (isNonFinite(options.priority)) warnNonFinite(warn, task.kind, "priority", options.priority);
  if (options.onFinish === undefined)
    return { task, args, options, payload, message: newJob(task.kind, payload, options) };
  const { onFinish, ...own } = options;
  if (own.debounceMs)
    throw invalid(
      "option onFinish",
      "combined with debounceMs",
      "omit one of them, because a duplicate replaces the job",
    );
  const message = newJob(task.kind, payload, own);
  return { task, args, options: own, payload, message, callback: draftCallback(warn, onFinish, own.user) };
}

function draftCallback(warn: Warn, given: NonNullable<EnqueueOptions["onFinish"]>, user?: string): Draft {
  try {
    if (tagOf(given) !== "Object" || !given.task)
      throw invalid("the callback", "not a job", "expected { task, args, options }");
    checkFields(warn, given);
    const own = mergeOptions<EnqueueOptions>({ user }, given.options ?? {}),
      all = mergeOptions(typeof given.task === "string" ? {} : given.task.options, own);
    for (const name of ["onFinish", "after", "batch", "open", "unique"] as const)
      if (all[name])
        throw invalid("option " + name, "set on a callback", "omit it, also from the defaults of its task");
    if (all.when === "succeeded")
      throw invalid("option when", '"succeeded"', "a callback runs after any outcome, so use chain instead");
    return draft(warn, given.task, given.args, own);
  } catch (error) {
    throw within("onFinish", error);
  }
}

/** within says which job an invalid argument belongs to. */
export function within(job: string, error: unknown, more?: Record<string, string>): unknown {
  if (reasonOf(error) !== "INVALID_ARGUMENT") return error;
  const { message, code, metadata } = error as FairlaneError;
  return new FairlaneError("INVALID_ARGUMENT", `${job}: ${message}`, {
    code,
    metadata: { ...metadata, ...more },
  });
}

/**
 * validate checks the arguments as the worker will see them. It returns no promise if the schema accepts
 * them synchronously, so that concurrent calls stay in order and in one batch.
 */
export function validate(warn: Warn, job: Draft): Promise<unknown> | undefined {
  const own = validateArgs(warn, job),
    { callback } = job;
  if (!callback) return own;
  return Promise.resolve(own).then(() =>
    validateArgs(warn, callback)?.catch((error: unknown) => {
      throw within("onFinish", error);
    }),
  );
}

function validateArgs(warn: Warn, { task, args, payload }: Draft): Promise<unknown> | undefined {
  if (!task.args) return undefined;
  const checked = task.args["~standard"].validate(argsOf(payload));
  if (!("then" in checked) && !checked.issues) return undefined;
  const verdict = { "~standard": { version: 1 as const, vendor: "", validate: () => checked } };
  return checkArgs({ kind: task.kind, args: verdict }, undefined).catch(async (error: unknown) => {
    // The schema may describe only the producer's values, such as a Date for a worker in another language.
    if (reasonOf(error) !== "INVALID_ARGUMENT") throw error;
    await checkArgs(task, args).catch(() => Promise.reject(error));
    warn(
      `schema ${task.kind}`,
      `the schema of ${task.kind} accepts the arguments, but not their JSON form, so a worker with this schema ` +
        "fails the job. Make the schema accept JSON, as z.coerce.date() does",
    );
  });
}

/** draftAll encodes and validates the jobs of a list or a chain. An error names the job's index. */
export async function draftAll(
  warn: Warn,
  jobs: readonly { task: AnyTask | string; args?: unknown; options?: EnqueueOptions }[],
  isChain = false,
): Promise<Draft[]> {
  if (tagOf(jobs) !== "Array") throw invalid("jobs", "not an array", "expected [{ task, args, options }]");
  let index = 0;
  try {
    const drafts: Draft[] = [];
    for (; index < jobs.length; index++) {
      const job = jobs[index];
      if (typeof job !== "object" || !job)
        throw invalid("job", "not an object", "expected { task, args, options }");
      checkFields(warn, job);
      const user = isChain ? drafts[0]?.options.user : undefined,
        options =
          user === undefined ? job.options : mergeOptions<EnqueueOptions>({ user }, job.options ?? {});
      drafts.push(draft(warn, job.task, job.args, options));
    }
    for (index = 0; index < drafts.length; index++) {
      const pending = validate(warn, drafts[index]!);
      if (pending) await pending;
    }
    return drafts;
  } catch (error) {
    throw within(`jobs[${index}]`, error, { index: String(index) });
  }
}

/**
 * checkFields rejects arguments and options under a wrong name, which would be lost. Callers can keep
 * fields of their own, so one that is only named like an option gets a warning.
 */
function checkFields(warn: Warn, job: { args?: unknown; options?: EnqueueOptions }): void {
  const want = "expected { task, args, options }, with job options in options";
  for (const [name, value] of Object.entries(job)) {
    if (name === "args" || name === "options" || value === undefined) continue;
    if (
      (!("args" in job) && /^(arg|arguments|data|payload)$/.test(name)) ||
      (!("options" in job) && /^(opts?|option)$/.test(name))
    )
      throw invalid("field " + name, "unknown", want);
    if (
      (jobOptions.has(name) || aliases.has(name) || name === "trace" || name === "onFinish") &&
      !(name in (job.options ?? {}))
    )
      warn(`field ${name}`, `enqueueMany ignores the field ${name} of a job; ${want}`);
  }
}

/** through runs the middleware around `send`, which gets the messages with the middleware's changes. */
export async function through(
  middleware: readonly Middleware[],
  drafts: readonly Draft[],
  send: (jobs: Json[]) => Promise<Outcome[]>,
): Promise<Outcome[]> {
  const layers: Layer[] = [];
  for (const one of middleware) if (one.aroundEnqueue) layers.push((next) => one.aroundEnqueue!(jobs, next));
  if (layers.length === 0) return await send(drafts.map(({ message }) => message));
  const jobs: readonly OutgoingJob[] = Object.freeze(
    drafts.map(({ task, args, options }) => ({ kind: task.kind, args, options: copyOptions(options) })),
  );
  let outcomes: Outcome[] | undefined, failure: unknown;
  await around(layers, async () => {
    try {
      outcomes = await send(
        drafts.map(({ task, payload }, i) => newJob(task.kind, payload, jobs[i]!.options)),
      );
    } catch (error) {
      throw (failure = error);
    }
    outcomes.forEach((one, i) => Object.assign(jobs[i]!, isFailure(one) ? { error: one } : { id: one.id }));
  });
  if (!outcomes) throw failure; // a middleware caught it, but there is no job to return
  return outcomes;
}

/** copyOptions keeps middleware from changing the task's defaults or the caller's labels. It replaces handles with IDs. */
export function copyOptions(given: EnqueueOptions): EnqueueOptions {
  const options = { ...given };
  if (given.after !== undefined) options.after = idsOf(given.after, "after");
  if (given.batch !== undefined) options.batch = idOf(given.batch, "batch");
  const own = (value: unknown) =>
    tagOf(value) === "Object"
      ? { ...(value as object) }
      : tagOf(value) === "Date"
        ? new Date(value as Date)
        : Array.isArray(value)
          ? [...(value as unknown[])]
          : value;
  return Object.fromEntries(Object.entries(options).map(([name, value]) => [name, own(value)]));
}
