import { clearInterval, setInterval } from "node:timers";
import { setImmediate } from "node:timers/promises";
import { Client, type ClientOptions } from "../client.js";
import { FairlaneError, invalid } from "../errors.js";
import { pipelineFormat } from "../format.js";
import { checkNames, defined } from "../options.js";
import type { AnyTask, Task } from "../task.js";
import { orAbort } from "../time.js";
import type { TraceContext } from "../trace.js";
import { fromBase64, toBase64, type Json } from "../wire.js";
import type { Handler, Handling } from "../worker/execute.js";
import type { DurableRun } from "../worker/resume/types.js";
import { serve } from "./api.js";
import { attempt, endAttempt } from "./attempt.js";
import { Clock } from "./clock.js";
import { checkDeletable, list, update } from "./control.js";
import {
  FakeDependencies,
  listPrerequisites,
  retryDiffers,
  unlinked,
  withPrerequisites,
} from "./dependencies.js";
import {
  isBlocked,
  isSuspended,
  isUnfinished,
  limitsOf,
  linksOf,
  setStart,
  wire,
  wireState,
  type Entry,
} from "./entry.js";
import { FakeLimits } from "./flow.js";
import { checkJob } from "./limits.js";
import { currentOf, FakeResume, listChildren } from "./resume.js";
import { checkDuplicate, debounce, holdsKey, optionsOf, supersede, uniqueKey } from "./unique.js";
import { Differences, expiry, isOverdue, Unsupported } from "./unsupported.js";

export interface FakeJob {
  id: string;
  kind: string;
  queue: string;
  user: string;
  /** The arguments as JSON. Undefined if they were bytes or absent. */
  json?: string;
  /** The arguments if they were bytes, or what the codec or the store made of them. */
  data?: Uint8Array;
  memoryBytes?: number;
  needs?: Record<string, number>;
  limitedBy?: string[];
  cost?: number;
  affinity?: string;
  unique?: string;
  /** The IDs of the jobs in the option `after`, and of the batch that the job is a member of. */
  after?: string[];
  batch?: string;
  trace?: TraceContext;
  /**
   * A job stays PENDING while it is debounced, waits for prerequisites, or runs. A job that timed out
   * is FAILED. `job.get()` reports scheduled, running and timed_out as a cluster does.
   */
  state: "PENDING" | "SUCCEEDED" | "FAILED" | "CANCELLED";
  attempt: number;
  /** The encoded result as text. `job.wait()` and `job.get()` return bytes exactly. */
  result?: string;
  /** The error of the last failed attempt. Unlike that of `job.get()`, it stays after a success. */
  error?: string;
  output: string;
}

const optionNames = ["codec", "store", "middleware", "logger", "name", "timeoutMs"] as const;

/** The options of the fake cluster's client, which its handlers use too. */
export type FakeOptions = Pick<ClientOptions, (typeof optionNames)[number]>;

/** Earlier has the idempotency keys and unique keys of the previous jobs in a request. */
interface Earlier {
  keys: Map<string, string>;
  holders: Map<string, Json>;
}

// The default of a new cluster.
const maxOutputBytes = 1 << 20;
/** pollMs is how often a wait checks deadlines. */
const pollMs = 20;

/**
 * An in-memory cluster for tests, with the real client and the real worker's handling of schemas,
 * middleware and results. A job whose kind has a handler runs immediately: delays and backoffs take no
 * real time, but show in the job's times. `maxRunMs` counts real time. Other jobs wait until they are
 * cancelled. Any `memoryBytes` and `needs` fit. What needs a cluster throws or logs a warning that says
 * "use a test cluster"; see docs/howto/testing.md.
 *
 * Limits that the test creates with `client.limits.set` apply, on a clock that only `advance` and waiting
 * for a job move: a wait skips the time for which a rate or a pause delays the job.
 *
 * Unique jobs, dependencies and batches work as in a cluster, except for retries in place, repairs, chains and
 * `onFinish`. Debouncing and the expiry of an unsealed batch use the same clock.
 *
 * Handlers can use steps, children, signals and sleeps. Waiting for a job does not skip to the timeout of a signal
 * or the end of a sleep, so call `advance` for that.
 *
 *     const fake = new FakeCluster().handle(resize, () => ({ path: "x" }));
 *     await myRoute(fake.client);
 *     assert.equal(fake.jobs[0].user, "ana");
 */
