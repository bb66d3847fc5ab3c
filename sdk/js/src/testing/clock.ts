import type { Entry } from "./entry.js";

/**
 * Clock has the times in job records: the wall clock, plus `advanced()` and the delays that the test has
 * waited for. A job never sleeps through a delay: its own time moves ahead instead. The clock follows once
 * the test has seen the job.
 */
export class Clock {
  private aheadMs = 0;

  constructor(private readonly advanced: () => number) {}

  /** now is the time of the test, or of a job. */
  now(entry?: Entry): number {
    return Date.now() + this.advanced() + Math.max(this.aheadMs, entry?.aheadMs ?? 0);
  }

  /** skip moves a job's time forward. */
  skip(entry: Entry, until = 0): void {
    entry.aheadMs = Math.max(entry.aheadMs, until - Date.now() - this.advanced());
  }

  /** follow moves the test's time forward to a job's. */
  follow(entry: Entry): void {
    this.aheadMs = Math.max(this.aheadMs, entry.aheadMs);
  }

  /** isEarly reports that a job has finished, although a cluster would not have started this attempt yet. */
  isEarly({ job, attempts }: Entry, attempt = -1): boolean {
    return job.state !== "PENDING" && Number(attempts.at(attempt)?.["startedMs"]) > this.now();
  }
}
