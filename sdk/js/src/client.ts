import { createBatch, type Fill } from "./batch.js";
import { Coalescer } from "./coalescer.js";
import type { Codec } from "./codec.js";
import { checkContext } from "./context.js";
import { explainOldNode, wireUpdate, type JobUpdate } from "./control.js";
import {
  draft,
  draftAll,
  through,
  validate,
  type Draft,
  type Enqueued,
  type Members,
  type NewJob,
  type NewJobs,
} from "./enqueue.js";
import { FairlaneError, fromBody, isUnknownField, reasonOf, type ErrorBody } from "./errors.js";
import { bulkFilter, filterNames, wireFilter, wireStates, type JobFilter } from "./filter.js";
import { Format } from "./format.js";
import { jobId } from "./ids.js";
import { Job, type Cancel } from "./job.js";
import { Limits } from "./limits.js";
import { Link, type CallOptions } from "./link.js";
import { logTo, warnOnceTo, type Log, type Logger, type Warn } from "./log.js";
import { existingMembers, type Resuming } from "./members.js";
import type { TLS } from "./node.js";
import { Queues } from "./queues.js";
import { Schedules } from "./schedules.js";
import { Session } from "./session.js";
import { checkMiddleware, type Middleware } from "./middleware.js";
import { checkNames, defined, flag } from "./options.js";
import { Payloads } from "./payloads.js";
import { warnNotRenewed } from "./renewal.js";
import { repairMany } from "./repair.js";
import { Results } from "./results.js";
import { firstFailure, isFailure, oversized, type Added, type Outcome } from "./split.js";
import { isKeyed, submit } from "./submit.js";
import type { Store } from "./store.js";
import type { AnyTask, EnqueueOptions, Input, Returns, Task } from "./task.js";
import { orAbort, span } from "./time.js";
import { eventOf, isAfter, jobInfo, withResult, type Event, type JobInfo, type State } from "./types.js";
import { Users } from "./users.js";
import { isBytes } from "./values.js";
import type { Json } from "./wire.js";

export interface ClientOptions {
  /**
   * The cluster's nodes, as HOST:PORT, a URL or unix:PATH. List several so that the client can fail
   * over. Defaults to FAIRLANE_ENDPOINTS, or to the node on this machine.
   */
  endpoints?: string[] | string;
  /** The API key. Defaults to FAIRLANE_API_KEY, or to the file named by FAIRLANE_API_KEY_FILE. */
  key?: string;
  /** A file that contains the API key. It is reloaded every minute and when the key is rejected. */
  keyFile?: string;
  /** The name under which operators see this client. */
  name?: string;
  /**
   * The timeout for a request, including its retries. Defaults to 30,000. It does not apply to
   * waiting for a job or to streams.
   */
  timeoutMs?: number;
  /** How long to keep trying if no node has ever responded. Defaults to 1,500. */
  firstContactMs?: number;
  /**
   * A private certificate authority (CA) and, for mTLS, a client certificate. Node only. Defaults
   * to the files named by FAIRLANE_TLS_CA, FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY.
   */
  tls?: TLS;
  /** Transforms payloads and results, for example to encrypt them. */
  codec?: Codec;
  /** Holds large arguments and results. Producers, workers and readers of results need the same store. */
  store?: Store;
  /** Runs around every enqueue, and around the handlers of this client's workers. The first is the outermost. */
  middleware?: readonly Middleware[];
  /**
   * Sends the requests. Defaults to node:http in Node, and to the global fetch elsewhere. It gets only JSON,
   * and a request for each of a worker's steps, which is slower for large payloads and quick steps.
   */
  fetch?: typeof fetch;
  /** Receives log messages from the client and its workers. By default, warnings go to the console. */
  logger?: Logger;
  /** @internal The fake cluster ignores FAIRLANE_* variables, learns the schemas of tasks, and rejects what needs a cluster. */
  fake?: { learn(task: AnyTask): void; checkWorker(): void; reject(feature: string): void };
}

const optionNames = [
  "endpoints",
  "key",
  "keyFile",
  "name",
  "timeoutMs",
  "firstContactMs",
  "tls",
  "codec",
  "store",
  "middleware",
  "fetch",
  "logger",
];

