import { decode } from "./json.js";
import { jobOptions, type EnqueueOptions } from "./options.gen.js";
import { decodeOptions, defined } from "./options.js";
import { bytesOf, strictUTF8 } from "./payloads.js";
import type { TraceContext } from "./trace.js";
import { fromBase64, type Json } from "./wire.js";

/** The state of a job. The last four are final. */
export type State = "scheduled" | "pending" | "running" | "succeeded" | "failed" | "timed_out" | "cancelled";

export function isFinal(state: State): boolean {
  return state === "succeeded" || state === "failed" || state === "timed_out" || state === "cancelled";
}

export function stateOf(wire: unknown): State {
  return ((wire as string | undefined) ?? "").replace("JOB_STATE_", "").toLowerCase() as State;
}

/** A progress report from a running job. */
export interface Progress {
  /** The completed fraction of the work, from 0 to 1. */
  fraction: number;
  message: string;
  at: Date;
}

/**
 * Counts the jobs that a job waits for: those in its option `after` and, for a batch, its members. Each is
 * counted by its outcome once it has finished and its claim has ended.
 */
export interface Prerequisites {
  /** The sum of the next five counts. */
  total: number;
  unfinished: number;
  succeeded: number;
  failed: number;
  timedOut: number;
  cancelled: number;
  isBatch: boolean;
  /** The job is a batch that has not been sealed. It expires at `sealBy`. */
  open: boolean;
  sealBy?: Date;
  /** The job is scheduled, and waits for a prerequisite or for its seal. */
  blocked: boolean;
  /** The ID of the prerequisite whose outcome cancelled the job. */
  cause?: string;
  /** In a manual retry that did not take the original's place, the ID of the original job, whose prerequisites these are. */
  source?: string;
}

/** Counts a job's children by outcome. */
export type ChildCounts = Pick<
  Prerequisites,
  "total" | "unfinished" | "succeeded" | "failed" | "timedOut" | "cancelled"
>;

/** A step that is running, or in which an attempt ended. */
export interface StartedStep {
  name: string;
  startedAt: Date;
}

export function startedStepOf(m: Json): StartedStep {
  return { name: m["name"] as string, startedAt: new Date(Number(m["startedMs"] ?? 0)) };
}

