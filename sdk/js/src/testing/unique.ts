import { FairlaneError } from "../errors.js";
import { fromBase64, type Json } from "../wire.js";
import { isBlocked, isSettled, isUnfinished, linksOf, type Entry } from "./entry.js";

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
    !isSettled(one) || (wanted.when !== "WHEN_ENDED" && one.job.state !== "SUCCEEDED");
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

/** debounce applies a duplicate to the job that holds its key. */
export function debounce(holder: Entry, duplicate: Json, now: number): void {
  const ms = Number(linksOf(duplicate).debounceMs ?? 0);
  if (!ms || holder.job.attempt) return;
  const { json, data } = duplicate as { json?: string; data?: string };
  Object.assign(holder.message, { json, data });
  holder.job.json = json;
  if (data === undefined) delete holder.job.data;
  else holder.job.data = fromBase64(data);
  if (!holder.dueMs && !isBlocked(holder)) return;
  const latest = holder.enqueuedMs + (maxDebounce(holder.message) || maxDebounce(duplicate));
  holder.dueMs = latest > now ? Math.min(now + ms, latest) : undefined;
  holder.times.dueMs = holder.dueMs && holder.times.enqueuedMs! + holder.dueMs - holder.enqueuedMs;
}
