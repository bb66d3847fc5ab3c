import { checkName, listCheckpoints, sendSignal, type Checkpoint } from "./checkpoints.js";
import { OutputReader, type Chunk } from "./chunks.js";
import type { Client } from "./client.js";
import {
  attemptOf,
  explainOldNode,
  updatedOf,
  wireUpdate,
  type AttemptInfo,
  type JobUpdate,
  type UpdatedJob,
} from "./control.js";
import { checkContext } from "./context.js";
import { draft } from "./enqueue.js";
import { FairlaneError, invalid, JobError, reasonOf } from "./errors.js";
import { timelineFormat } from "./format.js";
import { guardGaps } from "./gaps.js";
import { isFinal, resultOf, stateOf, type JobInfo, type Why, whyOf } from "./types.js";
import { flag } from "./options.js";
import { readResults, resultsQuery, type Prerequisite, type ResultsOptions } from "./prerequisites.js";
import { renewObjects } from "./renewal.js";
import { planRepair, repairJob, type RepairPlan } from "./repair.js";
import { response, serverSentEvents } from "./sse.js";
import type { AnyTask, Input, Task } from "./task.js";
import { fromBase64, type Json } from "./wire.js";

export type { Chunk };

/** Aborts a request. Every method that contacts the cluster accepts a signal. */
export interface Cancel {
  signal?: AbortSignal;
}

/** A handle to a job. It holds only the ID; each method contacts the cluster. */
export class Job<R = unknown> {
  constructor(
    /** @internal */ private readonly client: Client,
    readonly id: string,
    /** Whether `idempotencyKey` or `unique` matched an existing job, or a retry was not needed. The handle refers to that job. */
    readonly deduplicated = false,
    /** @internal */ private readonly result?: "bytes",
  ) {}

  /** Returns the job's current state. */
  async get(o: Cancel = {}): Promise<JobInfo> {
    return await this.client.opened(await this.stored(o));
  }

  /** stored is the job as the cluster has it. */
  private async stored(o: Cancel): Promise<Json> {
    return (await this.client.read<{ job: Json }>("JobService/Get", { id: this.id }, o)).job;
  }

  /** Explains why the job is waiting, and lists its history. */
  async why(o: Cancel = {}): Promise<Why> {
    return whyOf(await this.client.read("JobService/Why", { id: this.id }, o));
  }

  /**
   * Returns how many pending jobs are ahead of this one in its queue, so 0 means that it is next. Returns undefined
   * if the job is not in line: it is not pending, or something keeps it out, which `why` explains.
   */
  async position(o: Cancel = {}): Promise<number | undefined> {
    checkContext(this.client.warn, o, "read");
    const { lines = [] } = await this.client.read<{ lines?: Json[] }>("JobService/Why", { id: this.id }, o),
      own = lines.find(({ line }) => line !== "*");
    return own && Number(own["ahead"] ?? 0);
  }

  /**
   * Returns the job's latest retry, or the job itself. It follows a stored ID after a retry or a repair:
   *
   *     const result = await (await client.job(id).current()).wait();
   */
  async current(o: Cancel = {}): Promise<Job<R>> {
    checkContext(this.client.warn, o, "read");
    const newer = { current: true, allowDropped: true },
      get = async (id: unknown) =>
        (await this.client.readWith("JobService/Get", { id }, newer, o))["job"] as Json;
    let job = await get(this.id);
    try {
      while (job["retriedAs"]) job = await get(job["retriedAs"]); // an older node returns the job itself
    } catch (error) {
      if (reasonOf(error) !== "UNKNOWN_JOB") throw error; // otherwise the retry has been deleted
    }
    return new Job<R>(this.client, job["id"] as string, false, this.result);
  }

  /**
   * Waits for the job to finish and returns its result. Throws a JobError if the job does not
   * succeed, and NOT_YOURS if the API key cannot read the result. There is no timeout unless you pass a signal.
   */
  async wait(o: Cancel = {}): Promise<R> {
    checkContext(this.client.warn, o, "read");
    const job =
        (this.client.results && (await this.client.results.wait(this.id, o.signal))) ?? (await this.final(o)),
      state = stateOf(job["state"]);
    if (state !== "succeeded") throw new JobError(this.id, state, (job["error"] as string | undefined) ?? "");
    if (job["redacted"]) {
      const message =
        `job ${this.id} succeeded, but it belongs to someone else, so this API key cannot read its result. ` +
        "Use a key that can act for the job's user, or call ended() to wait without the result";
      throw new FairlaneError("NOT_YOURS", message, { code: "FL1515", metadata: { what: "job" } });
    }
    const result = fromBase64((job["result"] as string | undefined) ?? "");
    const bytes = await this.client.payloads.openResult(result);
    return (this.result === "bytes" ? bytes : resultOf(bytes)) as R;
  }

