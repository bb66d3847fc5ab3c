import type { Client } from "./client.js";
import type { Members, NewJob, NewJobs } from "./enqueue.js";
import { FairlaneError, invalid } from "./errors.js";
import type { Cancel, Job } from "./job.js";
import { mergeOptions } from "./options.js";
import type { AnyTask, EnqueueOptions, Input, Task } from "./task.js";
import { jobInfo } from "./types.js";
import { isError } from "./values.js";
import type { Json } from "./wire.js";

/** Adds the members of a batch. */
export type Fill<R = unknown> = (batch: Batch<R>) => unknown;

type Options = EnqueueOptions & Cancel;

/**
 * An open batch, which `client.batch` passes to its callback. Members get the batch's user by default,
 * and choose their own queue and kind.
 */
export class Batch<R = unknown> {
  /** The ID of the batch, which is also that of its completion job. */
  readonly id: string;
  /** adding has the calls that have not settled. */
  private readonly adding = new Set<Promise<unknown>>();

  /** @internal used: the callback has tried to add a member. */
  used = false;

  /** @internal */
  constructor(
    /** @internal */ private readonly client: Client,
    /** The completion job. */
    readonly job: Job<R>,
    /** @internal */ private readonly user: string | undefined,
    /** @internal */ private readonly signal: AbortSignal | undefined,
  ) {
    this.id = job.id;
  }

  /** Enqueues a member. It throws BATCH_CLOSED if the batch has finished, or is sealed and waits for nothing. */
  async enqueue<A, T, I = A>(
    task: Task<A, T, I>,
    args: NoInfer<Input<A, I>>,
    options?: Options,
  ): Promise<Job<T>>;
  async enqueue(kind: string, args?: unknown, options?: Options): Promise<Job>;
  async enqueue(task: AnyTask | string, args?: unknown, o: Options = {}): Promise<Job> {
    const options = { ...this.member(o), signal: o.signal ?? this.signal };
    return await this.track(this.client.enqueue(task as string, args, options));
  }

  /**
   * Enqueues any number of members. Unlike `client.enqueueMany`, it throws the first error instead of
   * returning it, so that a batch with missing members is not sealed by accident.
   */
  async enqueueMany<T extends readonly (AnyTask | string)[]>(
    jobs: NewJobs<T>,
    o?: Cancel & { allOrNothing?: boolean },
  ): Promise<Members<T>>;
  async enqueueMany(jobs: unknown, o: Cancel = {}): Promise<unknown> {
    // The client reports what is not an array of jobs.
    const members = Array.isArray(jobs)
      ? jobs.map((job: NewJob) => job && { ...job, options: this.member(job.options ?? {}) })
      : (jobs as never);
    const adding = this.client.enqueueMany(members, { ...o, signal: o.signal ?? this.signal });
    return await this.track(
      adding.then((outcomes) => {
        const error = outcomes.find((one) => one instanceof FairlaneError);
        if (error) throw error;
        return outcomes;
      }),
    );
  }

  /** Adds a member that is itself a batch, as `client.batch` creates one. */
  async batch<A, T, I = A>(
    task: Task<A, T, I>,
    args: NoInfer<Input<A, I>>,
    options: Options,
    fill: Fill<T>,
  ): Promise<Job<T>>;
  async batch(kind: string, args: unknown, options: Options, fill: Fill): Promise<Job>;
  async batch(task: AnyTask | string, args: unknown, o: Options, fill: Fill): Promise<Job> {
    const options = { ...this.member(o), signal: o.signal ?? this.signal };
    return await this.track(createBatch(this.client, task, args, options, fill));
  }

  /** @internal settled waits for the calls that the callback did not await, and throws if one of them fails. */
  async settled(): Promise<void> {
    while (this.adding.size) await Promise.all(this.adding);
  }

  private member(options: EnqueueOptions): EnqueueOptions {
    if (options?.batch !== undefined)
      throw invalid("option batch", "set on a member", "omit it, or use client.enqueue for another batch");
    return mergeOptions<EnqueueOptions>({ user: this.user, batch: this.id }, options);
  }

  private async track<T>(call: Promise<T>): Promise<T> {
    this.used = true;
    this.adding.add(call);
    try {
      return await call;
    } finally {
      this.adding.delete(call);
    }
  }
}

/** createBatch implements `client.batch`. */
export async function createBatch(
  client: Client,
  task: AnyTask | string,
  args: unknown,
  o: Options,
  fill: Fill,
): Promise<Job> {
  if (typeof fill !== "function")
    throw invalid(
      "the callback",
      "not a function",
      "expected batch(task, args, options, async (batch) => { ... })",
    );
  const options = mergeOptions(typeof task === "string" ? {} : task?.options, o),
    { signal } = o;
  const job = await client.enqueue(task as string, args, { ...options, open: true, signal });
  if (job.deduplicated) {
    const found = await client.read<{ job: Json }>("JobService/Get", { id: job.id }, { signal });
    const { prerequisites, state } = jobInfo(found.job);
    if (state !== "scheduled" || !prerequisites?.open) return job;
  }
  const batch = new Batch(client, job, options.user, signal);
  try {
    await fill(batch);
    await batch.settled();
    // The producer that created a deduplicated batch may still be adding to it.
    if (batch.used || !job.deduplicated) await job.seal({ signal });
    return job;
  } catch (error) {
    if (!job.deduplicated) await abandon(client, job);
    throw error;
  }
}

/** abandon does not use the caller's signal, whose abort can be the reason for the cancellation. */
async function abandon(client: Client, job: Job): Promise<void> {
  try {
    await job.cancel();
  } catch (error) {
    const why = isError(error) ? error.message : String(error);
    client.log(
      "warn",
      `fairlane: cannot cancel the incomplete batch ${job.id}; it expires after 24 hours unless it is sealed: ${why}`,
    );
  }
}
