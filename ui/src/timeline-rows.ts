import type { Attempt, Job, JobCheckpoint } from "./api.js";
import { num } from "./words.js";

// The rows and the time axis of a job's timeline. Nothing here touches the page.

export interface Row {
  key: string;
  type: "attempt" | "step" | "cursor" | "child" | "signal";
  name: string;
  /** state is the job state whose glyph and color the row has, and status says it in words. */
  state: string;
  status: string;
  /** The row waits from `waited` until `from`, and works from then until `to`. */
  waited: number;
  from: number;
  to: number;
  /** job is a child's current job. A checkpoint's value can be read. */
  job?: string;
  checkpoint?: JobCheckpoint;
  cost?: string;
}

/** looksLike maps the outcomes that are not job states to the state whose glyph and color they use. */
export const looksLike: Record<string, string> = {
  lost: "failed",
  released: "cancelled",
  snoozed: "scheduled",
};

export interface Parts {
  checkpoints: JobCheckpoint[];
  children: Job[];
}

/** rowsOf returns the rows in the order in which they began. */
export function rowsOf(job: Job, attempts: Attempt[], { checkpoints, children }: Parts, now: number): Row[] {
  const listed = new Set(children.map((child) => child.origin ?? child.id));
  const rows = [
    ...attempts.filter(({ startedMs }) => startedMs).map((attempt) => attemptRow(attempt, now)),
    ...children.map((child) => childRow(child, now)),
    ...checkpoints
      .filter(({ child }) => !child || !listed.has(child))
      .map((one) => checkpointRow(one, job, attempts)),
  ];
  const { signal, otherSignals = [], sinceMs } = job.suspension ?? {};
  for (const name of signal ? [signal, ...otherSignals] : []) {
    const waiting = { state: "suspended", status: "waiting", waited: num(sinceMs), from: now, to: now };
    rows.push({ key: `awaited ${name}`, type: "signal", name, ...waiting });
  }
  return rows.sort((a, b) => a.waited - b.waited);
}

function attemptRow({ number, outcome, startedMs, endedMs, cost }: Attempt, now: number): Row {
  const from = num(startedMs);
  return {
    key: `attempt ${number}`,
    type: "attempt",
    name: `Attempt ${number}`,
    state: looksLike[outcome] ?? outcome,
    status: outcome.replace("_", " "),
    waited: from,
    from,
    to: num(endedMs) || Math.max(now, from),
    cost,
  };
}

function childRow(child: Job, now: number): Row {
  const state = child.suspension ? "suspended" : child.state.replace("JOB_STATE_", "").toLowerCase(),
    waited = num(child.enqueuedMs),
    to = num(child.finishedMs) || Math.max(now, num(child.startedMs), waited);
  return {
    key: `job ${child.id}`,
    type: "child",
    name: child.childName ?? `Job ${child.id}`, // another user's job has no name
    state,
    status: state.replace("_", " "),
    waited,
    from: state === "running" || child.finishedMs ? num(child.startedMs) || to : to,
    to,
    job: child.id,
    cost: child.totalCost,
  };
}

function checkpointRow(checkpoint: JobCheckpoint, job: Job, attempts: Attempt[]): Row {
  const { name = "", timedOut } = checkpoint,
    type = (checkpoint.type ?? "").replace("CHECKPOINT_TYPE_", "").toLowerCase() as Row["type"],
    isOwn = checkpoint.job === job.id,
    to = num(checkpoint.savedMs),
    from = to - num(checkpoint.durationMs),
    row = { key: `${type} ${name}`, type, name, waited: from, from, to };
  if (type === "child") return { ...row, state: "cancelled", status: "deleted" };
  if (type !== "signal")
    return { ...row, state: "succeeded", status: isOwn ? "saved" : "inherited", checkpoint };
  // A signal that arrived during a suspension is drawn from the start of that suspension.
  const last = isOwn ? attempts.find(({ number }) => number === checkpoint.attempt) : undefined,
    waited = last?.outcome === "suspended" ? Math.min(num(last.endedMs), to) : to;
  return timedOut
    ? { ...row, waited, state: "timed_out", status: "timed out" }
    : { ...row, waited, state: "succeeded", status: "received", checkpoint };
}

/** Axis maps times to positions from 0 to 1. Long periods in which nothing ran are shortened. */
export interface Axis {
  begin: number;
  end: number;
  gaps: { from: number; to: number }[];
  place: (ms: number) => number;
}

/** At most maxGaps are shortened, and together they are gapShare as wide as the rest. */
const maxGaps = 12,
  gapShare = 0.25,
  minGapMs = 1000;

export function axisOf(rows: Row[]): Axis {
  const begin = rows[0]?.waited ?? 0,
    idle: Axis["gaps"] = [];
  let end = begin,
    busy = 0;
  for (const { from, to } of rows.toSorted((a, b) => a.from - b.from)) {
    if (from > end) idle.push({ from: end, to: from });
    busy += Math.max(0, to - Math.max(from, end));
    end = Math.max(end, to);
  }
  const length = ({ from, to }: Axis["gaps"][number]): number => to - from;
  const gaps = idle
    .filter((gap) => length(gap) > Math.max(busy, minGapMs))
    .sort((a, b) => length(b) - length(a))
    .slice(0, maxGaps);
  const rest = Math.max(1, end - begin - gaps.reduce((sum, gap) => sum + length(gap), 0)),
    width = gaps.length && (rest * gapShare) / gaps.length;
  const place = (ms: number): number => {
    let at = ms - begin;
    for (const gap of gaps) {
      const passed = Math.min(Math.max(ms - gap.from, 0), length(gap));
      at += (passed / length(gap)) * width - passed;
    }
    return at / (rest + gaps.length * width);
  };
  return { begin, end, gaps, place };
}
