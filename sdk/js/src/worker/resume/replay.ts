import { AsyncLocalStorage } from "node:async_hooks";
import { clearTimeout, setTimeout } from "node:timers"; // not the global ones, which Jest's fake timers stop
import { reasonOf } from "../../errors.js";
import { longest } from "../../time.js";
import type { Running } from "../run.js";
import { attemptOver, markPermanent, Suspended } from "./errors.js";
import { Sequencer } from "./order.js";
import { Records } from "./records.js";
import type { Place, SaveResponse } from "./saves.js";
import type { Operations } from "./state.js";
import { lineage, OwnError, Steps, type Step } from "./steps.js";
import { findCauses } from "./thrown.js";
import { Waits } from "./waits.js";

/** settleMs is how long a failure waits for the steps that are still running. */
const settleMs = 60_000;
/** An idle attempt is suspended after graceMs, or after concurrentGraceMs if another branch may still be busy. */
const graceMs = 10,
  concurrentGraceMs = 1000;

const context = new AsyncLocalStorage<{ of: Replay; step: Step }>();

/** Failure has what a handler threw, which can be undefined. */
export interface Failure {
  error: unknown;
}

/**
 * Replay runs the operations of one attempt in the handler's thread, and decides when and how the attempt ends. It
 * implements docs/replay-protocol.md together with Steps, Waits, Sequencer and Transcript.
 */
export class Replay {
  readonly records = new Records();
  readonly order: Sequencer;
  readonly steps: Steps;
  readonly waits: Waits;
  private loading: Promise<void> | undefined;
  private closed = false;
  private suspended: Suspended | undefined;
  /** fatal is the attempt's outcome even if the handler catches it. */
  private fatal: Failure | undefined;
  private pending = 0;
  private drained: (() => void) | undefined;
  /** isConcurrent is true once a step's function has run beside another operation. */
  private isConcurrent = false;
  private timer: NodeJS.Timeout | undefined;
  /** suspendedAt is set while the attempt could turn out not to have been idle. */
  private suspendedAt: number | undefined;
  private busyMs: number | undefined;

  constructor(
    readonly running: Running,
    readonly state: Operations,
    private readonly isFake: boolean,
  ) {
    this.order = new Sequencer(this.records, isFake, () => this.checkIdle());
    this.steps = new Steps(this);
    this.waits = new Waits(this);
  }

  /** enclosing is the innermost running step that the calling code belongs to. */
  get enclosing(): Step | undefined {
    // A fake cluster runs a child in the context of its parent, so the step can be another attempt's.
    const store = context.getStore();
    return store?.of === this ? lineage(store.step).find((step) => this.steps.running.has(step)) : undefined;
  }

  /** isActive is true while operations can begin. */
  get isActive(): boolean {
    return !(this.fatal || this.suspended || this.closed || this.running.stopped);
  }

  /** onlyWaits is true if every pending operation is a blocked wait, or a step that encloses one. */
  get onlyWaits(): boolean {
    return this.steps.areBlocked && this.pending <= this.waits.callers + this.steps.running.size;
  }

  checkActive(): void {
    if (!this.isActive) throw this.whyInactive();
  }

  private whyInactive(): unknown {
    return this.fatal?.error ?? this.suspended ?? (this.closed ? attemptOver() : this.running.stopped);
  }

  /** operation runs one method of the run. Cursors still work after a stop, and in a step that outlives the handler. */
  operation<T>(work: (parent: Step | undefined) => Promise<T>, isCursor = false): Promise<T> {
    const parent = this.enclosing;
    const run = async (): Promise<T> => {
      if (!isCursor) this.noteBusy();
      if (!isCursor && this.isActive) this.running.observeOutage(); // a replay would not wait for the cluster
      if (!isCursor || this.fatal || (this.closed && !parent)) this.checkActive();
      return await work(parent);
    };
    this.pending++;
    const promise: Promise<T> = run()
      .catch((error: unknown) => {
        const thrown = this.failed(error, parent);
        // The end of an attempt also reaches operations that the handler no longer awaits.
        if (!this.isActive) promise.catch(() => {});
        throw thrown;
      })
      .finally(() => {
        if (--this.pending === 0) this.drained?.();
        this.order.wake();
      });
    return promise;
  }

  /** failed returns what an operation throws. */
  private failed(error: unknown, parent: Step | undefined): unknown {
    const { stopped } = this.running;
    // A fallback for an operation that a shutdown has interrupted must not become the job's result.
    if (stopped?.reason === "DRAINING" && !this.closed) this.fatal ??= { error: stopped };
    if (error instanceof OwnError) return error.thrown;
    if (error instanceof Suspended) this.interrupt((this.suspended ??= error));
    // An error from the main thread is a copy, but a handler compares it with the signal's reason.
    const thrown = stopped && reasonOf(error) === stopped.reason ? stopped : markPermanent(error);
    if (!this.isActive) for (const step of lineage(parent)) step.interrupted = thrown;
    return thrown;
  }

