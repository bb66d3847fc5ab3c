import { FairlaneError } from "../errors.js";
import type { Json } from "../wire.js";
import type { Outcome } from "../worker/messages.js";

// Updates, deletes and attempts in the fake cluster.

interface Controlled {
  job: { id: string; state: string };
  message: Json;
  /** active: an attempt is running. */
  active: boolean;
}

function wrongState({ job, active }: Controlled, want: string): FairlaneError {
  const text = `job ${job.id} is ${active ? "running" : job.state.toLowerCase()}, but must be ${want}`;
  return new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
}

/** update changes only the priority, because the fake ignores start times. */
export function update(entry: Controlled, changes: Json): Json {
  if (entry.active || entry.job.state !== "PENDING") throw wrongState(entry, "pending");
  const before = entry.message["priority"] ?? 0,
    priority = (entry.message["priority"] = changes["priority"] ?? before);
  return { changed: priority !== before, state: "JOB_STATE_PENDING", priority };
}

export function checkDeletable(entry: Controlled): void {
  if (entry.active || entry.job.state === "PENDING") throw wrongState(entry, "finished");
}

/** attemptEnd returns the fields of an attempt that has ended. */
export function attemptEnd({ job }: Controlled, outcome: Outcome): Json {
  const endedMs = Date.now();
  if (job.state === "CANCELLED") return { endedMs, outcome: "cancelled" };
  if ("result" in outcome) return { endedMs, outcome: "succeeded" };
  if ("error" in outcome) return { endedMs, outcome: "failed", error: outcome.error };
  return { endedMs, outcome: "giveBackMs" in outcome ? "released" : "snoozed" };
}
