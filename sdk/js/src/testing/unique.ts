import { FairlaneError } from "../errors.js";
import { defined } from "../options.js";
import { flowOf, needsOf } from "../types.js";
import { fromBase64, type Json } from "../wire.js";
import type { FakeJob } from "./cluster.js";
import { hasEnded, isBlocked, isSettled, isUnfinished, linksOf, type Entry } from "./entry.js";

// Unique keys and debouncing in the fake cluster.

/** uniqueKey is empty for a job without the option. */
export function uniqueKey(message: Json): string {
  const { unique } = linksOf(message);
  return unique
    ? JSON.stringify([message["user"] ?? "", message["queue"] || "default", message["kind"], unique])
    : "";
}

export function holdsKey(entry: Entry): boolean {
  if (linksOf(entry.message).uniqueUntil === "UNIQUE_UNTIL_ENDED") return !isSettled(entry);
  return isUnfinished(entry) && entry.job.attempt === 0;
}

/** checkDuplicate throws if returning the holder would drop a dependency that the duplicate asks for. */
export function checkDuplicate(duplicate: Json, holder: Json, after: Entry[]): void {
  const wanted = linksOf(duplicate),
    held = linksOf(holder);
  const matters = (one: Entry) =>
    !hasEnded(one) || (wanted.when !== "WHEN_ENDED" && one.job.state !== "SUCCEEDED");
  const asStrict = held.when !== "WHEN_ENDED" || wanted.when === "WHEN_ENDED";
  if (
    (wanted.batch && wanted.batch !== held.batch) ||
    (wanted.open && !held.open) ||
    after.some((one) => matters(one) && !(asStrict && held.after?.includes(one.job.id)))
  ) {
    const text =
      "the job that holds the unique key has other dependencies; use another key, or cancel that job";
    throw new FairlaneError("UNIQUE_CONFLICT", text, { code: "FL1217" });
  }
}

function maxDebounce(message: Json): number {
  const { debounceMs = 0, maxDebounceMs } = linksOf(message);
  return Number(maxDebounceMs) || 10 * Number(debounceMs);
}

const optionFields = ["memoryBytes", "needs", "limitedBy", "cost", "affinity", "trace"] as const;

/** optionsOf returns the fields of a FakeJob that a duplicate replaces. */
export function optionsOf(message: Json): Pick<FakeJob, (typeof optionFields)[number]> {
  return defined({
    memoryBytes: Number(message["memoryBytes"]) || undefined,
    needs: needsOf(message),
    ...flowOf(message),
    trace: message["trace"] as FakeJob["trace"],
  });
}

/** supersede marks the previous job of a key. It then starts no further attempt. */
export function supersede(previous: Entry, next: Entry): void {
  const debounced = ({ message }: Entry): boolean => Number(linksOf(message).debounceMs ?? 0) > 0;
  const isSpared = previous.wasAwaited ?? linksOf(previous.message).open;
  if (debounced(previous) && debounced(next) && !isSpared && previous.job.state !== "SUCCEEDED")
    previous.supersededBy = next.job.id;
}

/** debounce applies a duplicate to the job that holds its key. */
export function debounce(holder: Entry, duplicate: Json, now: number): void {
  const ms = Number(linksOf(duplicate).debounceMs ?? 0);
  if (!ms || holder.job.attempt) return;
  const { json, data } = duplicate as { json?: string; data?: string };
  const { uniqueUntil, debounceMs, maxDebounceMs, after, when, batch, open } = linksOf(holder.message),
    { coordinator, idempotencyKey } = holder.message;
  const options = defined({
    ...linksOf(duplicate),
    uniqueUntil,
    debounceMs,
    maxDebounceMs,
    after,
    when,
    batch,
    open,
  });
  holder.message = { ...duplicate, coordinator, idempotencyKey, options };
  for (const name of optionFields) delete holder.job[name];
  Object.assign(holder.job, optionsOf(holder.message), { json });
  const within = Number(linksOf(duplicate).startWithinMs ?? 0);
  holder.times.startByMs =
    within && !holder.dueMs && !isBlocked(holder) ? holder.clock.now() + within : undefined;
  if (data === undefined) delete holder.job.data;
  else holder.job.data = fromBase64(data);
  if (!holder.dueMs && !isBlocked(holder)) return;
  const latest = holder.enqueuedMs + (maxDebounce(holder.message) || maxDebounce(duplicate));
  holder.dueMs = latest > now ? Math.min(now + ms, latest) : undefined;
  holder.times.dueMs = holder.dueMs && holder.times.enqueuedMs! + holder.dueMs - holder.enqueuedMs;
}
