import { FairlaneError, fromBody, isKeyRefusal, reasonOf, unknownOutcome } from "./errors.js";
import { maxBytes, maxJobs, maxRequestBytes, type Added } from "./split.js";
import { onAbort } from "./time.js";
import type { Json } from "./wire.js";

interface Waiting {
  job: Json;
  signal: AbortSignal;
  resolve: (added: Added) => void;
  reject: (error: unknown) => void;
  /** sent together with others, so that it can't be taken back. */
  sent: boolean;
}

/** maxFlights calls at a time; what is added meanwhile shares the next one. */
const maxFlights = 4;

/**
 * Coalescer sends jobs together that are added at the same time, as the handlers of a web server do. A
 * lone one goes at once. Each has its own outcome and its own signal.
 */
export class Coalescer {
  private flights = 0;
  private queue: Waiting[] = [];
  private planned = false;

  constructor(
    private readonly one: (job: Json, signal: AbortSignal) => Promise<Added>,
    private readonly many: (jobs: Json[]) => Promise<Added[]>,
  ) {}

  async add(job: Json, signal: AbortSignal): Promise<Added> {
    signal.throwIfAborted();
    return await new Promise<Added>((resolve, reject) => {
      const waiting: Waiting = {
        job,
        signal,
        sent: false,
        resolve: (added) => {
          leave();
          resolve(added);
        },
        reject: (error) => {
          leave();
          reject(error);
        },
      };
      const leave = onAbort(signal, () => {
        const i = this.queue.indexOf(waiting);
        if (i >= 0) this.queue.splice(i, 1);
        if (i >= 0) reject(signal.reason as Error);
        else if (waiting.sent) reject(unknownOutcome(signal.reason));
        // Else it is on its way alone: that call heeds the signal, and knows whether it was sent.
      });
      this.queue.push(waiting);
      this.plan();
    });
  }

  /** plan takes off after everything that runs now has added its jobs. */
  private plan(): void {
    if (this.planned || this.flights === maxFlights || this.queue.length === 0) return;
    this.planned = true;
    // Not queueMicrotask, which Jest's fake timers stop.
    void Promise.resolve().then(() => {
      this.planned = false;
      const jobs = this.take();
      if (jobs.length === 0) return;
      this.flights++;
      void this.fly(jobs).finally(() => {
        this.flights--;
        this.plan();
      });
      this.plan();
    });
  }

  /** take gives the jobs of the next call: all with an idempotency key, or all without, since only the former may change sessions. */
  private take(): Waiting[] {
    if (this.queue.length === 1) return this.queue.splice(0);
    const keyed = this.queue[0]?.job["idempotencyKey"] !== undefined;
    let count = 0,
      bytes = 0;
    for (const { job } of this.queue) {
      if (count === maxJobs || (job["idempotencyKey"] !== undefined) !== keyed) break;
      const own = maxRequestBytes(job);
      if (count > 0 && bytes + own > maxBytes) break;
      bytes += own;
      count++;
    }
    return this.queue.splice(0, count);
  }

  private async fly(jobs: Waiting[]): Promise<void> {
    if (jobs.length === 1) return await this.alone(jobs[0]!);
    for (const job of jobs) job.sent = true;
    try {
      const added = await this.many(jobs.map(({ job }) => job));
      jobs.forEach((job, i) => {
        const { error } = added[i]!;
        if (error) job.reject(fromBody(error));
        else job.resolve(added[i]!);
      });
    } catch (error) {
      const whole = !(error instanceof FairlaneError) || isKeyRefusal(error);
      if (
        whole ||
        ["UNKNOWN_OUTCOME", "NO_ANSWER", "CLIENT_CLOSED", "INTERNAL", "QUOTA_EXCEEDED"].includes(
          reasonOf(error) ?? "",
        )
      ) {
        for (const job of jobs) job.reject(error);
        return;
      }
      // One job was refused, and with it the call, before anything was done: each by itself then.
      for (const job of jobs) job.sent = false;
      await Promise.all(jobs.filter((job) => !job.signal.aborted).map((job) => this.alone(job)));
    }
  }

  private async alone({ job, signal, resolve, reject }: Waiting): Promise<void> {
    await this.one(job, signal).then(resolve, reject);
  }
}
