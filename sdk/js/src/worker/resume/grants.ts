import { jitter, onAbort, sleep, span, type Span } from "../../time.js";
import type { Running } from "../run.js";
import { isQuota, type Backend } from "./claim.js";

/** maxWaitMs is how long the cluster holds one request. */
const maxWaitMs = 10_000;
const quotaPauseMs = 1000;

// These types follow the messages of resume.proto.

export interface StepCounts {
  paid: number;
  running: number;
  waiting: number;
}

export interface StepGrant {
  revision?: string;
  steps?: number;
  remainingRunMs?: string;
}

interface Waiter {
  releaseAt: number;
  /** isDue is true once the job should be released rather than wait. */
  isDue?: boolean;
  wake?: () => void;
}

/**
 * Grants counts an attempt's unsaved steps against the cluster's grant; see "Limits on steps" in
 * docs/replay-protocol.md. It lives on the main thread, so it knows steps by their keys.
 */
export class Grants {
  /** replaying has the steps that enclose records. They never wait, because that would change the order of those. */
  readonly replaying = new Set<string | undefined>();
  private revision = -1;
  private granted = 0;
  private paid = 0;
  /** reports counts the cost reports for which no step has ended yet. */
  private reports = 0;
  /** steps has those that run or wait, and leaves those that run and enclose none of the others. */
  private readonly steps = new Map<string, { parent: string; children: number }>();
  private readonly leaves = new Set<string>();
  private readonly waiting = new Map<string, Waiter>();
  /** asked is the grant that the waiting steps of the latest request need. */
  private asked = 0;
  private remainingMs = 0;
  private hasWaited = false;
  private poll: Span | undefined;
  private failure: { error: unknown } | undefined;

  constructor(
    private readonly running: Running,
    private readonly backend: Backend,
    private readonly saves: {
      readonly isReleasing: boolean;
      awaitSteps(waitMs: number, signal: AbortSignal): Promise<void>;
    },
  ) {}

  /** apply is true once a response has had a grant. */
  get apply(): boolean {
    return this.revision >= 0;
  }

  private get isOpen(): boolean {
    return this.paid + this.leaves.size < this.granted;
  }

  /** isFrozen keeps steps waiting, because the cluster must see that the job is released while it waits. */
  private get isFrozen(): boolean {
    return Boolean(this.running.stopped ?? this.running.state?.isReleased);
  }

  /** report returns the counts for a request. */
  report(): StepCounts | undefined {
    if (!this.apply) return undefined;
    const counts = { paid: this.paid, running: this.leaves.size, waiting: this.waiting.size };
    this.asked = counts.waiting && counts.paid + counts.running + counts.waiting;
    return counts;
  }

  accept(grant: StepGrant | undefined): void {
    if (!grant || Number(grant.revision ?? 0) < this.revision) return;
    this.revision = Number(grant.revision ?? 0);
    this.granted = grant.steps ?? 0;
    this.remainingMs = Number(grant.remainingRunMs ?? 0);
    this.admit();
    this.moveDeadline();
  }

  noteCost(): void {
    this.reports = Math.min(this.reports + 1, Math.max(this.leaves.size, 1));
  }

  /** enter adds a step, and reports whether it can start without waiting. */
  enter(key: string, parent: string): boolean {
    const outer = this.steps.get(parent),
      inherits = this.leaves.delete(parent);
    if (outer) outer.children++;
    this.steps.set(key, { parent, children: 0 });
    if (this.replaying.has(key) || (this.isOpen && (inherits || !this.waiting.size))) {
      this.leaves.add(key);
      return true;
    }
    this.waiting.set(key, { releaseAt: performance.now() + (this.running.releaseAfterMs ?? Infinity) });
    this.hasWaited = true;
    this.moveDeadline();
    if (!this.poll) void this.ask();
    return false;
  }

  /** wait resolves with true when a step's wait is over or, with `orDue`, with false when a release is due. */
  async wait(key: string, orDue: boolean): Promise<boolean> {
    for (let waiter: Waiter | undefined; (waiter = this.waiting.get(key));) {
      if (this.failure) throw this.failure.error;
      if (orDue && (waiter.isDue || this.saves.isReleasing)) return false;
      await new Promise<void>((resolve) => (waiter.wake = resolve));
    }
    return true;
  }

  /** leave removes a step whose function has ended or will not start. */
  leave(key: string): void {
    const step = this.steps.get(key);
    if (!step || (this.waiting.has(key) && this.isFrozen)) return;
    if (this.waiting.has(key)) this.endWait(key);
    else if (this.reports) {
      this.reports--;
      this.paid++;
    }
    this.steps.delete(key);
    this.leaves.delete(key);
    const outer = this.steps.get(step.parent);
    if (outer && --outer.children === 0) this.leaves.add(step.parent);
    this.admit();
  }

  private admit(): void {
    if (this.saves.isReleasing) return this.wakeAll();
    for (const key of this.waiting.keys()) {
      if (!this.isOpen || this.isFrozen) return;
      this.leaves.add(key);
      this.endWait(key);
    }
  }

  private endWait(key: string): void {
    this.waiting.get(key)!.wake?.();
    this.waiting.delete(key);
    this.poll?.abort(new Error("the counts have changed"));
    if (!this.waiting.size) this.moveDeadline();
  }

  private wakeAll(): void {
    for (const waiter of this.waiting.values()) waiter.wake?.();
  }

  private moveDeadline(): void {
    if (this.hasWaited && this.remainingMs)
      this.backend.setRemaining?.(this.waiting.size ? Infinity : this.remainingMs);
  }

  /** ask polls until no step waits, and the cluster knows that. */
  private async ask(): Promise<void> {
    const { drain, leaseMs } = this.backend,
      halted = this.running.halted(),
      unlisten = drain && onAbort(drain, () => this.wakeAll());
    // An open grant that no step takes means that the job is about to be released.
    while (!this.failure && (this.waiting.size ? !this.isOpen : this.asked > this.granted)) {
      const [first] = this.waiting.values(),
        patienceMs = first?.isDue ? Infinity : Math.max((first?.releaseAt ?? 0) - performance.now(), 0),
        poll = (this.poll = span([halted]));
      try {
        await this.saves.awaitSteps(Math.ceil(Math.min(maxWaitMs, leaseMs / 3, patienceMs)), poll.signal);
        if (first && performance.now() >= first.releaseAt) {
          first.isDue = true;
          first.wake?.();
        }
      } catch (error) {
        if (!first) this.asked = Infinity; // the cluster may not have received it
        if (isQuota(error)) await sleep(jitter(quotaPauseMs), poll.signal);
        else if (halted.aborted || !poll.signal.aborted) this.failure = { error };
      }
      poll.end();
    }
    this.poll = undefined;
    unlisten?.();
    this.wakeAll();
  }
}