/** maxSealing jobs of one enqueueMany are in the codec or the store at a time. */
const maxSealing = 32;

export interface EventFilter {
  /**
   * The ID of the last event that you processed. Omit it to start from now, or pass "0" to start
   * from the oldest retained event.
   */
  after?: string;
  job?: string;
  queue?: string;
  user?: string;
  states?: State[];
  schedule?: string;
}

/**
 * A client that enqueues and monitors jobs in any runtime with `fetch`. Create one per process. It
 * does not connect until its first request.
 *
 * Requests are retried across failovers and deduplicated by the cluster, so each takes effect at
 * most once. A write that times out or is aborted after it was sent throws UNKNOWN_OUTCOME.
 */
export class Client implements AsyncDisposable {
  /** @internal */ readonly link: Link;
  /** @internal */ readonly options: ClientOptions;
  /** @internal */ readonly log: Log;
  /** @internal */ readonly warn: Warn;
  /** @internal */ readonly payloads: Payloads;
  /** @internal */ readonly middleware: readonly Middleware[];
  /** @internal */ readonly format = new Format(this);
  /** @internal */ readonly results: Results | undefined;
  readonly queues: Queues;
  readonly schedules: Schedules;
  readonly limits: Limits;
  readonly users: Users;
  private readonly session: Session;
  private readonly coalescer = new Coalescer(
    (job, signal) => this.session.call<Added>("JobService/Enqueue", { job }, signal, isKeyed(job)),
    async (jobs) => {
      const limit = this.limit({});
      try {
        const request = { jobs },
          keyed = jobs.every(isKeyed);
        return (
          await this.session.call<{ results: Added[] }>(
            "JobService/EnqueueMany",
            request,
            limit.signal,
            keyed,
          )
        ).results;
      } finally {
        limit.end();
      }
    },
  );
  private readonly timeoutMs: number;
  private closing: Promise<void> | undefined;

  constructor(options: ClientOptions = {}) {
    checkNames(options?.fake ? { ...options, fake: undefined } : options, optionNames);
    this.options = options = defined(options);
    this.log = logTo(options.logger);
    const linkOptions = {
      ...options,
      ignoreEnvironment: options.fake !== undefined,
      hasFormat9: () => this.format.isKnownToBeSupported(),
    };
    this.link = new Link(linkOptions, (message) => this.log("warn", `fairlane: ${message}`));
    this.results = options.fake ? undefined : new Results(this.link);
    this.payloads = new Payloads(options.codec, options.store);
    this.middleware = checkMiddleware(options.middleware);
    this.warn = warnOnceTo((...line) => this.log(...line));
    const { key, nodes } = this.link;
    const open = nodes.urls.find(
      (url) => url.startsWith("http:") && !/\/\/(localhost|127\.|\[::1\])/.test(url),
    );
    if (open && (key.value ?? key.file)) {
      this.log(
        "warn",
        `fairlane: the API key is sent to ${open} unencrypted, so anyone who can read the traffic can use it; enable TLS on the nodes`,
      );
    }
    this.session = new Session(this.link, options.name ?? "js");
    this.timeoutMs = options.timeoutMs ?? 30_000;
    this.queues = new Queues(this);
    this.schedules = new Schedules(this);
    this.limits = new Limits(this);
    this.users = new Users(this);
  }

