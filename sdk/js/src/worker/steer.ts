import { describe } from "../log.js";
import { isError } from "../values.js";
import type { Outcome } from "./messages.js";

// Throw one of these to say what comes next. Any other error is a failed attempt.

/** Throw to fail the attempt and retry after `ms` instead of the usual backoff. */
export class RetryAfter extends Error {
  override readonly name = "RetryAfter";
  constructor(
    readonly ms: number,
    cause?: unknown,
  ) {
    super(isError(cause) ? cause.message : `try again in ${ms} ms`, { cause });
  }
}

/** Throw to fail the job permanently, without further retries. */
export class Discard extends Error {
  override readonly name = "Discard";
  constructor(reason: string, cause?: unknown) {
    super(reason, { cause });
  }
}

/** Throw to run the job again after `ms`. The attempt does not count toward `maxAttempts`. */
export class Snooze extends Error {
  override readonly name = "Snooze";
  constructor(readonly ms: number) {
    super(`snoozed for ${ms} ms`);
  }
}

/**
 * Throw to release the job when this worker cannot run it. Any worker can claim it immediately, and
 * the attempt does not count toward `maxAttempts`. This slot claims no job for `pauseMs`.
 */
export class GiveBack extends Error {
  override readonly name = "GiveBack";
  readonly ms: number;
  constructor(reason: string, pauseMs = 5000) {
    super(reason);
    this.ms = pauseMs;
  }
}

/** maxError bytes of a reported error; the cluster takes 16 KiB. */
const maxError = 16 << 10;
/** mostMs of a delay that the cluster takes: ten years. */
const mostMs = 10 * 366 * 24 * 3_600_000;

/**
 * outcomeOf is what an error means. It goes by name, because a program can hold two copies of this
 * package.
 */
export function outcomeOf(error: unknown): Outcome {
  if (isError(error)) {
    const given = (error as { ms?: unknown }).ms,
      ms = Math.min(Math.max(0, Math.round(Number(given ?? 0))) || 0, mostMs);
    if (error.name === "RetryAfter") return { error: report(error), retryAfterMs: ms };
    if (error.name === "Discard") return { error: report(error), discard: true };
    if (error.name === "Snooze") return { snoozeMs: ms };
    if (error.name === "GiveBack") return { giveBackMs: ms };
  }
  return { error: report(error) };
}

function report(error: unknown): string {
  return truncate(describe(error) || "the handler threw an empty string", maxError);
}

/** Returns the start of a text that fits in maxBytes of UTF-8, without the NUL characters that the cluster rejects. */
export function truncate(text: string, maxBytes: number): string {
  const whole = text.slice(0, maxBytes).replaceAll("\0", "").toWellFormed();
  return whole.slice(0, new TextEncoder().encodeInto(whole, new Uint8Array(maxBytes)).read);
}