/** The cluster's record of a job. 64-bit IDs are strings. */
export interface JobInfo {
  id: string;
  /** The ID of the first job in this place of a chain or batch. It differs from `id` only in a retry that took that place. */
  origin: string;
  kind: string;
  queue: string;
  user: string;
  state: State;
  priority: number;
  /** The job's arguments, or a Uint8Array if they were enqueued as bytes. */
  args: unknown;
  /** The encoded result, which is empty if there is none. */
  result: Uint8Array;
  /**
   * The decoded result, as `wait()` returns it without a task. It is undefined if there is none, or if
   * the store cannot supply it. In the JSON of this record, a bigint in it is a string.
   */
  value?: unknown;
  /** The error from the last failed or lost attempt. */
  error: string;
  /**
   * The number of claims. `charged` is the number of failed or lost ones, which count toward
   * `maxAttempts`.
   */
  attempt: number;
  charged: number;
  maxAttempts: number;
  enqueuedAt: Date;
  /** When a scheduled job becomes pending. For a job that waits for prerequisites, its earliest start, if any. */
  dueAt?: Date;
  startedAt?: Date;
  finishedAt?: Date;
  fence?: string;
  worker?: string;
  labels: Record<string, string>;
  /** The trace context that the job was enqueued with. Lists omit it. */
  trace?: TraceContext;
  progress?: Progress;
  coordinator?: string;
  memoryBytes?: number;
  /** The memory that a claim reserves. It is set only if the cluster rounded `memoryBytes` up. */
  reservedBytes?: number;
  /** The counted resources that the job uses while it runs. */
  needs?: Record<string, number>;
  /** The job's limits as "name" or "name:key", including those of its queue. */
  limitedBy?: string[];
  /** The estimate that each attempt charges to the job's limits. Undefined means 1. */
  cost?: number;
  /** What the job needs loaded, such as a model. */
  affinity?: string;
  /** Too many shapes were in use when the job was enqueued, so workers do not prefer it for its affinity. */
  affinityIgnored?: boolean;
  /** The unique key that the job was enqueued with. The job may no longer hold it. */
  unique?: string;
  /** The IDs of the jobs in the option `after`. */
  after?: string[];
  /** The ID of the batch that the job is a member of. */
  batch?: string;
  /** Set for a batch, and for a job with the option `after`. */
  prerequisites?: Prerequisites;
  /** The deadline that `startWithinMs` set. No attempt starts after it. */
  startBy?: Date;
  /** The inheritable options, such as `leaseMs`, that were set on the job itself. */
  options?: EnqueueOptions;
  /** The schedule that enqueued the job. `fireTime` is its planned time. */
  schedule?: string;
  fireTime?: Date;
  retryOf?: string;
  retriedAs?: string;
  /** The ID and the state of the job's latest retry, also through retries of retries. */
  currentJob?: string;
  currentState?: State;
  /** The ID of the newer debounced job with the same unique key. This job starts no further attempt. */
  supersededBy?: string;
  /** In a child, the first ID of the job that enqueued it, and the name that it gave the child. */
  parent?: string;
  childName?: string;
  /** Set for a job that has enqueued a child. */
  children?: ChildCounts;
  /** The ID of the child whose outcome failed the job. */
  failedChild?: string;
  /** The number of the job's steps, cursors, children and signals, if it has any. */
  checkpoints?: number;
  /** Up to 8 steps that have been running for at least a second, oldest first, if there are any. */
  runningSteps?: StartedStep[];
  /** The step in which the latest unsuccessful attempt ended, until the job succeeds. */
  failedStep?: string;
  /** Set while the job waits for signals, a sleep, or else its children. `dueAt` is the earliest deadline. */
  suspension?: { signal?: string; otherSignals?: string[]; sleep?: string; since: Date };
  /** The sum of the costs that the attempts reported, and the latest 32 of them by attempt number. */
  totalCost?: number;
  attemptCosts?: Record<number, number>;
  by?: string;
  cancelledBy?: string;
  /** The job belongs to someone else, so only its ID, queue, state and times are included. */
  redacted: boolean;
}

type Wire = Record<string, string | undefined>;

export function time(ms: unknown): Date | undefined {
  return ms === undefined || ms === "0" ? undefined : new Date(Number(ms));
}

export function progressOf(m: unknown): Progress | undefined {
  const p = m as { fraction?: number; message?: string; atMs?: string } | undefined;
  return p && { fraction: p.fraction ?? 0, message: p.message ?? "", at: new Date(Number(p.atMs ?? 0)) };
}

/** argsOf decodes the payload of a job. */
export function argsOf(m: Json): unknown {
  if (m["json"] !== undefined) return decode(m["json"] as string);
  return m["data"] === undefined ? undefined : bytesOf(m["data"] as string | Uint8Array);
}

export function needsOf(job: Json): Record<string, number> | undefined {
  return (job["options"] as { needs?: Record<string, number> } | undefined)?.needs;
}

/** flowOf returns those of a job's flow control options that are set. */
export function flowOf(job: Json): Pick<JobInfo, "limitedBy" | "cost" | "affinity"> {
  if (!job["options"]) return {};
  const { limitedBy, cost, affinity } = job["options"] as Pick<JobInfo, "limitedBy" | "cost" | "affinity">;
  return defined({ limitedBy, cost: cost === undefined ? undefined : Number(cost), affinity });
}

function countsOf(m: Json): ChildCounts {
  const count = (name: string) => Number(m[name] ?? 0);
  return {
    total: count("total"),
    unfinished: count("unfinished"),
    succeeded: count("succeeded"),
    failed: count("failed"),
    timedOut: count("timedOut"),
    cancelled: count("cancelled"),
  };
}