  /** Enqueues a job. When this resolves, the job is stored on disk on a majority of nodes. */
  async enqueue<A, R, I = A, C extends AnyTask | string = AnyTask | string>(
    task: Task<A, R, I>,
    args: NoInfer<Input<A, I>>,
    options?: EnqueueOptions<C> & Cancel,
  ): Promise<Job<R>>;
  async enqueue(kind: string, args?: unknown, options?: EnqueueOptions & Cancel): Promise<Job>;
  async enqueue(
    task: AnyTask | string,
    args?: unknown,
    o: EnqueueOptions & Cancel & Resuming = {},
  ): Promise<Job> {
    const job = draft(this.warn, task, args, o),
      validating = validate(this.warn, job);
    this.notice(job);
    if (validating) await this.unlessAborted(validating, o);
    if (job.callback) return this.handles([job], await submit(this, [job], "one", o))[0]!;
    const [added] = (await through(this.middleware, [job], async (jobs) => {
      const existing = o[existingMembers] && (await o[existingMembers].take(jobs, false))[0];
      if (existing) return [existing];
      const message = this.payloads.active
        ? (await this.seal(jobs, o))[0]!
        : this.payloads.plainJob(jobs[0]!);
      const error = oversized(message);
      if (error) throw error;
      const limit = this.limit(o);
      try {
        const one = await this.coalescer.add(message, limit.signal);
        this.warnOfEnqueue(one);
        return [one];
      } finally {
        limit.end();
      }
    })) as [Added];
    return new Job(this, added.id!, added.deduplicated, job.task.result);
  }

  /**
   * Enqueues any number of jobs in order, in as many requests as they need; `timeoutMs` applies to each.
   * Returns one entry per job: its handle, or an error. If a request fails after an earlier one has
   * succeeded, its jobs get that error and the remaining jobs get NOT_SENT. A job with an error was not
   * added, unless the reason is UNKNOWN_OUTCOME. An invalid job makes this throw before anything is sent.
   *
   * With `allOrNothing`, no job is added if any is rejected. The jobs must then fit in one request: 1,000
   * jobs with 1 MiB of arguments in total.
   */
  async enqueueMany<T extends readonly (AnyTask | string)[]>(
    jobs: NewJobs<T>,
    o?: ManyOptions,
  ): Promise<Enqueued<T>>;
  /** The form with an explicit list of argument types. */
  async enqueueMany<T extends readonly unknown[] = never>(
    jobs: NoInfer<{ readonly [K in keyof T]: NewJob<T[K]> }>,
    o?: ManyOptions,
  ): Promise<(Job | FairlaneError)[]>;
  async enqueueMany(jobs: unknown, o: ManyOptions = {}): Promise<unknown> {
    checkContext(this.warn, o, "write", ["allOrNothing"]);
    const allOrNothing = flag(o.allOrNothing, "allOrNothing");
    const drafts = await this.unlessAborted(draftAll(this.warn, jobs as NewJob[]), o);
    if (drafts.length === 0) return [];
    for (const job of drafts) this.notice(job);
    const outcomes = await submit(this, drafts, allOrNothing ? "allOrNothing" : "each", o);
    this.warnOfMissing(outcomes);
    return outcomes.map((one, i) =>
      isFailure(one) ? one : new Job(this, one.id!, one.deduplicated, drafts[i]!.task.result),
    );
  }

  /**
   * Enqueues jobs that run one after another, and returns their handles. A job that does not succeed cancels
   * the next one, unless that has `when: "ended"`. Later jobs default to the first one's user.
   *
   * The chain is one atomic request, so it can have 1,000 jobs with 1 MiB of arguments in total. An
   * `idempotencyKey` on the first job makes the whole chain safe to enqueue again.
   */
  async chain<T extends readonly (AnyTask | string)[]>(jobs: NewJobs<T>, o?: Cancel): Promise<Members<T>>;
  async chain(jobs: unknown, o: Cancel = {}): Promise<unknown> {
    checkContext(this.warn, o, "write");
    const drafts = await this.unlessAborted(draftAll(this.warn, jobs as NewJob[], true), o);
    if (drafts.length === 0) return [];
    for (const job of drafts) this.notice(job);
    return this.handles(drafts, await submit(this, drafts, "chain", o));
  }

  /** handles returns the jobs of an atomic request, or throws the reason why it was rejected. */
  private handles(drafts: Draft[], outcomes: Outcome[]): Job[] {
    const error = firstFailure(outcomes);
    if (error) throw error;
    return (outcomes as Added[]).map(
      (one, i) => new Job(this, one.id!, one.deduplicated, drafts[i]!.task.result),
    );
  }