export class FakeCluster {
  readonly jobs: FakeJob[] = [];
  readonly client: Client;
  private readonly entries = new WeakMap<FakeJob, Entry>();
  private readonly keys = new Map<string, { id: string; meaning: string }>();
  private deleted = 0;
  private skipping = false;
  private readonly handled = new Map<string, Handling>();
  /** holders has the latest job of each unique key, which may no longer hold it. */
  private readonly holders = new Map<string, Entry>();
  private readonly dependencies = new FakeDependencies(
    (id, user) => this.find({ id }, user),
    (entry) => void this.run(entry),
  );
  private readonly resume = new FakeResume({
    now: () => this.limits.now,
    add: (message) => {
      this.check(message, { keys: new Map(), holders: new Map() });
      const entry = this.create(message);
      this.dependencies.link(entry);
      return entry;
    },
    // Later, so that a child does not run inside its parent's request.
    start: (entry) => {
      this.dependencies.report([entry]); // a failed sibling can have cancelled it
      queueMicrotask(() => void this.run(entry));
    },
    cancel: (entry) => this.dependencies.stop(entry, "CANCELLED"),
  });
  /** watchers are called after each suspension. */
  private readonly watchers = new Set<() => void>();
  /** awaited has a job once for each caller that waits for it to finish. */
  private readonly awaited: Entry[] = [];
  /** limited has the jobs that a limit or a debounce keeps from starting. */
  private readonly limited = new Set<Entry>();
  private readonly unfinished = () =>
    this.jobs.filter(({ state }) => state === "PENDING").map((job) => this.entries.get(job)!);
  private readonly limits = new FakeLimits(this.unfinished);
  private readonly clock = new Clock(() => this.elapsedMs);
  private readonly differences = new Differences((...entry) => this.client.log(...entry));
  private fences = 0;
  /** timed: a job has had the option maxRunMs or startWithinMs. */
  private timed = false;
  private readonly enqueued = new Map<string, AnyTask>();

  /** `handlers` maps kinds to handlers. Each gets the output of the schema that its job was enqueued with. */
  constructor(
    private readonly handlers: Record<string, (args: never, run: DurableRun) => unknown> = {},
    options: FakeOptions = {},
  ) {
    checkNames(options, optionNames);
    for (const [kind, handler] of Object.entries(handlers))
      if (handler !== undefined && typeof handler !== "function")
        throw invalid(`the handler of ${kind}`, "not a function", "pass options as the second argument");
    const fetch = serve({
      ...this.limits.methods(({ settings }) => {
        if ((settings as Json | undefined)?.["maxKeys"])
          this.differences.warn("ignores the maxKeys of a limit");
        this.admit();
      }),
      OpenSession: () => ({ session: "1" }),
      Deregister: () => ({}),
      Enqueue: (request) => this.enqueue(request["job"] as Json),
      EnqueueMany: (request) => this.enqueueMany(request["jobs"] as Json[], request["allOrNothing"] === true),
      Get: (request) => ({ job: wire(this.seen(request)) }),
      Cancel: (request) => this.cancel(this.changing(request)),
      List: ({ filter = {} }) =>
        list(
          this.jobs.map((job) => this.entries.get(job)!),
          filter as Json,
        ),
      ExportJobs: ({ filter = {} }) =>
        list(
          this.jobs.map((job) => this.entries.get(job)!),
          filter as Json,
          wire,
        ),
      SealBatch: (request) => this.dependencies.seal(this.find(request)),
      ListPrerequisites: (request) =>
        (request["children"] ? listChildren : listPrerequisites)(this.find(request), request),
      ListCheckpoints: (request) => this.resume.list(this.find(request), request),
      SignalJob: (request) => this.resume.signal(this.find(request), request),
      Status: () => ({ clusterRules: pipelineFormat }),
      Retry: (request) => this.retry(this.seen(request), request["fresh"] === true),
      RetryWithPayload: ({ id, json, data }) =>
        this.retry(this.seen({ id }), true, { json, data: data || undefined }),
      UpdateJob: (request) => this.update(this.changing(request), request["update"] as Json),
      DeleteJob: (request) => this.delete(this.seen(request)),
      ListAttempts: (request) => ({ attempts: this.seen(request).attempts }),
      WatchJob: async (request, signal) => ({ job: wire(await this.ended(this.find(request), signal)) }),
      StreamOutput: async (request, signal) => output(await this.ended(this.find(request), signal)),
    });
    const learn = (task: AnyTask) => void (task.args && this.enqueued.set(task.kind, task));
    this.client = new Client({
      ...options,
      endpoints: "http://fake",
      fetch,
      fake: { learn, checkWorker, reject },
    });
  }