/** resumeOf returns those of a job's fields about checkpoints and costs that are set. */
function resumeOf(m: Json): Partial<JobInfo> {
  const { parent, childName, failedChild, checkpoints, failedStep } = m as Partial<JobInfo>,
    { children, suspension, attemptCosts } = m as Record<string, Wire | undefined>;
  return defined({
    parent,
    childName,
    failedChild,
    checkpoints,
    runningSteps: (m["runningSteps"] as Json[] | undefined)?.map(startedStepOf),
    failedStep,
    children: children && countsOf(children),
    suspension:
      suspension &&
      defined({
        signal: suspension["signal"],
        otherSignals: suspension["otherSignals"] as string[] | undefined,
        sleep: suspension["sleep"],
        since: new Date(Number(suspension["sinceMs"] ?? 0)),
      }),
    totalCost: m["totalCost"] === undefined ? undefined : Number(m["totalCost"]),
    attemptCosts:
      attemptCosts && Object.fromEntries(Object.entries(attemptCosts).map(([n, cost]) => [n, Number(cost)])),
  });
}

export function prerequisitesOf(m: Json): Prerequisites {
  return defined({
    ...countsOf(m),
    isBatch: m["isBatch"] === true,
    open: m["open"] === true,
    sealBy: time(m["sealByMs"]),
    blocked: m["blocked"] === true,
    cause: m["cause"] as string | undefined,
    source: m["source"] as string | undefined,
  });
}

export function jobInfo(m: Json): JobInfo {
  const text = m as Wire,
    count = (name: string) => Number(m[name] ?? 0);
  const { limits, options, prerequisites } = m;
  const { unique, after, batch } = (options ?? {}) as Pick<JobInfo, "unique" | "after" | "batch">;
  return {
    id: text["id"] ?? "0",
    origin: text["origin"] ?? text["id"] ?? "0",
    kind: text["kind"] ?? "",
    queue: text["queue"] ?? "",
    user: text["user"] ?? "",
    state: stateOf(m["state"]),
    priority: count("priority"),
    args: argsOf(m),
    result: fromBase64(text["result"] ?? ""),
    error: text["error"] ?? "",
    attempt: count("attempt"),
    charged: count("charged"),
    maxAttempts: count("maxAttempts"),
    enqueuedAt: new Date(count("enqueuedMs")),
    dueAt: time(m["dueMs"]),
    startedAt: time(m["startedMs"]),
    finishedAt: time(m["finishedMs"]),
    fence: text["fence"],
    worker: text["worker"],
    labels: (m["labels"] as Record<string, string> | undefined) ?? {},
    trace: m["trace"] as TraceContext | undefined,
    progress: progressOf(m["progress"]),
    coordinator: text["coordinator"],
    memoryBytes: count("memoryBytes") || undefined,
    reservedBytes: count("reservedBytes") || undefined,
    needs: needsOf(m),
    ...flowOf(m),
    affinityIgnored: m["affinityIgnored"] as boolean | undefined,
    ...defined({
      unique,
      after,
      batch,
      prerequisites: prerequisites ? prerequisitesOf(prerequisites as Json) : undefined,
    }),
    startBy: time(m["startByMs"]),
    options: (limits ?? options) ? decodeOptions(jobOptions, { limits, options }) : undefined,
    schedule: text["schedule"],
    fireTime: time(m["fireMs"]),
    retryOf: text["retryOf"],
    retriedAs: text["retriedAs"],
    ...(text["currentJob"] && { currentJob: text["currentJob"], currentState: stateOf(m["currentState"]) }),
    supersededBy: text["supersededBy"],
    ...resumeOf(m),
    by: text["by"],
    cancelledBy: text["cancelledBy"],
    redacted: m["redacted"] === true,
  };
}

/** withResult returns a record with a result that has passed the store and the codec. */
export function withResult(info: JobInfo, result: Uint8Array): JobInfo {
  const value = resultOf(result),
    record = value === undefined ? { ...info, result } : { ...info, result, value };
  // JSON.stringify throws for a bigint. Other records get no toJSON, because React rejects it in props.
  return hasBigint(value) ? Object.defineProperty(record, "toJSON", { value: recordJSON }) : record;
}

function hasBigint(value: unknown): boolean {
  // A loop, because a result can be nested deeper than the stack allows.
  for (const rest = [value]; rest.length;) {
    const one = rest.pop();
    if (typeof one === "bigint") return true;
    if (typeof one !== "object" || one === null || ArrayBuffer.isView(one)) continue;
    for (const part of Object.values(one)) rest.push(part);
  }
  return false;
}

function recordJSON(this: JobInfo): object {
  const text = JSON.stringify(this.value, (_, one: unknown) => (typeof one === "bigint" ? String(one) : one));
  return { ...this, value: JSON.parse(text) as unknown };
}