  /**
   * Creates a batch, calls `fill` to add its members, seals it, and returns its completion job. That job
   * runs `task` after all members have finished. If `fill` throws, the batch and its members are cancelled.
   *
   *     const job = await client.batch(zip, { name }, { when: "ended" }, async (batch) => {
   *       for (const prompt of prompts) await batch.enqueue(draw, prompt);
   *     });
   *
   * If `idempotencyKey` or `unique` matches an existing batch that is sealed, `fill` does not run. Otherwise
   * that batch is sealed only if `fill` enqueues a member, and an error does not cancel it. If it was cancelled
   * on purpose or has expired, enqueueing a member throws BATCH_CLOSED.
   *
   * In a handler, a batch with an `idempotencyKey` is cancelled only if the job does not run again, and the next
   * attempt gets the existing members instead of adding them twice.
   */
  async batch<A, R, I = A, C extends AnyTask | string = AnyTask | string>(
    task: Task<A, R, I>,
    args: NoInfer<Input<A, I>>,
    options: EnqueueOptions<C> & Cancel,
    fill: Fill<R>,
  ): Promise<Job<R>>;
  async batch(kind: string, args: unknown, options: EnqueueOptions & Cancel, fill: Fill): Promise<Job>;
  async batch(task: AnyTask | string, args: unknown, o: EnqueueOptions & Cancel, fill: Fill): Promise<Job> {
    return await createBatch(this, task, args, o, fill);
  }

  /** @internal sealedPayload validates and encodes a job's arguments as enqueue does. */
  async sealedPayload(job: Draft, o: Cancel): Promise<Json> {
    this.notice(job);
    await this.unlessAborted(Promise.resolve(validate(this.warn, job)), o);
    const message = (await this.seal([job.message], o))[0]!,
      error = oversized(message);
    if (error) throw error;
    const { json, data = "" } = message;
    return json === undefined ? { data } : { json };
  }

  private notice({ task, args, callback }: Draft): void {
    if (callback) this.notice(callback);
    this.options.fake?.learn(task);
    if (!isBytes(args) || args.length > 0) return;
    this.warn(
      "empty bytes",
      `the arguments of ${task.kind} are an empty Uint8Array, which a TypeScript handler receives as undefined`,
    );
  }

  /** Earlier releases threw these errors, so a caller may not check the outcomes for them. */
  private warnOfMissing(outcomes: Outcome[]): void {
    const missing = outcomes
      .filter(isFailure)
      .filter(
        (error) => !["KEY_REUSED", "NOT_ALL", "QUOTA_EXCEEDED", "UNIQUE_CONFLICT"].includes(error.reason),
      );
    if (missing.length)
      this.log(
        "warn",
        `fairlane: enqueueMany failed for ${missing.length} of ${outcomes.length} jobs: ${missing[0]!.message}`,
      );
  }

  /** @internal readWith reads with `newer` fields, and again without them if an older node rejects those. */
  async readWith(method: string, request: Json, newer: Json, o: Cancel): Promise<Json> {
    try {
      return await this.read(method, { ...request, ...newer }, o);
    } catch (error) {
      if (!(error instanceof FairlaneError && isUnknownField(error))) throw error;
    }
    return await this.read(method, request, o);
  }

  /** @internal logWarnings logs the warnings of a response. */
  logWarnings(warnings: readonly string[] = []): void {
    for (const warning of warnings) this.log("warn", `fairlane: ${warning}`);
  }

  /** @internal warnOfEnqueue logs the cluster's warning about an enqueue, for the first job that gets it. */
  warnOfEnqueue({ id, warning }: Added): void {
    if (warning) this.warn(warning, warning, { job: id });
  }

  /** @internal seal applies the codec and the store. */
  async seal(jobs: Json[], o: Cancel): Promise<Json[]> {
    if (!this.payloads.active) return jobs.map((job) => this.payloads.plainJob(job));
    const out: Json[] = [];
    for (let at = 0; at < jobs.length; at += maxSealing) {
      o.signal?.throwIfAborted();
      const some = jobs.slice(at, at + maxSealing).map((job) => this.payloads.sealJob(job));
      out.push(...(await this.unlessAborted(Promise.all(some), o)));
    }
    return out;
  }

  /** @internal unlessAborted waits for the application's own code: a schema, a codec or a store. */
  async unlessAborted<T>(work: Promise<T>, o: Cancel): Promise<T> {
    const either = span([o.signal, this.link.closed]);
    try {
      return await orAbort(work, either.signal);
    } finally {
      either.end();
    }
  }

