import { longest } from "../time.js";

// A check that is not complete after firstCheckMs starts again, with twice as much time. Otherwise
// one lane without a response would keep the others from claiming, and their responses would become
// stale. The other SDKs use the same times.
const firstCheckMs = 1000,
  maxCheckMs = 60_000;

/** Check is one round of claims. `empty` has the lanes for which the cluster had nothing. */
export interface Check {
  readonly empty: Set<number>;
}

/**
 * IdleWatch decides when a worker with `exitWhenIdleMs` exits.
 *
 * When no job has run for long enough, it starts a check: waiting claims are settled, and each lane
 * sends one claim that does not wait. The cluster decides such a claim through its log, so an empty
 * response proves that nothing was ready. A lane with that response stops claiming. Any job cancels
 * the check and runs as usual, so the worker only exits with no job and no claim outstanding.
 */
export class IdleWatch {
  check: Check | undefined;
  /** running counts the slots that have a job. */
  private running = 0;
  private timer: NodeJS.Timeout | undefined;

  /** afterMs is undefined for a worker that never exits. `began` is called when a check starts. */
  constructor(
    private afterMs: number | undefined,
    private readonly began: () => void,
  ) {}

  /** start counts the idle time from now. */
  start(): void {
    if (this.afterMs !== undefined) this.checkAt(performance.now() + this.afterMs, firstCheckMs);
  }

  /** stop ends the watch permanently. */
  stop(): void {
    clearTimeout(this.timer);
    this.afterMs = undefined;
  }

  /** started records that a slot has a job. */
  started(): void {
    this.running++;
    this.check = undefined;
    clearTimeout(this.timer);
  }

  /** ended records that a slot has reported its outcome and has no further job. */
  ended(): void {
    if (--this.running === 0) this.start();
  }

  private checkAt(time: number, limitMs: number): void {
    const due = () => {
      if (performance.now() < time) return this.checkAt(time, limitMs);
      this.check = { empty: new Set() };
      this.checkAt(performance.now() + limitMs, Math.min(2 * limitMs, maxCheckMs));
      this.began();
    };
    this.timer = setTimeout(due, Math.min(Math.max(time - performance.now(), 0), longest));
  }
}