  /** Waits for the job to finish and returns it, whether or not it succeeded. */
  async ended(o: Cancel = {}): Promise<JobInfo> {
    checkContext(this.client.warn, o, "read");
    return await this.client.opened(await this.final(o));
  }

  private async final(o: Cancel): Promise<Json> {
    const jobs = this.client.link.follow(
      "JobService/WatchJob",
      () => ({ id: this.id }),
      (m) => {
        const job = m["job"] as Json;
        return isFinal(stateOf(job["state"])) ? { out: [job], then: "end" } : {};
      },
      { signal: o.signal, confirm: () => this.stored(o) },
    );
    for await (const job of jobs) return job;
    throw new Error("unreachable: the watch of a job ended without the job");
  }

  /**
   * Yields the job's output from the beginning and follows it until the job finishes. Each byte of
   * an attempt is yielded once. The output is valid only if the loop ends without an error: a job
   * that does not succeed throws a JobError. If the cluster has dropped output, using the `data` or
   * `text` after the gap throws OUTPUT_DROPPED, unless you pass `allowGaps` or read `skipped` or `offset`
   * of any chunk.
   *
   *     let text = "";
   *     for await (const chunk of job.stream()) text = (chunk.restarted ? "" : text) + chunk.text;
   */
  async *stream(o: Cancel & { allowGaps?: boolean } = {}): AsyncGenerator<Chunk, void, void> {
    checkContext(this.client.warn, o, "read", ["allowGaps"]);
    const allowGaps = flag(o.allowGaps, "allowGaps");
    const reader = new OutputReader(this.id);
    const chunks = this.client.link.follow(
      "JobService/StreamOutput",
      () => reader.request(),
      (m) => reader.read(m),
      { signal: o.signal, confirm: () => this.stored(o) },
    );
    yield* allowGaps ? chunks : guardGaps(this.id, chunks);
    if (reader.state !== "succeeded") {
      const error = await this.stored(o).then(
        (job) => (job["error"] as string | undefined) ?? "",
        () => "",
      ); // its retention may have ended meanwhile
      throw new JobError(this.id, reader.state, error);
    }
  }

  /**
   * Yields the output as Server-Sent Events for a browser's EventSource. The events are the same as
   * at the cluster's /v1/jobs/ID/output: attempt (discard earlier output), output, progress and
   * done. Behind nginx, send them with the header `X-Accel-Buffering: no`.
   *
   *     for await (const event of job.sse({ signal })) res.write(event);
   */
  sse(o: Cancel = {}): AsyncGenerator<string, void, void> {
    return serverSentEvents(this, o);
  }

  /**
   * Returns the Server-Sent Events as a Response, for frameworks such as Next.js and Hono. If the
   * job does not exist, it throws UNKNOWN_JOB before anything is sent.
   */
  async response(o: Cancel = {}): Promise<Response> {
    await this.stored(o);
    return response(this, o);
  }

  /**
   * Yields the jobs that this job waits for, by ascending origin, with their current states and results. It
   * does not wait for them. If some were deleted, it throws RESULTS_MISSING unless you pass `allowMissing`.
   */
  async *results<T = unknown>(o: ResultsOptions<T> = {}): AsyncGenerator<Prerequisite<T>, void, void> {
    yield* readResults(this.client, this.id, resultsQuery(o), o.signal) as AsyncIterable<Prerequisite<T>>;
  }

  /**
   * Seals a batch that was enqueued with `open`, so that it runs after its members have finished. Returns
   * true if this call sealed it, and false if it was already sealed or has finished.
   */
  async seal(o: Cancel = {}): Promise<boolean> {
    checkContext(this.client.warn, o, "write");
    const { sealed } = await this.client
      .change<{ sealed?: boolean }>("DependencyService/SealBatch", { id: this.id }, o)
      .catch(explainOldNode);
    return sealed === true;
  }

  /** Cancels the job, and its members and children too. Returns true if this call cancelled it, and false if it had already finished. */
  async cancel(o: Cancel = {}): Promise<boolean> {
    checkContext(this.client.warn, o, "write");
    const answer = await this.client.change<{ cancelled?: boolean }>("JobService/Cancel", { id: this.id }, o);
    return answer.cancelled === true;
  }

  /**
   * Runs a failed, timed-out or cancelled job again as a new job, which takes its place in a chain or batch. If
   * a retry in that place is unfinished or has succeeded, it returns that one, with `deduplicated` set. The
   * retry inherits the job's checkpoints; `fresh` starts it without them, and cancels the unfinished children.
   * `fromStep` names a step or a signal: the retry forgets that one and what was saved after it.
   */
  async retry(o: Cancel & { fresh?: boolean; fromStep?: string } = {}): Promise<Job<R>> {
    checkContext(this.client.warn, o, "write", ["fresh", "fromStep"]);
    const fresh = flag(o.fresh, "fresh") || undefined,
      { fromStep } = o;
    if (fromStep !== undefined) {
      checkName(fromStep, "step");
      if (fresh) throw invalid("fromStep", "set with fresh", "fresh discards every step, so pass only one");
      await this.client.format.require("a retry from a step", o, timelineFormat);
    }
    if (fresh) await this.client.format.require("a fresh retry", o);
    const { id, deduplicated, warnings } = await this.client.change<{
      id: string;
      deduplicated?: boolean;
      warnings?: string[];
    }>("JobService/Retry", { id: this.id, fresh, fromStep }, o);
    this.client.logWarnings(warnings);
    await renewObjects(this.client, id, o);
    return new Job<R>(this.client, id, deduplicated, this.result);
  }

