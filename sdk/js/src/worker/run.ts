import type { Attempt } from "../attempt.js";
import { FairlaneError, invalid, TimedOut } from "../errors.js";
import { logTo, warnOnceTo, type Warn } from "../log.js";
import type { Middleware } from "../middleware.js";
import { resultsQuery, type Prerequisite, type ResultsOptions, type ResultsQuery } from "../prerequisites.js";
import { orAbort } from "../time.js";
import type { TraceContext } from "../trace.js";
import { argsOf, flowOf, needsOf, prerequisitesOf, time, type Prerequisites } from "../types.js";
import { isBytes, tagOf } from "../values.js";
import type { Json } from "../wire.js";
import type { Devices } from "./devices.js";
import type { Outcome, Stop } from "./messages.js";
import { abortAndWatch } from "./observers.js";
import type { Backend } from "./resume/claim.js";
import { attemptOver, Suspended } from "./resume/errors.js";
import { Methods, type NewChild } from "./resume/methods.js";
import { Replay, type Failure } from "./resume/replay.js";
import { ResumeState, type Operations } from "./resume/state.js";
import { recordOutput } from "./resume/steps.js";
import { textOf, Transcript } from "./resume/transcript.js";
import type { Child, DurableRun, ResumeMethods } from "./resume/types.js";
import { outcomeOf, truncate } from "./steer.js";

/** One attempt of a job, passed to the handler. */
export interface Run {
  readonly id: string;
  readonly kind: string;
  readonly queue: string;
  readonly user: string;
  /** The lane that runs the job, such as "manual>*:4". */
  readonly lane: string;
  /** The number of times that the job has been claimed, starting at 1. */
  readonly attempt: number;
  /** The number of earlier attempts that failed or were lost. Snoozed, suspended and released ones do not count. */
  readonly charged: number;
  readonly maxAttempts: number;
  /** Whether the job fails permanently if this attempt fails. Saving a step can reset this and `charged`. */
  readonly lastAttempt: boolean;
  readonly priority: number;
  /**
   * The fencing token, which increases with every claim. Pass it to external systems so that they
   * can reject writes with a lower token.
   */
  readonly fence: bigint;
  readonly labels: Record<string, string>;
  /** The trace context that the job was enqueued with, if any. */
  readonly trace?: TraceContext;
  /** The memory that the job asked for, or 0. It is a limit only if the worker has `enforceMemory`. */
  readonly memoryBytes: number;
  /** The counted resources that are reserved for the job, such as `{ gpu: 1 }`. */
  readonly needs: Record<string, number>;
  /**
   * The indexes of those resources that only this attempt has, such as `{ gpu: [1] }`. Every run of the SDK has
   * this field; it is optional for runs that tests build by hand. See docs/features/resources.md#devices.
   */
  readonly devices?: Devices;
  /** The job's limits as "name" or "name:key", including those of its queue. */
  readonly limitedBy: readonly string[];
  /** The estimate that the job's limits were charged for this attempt. `setCost` does not change it. */
  readonly cost: number;
  /** What the job needs loaded, such as a model, or "". */
  readonly affinity: string;
  /** The ID of the batch that the job is a member of. While the job runs, it can add members to that batch. */
  readonly batch?: string;
  /** The outcomes of the jobs that this job waited for. All counts are 0 if it had none. */
  readonly prerequisites: Readonly<Prerequisites>;
  readonly coordinator?: string;
  readonly schedule?: string;
  /** The planned time of a scheduled run. It is the same for every attempt, however late it runs. */
  readonly fireTime?: Date;
  /** Why a schedule enqueued the job: tick, catch_up, backfill or trigger. */
  readonly fireCause?: string;
  /**
   * Aborts when the handler should stop. Pass it to `fetch` and other cancellable calls. Its reason
   * is a FairlaneError: LOST_CLAIM (the job may run elsewhere, and this result will not be stored),
   * CANCELLED, or DRAINING (the shutdown grace period has expired). After a timeout, it is a TimedOut,
   * whose reason is also LOST_CLAIM.
   *
   * Unless the worker has `runThroughOutages`, it also aborts with LOST_CLAIM when no node has responded
   * for three quarters of the lease. A handler that never observes that abort can still succeed.
   */
  readonly signal: AbortSignal;
  /**
   * Appends to the job's output, which clients can read while the job runs. Await it for
   * backpressure: it waits while more than 1 MiB is unacknowledged. If the output cannot be stored,
   * it rejects and the attempt fails. It also rejects once the claim is lost, the job is cancelled, or
   * `signal` has aborted for an outage, which counts as observing that abort.
   */
  write(data: string | Uint8Array): Promise<void>;
  /**
   * Sets how long the text of this attempt's later writes can stay buffered, from 0 to 60,000 ms. The default is
   * 250, and 0 sends every write immediately. Punctuation and long text are still sent early. No interval makes a
   * write wait for the cluster. Every run of the SDK has this method; it is optional for runs that tests build by hand.
   */
  setOutputInterval?(ms: number): void;
  /** Reports progress as a fraction from 0 to 1, so 42% is 0.42. It never blocks, and replaces the previous report. */
  progress(fraction: number, message?: string): void;
  /**
   * Reports what this attempt actually cost, such as the tokens that it used: a whole number from 0 to 10^12.
   * The job's limits are charged or refunded the difference from the estimate. The last value is sent with
   * any outcome, and is kept with the job. If the claim is lost, the job keeps the value of its last checkpoint.
   * The value is the attempt's total, so use `addCost` in steps.
   */
  setCost(cost: number): void;
  /**
   * Yields the jobs that this job waited for, by ascending origin, with their states, results and errors. It reads
   * them page by page, and needs only the worker role. If some were deleted, it throws RESULTS_MISSING unless
   * you pass `allowMissing`. It throws the reason of `signal` once the handler is stopped.
   */
  results<R = unknown>(options?: ResultsOptions<R>): AsyncGenerator<Prerequisite<R>, void, void>;
  /** Reports whether the job runs again if the handler throws this error. */
  willRetry(error: unknown): boolean;
}