  /** begin notes the call of a step or a wait, and resolves when the records are loaded. */
  async begin(parent: Step | undefined): Promise<Place> {
    this.running.transcript.release();
    this.isConcurrent ||= this.steps.running.size > lineage(parent).length;
    const idleMs = this.order.noteCall(this.pending > lineage(parent).length + 1),
      place = { after: this.order.highest, parent: parent?.key, idleMs };
    await this.loaded();
    return place;
  }

  loaded(): Promise<void> {
    return (this.loading ??= this.order.request(async () => {
      this.records.fill(await this.essential(this.state.records()));
      this.order.touch();
    }));
  }

  /** within calls a step's function. */
  within(step: Step, f: () => unknown): unknown {
    this.isConcurrent ||= this.pending > lineage(step).length;
    this.order.touch();
    return context.run({ of: this, step }, f);
  }

  /** essential fails the attempt if the work fails, because a handler that caught the error would change its path. */
  async essential<T>(work: T | Promise<T>): Promise<T> {
    try {
      return await work;
    } catch (error) {
      if (this.isActive && !(error instanceof Suspended)) {
        this.fatal = { error: markPermanent(error) };
        this.interrupt(error);
      }
      throw error;
    }
  }

  /** accept applies the response to a request that named these waits. */
  accept(response: SaveResponse, waits: { name: string }[]): void {
    if (response.renewed) this.running.renew();
    response.waits.forEach((status, i) => this.waits.update(waits[i]!.name, status));
  }

  /** stop is called when the worker tells the handler to stop. */
  stop(): void {
    if (!this.closed) this.interrupt(this.running.stopped);
    if (this.running.isLost) this.drained?.(); // nothing more can be saved
  }

  private interrupt(error: unknown): void {
    this.order.stopHolding();
    this.waits.reject(error);
    for (const reject of this.steps.postponed.splice(0)) reject(error);
    for (const step of this.steps.limited) step.reject?.(error);
  }

  private checkIdle(): void {
    const { order, steps, waits } = this;
    clearTimeout(this.timer);
    if (!this.isActive) return waits.poll(false);
    if (!order.isEmpty || !steps.areBlocked) return waits.poll(true);
    const [limited] = steps.limited;
    if (steps.postponed.length || limited?.isDue) return this.inBackground(() => this.state.release());
    if (limited) return waits.poll(true);
    if (!waits.areBlocked) return waits.poll(false);
    const briefMs = this.isFake ? 0 : graceMs,
      periodMs = (this.isConcurrent || waits.isOvertaken() ? concurrentGraceMs : briefMs) + waits.holdMs(),
      leftMs = order.busyAt + periodMs - performance.now();
    waits.poll(periodMs > briefMs && leftMs > 0);
    if (leftMs > 0) this.timer = setTimeout(() => order.wake(), Math.min(Math.ceil(leftMs), longest));
    else this.inBackground(() => this.suspend());
  }

  private inBackground(work: () => unknown): void {
    this.essential(this.order.request(work)).catch(() => {});
  }

  private async suspend(): Promise<void> {
    const { first, numbers } = this.waits.describe(),
      skipped = this.steps.hasReplayedError ? this.records.skipped() : undefined;
    const now = numbers.length ? performance.now() : undefined;
    this.suspended = new Suspended(first.signal, first.sleep);
    this.suspendedAt = now;
    try {
      await this.state.suspend(first, numbers.length ? { waits: numbers, skipped } : first);
    } finally {
      // No timer or I/O runs between two turns that are requested together, even in a stalled process. So what
      // the handler does between them is its reaction to Suspended.
      const turns = this.isFake ? [] : [this.order.turn(), this.order.turn()];
      if (turns[0]) await turns[0];
      this.suspendedAt = undefined;
      this.interrupt(this.suspended);
      await (turns[1] ?? this.order.turn());
      this.suspendedAt = now;
    }
  }

  /** noteBusy is called when the handler goes on, which shows that a suspended attempt was not idle. */
  noteBusy(): void {
    if (this.suspendedAt === undefined || this.busyMs) return;
    this.busyMs = Math.floor(performance.now() - this.suspendedAt) + 1;
    if (this.closed) this.running.reportBusy(this.busyMs);
  }

  /** close is called when the handler has ended. Unless it succeeded, the running steps can finish and save. */
  async close(failure: Failure | undefined): Promise<void> {
    if (this.closed) return;
    if (!failure || !findCauses(failure.error, (one) => one instanceof Suspended).length) this.noteBusy();
    this.closed = true;
    this.order.stopHolding();
    const { running, steps } = this,
      suspended = await this.state.close(this.busyMs);
    if (!failure && !suspended && !this.fatal) await steps.writeSkipped(Infinity);
    else if (this.pending > this.waits.callers && !running.isLost) await this.drain(suspended);
    running.transcript.close();
    await steps.reporting;
    if (this.fatal) throw this.fatal.error;
    if (failure && !suspended && !running.stopped) await this.state.forget(steps.raisedBy(failure.error));
  }

  private async drain(suspended: boolean): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve) => {
      this.drained = resolve;
      if (!suspended) timer = setTimeout(resolve, settleMs);
      this.interrupt(this.whyInactive()); // a step can depend on a wait
    });
    clearTimeout(timer);
  }
}
