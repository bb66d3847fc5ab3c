import { FairlaneError } from "../errors.js";
import type { TraceContext } from "../trace.js";
import { argsOf, needsOf, time } from "../types.js";
import type { Json } from "../wire.js";
import type { Stop } from "./messages.js";
import { outcomeOf } from "./steer.js";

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
  /** The number of earlier attempts that failed or were lost. Snoozed and released ones do not count. */
  readonly charged: number;
  readonly maxAttempts: number;
  /** Whether the job fails permanently if this attempt fails. */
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
  /** The memory that the job asked for, or 0. Fairlane does not enforce it; use it to limit a child process. */
  readonly memoryBytes: number;
  /** The counted resources that are reserved for the job, such as `{ gpu: 1 }`. */
  readonly needs: Record<string, number>;
  readonly coordinator?: string;
  readonly schedule?: string;
  /** The planned time of a scheduled run. It is the same for every attempt, however late it runs. */
  readonly fireTime?: Date;
  /** Why a schedule enqueued the job: tick, catch_up, backfill or trigger. */
  readonly fireCause?: string;
  /**
   * Aborts when the handler should stop. Pass it to `fetch` and other cancellable calls. Its reason
   * is a FairlaneError: LOST_CLAIM (the job may run elsewhere, and this result will not be stored),
   * CANCELLED, or DRAINING (the shutdown grace period has expired).
   */
  readonly signal: AbortSignal;
  /**
   * Appends to the job's output, which clients can read while the job runs. Await it for
   * backpressure: it waits while more than 1 MiB is unacknowledged.
   */
  write(data: string | Uint8Array): Promise<void>;
  /** Reports progress from 0 to 1. It never blocks, and each report replaces the previous one. */
  progress(fraction: number, message?: string): void;
  /** Reports whether the job runs again if the handler throws this error. */
  willRetry(error: unknown): boolean;
}

/** maxAhead bytes of output may be on their way to the cluster. */
const maxAhead = 1 << 20;
const maxMessage = 1 << 10;

const reasons: Record<Stop, string> = {
  LOST_CLAIM: "the claim was lost: the job may run on another worker, and this result will not be stored",
  CANCELLED: "the job was cancelled",
  DRAINING: "the worker's shutdown grace period has expired",
};

export interface RunPort {
  write(data: Uint8Array): void;
  progress(fraction: number, message: string): void;
}

/** Running is the run of one handler, seen from the worker. */
export class Running {
  readonly run: Run;
  readonly args: () => unknown;
  /** stopping is made for the first one who asks for the signal: most handlers never do. */
  private stopping: AbortController | undefined;
  private stopped: FairlaneError | undefined;
  private written = 0;
  private taken = 0;
  private over = false;
  private waiting: (() => void)[] = [];

  constructor(
    readonly fence: string,
    public job: Json,
    port: RunPort,
  ) {
    const text = (name: string) => (job[name] as string | undefined) ?? "";
    const signal = () => this.signal();
    const check = () => {
      if (this.over) throw new Error("the job's output is closed because the handler has returned");
      if (this.stopped && this.stopped.reason !== "DRAINING") throw this.stopped;
    };
    const charged = Number(job["charged"] ?? 0),
      maxAttempts = Number(job["maxAttempts"] ?? 0),
      lastAttempt = maxAttempts > 0 && charged + 1 >= maxAttempts;
    this.args = () => argsOf(this.job);
    this.run = {
      id: text("id"),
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
      coordinator: job["coordinator"] as string | undefined,
      schedule: job["schedule"] as string | undefined,
      fireTime: time(job["fireMs"]),
      fireCause: job["fireCause"] as string | undefined,
      get signal() {
        return signal();
      },
      write: async (data) => {
        check();
        const bytes = typeof data === "string" ? Buffer.from(data) : data;
        for (let at = 0; at < bytes.length; at += maxAhead) {
          const part = bytes.subarray(at, at + maxAhead);
          this.written += part.length;
          // A part alone: a message takes the whole buffer under a view with it.
          port.write(part.length === part.buffer.byteLength ? part : new Uint8Array(part));
          while (this.written - this.taken > maxAhead && !this.over) {
            await new Promise<void>((resolve) => this.waiting.push(resolve));
            // A handler that returned without waiting loses nothing that was handed over.
            if (!this.over || at + maxAhead < bytes.length) check();
          }
        }
      },
      willRetry: (error) => {
        const outcome = outcomeOf(error);
        return !("error" in outcome) || !(outcome.discard || lastAttempt);
      },
      progress: (fraction, message = "") => {
        if (!this.over) port.progress(Math.min(Math.max(Number(fraction) || 0, 0), 1), cut(message));
      },
    };
  }

  private signal(): AbortSignal {
    if (!this.stopping) {
      this.stopping = new AbortController();
      if (this.stopped) this.stopping.abort(this.stopped);
    }
    return this.stopping.signal;
  }

  stop(reason: Stop): void {
    this.stopped ??= new FairlaneError(reason, reasons[reason], {
      code: reason === "LOST_CLAIM" ? "FL1201" : undefined,
    });
    this.stopping?.abort(this.stopped);
    this.wake();
  }

  /** has says that the cluster has that many bytes of the output. */
  has(bytes: number): void {
    this.taken = bytes;
    this.wake();
  }

  end(): void {
    this.over = true;
    this.wake();
  }

  private wake(): void {
    for (const go of this.waiting.splice(0)) go();
  }
}

function cut(message: string): string {
  let text = message.replaceAll("\0", "").toWellFormed(); // the cluster takes no NUL, and refuses all output of the call
  while (Buffer.byteLength(text) > maxMessage)
    text = text.slice(0, -Math.ceil((Buffer.byteLength(text) - maxMessage) / 4)).toWellFormed();
  return text;
}