/** maxAhead bytes of output may be on their way to the cluster. */
const maxAhead = 1 << 20;
const maxMessage = 1 << 10;
const maxIntervalMs = 60_000;
/** This much of the output before the first step is compared with that of steps, in a new job and in a resumed one. */
const newPreludeBytes = 16 << 10,
  resumedPreludeBytes = 16 << 20;
const utf8 = new TextEncoder();

const reasons: Record<Exclude<Stop, "TIMED_OUT">, string> = {
  LOST_CLAIM: "the claim was lost: the job may run on another worker, and this result will not be stored",
  CANCELLED: "the job was cancelled",
  DRAINING: "the worker's shutdown grace period has expired, or the job is released between two steps",
};

function errorOf(reason: Stop): FairlaneError {
  if (reason === "TIMED_OUT") return new TimedOut();
  return new FairlaneError(reason, reasons[reason], { code: reason === "LOST_CLAIM" ? "FL1201" : undefined });
}

const noPrerequisites = Object.freeze(prerequisitesOf({}));
const noDevices: Devices = Object.freeze({});

/** Results is one pass over a job's prerequisites. */
export interface Results {
  next(): IteratorResult<Prerequisite, void> | Promise<IteratorResult<Prerequisite, void>>;
}

export interface RunPort {
  results(query: ResultsQuery): Results;
  /** A run has a backend for its checkpoints or, in a handler thread, the operations of the main thread's run. */
  backend?(): Backend;
  operations?(): Operations;
  isFake?: boolean;
  /** intervalMs is undefined unless the run has set an output interval. */
  write(data: Uint8Array, intervalMs: number | undefined): void;
  progress(fraction: number, message: string): void;
  /** cost passes the actual cost on immediately, so that it counts even if the thread is terminated. */
  cost?(cost: number, method: "setCost" | "addCost"): void;
  /** busy reports that a branch continued after its suspended handler had ended. */
  busy?(busyMs: number): void;
  /** watch is given the signal when it is created. */
  watch?(signal: AbortSignal): void;
  /** observed is called when the handler may have noticed the stop for an outage. */
  observed?(): void;
  /** stray reports an error of the attempt that nobody awaits. */
  stray?(error: unknown): void;
}