  /** Returns a handle for an existing job ID. Pass the task to type and decode its result. */
  job<R = unknown>(id: string | bigint, task?: Returns<R>): Job<R> {
    return new Job<R>(this, jobId(id), false, task?.result);
  }

  /** Lists the matching jobs, newest first, without their arguments and results. */
  async *jobs(filter: JobFilter & Cancel = {}): AsyncGenerator<JobInfo, void, void> {
    checkContext(this.warn, filter, "filter", filterNames);
    const selected = wireFilter(filter);
    await this.format.requireFilter(selected, filter);
    for (let beforeId = "0"; ;) {
      const request = { filter: selected, beforeId, limit: 1000 };
      const page = await this.read<{ jobs?: Json[]; nextBeforeId?: string }>(
        "JobService/List",
        request,
        filter,
      ).catch(explainOldNode);
      yield* (page.jobs ?? []).map(jobInfo);
      if (!page.nextBeforeId) return;
      beforeId = page.nextBeforeId;
    }
  }

  /** Cancels the matching jobs and returns their number. It rejects undefined or empty values and unknown fields. */
  async cancelMany(filter: JobFilter & Cancel): Promise<number> {
    return await this.many("JobService/CancelMany", filter);
  }

  /** Retries the matching failed, timed-out and cancelled jobs, as `job.retry()` does, and returns their number. */
  async retryMany(filter: JobFilter & Cancel, o: { fresh?: boolean } = {}): Promise<number> {
    checkContext(this.warn, o, "write", ["fresh"]);
    const fresh = flag(o.fresh, "fresh") || undefined;
    if (fresh) await this.format.require("a fresh retry", filter);
    warnNotRenewed(this);
    return await this.many("JobService/RetryMany", filter, { fresh });
  }

  /**
   * Repairs the matching failed, timed-out and cancelled jobs, as `job.repair()` does, and returns the number of
   * new jobs. With `dryRun`, it only counts them. If a job is refused, it throws that error.
   */
  async repairMany(filter: JobFilter & Cancel, o: { dryRun?: boolean } = {}): Promise<number> {
    checkNames(o, ["dryRun"]);
    return await repairMany(this, bulkFilter(filter), flag(o.dryRun, "dryRun"), filter);
  }

  /**
   * Updates the matching scheduled and pending jobs, and returns how many changed. If some are refused, it
   * updates the others and then throws the first refusal.
   */
  async updateMany(filter: JobFilter & Cancel, update: JobUpdate): Promise<number> {
    return await this.many("JobControlService/UpdateMany", filter, { update: wireUpdate(update) });
  }

  /**
   * Deletes the matching finished jobs, as `job.delete()` does, and returns their number. If some are refused,
   * it deletes the others and then throws the first refusal.
   */
  async deleteMany(filter: JobFilter & Cancel): Promise<number> {
    return await this.many("JobControlService/DeleteMany", filter);
  }

  private async many(method: string, filter: JobFilter & Cancel, fields?: Json): Promise<number> {
    const selected = bulkFilter(filter);
    await this.format.requireFilter(selected, filter);
    let changed = 0,
      refused: ErrorBody | undefined;
    for (let beforeId = "0"; ;) {
      const request = { filter: selected, beforeId, ...fields };
      // Sent again it skips what it has changed, so it needs no number.
      const step = await this.read<{
        changed?: string;
        nextBeforeId?: string;
        refused?: ErrorBody;
        warnings?: string[];
      }>(method, request, filter).catch(explainOldNode);
      this.logWarnings(step.warnings);
      changed += Number(step.changed ?? 0);
      refused ??= step.refused;
      // A refused retry usually means that there is no capacity for the remaining jobs either.
      if (refused && (!step.nextBeforeId || method === "JobService/RetryMany")) throw fromBody(refused);
      if (!step.nextBeforeId) return changed;
      beforeId = step.nextBeforeId;
    }
  }

