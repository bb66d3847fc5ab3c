import { invalid } from "../errors.js";
import { describe } from "../log.js";
import { isError } from "../values.js";
import type { Outcome } from "./messages.js";
import { failedChild, isPermanent } from "./resume/errors.js";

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
 * Throw to pause one of the job's limits for all workers, when the service behind it rejects a request, as
 * with HTTP 429. The job returns to its position, and the attempt does not count toward `maxAttempts`.
 *
 * `limit` is "name" or "name:key"; a limit per user or key is paused only for the job's user or key. An `ms`
 * of 0 or NaN means 1,000, and the limit's `maxPauseMs` caps it. If the job has no such limit, only the job
 * is delayed.
 */
export class RateLimited extends Error {
  override readonly name = "RateLimited";
  readonly ms: number;
  constructor(
    readonly limit: string,
    ms = 1000,
  ) {
    super(`rate limited by ${limit} for ${ms >= 1 ? ms : 1000} ms`);
    if (typeof limit !== "string" || !limit)
      throw invalid(
        "the limit of RateLimited",
        JSON.stringify(limit),
        'expected a name, as in new RateLimited("llm", 30_000)',
      );
    this.ms = ms >= 1 ? ms : 1000;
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
    if (error.name === "Snooze") return { snoozeMs: ms };
    // Other libraries have errors of this name too.
    const { limit } = error as { limit?: unknown };
    if (error.name === "RateLimited" && typeof limit === "string" && given !== undefined)
      return { snoozeMs: ms, limit: truncate(limit, maxError) };
    if (error.name === "GiveBack") return { giveBackMs: ms };
    const cause = failedChild(error);
    if (cause) return { error: report(error), discard: true, cause };
    if (error.name === "Discard" || isPermanent(error)) return { error: report(error), discard: true };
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
