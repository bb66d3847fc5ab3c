import { currentAttempt, type Attempt, type Incomplete } from "./attempt.js";
import type { Client } from "./client.js";
import type { Members, NewJob, NewJobs } from "./enqueue.js";
import { FairlaneError, invalid, reasonOf } from "./errors.js";
import { Job, type Cancel } from "./job.js";
import { existingMembers, ExistingMembers, type Resuming } from "./members.js";
import { mergeOptions } from "./options.js";
import { firstFailure } from "./split.js";
import type { AnyTask, EnqueueOptions, Input, Task } from "./task.js";
import { jobInfo, type JobInfo } from "./types.js";
import { isError } from "./values.js";
import type { Json } from "./wire.js";

/** Adds the members of a batch. */
export type Fill<R = unknown> = (batch: Batch<R>) => unknown;

type Options<C = AnyTask | string> = EnqueueOptions<C> & Cancel;

/** @internal Filling is the state of one call of a batch's callback. */
export interface Filling {
  id: string;
  user: string | undefined;
  signal: AbortSignal | undefined;
  parent: Filling | undefined;
  /** attempt is set if a later attempt of the calling handler can find the batch again. */
  attempt: Attempt | undefined;
  existing?: ExistingMembers;
  /** incomplete nested batches are cancelled if the callback succeeds, because then nothing can complete them. */
  incomplete?: Incomplete;
  /** used: the callback has tried to add a member. */
  used?: boolean;
  /** closed says why no member can be added. */
  closed?: string;
}

/**
 * An open batch, which `client.batch` passes to its callback. Members get the batch's user by default,
 * and choose their own queue and kind.
 */
export class Batch<R = unknown> {
  /** The ID of the batch. It is also that of its completion job, unless that has been retried. */
  readonly id: string;
  /** adding has the calls that have not settled. */
  private readonly adding = new Set<Promise<unknown>>();

  /** @internal */
  constructor(
    /** @internal */ private readonly client: Client,
    /** The completion job. */
    readonly job: Job<R>,
    /** @internal */ private readonly filling: Filling,
  ) {
    this.id = filling.id;
  }

  /** Enqueues a member. It throws BATCH_CLOSED if the batch has finished, or is sealed and waits for nothing. */
  async enqueue<A, T, I = A, C extends AnyTask | string = AnyTask | string>(
    task: Task<A, T, I>,
    args: NoInfer<Input<A, I>>,
    options?: Options<C>,
  ): Promise<Job<T>>;
  async enqueue(kind: string, args?: unknown, options?: Options): Promise<Job>;
  async enqueue(task: AnyTask | string, args?: unknown, o: Options = {}): Promise<Job> {
    const options = { ...this.member(o), ...this.begin(o) };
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
    const adding = this.client.enqueueMany(this.members(jobs), { ...o, ...this.begin(o) });
    return await this.track(
      adding.then((outcomes) => {
        const error = firstFailure(outcomes);
        if (error) throw error;
        return outcomes as Job[];
      }),
    );
  }

  /** Enqueues members that run one after another, as `client.chain` does. */
  async chain<T extends readonly (AnyTask | string)[]>(jobs: NewJobs<T>, o?: Cancel): Promise<Members<T>>;
  async chain(jobs: unknown, o: Cancel = {}): Promise<unknown> {
    return await this.track(this.client.chain(this.members(jobs), { ...o, ...this.begin(o) }));
  }

  /** Adds a member that is itself a batch, as `client.batch` creates one. */
  async batch<A, T, I = A, C extends AnyTask | string = AnyTask | string>(
    task: Task<A, T, I>,
    args: NoInfer<Input<A, I>>,
    options: Options<C>,
    fill: Fill<T>,
  ): Promise<Job<T>>;
  async batch(kind: string, args: unknown, options: Options, fill: Fill): Promise<Job>;
  async batch(task: AnyTask | string, args: unknown, o: Options, fill: Fill): Promise<Job> {
    const options = { ...this.member(o), ...this.begin(o) };
    return await this.track(createBatch(this.client, task, args, options, fill, this.filling));
  }

  /** @internal settled waits for the calls that the callback did not await, and throws if one of them fails. */
  async settled(): Promise<void> {
    while (this.adding.size) await Promise.all(this.adding);
  }

  /** @internal close rejects further members, and waits for those that are being added. */
  async close(why: string): Promise<void> {
    this.filling.closed ??= why;
    await Promise.allSettled(this.adding);
  }

  private member(options: EnqueueOptions): EnqueueOptions {
    if (options?.batch !== undefined)
      throw invalid("option batch", "set on a member", "omit it, or use client.enqueue for another batch");
    return mergeOptions<EnqueueOptions>({ user: this.filling.user, batch: this.id }, options);
  }

  private members(jobs: unknown): NewJob[] {
    // The client reports what is not an array of jobs.
    if (!Array.isArray(jobs)) return jobs as never;
    return jobs.map((job: NewJob) => job && { ...job, options: this.member(job.options ?? {}) });
  }

