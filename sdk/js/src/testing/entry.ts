import { toBase64, type Json } from "../wire.js";
import type { Running } from "../worker/run.js";
import { FakeCheckpoints } from "./checkpoints.js";
import type { Clock } from "./clock.js";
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
  clock: Clock;
  /** times are those of the job's record. aheadMs is how far its time has moved ahead; see Clock. */
  times: Partial<Record<"enqueuedMs" | "dueMs" | "startedMs" | "finishedMs" | "startByMs", number>>;
  aheadMs: number;
  fence?: string;
  retriedAs?: string;
  supersededBy?: string;
  /** wasAwaited: the job is or was a prerequisite or a member. */
  wasAwaited?: boolean;
  /** liveMembers is the number of members whose tree has not ended. */
  liveMembers?: number;
  /** enqueuedMs and dueMs are on the clock of limits. dueMs is set only while the job is debounced. */
  enqueuedMs: number;
  dueMs?: number;
  /** waits is set for a batch, and for a job with the option `after`. */
  waits?: Waits;
  /** dependents have not counted the job's outcome yet. */
  dependents: Entry[];
  /** resume is set once the job has a checkpoint or is suspended. A retry takes it over, and becomes replacedBy. */
  resume?: Resume;
  replacedBy?: Entry;
  /** parent is set in a child. */
  parent?: Resume;
  timedOut?: boolean;
  deleted?: boolean;
  running?: Running;
  result?: Uint8Array;
  output: Uint8Array[];
  progress?: Json;
  ended: Promise<void>;
  end(state: FakeJob["state"], atMs?: number): void;
}

export interface Resume {
  /** entry is the current job, and origin is the ID of the first. */
  entry: Entry;
  origin: string;
  checkpoints: FakeCheckpoints;
  /** children has the current job of each child, by its first ID. live has those that have not ended. */
  children: Map<string, Entry>;
  live: Set<Entry>;
  suspension?: { signal?: string; otherSignals?: string[]; sleep?: string; sinceMs: number };
  /** wake ends the suspension if one of its waits is over, and reports whether it did. */
  wake?: () => boolean;
}

export function resumeOf(entry: Entry): Resume {
  const origin = (entry.message["origin"] as string | undefined) ?? entry.job.id;
  return (entry.resume ??= {
    entry,
    origin,
    checkpoints: new FakeCheckpoints(),
    children: new Map(),
    live: new Set(),
  });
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

/** Links are the options that decide whether a job is added, what it waits for, and how long. */
export interface Links {
  unique?: string;
  uniqueUntil?: string;
  debounceMs?: string;
  maxDebounceMs?: string;
  after?: string[];
  when?: string;
  batch?: string;
  open?: boolean;
  startWithinMs?: string;
}

export const linksOf = (message: Json): Links => message["options"] ?? {};

type Limits = Partial<
  Record<
    "maxAttempts" | "maxRunMs" | "onTimeout" | "backoffFirstMs" | "backoffFactorPercent" | "backoffMostMs",
    string | number
  >
>;

export const limitsOf = ({ message }: Entry): Limits => message["limits"] ?? {};

// The defaults of a new cluster.
export const maxAttemptsOf = (entry: Entry): number => Number(limitsOf(entry).maxAttempts ?? 4);
export const sealWithinMs = 24 * 3_600_000;

export const isUnfinished = ({ job }: Entry): boolean => job.state === "PENDING";

/** isSettled reports whether a job has finished and its handler has returned. */
export const isSettled = (entry: Entry): boolean => !isUnfinished(entry) && !entry.active;

/** hasEnded reports whether a job and all of its members and children, at any depth, are settled. */
export const hasEnded = (entry: Entry): boolean =>
  isSettled(entry) && !entry.liveMembers && !entry.resume?.live.size;

export const isSuspended = (entry: Entry): boolean => isUnfinished(entry) && !!entry.resume?.suspension;

export function isBlocked(entry: Entry): boolean {
  const { waits } = entry;
  return isUnfinished(entry) && !!waits && !waits.source && (waits.open || waits.counts.unfinished > 0);
}

/** setStart applies the delay or start time of a new job, an update or an outcome. */
export function setStart({ times }: Entry, { delayMs = 0, runAtMs = 0 }: Json, now: number): void {
  const due = Math.max(now + Number(delayMs), Number(runAtMs));
  times.dueMs = due > now ? due : undefined;
}

const isDelayed = (entry: Entry): boolean =>
  !!entry.dueMs || (entry.times.dueMs ?? 0) > entry.clock.now(entry);

export function wireState(entry: Entry): string {
  if (isUnfinished(entry) && entry.active) return "JOB_STATE_RUNNING";
  if (isBlocked(entry) || isSuspended(entry) || (isUnfinished(entry) && isDelayed(entry)))
    return "JOB_STATE_SCHEDULED";
  return "JOB_STATE_" + (entry.timedOut ? "TIMED_OUT" : entry.job.state);
}

/** wire is a job as the API returns it. */
export function wire(entry: Entry): Json {
  const { job, message, charged, result, progress, times, fence, retriedAs, supersededBy } = entry;
  const { id, queue, attempt } = job,
    state = wireState(entry);
  return {
    ...message,
    ...times,
    ...{ id, queue, attempt, state, charged, progress, fence, retriedAs, supersededBy },
    dueMs: state === "JOB_STATE_PENDING" ? undefined : times.dueMs,
    error: job.state === "SUCCEEDED" ? undefined : job.error,
    maxAttempts: maxAttemptsOf(entry),
    prerequisites: wirePrerequisites(entry),
    result: result && toBase64(result),
    worker: fence && "fake",
    ...wireResume(entry),
  };
}

function wireResume(entry: Entry): Json {
  const { resume, attempts } = entry,
    costs = attempts.filter(({ cost }) => cost !== undefined);
  const children: Record<string, number> = { total: resume?.children.size ?? 0 };
  for (const child of resume?.children.values() ?? []) {
    const outcome = child.timedOut ? "timedOut" : child.job.state.toLowerCase(),
      name = resume!.live.has(child) ? "unfinished" : outcome;
    children[name] = (children[name] ?? 0) + 1;
  }
  return {
    checkpoints: resume?.checkpoints.size || undefined,
    replayRecords: resume?.checkpoints.records || undefined,
    children: children["total"] ? children : undefined,
    suspension: isSuspended(entry) ? resume!.suspension : undefined,
    ...(costs.length && {
      totalCost: costs.reduce((sum, { cost }) => sum + Number(cost), 0),
      attemptCosts: Object.fromEntries<unknown>(costs.map(({ number, cost }) => [String(number), cost])),
    }),
  };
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