  /**
   * Streams cluster events in order and without duplicates, across failovers. To resume in another
   * process, pass the last event's ID as `after`.
   */
  async *events(o: EventFilter & Cancel = {}): AsyncGenerator<Event, void, void> {
    checkContext(this.warn, o, "filter", ["after", "job", "queue", "user", "states", "schedule"]);
    let after = o.after ?? "";
    const filter = {
      job: o.job,
      queue: o.queue,
      user: o.user,
      schedule: o.schedule,
      states: wireStates(o.states),
    };
    yield* this.link.follow(
      "EventService/WatchEvents",
      () => ({ ...filter, after }),
      (m) => {
        const events = ((m["events"] as Json[] | undefined) ?? []).map(eventOf),
          out: Event[] = [];
        const until = (m["eventId"] as string | undefined) ?? "";
        if (m["reset"]) {
          after = ""; // what comes now may lie before what was seen
          out.push({ id: events.length ? "" : until, kind: "reset", reason: m["reason"] as string });
        }
        for (const event of events) {
          if (!isAfter(event.id, after)) continue; // known from another connection
          after = event.id;
          out.push(event);
        }
        if (isAfter(until, after)) after = until;
        return { out };
      },
      { signal: o.signal },
    );
  }

  /**
   * Aborts in-flight requests and ends the client's session, waiting at most a second. Stop the
   * client's workers first. It is safe to call more than once.
   */
  async close(): Promise<void> {
    await (this.closing ??= this.link.close(this.session.id));
  }

  /** @internal reopened returns a new client with the same options if this one was closed. */
  reopened(): Client | undefined {
    return this.closing && new Client(this.options);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Returns only the endpoints, so that logging a client or a job does not reveal the API key. */
  toJSON(): object {
    return { endpoints: this.link.nodes.urls };
  }
  [Symbol.for("nodejs.util.inspect.custom")](): object {
    return this.toJSON();
  }

  /** Calls any read-only method of the HTTP API (docs/http-api.md) with its JSON request. */
  async read<T = Json>(method: string, request: object, o: Cancel = {}): Promise<T> {
    const limit = this.limit(o);
    try {
      return await this.link.call<T>(method, () => request, { signal: limit.signal, harmless: true });
    } finally {
      limit.end();
    }
  }

  /** Calls an API method that has a `repeat` field, so that retries take effect at most once. */
  async change<T = Json>(method: string, request: object, o: Cancel = {}, keyed = false): Promise<T> {
    const limit = this.limit(o);
    try {
      return await this.session.call<T>(method, request, limit.signal, keyed);
    } finally {
      limit.end();
    }
  }

  /** @internal administer calls a method that is safe to resend, and that an older cluster does not know. */
  async administer(method: string, request: object, o: Cancel, how: CallOptions = {}): Promise<Json> {
    const limit = this.limit(o);
    try {
      return await this.link.call<Json>(method, () => request, { ...how, signal: limit.signal });
    } catch (cause) {
      if (reasonOf(cause) !== "UNKNOWN_METHOD") throw cause;
      const text = "the cluster does not support limits, user settings or shares; upgrade every node";
      throw new FairlaneError("CLUSTER_TOO_OLD", text, { code: "FL1109", cause });
    } finally {
      limit.end();
    }
  }

  /** @internal opened decodes a job that was read. A value that the store cannot supply stays a reference. */
  async opened(job: Json): Promise<JobInfo> {
    const orStored =
      <T>(stored: T) =>
      (error: unknown): T => {
        if (reasonOf(error) !== "STORE") throw error;
        if (this.payloads.store)
          this.log("warn", `fairlane: job ${job["id"] as string}: ${(error as Error).message}`);
        return stored;
      };
    const info = jobInfo(await this.payloads.openJob(job).catch(orStored(job)));
    const result = await this.payloads.openResult(info.result).catch(orStored(undefined));
    return result ? withResult(info, result) : info;
  }

  private limit(o: Cancel) {
    return span(
      [o.signal, this.link.closed],
      this.timeoutMs,
      () => new FairlaneError("NO_ANSWER", `no response within ${this.timeoutMs} ms (timeoutMs)`),
    );
  }
}

type ManyOptions = Cancel & { allOrNothing?: boolean };