const owner = Symbol("running");
/** lazySignal is shared, because V8 keeps an object with a getter of its own until a full garbage collection. */
const lazySignal = {
  enumerable: true,
  configurable: true,
  get(this: { [owner]: Running }): AbortSignal {
    return this[owner].signal();
  },
};

/** Running is the run of one handler, seen from the worker. */
export class Running implements Attempt {
  readonly run: DurableRun;
  /** stoppedAt is when the handler was first told to stop. */
  stoppedAt: number | undefined;
  stoppedBy: Stop | undefined;
  /** stopped is what the run's methods throw. A stop for an outage sets it only once it is observed. */
  stopped: FairlaneError | undefined;
  /** isLost: work that completes from now on cannot be saved. */
  isLost = false;
  /** outage is the reason of the signal if the worker stopped the handler because no node responded. */
  outage: FairlaneError | undefined;
  /** observedOutage: the handler may have noticed that stop, so whatever it completes now may be partial. */
  observedOutage = false;
  /** onOutage forwards that stop to a handler thread. */
  onOutage: (() => void) | undefined;
  /** state is set on the main thread once the handler has used a checkpoint. */
  state: ResumeState | undefined;
  /** cost is the total of setCost and addCost. */
  cost: number | undefined;
  releaseAfterMs: number | undefined;
  /** middleware is that of this thread. */
  middleware: readonly Middleware[] = [];
  /** warnings is the worker's log. A handler that a test calls directly warns on the console. */
  warnings: Warn | undefined;
  isDecided = false;
  incomplete: Attempt["incomplete"];
  /** stopping is made for the first one who asks for the signal: most handlers never do. */
  private stopping: AbortController | undefined;
  private halting: AbortController | undefined;
  private methods: Methods | undefined;
  private ownTranscript: Transcript | undefined;
  /** rejected is why the rest of the output cannot be stored. */
  private rejected: unknown;
  /** half is the first half of a surrogate pair that ended the last write, as a token of a model can. */
  private half = "";
  private intervalMs: number | undefined;
  private written = 0;
  private taken = 0;
  private over = false;
  private isForwarding = false;
  private waiting: (() => void)[] = [];

  constructor(
    readonly fence: string,
    public job: Json,
    private readonly port: RunPort,
  ) {
    const text = (name: string) => (job[name] as string | undefined) ?? "";
    const charged = Number(job["charged"] ?? 0),
      maxAttempts = Number(job["maxAttempts"] ?? 0),
      lastAttempt = maxAttempts > 0 && charged + 1 >= maxAttempts;
    const { limitedBy = [], cost = 1, affinity = "" } = flowOf(job);
    const run: Omit<DurableRun, "signal"> = {
      id: text("id"),
      origin: text("origin") || text("id"),
      kind: text("kind"),
      queue: text("queue"),
      user: text("user"),
      lane: text("lane"),
      attempt: Number(job["attempt"] ?? 0),
      charged,
      maxAttempts,
      lastAttempt,
      priority: Number(job["priority"] ?? 0),
      fence: BigInt(fence),
      labels: (job["labels"] as Record<string, string> | undefined) ?? {},
      trace: job["trace"] as TraceContext | undefined,
      memoryBytes: Number(job["memoryBytes"] ?? 0),
      needs: needsOf(job) ?? {},
      devices: noDevices,
      limitedBy,
      cost,
      affinity,
      batch: (job["options"] as { batch?: string } | undefined)?.batch,
      prerequisites: job["prerequisites"] ? prerequisitesOf(job["prerequisites"] as Json) : noPrerequisites,
      coordinator: job["coordinator"] as string | undefined,
      schedule: job["schedule"] as string | undefined,
      fireTime: time(job["fireMs"]),
      fireCause: job["fireCause"] as string | undefined,
      write: (data) => this.write(data),
      setOutputInterval: (ms) => this.setOutputInterval(ms),
      results: (options = {}) => this.results(options),
      step: ((name, f) => this.resume().step(name, f)) as ResumeMethods["step"],
      stepKey: (name) => `${text("checkpointOwner") || run.origin}:${name}`,
      save: (name, value) => this.resume().save(name, value),
      load: (name: string, fallback?: unknown) => this.resume().load(name, fallback),
      enqueue: (async (name: string, task: NewChild["task"], args?: unknown, options?: NewChild["options"]) =>
        (await this.resume().enqueueMany([{ name, task, args, options }]))[0]) as ResumeMethods["enqueue"],
      enqueueMany: ((all: unknown): unknown =>
        this.resume().enqueueMany(all as NewChild[])) as ResumeMethods["enqueueMany"],
      waitFor: ((all: Child[], o?: object) => this.resume().waitFor(all, o)) as ResumeMethods["waitFor"],
      waitForSignal: ((name, o) => this.resume().waitForSignal(name, o)) as ResumeMethods["waitForSignal"],
      sleep: (name, ms) => this.resume().sleep(name, ms),
      setCost: (actual) => this.reportCost(actual, "setCost"),
      addCost: (actual) => this.reportCost(actual, "addCost"),
      willRetry: (error) => {
        if (this.state?.wait || error instanceof Suspended) return true;
        const outcome = outcomeOf(error);
        return !("error" in outcome) || !(outcome.discard || run.lastAttempt);
      },
      progress: (fraction, message = "") => {
        if (!this.over) port.progress(this.clamped(Number(fraction) || 0), truncate(message, maxMessage));
      },
    };
    Object.defineProperty(run, owner, { value: this });
    this.run = Object.defineProperty(run, "signal", lazySignal) as DurableRun;
  }