  /** Registers a handler, as `Worker.handle` does. Pending jobs of its kind start to run. */
  handle<A, R>(task: Task<A, R> | string, f: (args: A, run: DurableRun) => R | Promise<R>): this {
    if (typeof task === "string") this.handled.set(task, { handler: f as Handler });
    else this.handled.set(task.kind, { task, handler: f as Handler });
    for (const job of this.jobs) void this.run(this.entries.get(job)!);
    return this;
  }

  /** Waits until the job is suspended for this signal or, without one, for a sleep or its children. It throws if the job finishes. */
  async untilSuspended(job: { id: string }, signal?: string): Promise<void> {
    const entry = this.find({ id: job.id }),
      stop = new AbortController();
    const check = (): void => {
      const { signal: first, otherSignals = [] } = entry.resume?.suspension ?? {};
      if (isSuspended(entry) && [first, ...otherSignals].includes(signal)) stop.abort();
    };
    this.watchers.add(check);
    check();
    try {
      await this.ended(entry, stop.signal);
    } catch (error) {
      if (stop.signal.aborted) return;
      throw error;
    } finally {
      this.watchers.delete(check);
    }
    const { state, error } = entry.job;
    throw new Error(
      `job ${job.id} has finished as ${state} instead of being suspended${error ? ": " + error : ""}`,
    );
  }

  /** How far the limits' clock has moved. */
  get elapsedMs(): number {
    return this.limits.now - this.limits.began;
  }

  /** Moves the limits' clock, and starts the jobs that the limits admit meanwhile. It does not wait for their I/O. */
  async advance(ms: number): Promise<void> {
    if (!Number.isSafeInteger(ms) || ms < 0)
      throw invalid("ms", String(ms), "expected a whole number of at least 0");
    const end = this.limits.now + ms;
    await setImmediate();
    while (this.limits.now < end) {
      this.step(end - this.limits.now);
      await setImmediate();
    }
  }

  /** delay is the time until a job's debounce has ended and its limits' pauses and rates admit it. */
  private delay({ dueMs, message }: Entry): number {
    return dueMs ? dueMs - this.limits.now : this.limits.delay(message);
  }

  /** step moves the clock by at most ms. It stops when a job can start, so that no bucket overflows meanwhile. */
  private step(ms: number): void {
    for (const entry of this.limited) ms = Math.min(ms, this.delay(entry) || ms);
    this.limits.now = Math.min(this.limits.now + ms, this.dependencies.nextExpiry, this.resume.nextTimeout);
    this.resume.expire();
    this.dependencies.expire(this.limits.now);
    this.admit();
  }

  /** admit starts the jobs that their limits admit, oldest first, and skips time for a job that is awaited. */
  private admit(): void {
    for (const entry of [...this.limited].sort((a, b) => Number(a.job.id) - Number(b.job.id)))
      if (this.limited.delete(entry)) void this.run(entry);
    this.skip();
  }

  private skip(): void {
    if (this.skipping || !this.awaited.length || !this.limited.size) return;
    this.skipping = true;
    // Handlers that have just started get to report their costs first.
    void setImmediate().then(() => {
      this.skipping = false;
      const delays = [...withPrerequisites(this.awaited)].map(
        (one) => this.limited.has(one) && this.delay(one),
      );
      const ms = delays.reduce<number>((least, delay) => Math.min(least, delay || Infinity), Infinity);
      if (ms < Infinity) this.step(ms);
    });
  }

  private async ended(entry: Entry, signal: AbortSignal | undefined): Promise<Entry> {
    if (entry.job.state === "PENDING") {
      this.awaited.push(entry);
      this.skip();
      let poll: NodeJS.Timeout | undefined;
      const ended = new Promise((resolve, reject) => {
        void entry.ended.then(resolve);
        // This also keeps the process alive for the timer of maxRunMs, whose own handle is unreferenced.
        if (!this.timed) return;
        poll = setInterval(() => {
          const overdue = [...withPrerequisites([entry])].find(isOverdue);
          if (overdue) reject(expiry(overdue));
        }, pollMs);
      });
      try {
        await (signal ? orAbort(ended, signal) : ended);
      } finally {
        clearInterval(poll);
        this.awaited.splice(this.awaited.indexOf(entry), 1);
      }
    }
    this.clock.follow(entry);
    return entry;
  }