  /** begin throws if no member can be added, and otherwise returns the options for the client's call. */
  private begin(o: Cancel): Cancel & Resuming {
    const { filling } = this,
      stop = filling.attempt?.run.signal;
    filling.used = true;
    for (let one: Filling | undefined = filling; one; one = one.parent)
      if (one.closed) throw closedError(one);
    // The next attempt may already be adding the same members.
    if (stop?.aborted && reasonOf(stop.reason) === "LOST_CLAIM") throw stop.reason;
    return { signal: o.signal ?? filling.signal, [existingMembers]: filling.existing };
  }

  private async track<T extends Job | Job[]>(call: Promise<T>): Promise<T> {
    this.adding.add(call);
    try {
      const added = await call,
        { existing } = this.filling;
      if (existing) for (const { id } of [added].flat() as Job[]) existing.exclude(id);
      return added;
    } finally {
      this.adding.delete(call);
    }
  }
}

function closedError({ id, closed }: Filling): FairlaneError {
  const text = `batch ${id} accepts no more members, because ${closed}`;
  return new FairlaneError("BATCH_CLOSED", text, { code: "FL1206", metadata: { job: id } });
}

/** @internal createBatch implements `client.batch`. */
export async function createBatch(
  client: Client,
  task: AnyTask | string,
  args: unknown,
  o: Options & Resuming,
  fill: Fill,
  parent?: Filling,
): Promise<Job> {
  if (typeof fill !== "function")
    throw invalid(
      "the callback",
      "not a function",
      "expected batch(task, args, options, async (batch) => { ... })",
    );
  const options = mergeOptions(typeof task === "string" ? {} : task?.options, o),
    { signal } = o,
    caller = currentAttempt(),
    attempt = parent?.attempt ?? (options.idempotencyKey ? caller : undefined);
  // Only the outcome of the enclosing callback or attempt decides on a failed batch, because it can catch the error.
  const owner = parent?.attempt ? parent : attempt;
  const opening = { ...options, open: true, signal, [existingMembers]: o[existingMembers] };
  let job = await client.enqueue(task as string, args, opening);
  const filling: Filling = { id: job.id, user: options.user, signal, parent, attempt };
  // The producer that created a deduplicated batch may still be adding to it.
  let isOwn = !job.deduplicated,
    sealsUnused = isOwn;
  if (job.deduplicated) {
    const found = await readCurrent(client, job.id, signal);
    job = new Job(client, found.id, true, typeof task === "string" ? undefined : task.result);
    filling.id = found.origin;
    filling.closed = whyStopped(found);
    if (!filling.closed && !found.prerequisites?.open) return job;
    isOwn = Boolean(owner?.incomplete?.has(filling.id)) || Boolean(parent?.attempt && parent.existing);
    if (isOwn || caller?.isRepeat) filling.existing = new ExistingMembers(client, filling.id, signal);
    // An earlier attempt can have left a batch for which this one finds no members.
    sealsUnused = !filling.closed && (isOwn || Boolean(attempt?.isRepeat && !found.prerequisites?.total));
  }
  const batch = new Batch(client, job, filling);
  try {
    await fill(batch);
    await batch.settled();
    if (filling.closed && filling.used) throw closedError(filling); // the callback caught it
    if (!filling.used && !sealsUnused) return job;
    for (const cancel of filling.incomplete?.values() ?? []) await cancel();
    await job.seal({ signal });
    owner?.incomplete?.delete(filling.id);
    return job;
  } catch (error) {
    const cancel = (): Promise<void> => abandon(client, filling.id);
    if (attempt) await batch.close("its callback has failed");
    if (!isOwn) throw error;
    if (owner && !attempt?.isDecided) (owner.incomplete ??= new Map()).set(filling.id, cancel);
    else await cancel();
    throw error;
  }
}

/** readCurrent returns a batch, or the latest retry in its place. */
async function readCurrent(client: Client, id: string, signal: AbortSignal | undefined): Promise<JobInfo> {
  for (;;) {
    const found = jobInfo((await client.read<{ job: Json }>("JobService/Get", { id }, { signal })).job);
    if (!found.retriedAs) return found;
    id = found.retriedAs;
  }
}

/** whyStopped explains a batch that was cancelled on purpose or has expired, so that its work will not be done. */
function whyStopped({ state, attempt, prerequisites }: JobInfo): string | undefined {
  const expired = state === "timed_out" && attempt === 0;
  if (!expired && (state !== "cancelled" || prerequisites?.cause)) return undefined;
  return `it ${expired ? "has expired" : "was cancelled"}. Repair it, or use another key for a new batch`;
}

/** abandon does not use the caller's signal, whose abort can be the reason for the cancellation. */
async function abandon(client: Client, id: string): Promise<void> {
  const reopened = client.reopened(); // a handler can close its own client before its outcome is known
  try {
    await (reopened ?? client).job(id).cancel();
  } catch (error) {
    const why = isError(error) ? error.message : String(error);
    client.log(
      "warn",
      `fairlane: cannot cancel the incomplete batch ${id}; it expires after 24 hours unless it is sealed: ${why}`,
    );
  } finally {
    await reopened?.close();
  }
}