  /** assign sets `run.devices`. They are frozen, because the worker returns the same indexes to its pool. */
  assign(devices: Devices): void {
    for (const indexes of Object.values(devices)) Object.freeze(indexes);
    Object.assign(this.run, { devices: Object.freeze(devices) });
  }

  args(): unknown {
    return argsOf(this.job);
  }

  get isRepeat(): boolean {
    return this.run.attempt > 1 || this.job["retryOf"] !== undefined;
  }

  /** runsAgain reports whether the job can have another attempt after this outcome. */
  runsAgain(outcome: Outcome): boolean {
    const { stoppedBy, run } = this;
    if (stoppedBy === "CANCELLED") return false;
    if (stoppedBy === "LOST_CLAIM") return true;
    if (stoppedBy === "TIMED_OUT")
      return (
        !run.lastAttempt && (this.job["limits"] as Json | undefined)?.["onTimeout"] !== "ON_TIMEOUT_FAIL"
      );
    if ("result" in outcome) return false;
    return stoppedBy === "DRAINING" || !("error" in outcome) || !(outcome.discard || run.lastAttempt);
  }

  /** resumes reports whether the handler has used a checkpoint. */
  get resumes(): boolean {
    return this.methods !== undefined || this.state !== undefined;
  }

  private resume(): Methods {
    return (this.methods ??= new Methods(
      new Replay(this, this.port.operations?.() ?? this.resumeState(), this.port.isFake ?? false),
    ));
  }

  get transcript(): Transcript {
    return (this.ownTranscript ??= new Transcript(
      (bytes) => this.emit(bytes),
      this.job["checkpoints"] ? resumedPreludeBytes : newPreludeBytes,
    ));
  }

  /** renew is called when the earlier attempts no longer count toward maxAttempts. */
  renew(): void {
    Object.assign(this.run, { charged: 0, lastAttempt: this.run.maxAttempts === 1 });
  }

  reportBusy(busyMs: number): void {
    this.port.busy?.(busyMs);
  }

  resumeState(): ResumeState {
    this.state ??= new ResumeState(this, this.port.backend!());
    if (this.over) this.state.calls.end(attemptOver());
    return this.state;
  }

  /**
   * settle is called when a handler that `resumes` has ended. It waits for the steps that are still running, and
   * throws if the attempt's outcome is not the handler's own.
   */
  async settle(failure?: Failure): Promise<void> {
    await this.methods?.replay.close(failure);
    if (this.state?.close()) this.state.whyClosed();
    if (!failure) this.state?.children.checkAwaited();
  }

