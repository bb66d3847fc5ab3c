import { isProxyLimit, isUnknownField, reasonOf, type FairlaneError } from "../errors.js";
import { toBase64, type Json } from "../wire.js";
import type { Outcome } from "./messages.js";
import { isTooLarge, rejectionOf, type Sender } from "./output.js";
import { truncate } from "./steer.js";

/** finishBytes of result and output together fit in one request, with at most restBytes of output. */
const finishBytes = (2 << 20) - (64 << 10),
  restBytes = 1 << 20;
/** shortError bytes are kept of an error whose first report was rejected. */
const shortError = 300;

/**
 * Sends an outcome with the rest of the output. If the cluster or a proxy rejects either, it sends a
 * failure instead, so that the job does not keep its slot. Returns the response and that failure.
 */
export async function report<T>(
  fence: string,
  outcome: Outcome,
  sender: Sender,
  finish: (fields: Json) => Promise<T>,
): Promise<[T, Failure | undefined]> {
  let room = Math.min(finishBytes - ("result" in outcome ? outcome.result.length : 0), restBytes),
    replacement: Failure | undefined;
  for (;;) {
    const rest = await sender.rest(fence, room),
      lost = sender.rejected(fence);
    if (lost && "result" in outcome) replacement ??= { error: lost };
    try {
      return [await finish({ ...wire(replacement ?? outcome), rest, cost: outcome.cost }), replacement];
    } catch (error) {
      const why = rejectionOf(error);
      if (!["TOO_LARGE", "INVALID_ARGUMENT", "MALFORMED"].includes(reasonOf(why) ?? "")) throw error;
      if (
        isUnknownField(why as FairlaneError) &&
        (outcome.cost ?? ("snoozeMs" in outcome ? outcome.limit : undefined)) !== undefined
      )
        outcome = "snoozeMs" in outcome ? { snoozeMs: outcome.snoozeMs } : { ...outcome, cost: undefined }; // an older cluster has no limits
      else if (rest && isTooLarge(why))
        room = 0; // the outcome may fit without the output
      else if (replacement) throw error;
      else replacement = rejected(outcome, why as Error);
    }
  }
}

export type Failure = Extract<Outcome, { error: string }>;

function rejected(outcome: Outcome, why: Error): Failure {
  if ("result" in outcome) {
    const size = isProxyLimit(why) ? ` of ${outcome.result.length} bytes (a third more in a request)` : "";
    return { error: `result${size} rejected: ${why.message}`, discard: true }; // another attempt would return it again
  }
  const failure = "error" in outcome ? outcome : { error: "suspend" in outcome ? "Suspended" : "Snooze" };
  return {
    ...failure,
    cause: undefined,
    error: `${truncate(failure.error, shortError)}\n\nthe full outcome was rejected: ${why.message}`,
  };
}

function wire(outcome: Outcome): Json {
  if ("result" in outcome) return { success: { result: toBase64(outcome.result) } };
  if ("snoozeMs" in outcome) return { snooze: { delayMs: String(outcome.snoozeMs), limit: outcome.limit } };
  if ("suspend" in outcome) return { suspend: outcome.suspend };
  if ("giveBackMs" in outcome) return {};
  const { error, discard, retryAfterMs, cause } = outcome;
  return { failure: { error, discard, retryAfterMs: retryAfterMs?.toString(), cause } };
}