  /** seen returns a job whose state the test is about to learn. */
  private seen(request: Json): Entry {
    const entry = this.find(request);
    if (isOverdue(entry)) throw expiry(entry);
    if (this.clock.isEarly(entry)) this.differences.warn("runs a job without its delay or backoff");
    this.clock.follow(entry);
    return entry;
  }

  /** changing is like seen, for a change that needs an unfinished job. */
  private changing(request: Json): Entry {
    if (!this.clock.isEarly(this.find(request), 0)) return this.seen(request);
    throw new Unsupported(`changing job ${request["id"] as string}, which it ran without its delay`);
  }

  private lookUp(id: unknown): Entry | undefined {
    const job = this.jobs.find((one) => one.id === id);
    return job && this.entries.get(job);
  }

  /** find returns a job. If a user is given, the jobs of other users are unknown. */
  private find({ id }: Json, user?: string): Entry {
    const entry = this.lookUp(id);
    if (entry && (user === undefined || user === entry.job.user)) return entry;
    throw new FairlaneError("UNKNOWN_JOB", "the job does not exist", { code: "FL1202" });
  }

  private enqueue(message: Json): Json {
    checkJob(message);
    this.check(message, { keys: new Map(), holders: new Map() });
    return this.starting(() => this.add(message));
  }

  private enqueueMany(messages: Json[], allOrNothing: boolean): Json {
    messages.forEach(checkJob);
    const earlier: Earlier = { keys: new Map(), holders: new Map() };
    const errors = messages.map((message) => {
      try {
        this.check(message, earlier);
        return undefined;
      } catch (error) {
        return error as FairlaneError;
      }
    });
    const notAll = allOrNothing && errors.some(Boolean) ? notAllError() : undefined;
    const add = (message: Json, i: number) => {
      const error = errors[i] ?? notAll;
      return error
        ? { error: { reason: error.reason, code: error.code, message: error.message } }
        : this.add(message);
    };
    return { results: this.starting(() => messages.map(add)) };
  }

  /** check throws the error with which the cluster would reject a job, and otherwise adds its keys to `earlier`. */
  private check(message: Json, earlier: Earlier): void {
    this.limits.check(message);
    const key = keyOf(message),
      known = this.keys.get(key)?.meaning ?? earlier.keys.get(key);
    if (known === meaning(message)) return;
    if (known) {
      const text = `idempotency key ${message["idempotencyKey"] as string} was already used for a different job`;
      throw new FairlaneError("KEY_REUSED", text, { code: "FL1216" });
    }
    const { after, batch } = this.dependencies.named(message),
      unique = uniqueKey(message),
      holder = this.holder(unique)?.message ?? earlier.holders.get(unique);
    if (batch) this.dependencies.checkOpen(batch);
    if (holder) checkDuplicate(message, holder, after);
    if (key) earlier.keys.set(key, meaning(message));
    if (unique && !holder) earlier.holders.set(unique, message);
  }

  private holder(unique: string): Entry | undefined {
    const entry = this.holders.get(unique);
    return entry && holdsKey(entry) ? entry : undefined;
  }

  /** starting runs the jobs that `add` creates only after all of them exist, as a cluster does for one request. */
  private starting<T>(add: () => T): T {
    const first = this.jobs.length,
      added = add();
    for (const job of this.jobs.slice(first)) void this.run(this.entries.get(job)!);
    return added;
  }

  private cancel(entry: Entry): Json {
    const cancelled = entry.job.state === "PENDING";
    if (cancelled || entry.resume?.live.size || (entry.job.state === "CANCELLED" && !entry.job.attempt))
      this.dependencies.stop(entry, "CANCELLED");
    return { cancelled, state: wireState(entry) };
  }

  private update(entry: Entry, changes: Json): Json {
    const updated = update(entry, changes, this.limits.now);
    void this.run(entry);
    return updated;
  }