  private reportCost(cost: number, method: "setCost" | "addCost"): void {
    if (!Number.isInteger(cost) || cost < 0 || cost > 1e12)
      throw invalid(
        "the cost",
        typeof cost === "number" ? String(cost) : `of type ${tagOf(cost)}`,
        `${method} expects a whole number from 0 to 10^12`,
      );
    if (this.over) return;
    this.cost = method === "addCost" ? Math.min((this.cost ?? 0) + cost, 1e12) : cost;
    this.state?.saves.grants.noteCost();
    this.port.cost?.(cost, method);
  }

  private clamped(fraction: number): number {
    // The margin allows for rounding errors in a sum of fractions.
    if (fraction > 1.01 || fraction < -0.01) {
      this.warn(
        "progress",
        `job ${this.run.id} (${this.run.kind}) reported the progress ${fraction}, which is clamped to the range 0 to 1. ` +
          "Pass done / total; 42% is 0.42",
      );
    }
    return Math.min(Math.max(fraction, 0), 1);
  }

  private async *results<R>(options: ResultsOptions<R>): AsyncGenerator<Prerequisite<R>, void, void> {
    const query = resultsQuery(options),
      { signal } = options;
    if (!this.job["prerequisites"]) return;
    for (const results = this.port.results(query); ;) {
      if (this.over) throw new Error("the results cannot be read because the handler has returned");
      if (this.stopped) throw this.stopped;
      signal?.throwIfAborted();
      const next = Promise.resolve(results.next()),
        { done, value } = await (signal ? orAbort(next, signal) : next);
      if (done) return;
      yield value as Prerequisite<R>;
    }
  }

  /** readResults starts a pass for a handler in another thread. */
  readResults(query: ResultsQuery): Results {
    return this.port.results(query);
  }

  /** forward writes the output of a handler thread, which may predate a stop for an outage and so does not observe it. */
  forward(data: Uint8Array): Promise<void> {
    this.isForwarding = true;
    try {
      return this.run.write(data); // middleware may have wrapped it
    } finally {
      this.isForwarding = false;
    }
  }

  /** write hands everything over before it waits, so that writes keep their order and none is cut short. */
  private async write(data: string | Uint8Array): Promise<void> {
    if (this.over) throw new Error("the job's output is closed because the handler has returned");
    if (!this.isForwarding) this.observeOutage();
    this.checkUnobserved();
    this.checkWritable();
    this.send(this.bytesOf(data));
    while (this.written - this.taken > maxAhead && !this.over) {
      await new Promise<void>((resolve) => this.waiting.push(resolve));
      if (!this.over) this.checkWritable();
    }
  }

  private setOutputInterval(ms: unknown): void {
    if (typeof ms !== "number" || !(ms >= 0 && ms <= maxIntervalMs))
      throw invalid(
        "the output interval",
        typeof ms === "number" ? String(ms) : `of type ${tagOf(ms)}`,
        "setOutputInterval expects 0 to 60000 milliseconds",
      );
    this.intervalMs = ms;
  }

  private checkWritable(): void {
    if (this.stopped && this.stopped.reason !== "DRAINING") throw this.stopped;
    if (this.rejected) throw this.rejected;
  }

  private bytesOf(data: unknown): Uint8Array {
    if (isBytes(data)) {
      this.flushHalf();
      return new Uint8Array(data); // a message would copy the whole buffer behind a view
    }
    if (typeof data !== "string")
      throw invalid(
        "the output",
        `of type ${tagOf(data)}`,
        "expected a string or a Uint8Array; use JSON.stringify",
      );
    const text = this.half + data,
      whole = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(0, -1) : text;
    this.half = text.slice(whole.length);
    return this.encodeText(whole);
  }

  private encodeText(text: string): Uint8Array {
    if (!text.isWellFormed()) {
      this.warn(
        "surrogate",
        `the output of ${this.run.kind} has an unpaired surrogate, which is stored as U+FFFD; split strings at ` +
          "code point boundaries",
      );
    }
    return utf8.encode(text);
  }

