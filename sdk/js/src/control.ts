import { FairlaneError, invalid, reasonOf } from "./errors.js";
import { checkNames, encodeJobOptions, flag, integer } from "./options.js";
import { startedStepOf, stateOf, type StartedStep, type State } from "./types.js";
import type { Json } from "./wire.js";

/** The changes to a scheduled or pending job. Set at most one of `runNow`, `delayMs` and `runAt`. */
export interface JobUpdate {
  /** A priority above the queue's ceiling is lowered to it. */
  priority?: number;
  /** Ends the job's delay or backoff, but not its wait for prerequisites. */
  runNow?: boolean;
  /** The earliest start, counted from now. */
  delayMs?: number;
  runAt?: Date;
  /** Adds a limit, as `name` or `name:key`. On its own, an operator can also add it to a running job. */
  addLimit?: string;
}

/** A job's values after an update. */
export interface UpdatedJob {
  /** False if the job already had these values. */
  changed: boolean;
  state: State;
  priority: number;
  /** Undefined if the job is pending, or waits only for its prerequisites. */
  dueAt?: Date;
}

/** One attempt of a job. */
export interface AttemptInfo {
  number: number;
  worker: string;
  /** Undefined if the cluster no longer keeps it. */
  startedAt?: Date;
  /** Undefined while the attempt is running. */
  endedAt?: Date;
  durationMs?: number;
  outcome:
    | "running"
    | "succeeded"
    | "failed"
    | "timed_out"
    | "lost"
    | "released"
    | "snoozed"
    | "suspended"
    | "cancelled";
  error?: string;
  /** The cluster keeps only the start of the error, or none of it. */
  errorTruncated: boolean;
  /** What the attempt reported with `run.setCost`, if anything. */
  cost?: number;
  /** The step in which the attempt failed, timed out, was lost or was cancelled. */
  failedStep?: StartedStep;
}

export function wireUpdate(update: JobUpdate): Json {
  checkNames(update, ["priority", "runNow", "delayMs", "runAt", "addLimit"]);
  const out = encodeJobOptions({ delayMs: update.delayMs, runAt: update.runAt } as object);
  if (flag(update.runNow, "runNow")) out["runNow"] = true;
  if (Object.keys(out).length > 1)
    throw invalid("update", "ambiguous", "set only one of runNow, delayMs and runAt");
  if (update.priority !== undefined) out["priority"] = integer(update.priority, "priority");
  if (update.addLimit !== undefined) {
    if (typeof update.addLimit !== "string")
      throw invalid("addLimit", "not a string", "set it to name or name:key");
    out["addLimit"] = update.addLimit;
  }
  if (Object.keys(out).length === 0)
    throw invalid("update", "empty", "set priority, runNow, delayMs, runAt or addLimit");
  return out;
}

const time = (ms: unknown) => (ms ? new Date(Number(ms)) : undefined);

export function updatedOf(m: Json): UpdatedJob {
  return {
    changed: m["changed"] === true,
    state: stateOf(m["state"]),
    priority: Number(m["priority"] ?? 0),
    dueAt: time(m["dueMs"]),
  };
}

export function attemptOf(m: Json): AttemptInfo {
  const startedAt = time(m["startedMs"]),
    endedAt = time(m["endedMs"]);
  return {
    number: Number(m["number"]),
    worker: (m["worker"] as string | undefined) ?? "",
    startedAt,
    endedAt,
    durationMs: startedAt && endedAt && endedAt.getTime() - startedAt.getTime(),
    outcome: m["outcome"] as AttemptInfo["outcome"],
    error: m["error"] as string | undefined,
    errorTruncated: m["errorTruncated"] === true,
    ...(m["cost"] !== undefined && { cost: Number(m["cost"]) }),
    ...(m["failedStep"] !== undefined && { failedStep: startedStepOf(m["failedStep"] as Json) }),
  };
}

const newFilters = [
  "ids",
  "idempotencyKey",
  "errorContains",
  "retrying",
  "worker",
  "batch",
  "finishedFromMs",
  "finishedBeforeMs",
];

/** explainOldNode rethrows an error, and names its cause if an older node did not know a method or a filter. */
export function explainOldNode(cause: unknown): never {
  const { field = "", value } = reasonOf(cause) ? (cause as FairlaneError).metadata : {};
  const unknown = value === "not a field of this message" ? field : "",
    unknownFilter = newFilters.includes(unknown);
  if (!unknownFilter && unknown !== "addLimit" && reasonOf(cause) !== "UNKNOWN_METHOD") throw cause;
  const what = unknownFilter ? `the filter ${field}` : "this call";
  const text = `a node runs an older release that does not support ${what}; upgrade every node`;
  throw new FairlaneError("CLUSTER_TOO_OLD", text, { code: "FL1109", cause });
}
