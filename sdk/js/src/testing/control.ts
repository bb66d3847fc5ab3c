import { FairlaneError } from "../errors.js";
import type { Json } from "../wire.js";
import type { Outcome } from "../worker/messages.js";
import { isUnfinished, linksOf, summary, wireState, type Entry } from "./entry.js";
import { holds } from "./limits.js";

// Lists, updates, deletes and attempts in the fake cluster.

function wrongState({ job, active }: Entry, want: string): FairlaneError {
  const text = `job ${job.id} is ${active ? "running" : job.state.toLowerCase()}, but must be ${want}`;
  return new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
}

/** update changes the priority and ends a debounce. The fake ignores other start times. */
export function update(entry: Entry, changes: Json): Json {
  if (entry.active || entry.job.state !== "PENDING") throw wrongState(entry, "pending");
  const before = entry.message["priority"] ?? 0,
    priority = (entry.message["priority"] = changes["priority"] ?? before);
  const changed = priority !== before || Boolean(changes["runNow"] && entry.dueMs);
  if (changes["runNow"]) entry.dueMs = undefined;
  return { changed, state: wireState(entry), priority, dueMs: entry.dueMs };
}

export function checkDeletable(entry: Entry, batch: Entry | undefined): void {
  if (entry.active || entry.job.state === "PENDING") throw wrongState(entry, "finished");
  if (!batch || !isUnfinished(batch)) return;
  const text = `job ${entry.job.id} is kept until its batch ${batch.job.id} has finished`;
  throw new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
}

/** list returns all matches in one page, newest first. */
export function list(entries: Entry[], filter: Json): Json {
  const supported = ["queue", "user", "kind", "batch"],
    given = Object.entries(filter).filter(([, value]) => value);
  for (const [name] of given)
    holds(
      supported.includes(name),
      `the filter ${name}`,
      `FakeCluster supports only ${supported.join(", ")}; use startCluster()`,
    );
  const matches = entries.filter(({ job, message }) => {
    const values: Json = { ...job, batch: linksOf(message).batch };
    return given.every(([name, value]) => values[name] === value);
  });
  return { jobs: matches.reverse().map((entry) => summary(entry)) };
}

/** attemptEnd returns the fields of an attempt that has ended. */
export function attemptEnd({ job }: Entry, outcome: Outcome): Json {
  const endedMs = Date.now();
  if (job.state === "CANCELLED") return { endedMs, outcome: "cancelled" };
  if ("result" in outcome) return { endedMs, outcome: "succeeded" };
  if ("error" in outcome) return { endedMs, outcome: "failed", error: outcome.error };
  return { endedMs, outcome: "giveBackMs" in outcome ? "released" : "snoozed" };
}