  /** flushHalf writes the first half of a pair whose second half did not follow. */
  private flushHalf(): void {
    if (this.half) this.send(this.encodeText(this.half));
    this.half = "";
  }

  private send(bytes: Uint8Array): void {
    if (!bytes.length) return;
    const step = this.methods?.replay.enclosing;
    if (!step) return this.transcript.write(bytes);
    recordOutput(step, textOf(bytes));
    this.emit(bytes);
  }

  private emit(bytes: Uint8Array): void {
    if (this.over) return;
    this.written += bytes.length;
    this.port.write(bytes, this.intervalMs);
  }

  /** checkOutput throws if the handler has returned although a part of its output is not stored. */
  checkOutput(): void {
    if (this.rejected) throw this.rejected;
    this.flushHalf();
  }

  /** fail makes the pending and all later writes throw. */
  fail(error: unknown): void {
    this.rejected ??= error;
    this.wake();
  }

  stray(error: unknown): void {
    this.port.stray?.(error);
  }

  /** warn logs a problem of the handler, once for each kind and cause. */
  warn(cause: string, message: string): void {
    this.warnings ??= warnOnceTo(logTo(undefined));
    this.warnings(`${this.run.kind} ${cause}`, message, { job: this.run.id });
  }

  /** signal is the handler's. The SDK uses `halted`, because any use of this one can count as observing a stop. */
  signal(): AbortSignal {
    if (!this.stopping) {
      this.stopping = new AbortController();
      if (this.outage) abortAndWatch(this.stopping, this.stopped ?? this.outage, () => this.observeOutage());
      else if (this.stopped) this.stopping.abort(this.stopped);
      else this.port.watch?.(this.stopping.signal);
    }
    return this.stopping.signal;
  }

  /** halted aborts when `stopped` is set, or the attempt ends. */
  halted(): AbortSignal {
    this.halting ??= new AbortController();
    if (this.stopped) this.halting.abort(this.stopped);
    return this.halting.signal;
  }

  stop(reason: Stop): void {
    const isLost = reason === "LOST_CLAIM" || reason === "TIMED_OUT";
    // After an outage, the cluster's reason decides whether the job runs again.
    if (this.outage && this.stoppedBy === "LOST_CLAIM" && reason !== "DRAINING") this.stoppedBy = reason;
    this.halt(reason, isLost);
    if (isLost) this.state?.calls.end(this.stopped);
  }

  /** stopForOutage only aborts the signal. Until the handler observes that, the attempt continues as usual. */
  stopForOutage(): void {
    if (this.stoppedAt !== undefined) return;
    this.stoppedAt = performance.now();
    this.outage = errorOf("LOST_CLAIM");
    this.onOutage?.();
    if (this.stopping) abortAndWatch(this.stopping, this.outage, () => this.observeOutage());
  }

  /** observeOutage makes a stop for an outage, if any, act like a lost claim, except that earlier saves continue. */
  observeOutage(): void {
    if (!this.outage || this.observedOutage) return;
    this.observedOutage = true;
    this.port.observed?.();
    this.halt("LOST_CLAIM", true);
    this.state?.calls.endExceptSaves(this.stopped);
  }

  /** checkUnobserved throws if a result, step or cursor that is completed now may be partial. */
  checkUnobserved(): void {
    if (this.observedOutage) throw this.stopped!;
  }

  private halt(reason: Stop, isLost: boolean): void {
    this.stoppedAt ??= performance.now();
    this.stoppedBy ??= reason;
    this.stopped ??= reason === "LOST_CLAIM" && this.outage ? this.outage : errorOf(reason);
    this.isLost ||= isLost;
    if (!this.outage) this.stopping?.abort(this.stopped); // a second abort would count as a read
    this.halting?.abort(this.stopped);
    this.methods?.replay.stop();
    this.wake();
  }

  /** has says that the cluster has that many bytes of the output. */
  has(bytes: number): void {
    this.taken = bytes;
    this.wake();
  }

  end(): void {
    this.over = true;
    this.state?.calls.end(attemptOver());
    this.halting?.abort(attemptOver());
    this.wake();
  }

  private wake(): void {
    for (const go of this.waiting.splice(0)) go();
  }
}
