import { FairlaneError, reasonOf } from "../../errors.js";
import type { State } from "../../types.js";
import { isError } from "../../values.js";

// These errors are recognized by their fields, because a program can hold two copies of this package, and
// middleware sees a copy of the error of a handler thread.

/** Wait is what a suspended job waits for: a signal, the end of a sleep, or else its children. */
export interface Wait {
  signal?: string;
  sleep?: string;
  timeoutMs?: number;
}

/** Suspend is the message of worker.proto. */
export interface Suspend {
  signal?: string;
  timeoutMs?: number;
  waits?: number[];
  skipped?: number[];
  busyMs?: number;
}

/**
 * Thrown by a wait to unwind the handler, so that the job waits without a slot. It is not a failure. The
 * suspension is already recorded, so catching it changes nothing.
 */
export class Suspended extends Error {
  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return reasonOf(value) === "SUSPENDED" && (value as Error).name === "Suspended";
  }

  override readonly name = "Suspended";
  readonly reason = "SUSPENDED";
  /** The signal that the job waits for, or undefined if it sleeps or waits for its children. */
  readonly signal: string | undefined;

  constructor(signal?: string, sleep?: string) {
    const other =
        sleep === undefined ? "its children have ended" : `its sleep ${JSON.stringify(sleep)} has ended`,
      what = signal === undefined ? other : `it gets the signal ${JSON.stringify(signal)}`;
    super(`the job is suspended until ${what}`);
    this.signal = signal;
  }
}

const final = { permanent: "true" };

/** Thrown by `run.waitFor` for a child that did not succeed. Uncaught, or as a `cause`, it fails the job permanently. */
export class ChildFailed extends FairlaneError {
  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return reasonOf(value) === "CHILD_FAILED" && (value as Error).name === "ChildFailed";
  }

  override readonly name = "ChildFailed";

  constructor(
    /** The child's name. */
    readonly child: string,
    /** The ID of the child's current job. */
    readonly job: string,
    readonly state: State,
    readonly error: string,
  ) {
    const ended = state === "cancelled" ? "was cancelled" : state === "timed_out" ? "timed out" : "failed";
    super("CHILD_FAILED", `child ${JSON.stringify(child)} (job ${job}) ${ended}${error && ": " + error}`, {
      metadata: { ...final },
    });
  }
}

/** Thrown by `run.waitForSignal` after its timeout, also in later attempts. Uncaught, it fails the job permanently. */
export class SignalTimeout extends FairlaneError {
  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return reasonOf(value) === "SIGNAL_TIMEOUT" && (value as Error).name === "SignalTimeout";
  }

  override readonly name = "SignalTimeout";

  constructor(readonly signal: string) {
    super("SIGNAL_TIMEOUT", `the signal ${JSON.stringify(signal)} did not arrive before its timeout`, {
      metadata: { ...final },
    });
  }
}

const repeatable = ["INVALID_ARGUMENT", "TOO_LARGE", "CHECKPOINT_LIMIT", "RESULTS_MISSING", "PATH_CHANGED"];

/** markPermanent marks an error that another attempt would meet again, so that uncaught it ends the job. */
export function markPermanent(error: unknown): unknown {
  if (error instanceof FairlaneError && repeatable.includes(error.reason))
    Object.assign(error.metadata, final);
  return error;
}

export function isPermanent(error: unknown): boolean {
  return (
    reasonOf(error) !== undefined && (error as Partial<FairlaneError>).metadata?.["permanent"] === "true"
  );
}

const maxCauses = 20;

/** failedChild returns the job ID of the ChildFailed that an error is, or was caused by. */
export function failedChild(error: unknown): string | undefined {
  for (let depth = 0; isError(error) && depth < maxCauses; depth++, error = error.cause)
    if (error instanceof ChildFailed) return error.job;
  return undefined;
}

/** misuse is the error for a mistake in the handler's code. */
export function misuse(message: string): FairlaneError {
  return new FairlaneError("INVALID_ARGUMENT", message, { code: "FL1501", metadata: { ...final } });
}

export function attemptOver(): Error {
  return new Error(
    "the handler has already ended; await every step, save, enqueue and wait before it returns",
  );
}
