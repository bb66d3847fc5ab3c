import { decode } from "./json.js";
import { jobOptions, type EnqueueOptions } from "./options.gen.js";
import { decodeOptions } from "./options.js";
import { fromBase64, type Json } from "./wire.js";

/** State of a job. The last four are final and never change. */
export type State = "scheduled" | "pending" | "running" | "succeeded" | "failed" | "timed_out" | "cancelled";

export function isFinal(state: State): boolean {
  return state === "succeeded" || state === "failed" || state === "timed_out" || state === "cancelled";
}

export function stateOf(wire: unknown): State {
  return ((wire as string | undefined) ?? "").replace("JOB_STATE_", "").toLowerCase() as State;
}

/** Progress is what a running job said about how far it is. */
export interface Progress {
  /** fraction of the work that is done, 0 to 1. */
  fraction: number;
  message: string;
  at: Date;
}

/** JobInfo is what the cluster knows about a job. Numbers of 64 bits are text. */
export interface JobInfo {
  id: string;
  kind: string;
  queue: string;
  user: string;
  state: State;
  priority: number;
  /** args: what was enqueued; a Uint8Array if that was bytes. */
  args: unknown;
  /** result as bytes; empty: none. */
  result: Uint8Array;
  /** error of the last failed or lost attempt. */
  error: string;
  /**
   * attempt counts claims, charged the failed and lost ones among them, which count against
   * maxAttempts.
   */
  attempt: number;
  charged: number;
  maxAttempts: number;
  enqueuedAt: Date;
  /** dueAt: until when a scheduled job waits. */
  dueAt?: Date;
  startedAt?: Date;
  finishedAt?: Date;
  fence?: string;
  worker?: string;
  labels: Record<string, string>;
  progress?: Progress;
  coordinator?: string;
  memoryBytes?: number;
  /** options has the job's own values of the options that it could inherit, such as leaseMs. */
  options?: EnqueueOptions;
  /** schedule that made the job, and for which fire time. */
  schedule?: string;
  fireTime?: Date;
  retryOf?: string;
  retriedAs?: string;
  by?: string;
  cancelledBy?: string;
  /** redacted: the job belongs to somebody else; id, queue, state and times alone are told. */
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
  return m["data"] === undefined ? undefined : fromBase64(m["data"] as string);
}

export function jobInfo(m: Json): JobInfo {
  const text = m as Wire,
    count = (name: string) => Number(m[name] ?? 0);
  const { limits, options } = m;
  return {
    id: text["id"] ?? "0",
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
    progress: progressOf(m["progress"]),
    coordinator: text["coordinator"],
    memoryBytes: count("memoryBytes") || undefined,
    options: (limits ?? options) ? decodeOptions(jobOptions, { limits, options }) : undefined,
    schedule: text["schedule"],
    fireTime: time(m["fireMs"]),
    retryOf: text["retryOf"],
    retriedAs: text["retriedAs"],
    by: text["by"],
    cancelledBy: text["cancelledBy"],
    redacted: m["redacted"] === true,
  };
}

/** resultOf decodes a result: JSON, or else the bytes as they are. */
export function resultOf(bytes: Uint8Array): unknown {
  if (bytes.length === 0) return undefined;
  try {
    return decode(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
  } catch {
    return bytes;
  }
}

/** Why says what a job waits for, and what has become of it. docs/explain.md explains the words. */
export interface Why {
  state: State;
  /** summary in one sentence. */
  summary: string;
  /** constraints that keep the job from starting now. */
  constraints: { kind: string; text: string }[];
  /** start: the smallest change that starts it. */
  start: { kind: string; text: string }[];
  /** steps of its past, oldest first. */
  steps: { rule: string; at: Date; text: string; worker?: string; attempt?: number }[];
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
  };
}

/** Event is something that happened in the cluster. Which fields are set depends on the kind. */
export interface Event {
  /** id, the same on every node. events() goes on after it. */
  id: string;
  /**
   * kind, for example job_claimed; docs/http-api.md has the list. reset: events before it are lost,
   * read anew what you keep.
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
  /** reason of a reset, or why a fire time made no job. */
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
