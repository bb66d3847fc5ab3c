import { toBase64, type Json } from "../wire.js";
import type { Running } from "../worker/run.js";
import type { FakeJob } from "./cluster.js";

/** Entry is what the fake knows about a job beyond FakeJob. */
export interface Entry {
  job: FakeJob;
  message: Json;
  charged: number;
  attempts: Json[];
  /** started: its attempts are being run. active: one of them holds its limits. */
  started: boolean;
  active: boolean;
  /** enqueuedMs and dueMs are on the fake's clock. dueMs is set only while the job is debounced. */
  enqueuedMs: number;
  dueMs?: number;
  /** waits is set for a batch, and for a job with the option `after`. */
  waits?: Waits;
  /** dependents have not counted the job's outcome yet. */
  dependents: Entry[];
  timedOut?: boolean;
  deleted?: boolean;
  running?: Running;
  result?: Uint8Array;
  output: Uint8Array[];
  progress?: Json;
  ended: Promise<void>;
  end(state: FakeJob["state"]): void;
}

export interface Waits {
  /** jobs are the prerequisites, by ascending ID. */
  jobs: Entry[];
  counts: Record<"unfinished" | "succeeded" | "failed" | "timedOut" | "cancelled", number>;
  isBatch: boolean;
  open: boolean;
  cause?: string;
  source?: string;
}

/** Links are the options that decide whether a job is added, and what it waits for. */
export interface Links {
  unique?: string;
  uniqueUntil?: string;
  debounceMs?: string;
  maxDebounceMs?: string;
  after?: string[];
  when?: string;
  batch?: string;
  open?: boolean;
}

export const linksOf = (message: Json): Links => message["options"] ?? {};

// The defaults of a new cluster.
const defaultMaxAttempts = 4;
export const sealWithinMs = 24 * 3_600_000;

export const isUnfinished = ({ job }: Entry): boolean => job.state === "PENDING";

/** isSettled reports whether a job has finished and its handler has returned. */
export const isSettled = (entry: Entry): boolean => !isUnfinished(entry) && !entry.active;

export function isBlocked(entry: Entry): boolean {
  const { waits } = entry;
  return isUnfinished(entry) && !!waits && !waits.source && (waits.open || waits.counts.unfinished > 0);
}

export function wireState(entry: Entry): string {
  if (isBlocked(entry) || (isUnfinished(entry) && entry.dueMs)) return "JOB_STATE_SCHEDULED";
  return "JOB_STATE_" + (entry.timedOut ? "TIMED_OUT" : entry.job.state);
}

/** wire is a job as the API returns it. */
export function wire(entry: Entry): Json {
  const { job, message, charged, result, progress, dueMs } = entry;
  const { id, queue, attempt, error } = job;
  const maxAttempts = (message["limits"] as Json | undefined)?.["maxAttempts"] ?? defaultMaxAttempts;
  const own = { id, queue, attempt, error, charged, maxAttempts, progress, dueMs };
  const prerequisites = wirePrerequisites(entry);
  return { ...message, ...own, prerequisites, state: wireState(entry), result: result && toBase64(result) };
}

function wirePrerequisites(entry: Entry): Json | undefined {
  if (!entry.waits) return undefined;
  const { jobs, counts, ...rest } = entry.waits;
  const sealByMs = rest.open && isUnfinished(entry) ? entry.enqueuedMs + sealWithinMs : undefined;
  return { ...rest, ...counts, total: jobs.length, blocked: isBlocked(entry), sealByMs };
}

/** summary is a job as a list returns it. */
export function summary(entry: Entry, withResult = false): Json {
  const { json: _json, data: _data, trace: _trace, result, ...rest } = wire(entry);
  return withResult ? { ...rest, result } : rest;
}