  /**
   * Retries the job, the unsuccessful jobs that it needs, and those that its failure cancelled. Returns the
   * current job, as `retry` does. If a job is refused, it retries the others and then throws that error.
   */
  async repair(o: Cancel = {}): Promise<Job<R>> {
    checkContext(this.client.warn, o, "write");
    const { id, deduplicated } = await repairJob(this.client, this.id, o);
    return new Job<R>(this.client, id, deduplicated, this.result);
  }

  /** Reports what `repair` would retry, and changes nothing. */
  async planRepair(o: Cancel = {}): Promise<RepairPlan> {
    checkContext(this.client.warn, o, "read");
    return await planRepair(this.client, this.id, o);
  }

  /**
   * Retries the job with other arguments, which pass the task's schema and the client's codec and store.
   * The task must be the job's own. The job keeps its options, so enqueue middleware does not run.
   */
  async retryWith<A, T, I = A>(task: Task<A, T, I>, args: NoInfer<Input<A, I>>, o?: Cancel): Promise<Job<T>>;
  async retryWith(kind: string, args: unknown, o?: Cancel): Promise<Job<R>>;
  async retryWith(task: AnyTask | string, args: unknown, o: Cancel = {}): Promise<Job> {
    checkContext(this.client.warn, o, "write");
    const job = draft(this.client.warn, task, args);
    const kind = (await this.stored(o))["kind"] as string | undefined; // another user's job shows none
    if (kind && kind !== job.task.kind)
      throw invalid("task", job.task.kind, `job ${this.id} has the kind ${kind}, so pass that task`);
    const { id, warnings } = await this.control(
      "RetryWithPayload",
      await this.client.sealedPayload(job, o),
      o,
    );
    this.client.logWarnings(warnings as string[] | undefined);
    return new Job(this.client, id as string, false, job.task.result ?? this.result);
  }

  /**
   * Sends a signal, which the handler gets from `run.waitForSignal`, even if it waits only later. Returns false if
   * the signal had already been sent; its first value is kept. After the job has finished or the wait has timed
   * out, it throws WRONG_STATE.
   */
  async signal(name: string, value?: unknown, o: Cancel = {}): Promise<boolean> {
    checkContext(this.client.warn, o, "write");
    return await sendSignal(this.client, this.id, name, value, o);
  }

  /** Lists the job's steps, cursors, children and signals, by type and name. After a success, that needs `kept`. */
  async checkpoints(o: Cancel & { values?: boolean; kept?: boolean } = {}): Promise<Checkpoint[]> {
    checkContext(this.client.warn, o, "read", ["values", "kept"]);
    return await listCheckpoints(this.client, this.id, flag(o.values, "values"), flag(o.kept, "kept"), o);
  }

  /** Changes the priority or start time of a scheduled or pending job. */
  async update(update: JobUpdate, o: Cancel = {}): Promise<UpdatedJob> {
    return updatedOf(await this.control("UpdateJob", { update: wireUpdate(update) }, o));
  }

  /** Ends the job's delay or backoff. It still waits for its prerequisites, a worker, its limits and its coordinator. */
  async runNow(o: Cancel = {}): Promise<UpdatedJob> {
    return await this.update({ runNow: true }, o);
  }

  /**
   * Deletes a finished job with its arguments, result and output. This is refused while a worker holds its
   * claim. Its idempotency key stays in use, and it is not erased from the Raft log, backups or a store.
   */
  async delete(o: Cancel = {}): Promise<void> {
    await this.control("DeleteJob", {}, o);
  }

  /** Returns the job's attempts, oldest first. The cluster keeps only the latest, so the first number can be above 1. */
  async attempts(o: Cancel = {}): Promise<AttemptInfo[]> {
    const { attempts = [] } = await this.client
      .read<{ attempts?: Json[] }>("JobControlService/ListAttempts", { id: this.id }, o)
      .catch(explainOldNode);
    return attempts.map(attemptOf);
  }

  private async control(method: string, fields: Json, o: Cancel): Promise<Json> {
    checkContext(this.client.warn, o, "write");
    return await this.client
      .change(`JobControlService/${method}`, { id: this.id, ...fields }, o)
      .catch(explainOldNode);
  }
}