/** resultOf decodes a result: JSON, or else the bytes as they are. */
export function resultOf(bytes: Uint8Array): unknown {
  if (bytes.length === 0) return undefined;
  try {
    return decode(strictUTF8.decode(bytes));
  } catch {
    return bytes;
  }
}

/** Explains why a job is waiting, and lists its history. See docs/explain.md. */
export interface Why {
  state: State;
  /** A one-sentence explanation. */
  summary: string;
  /** What prevents the job from starting now. */
  constraints: { kind: string; text: string }[];
  /** The smallest change that would start the job. */
  start: { kind: string; text: string }[];
  /** The job's history, oldest first. */
  steps: { rule: string; at: Date; text: string; worker?: string; attempt?: number }[];
  /** Whether a hold, a back-off, a limit, an affinity or a share can change the claims ahead, or `start`. */
  estimated: boolean;
  /** For a job that waits for prerequisites or children, the unfinished job or unsealed batch that holds it up, at any depth. */
  blockedBy?: string;
  /** For a job that a prerequisite's outcome cancelled, up to 10 unsuccessful jobs that must be retried first. */
  needsRetry?: string[];
}

export function whyOf(m: Json): Why {
  const list = (name: string) => (m[name] as Record<string, string>[] | undefined) ?? [];
  const reasons = (name: string) =>
    list(name).map(({ kind, text }) => ({
      kind: kind!.replace(/^(CONSTRAINT|CHANGE)_KIND_/, ""),
      text: text ?? "",
    }));
  return {
    state: stateOf(m["state"]),
    summary: (m["summary"] as string | undefined) ?? "",
    constraints: reasons("constraints"),
    start: reasons("start"),
    steps: list("steps").map(({ rule, atMs, text, worker, attempt }) => ({
      rule: rule!,
      at: new Date(Number(atMs)),
      text: text ?? "",
      worker,
      attempt: attempt === undefined ? undefined : Number(attempt),
    })),
    estimated: m["estimated"] === true,
    ...defined({
      blockedBy: m["blockedBy"] as string | undefined,
      needsRetry: m["needsRetry"] as string[] | undefined,
    }),
  };
}

/** A change in the cluster. Which fields are set depends on `kind`. */
export interface Event {
  /** The event's ID, which is the same on every node. Pass it to `events` as `after` to resume. */
  id: string;
  /**
   * The type of event, such as job_claimed; docs/features/events.md lists them. The kind reset means that
   * earlier events were lost, so reload any state that you derive from events.
   */
  kind: string;
  at?: Date;
  job?: string;
  queue?: string;
  user?: string;
  state?: State;
  fence?: string;
  session?: string;
  worker?: string;
  lane?: number;
  schedule?: string;
  firstFire?: Date;
  lastFire?: Date;
  ticks?: number;
  /** The reason for a reset, or why a fire time enqueued no job. */
  reason?: string;
  by?: string;
  redacted?: boolean;
}

export function eventOf(m: Json): Event {
  const text = m as Wire;
  return {
    id: text["id"] ?? "",
    kind: text["kind"] ?? "",
    at: time(m["atMs"]),
    job: text["job"],
    queue: text["queue"],
    user: text["user"],
    state: m["state"] === undefined ? undefined : stateOf(m["state"]),
    fence: text["fence"],
    session: text["session"],
    worker: text["worker"],
    lane: m["lane"] as number | undefined,
    schedule: text["schedule"],
    firstFire: time(m["firstFireMs"]),
    lastFire: time(m["lastFireMs"]),
    ticks: m["ticks"] === undefined ? undefined : Number(m["ticks"]),
    reason: text["tickReason"],
    by: text["by"],
    redacted: m["redacted"] as boolean | undefined,
  };
}

/**
 * isAfter reports whether an event id lies behind another in the log. Every id lies behind an empty
 * one.
 */
export function isAfter(id: string, other: string): boolean {
  const a = id.split("."),
    b = other.split(".");
  if (a.length !== 3) return false;
  if (b.length !== 3) return true;
  for (let i = 0; i < 3; i++) {
    const x = BigInt(a[i]!),
      y = BigInt(b[i]!);
    if (x !== y) return x > y;
  }
  return false;
}