  private delete(entry: Entry): Json {
    checkDeletable(entry, this.lookUp(linksOf(entry.message).batch));
    this.jobs.splice(this.jobs.indexOf(entry.job), 1);
    this.deleted++;
    entry.deleted = true;
    return {};
  }

  private retry(given: Entry, fresh: boolean, payload: Json = {}): Json {
    const original = currentOf(given);
    if (original !== given && !fresh && !["FAILED", "CANCELLED"].includes(original.job.state))
      return { id: original.job.id, deduplicated: true };
    const { job, message, waits } = original;
    if (job.state !== "FAILED" && job.state !== "CANCELLED") {
      const text = `job ${job.id} is ${job.state.toLowerCase()}; only a failed or cancelled job can be retried`;
      throw new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
    }
    if (original.supersededBy) {
      const text = `job ${job.id} was superseded by job ${original.supersededBy}, so retry that job instead`;
      throw new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
    }
    this.limits.check(message);
    if (retryDiffers(original))
      this.differences.warn("does not retry a job in its place in a chain, a batch or a debounce");
    const copy = {
      ...message,
      ...payload,
      options: unlinked(message),
      idempotencyKey: undefined,
      delayMs: undefined,
      runAtMs: undefined,
      retryOf: job.id,
      failedChild: undefined,
    };
    return this.starting(() => {
      const entry = this.create(copy);
      this.resume.inherit(original, entry, fresh);
      if (waits) {
        const { jobs, counts, isBatch, source = job.id } = waits;
        entry.waits = { jobs, counts: { ...counts }, isBatch, open: false, source };
      }
      return { id: (original.retriedAs = entry.job.id) };
    });
  }

  private add(message: Json): Json {
    const key = keyOf(message),
      known = this.keys.get(key);
    if (known) return { id: known.id, deduplicated: true };
    const unique = uniqueKey(message),
      holder = this.holder(unique),
      entry = holder ?? this.create(message);
    if (holder) debounce(holder, message, this.limits.now);
    else this.dependencies.link(entry);
    if (holder?.dueMs) this.limited.add(holder);
    if (holder) this.noteTimes(holder);
    const previous = this.holders.get(unique);
    if (previous && !holder) {
      supersede(previous, entry);
      this.cancelSuperseded(previous);
    }
    if (previous && this.clock.isEarly(previous))
      this.differences.warn("frees the unique key of a job that it ran without its delay");
    if (unique) this.holders.set(unique, entry);
    if (key) this.keys.set(key, { id: entry.job.id, meaning: meaning(message) });
    return holder ? { id: holder.job.id, deduplicated: true } : { id: entry.job.id };
  }

  private create(message: Json): Entry {
    const text = (name: string) => message[name] as string | undefined;
    const job: FakeJob = {
      id: String(this.jobs.length + this.deleted + 1),
      kind: text("kind")!,
      queue: text("queue") || "default",
      user: text("user") ?? "",
      json: text("json"),
      state: "PENDING",
      attempt: 0,
      output: "",
    };
    if (text("data") !== undefined) job.data = fromBase64(text("data")!);
    const { unique, after, batch, debounceMs } = linksOf(message),
      { now } = this.limits;
    Object.assign(job, optionsOf(message), defined({ unique, after, batch }));
    let wake!: () => void;
    const ended = new Promise<void>((resolve) => (wake = resolve));
    const end = (state: FakeJob["state"], atMs = this.clock.now(entry)) => {
      job.state = state;
      entry.times.finishedMs = atMs;
      this.limited.delete(entry);
      wake();
    };
    const entry: Entry = {
      job,
      message,
      charged: 0,
      attempts: [],
      started: false,
      active: false,
      clock: this.clock,
      times: { enqueuedMs: this.clock.now() },
      aheadMs: 0,
      enqueuedMs: now,
      dueMs: Number(debounceMs) ? now + Number(debounceMs) : undefined,
      dependents: [],
      output: [],
      ended,
      end,
    };
    setStart(entry, entry.dueMs ? { delayMs: debounceMs } : message, entry.times.enqueuedMs!);
    this.noteTimes(entry);
    this.differences.checkOrder(entry, this.unfinished);
    this.jobs.push(job);
    this.entries.set(job, entry);
    return entry;
  }

  private noteTimes(entry: Entry): void {
    this.timed ||= Boolean(limitsOf(entry).maxRunMs ?? linksOf(entry.message).startWithinMs);
  }

