import { explainOldNode } from "../../control.js";
import { isSessionEnd, reasonOf } from "../../errors.js";
import type { Log } from "../../log.js";
import type { Middleware } from "../../middleware.js";
import type { Payloads } from "../../payloads.js";
import { onAbort } from "../../time.js";
import type { Json } from "../../wire.js";
import type { Busy, Status } from "../messages.js";
import type { Running } from "../run.js";
import type { SessionCache } from "./cache.js";

/** Backend is the cluster, or a fake of it, as one attempt's checkpoints need it. */
export interface Backend {
  payloads: Payloads;
  middleware: readonly Middleware[];
  session: string;
  leaseMs: number;
  /** cache is undefined in a fake. */
  cache?: SessionCache;
  /** call resends a request until it is answered or the signal aborts. */
  call(method: string, request: Json, signal: AbortSignal): Promise<Json>;
  /** stop makes the worker stop the handler. */
  stop(status: Status): void;
  /** drain aborts when a graceful shutdown begins. */
  drain?: AbortSignal;
  /** setRemaining tells the worker what is left of maxRunMs, which does not elapse while a step waits. */
  setRemaining?(ms: number): void;
}

/** busyPatienceMs is how long reportBusy resends its request. */
const busyPatienceMs = 60_000;

/** reportBusy is for a branch that has outlived its suspended handler, so the claim can have ended. */
export async function reportBusy(backend: Backend, { job, fence, busyMs }: Busy, log: Log): Promise<void> {
  try {
    const request = { session: backend.session, fence, busyMs },
      signal = AbortSignal.timeout(busyPatienceMs),
      { warning } = await backend.call("ResumeService/SaveCheckpoints", request, signal);
    if (warning) log("warn", `fairlane: ${warning as string}`, { job });
  } catch (error) {
    const message =
      "fairlane: cannot resume the job for a step or a wait that was called after its suspension";
    log("warn", message, { job }, error);
  }
}

export const isQuota = (error: unknown): boolean =>
  reasonOf(error) === "QUOTA_EXCEEDED" || reasonOf(error) === "STATE_FULL";

/** ClaimCalls makes the requests of one claim, for as long as that claim may be live. */
export class ClaimCalls {
  /** claim has the fields that identify the claim in a write. */
  readonly claim: { session: string; fence: string };
  private readonly ending = new AbortController();
  private readonly saving = new AbortController();

  constructor(
    private readonly running: Running,
    private readonly backend: Backend,
  ) {
    this.claim = { session: backend.session, fence: running.fence };
    if (running.isLost) this.end(running.stopped);
  }

  /** signal aborts when the claim is lost or the attempt is over. A cancelled attempt can still save. */
  get signal(): AbortSignal {
    return this.ending.signal;
  }

  /** saveSignal is for saves of completed work. Unlike `signal`, it outlasts a stop for an outage. */
  get saveSignal(): AbortSignal {
    return this.saving.signal;
  }

  end(reason: unknown): void {
    this.endExceptSaves(reason);
    this.saving.abort(reason);
  }

  endExceptSaves(reason: unknown): void {
    this.ending.abort(reason);
  }

  async call(method: string, request: Json, signal = this.signal): Promise<Json> {
    signal.throwIfAborted();
    try {
      return await this.backend.call(method, request, signal);
    } catch (error) {
      if (signal.aborted) throw error;
      if (reasonOf(error) === "JOB_CANCELLED") await this.stop("CANCELLED");
      else if (reasonOf(error) === "LOST_CLAIM" || isSessionEnd(error)) await this.stop("LOST");
      else explainOldNode(error);
      throw this.running.stopped ?? error;
    }
  }

  /** stop returns once the handler has been told. Only the worker knows whether a lost claim has timed out. */
  async stop(status: Status): Promise<void> {
    this.backend.stop(status);
    await new Promise<void>((resolve) => {
      onAbort(this.running.halted(), resolve);
      onAbort(this.signal, resolve);
    });
  }
}