  private cancelSuperseded(entry: Entry): void {
    if (!entry.supersededBy || entry.active || entry.job.state !== "PENDING") return;
    entry.job.error = `cancelled: superseded by job ${entry.supersededBy}`;
    this.dependencies.stop(entry, "CANCELLED");
  }

  private async run(entry: Entry): Promise<void> {
    const { job } = entry;
    if (job.state !== "PENDING") return;
    if (entry.dueMs && entry.dueMs > this.limits.now) return this.hold(entry);
    entry.dueMs = undefined;
    if (isBlocked(entry) || isSuspended(entry)) return;
    const handler = Object.hasOwn(this.handlers, job.kind) ? (this.handlers[job.kind] as Handler) : undefined;
    const handling =
      this.handled.get(job.kind) ?? (handler && { task: this.enqueued.get(job.kind), handler });
    const startWithinMs = Number(linksOf(entry.message).startWithinMs ?? 0),
      { enqueuedMs, dueMs = 0 } = entry.times;
    if (startWithinMs)
      entry.times.startByMs ??=
        Math.max(entry.waits ? this.clock.now(entry) : enqueuedMs!, dueMs) + startWithinMs;
    if (!handling || entry.started) return;
    entry.started = true;
    while (job.state === "PENDING") {
      this.clock.skip(entry, entry.times.dueMs);
      if (isOverdue(entry)) return;
      if (!this.limits.take(entry.message)) {
        entry.started = false;
        return this.hold(entry);
      }
      this.limited.delete(entry);
      const fence = String(++this.fences);
      const outcome = await attempt(
        entry,
        fence,
        handling,
        this.client,
        (method, request) =>
          new Promise((resolve) => resolve(this.resume.call(entry, fence, method, request))),
      );
      const reported = outcome && !("giveBackMs" in outcome && job.state === "PENDING");
      const paused = this.limits.drop(entry, reported ? entry.running!.cost : undefined, outcome);
      endAttempt(entry, paused ? { snoozeMs: 0 } : outcome); // a limit's pause replaces the job's own delay
      this.cancelSuperseded(entry);
      if (outcome && "suspend" in outcome && isUnfinished(entry)) this.resume.suspend(entry, outcome.suspend);
      if (job.limitedBy) this.admit();
      if (isSuspended(entry)) {
        entry.started = false;
        for (const check of this.watchers) check();
        return this.skip();
      }
      if (job.state === "PENDING")
        await setImmediate(); // other jobs get a turn between attempts
      else this.dependencies.report([entry]);
    }
  }

  private hold(entry: Entry): void {
    this.limited.add(entry);
    this.skip();
  }
}

function reject(feature: string): void {
  if (feature !== "the filter parent" && feature !== "a fresh retry") throw new Unsupported(feature);
}

function checkWorker(): never {
  throw new Unsupported("workers, because it runs the handlers that you pass to handle()");
}

function output(entry: Entry): Json {
  const { job, output, progress } = entry;
  const all = Buffer.concat(output),
    skipped = Math.max(0, all.length - maxOutputBytes),
    data = toBase64(all.subarray(skipped));
  return {
    attempt: job.attempt,
    offset: skipped,
    skipped,
    data,
    progress,
    last: true,
    state: wireState(entry),
  };
}

function notAllError(): FairlaneError {
  const text =
    "this job was not enqueued because the request is all-or-nothing and another job in it was rejected";
  return new FairlaneError("NOT_ALL", text, { code: "FL1402" });
}

/** keyOf is empty for a job without an idempotency key. */
function keyOf(message: Json): string {
  const { user = "", idempotencyKey } = message as { user?: string; idempotencyKey?: string };
  return idempotencyKey ? `${user}\0${idempotencyKey}` : "";
}

/** meaning drops the trace context, the order of fields and those with their default, as the cluster does. */
function meaning({ trace: _trace, ...job }: Json): string {
  const defaults: Json = { queue: '"default"', delayMs: '"0"', memoryBytes: '"0"', labels: "{}" };
  const given = Object.entries(job).filter(
    ([name, value]) => value && JSON.stringify(value) !== defaults[name],
  );
  return JSON.stringify(Object.fromEntries(given), (_, value: unknown) =>
    typeof value === "object" && value
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value,
  );
}
