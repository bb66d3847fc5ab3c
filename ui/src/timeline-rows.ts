import type { Attempt, Job, JobCheckpoint, Step } from "./api.js";
import { errorLine, num } from "./words.js";

// The rows and the time axis of a job's timeline. Nothing here touches the page.

export interface Row {
  key: string;
  type: "attempt" | "step" | "cursor" | "child" | "signal" | "sleep" | "event";
  name: string;
  /** note follows the name: the first line of an error, or the sender of a signal. */
  note?: string;
  /** state is the job state whose glyph and color the row has, and status says it in words. */
  state: string;
  status: string;
  /** The row waits from `waited` until `from`, and works from then until `to`. */
  waited: number;
  from: number;
  to: number;
  /** ongoing is true if the row has not ended. */
  ongoing?: boolean;
  cost?: string;
  /** attempt is the row's own, or the one that ended in this step. */
  attempt?: Attempt;
  /** events are the entries of the job's history that the row stands for. */
  events?: Step[];
  child?: Job;
  /** checkpoint has the row's value or error, which is read when the row is opened. */
  checkpoint?: JobCheckpoint;
}

export interface Parts {
  checkpoints: JobCheckpoint[];
  children: Job[];
}

export interface Sources extends Parts {
  attempts: Attempt[];
  history: Step[];
}

/** looksLike maps the outcomes that are not job states to the state whose glyph and color they use. */
const looksLike: Record<string, string> = { lost: "failed", released: "cancelled", snoozed: "scheduled" };

/** wakes are the events that only lead to the next attempt. */
const wakes = ["due", "signaled", "signal_timed_out", "children_ended"];

const typeOf = ({ type }: JobCheckpoint): string =>
  (type ?? "").replace("CHECKPOINT_TYPE_", "").toLowerCase();
const afterColon = (name = ""): string => name.slice(name.indexOf(":") + 1);
const period = (from: number, to: number) => ({ waited: from, from, to: Math.max(from, to) });
const waitPeriod = (since: number, to: number) => ({ waited: Math.min(since, to), from: to, to });

/** rowsOf returns the rows in the order in which they began. */
export function rowsOf(job: Job, sources: Sources, now: number): Row[] {
  const rows = [
    ...historyRows(sources, now),
    ...stepRows(job, sources, now),
    ...childRows(sources, now),
    ...waitRows(job, sources.checkpoints, now),
  ];
  return rows.sort((a, b) => a.waited - b.waited || num(a.checkpoint?.order) - num(b.checkpoint?.order));
}

/** historyRows has a row for each attempt, and for each event that is not a part of one. */
function historyRows({ attempts, history }: Sources, now: number): Row[] {
  const rows = new Map(attempts.map((attempt) => [attempt.number, attemptRow(attempt, now)]));
  const others = history.flatMap((event, i): Row[] => {
    const next = history[i + 1],
      number = wakes.includes(event.rule) && next?.rule === "claimed" ? next.attempt : event.attempt,
      owner = rows.get(num(number));
    owner?.events!.push(event);
    if (owner && !event.rule.endsWith("cancelled")) return [];
    const at = num(event.atMs),
      key = `event ${event.index} ${event.rule}`;
    return [
      { key, type: "event", name: event.text, state: "", status: "", ...period(at, at), events: [event] },
    ];
  });
  return [...others, ...rows.values()];
}

function attemptRow(attempt: Attempt, now: number): Row {
  const { number, outcome, startedMs, endedMs, cost, error = "", failedStep } = attempt;
  return {
    key: `attempt ${number}`,
    type: "attempt",
    name: `Attempt ${number}`,
    note: failedStep ? undefined : errorLine(error),
    state: looksLike[outcome] ?? outcome,
    status: outcome.replace("_", " "),
    ...period(num(startedMs ?? endedMs) || now, num(endedMs) || now),
    ongoing: !endedMs,
    cost,
    attempt,
    events: [],
  };
}

/** stepRows has the cursors, and the saved, failed and running calls of steps. */
function stepRows(job: Job, { attempts, checkpoints }: Sources, now: number): Row[] {
  // A failed call can be known from both its checkpoint and its attempt, which give it the same key.
  const rows = new Map<string, Row>(),
    failedKey = (name: string, from: number): string => `failed ${from} ${name}`;
  for (const checkpoint of checkpoints) {
    const type = typeOf(checkpoint),
      { name = "", savedMs, durationMs, cost } = checkpoint,
      common = { ...period(num(savedMs) - num(durationMs), num(savedMs)), cost, checkpoint };
    if (type === "step" || type === "cursor") {
      const key = `${type} ${name}`,
        status = checkpoint.job === job.id ? "saved" : "inherited";
      rows.set(key, { key, type, name, state: "succeeded", status, ...common });
    } else if (type === "error") {
      const step = afterColon(name),
        first = failedKey(step, common.from),
        key = rows.has(first) ? `error ${name}` : first;
      rows.set(key, { key, type: "step", name: step, state: "failed", status: "failed", ...common });
    }
  }
  for (const attempt of attempts) {
    if (!attempt.failedStep) continue;
    const { name = "", startedMs } = attempt.failedStep,
      key = failedKey(name, num(startedMs)),
      { state, status, to } = attemptRow(attempt, now),
      row = rows.get(key) ?? { key, type: "step", name, state, status, ...period(num(startedMs), to) };
    rows.set(key, { ...row, attempt, note: errorLine(attempt.error ?? "") });
  }
  for (const { name = "", startedMs } of job.runningSteps ?? []) {
    const key = `step ${name}`,
      running = { state: "running", status: "running", ongoing: true, ...period(num(startedMs), now) };
    if (!rows.has(key)) rows.set(key, { key, type: "step", name, ...running });
  }
  return [...rows.values()];
}

function childRows({ checkpoints, children }: Sources, now: number): Row[] {
  const listed = new Set(children.map((child) => child.origin ?? child.id));
  const deleted = checkpoints
    .filter(({ child }) => child && !listed.has(child))
    .map(({ name = "", savedMs }): Row => {
      const at = period(num(savedMs), num(savedMs));
      return { key: `child ${name}`, type: "child", name, state: "cancelled", status: "deleted", ...at };
    });
  return [...children.map((child) => childRow(child, now)), ...deleted];
}

function childRow(child: Job, now: number): Row {
  const state = child.suspension ? "suspended" : child.state.replace("JOB_STATE_", "").toLowerCase(),
    waited = num(child.enqueuedMs),
    to = num(child.finishedMs) || Math.max(now, num(child.startedMs), waited),
    // A job has only the start of its latest attempt.
    started = num(child.attempt) > 1 ? waited : num(child.startedMs);
  return {
    key: `job ${child.id}`,
    type: "child",
    name: child.childName ?? `Job ${child.id}`, // another user's job has no name
    note: state === "succeeded" ? undefined : errorLine(child.error ?? ""),
    state,
    status: state.replace("_", " "),
    waited,
    from: state === "running" || child.finishedMs ? started || to : to,
    to,
    ongoing: !child.finishedMs,
    child,
    cost: child.totalCost,
  };
}

/** waitRows has one row for each sleep, and one for each signal together with the wait for it. */
function waitRows(job: Job, checkpoints: JobCheckpoint[], now: number): Row[] {
  const rows = new Map<string, Row>();
  const open = (type: "signal" | "sleep", name: string, since: number): Row => ({
    key: `${type}:${name}`,
    type,
    name,
    ...(job.finishedMs
      ? { state: "cancelled", status: "abandoned" }
      : { state: "suspended", status: "waiting", ongoing: true }),
    ...waitPeriod(since, num(job.finishedMs) || now),
  });
  // An SDK that does not record its waits only names them in the suspension.
  const { signal, otherSignals = [], sinceMs } = job.suspension ?? {};
  for (const name of signal ? [signal, ...otherSignals] : [])
    rows.set(`signal:${name}`, open("signal", name, num(sinceMs)));
  for (const { name = "", savedMs, durationMs, order } of checkpoints.filter((c) => typeOf(c) === "wait")) {
    const type = name.split(":", 1)[0];
    if (type !== "signal" && type !== "sleep") continue; // the children have rows of their own
    const since = num(savedMs),
      ended = {
        state: "succeeded",
        status: "ended",
        ongoing: false,
        ...waitPeriod(since, since + num(durationMs)),
      };
    rows.set(name, { ...open(type, afterColon(name), since), ...(order && ended) });
  }
  for (const checkpoint of checkpoints.filter((c) => typeOf(c) === "signal")) {
    const { name = "", savedMs, timedOut, by } = checkpoint,
      key = `signal:${name}`;
    rows.set(key, {
      key,
      type: "signal",
      name,
      ...waitPeriod(rows.get(key)?.waited ?? Infinity, num(savedMs)),
      ...(timedOut
        ? { state: "timed_out", status: "timed out" }
        : { state: "succeeded", status: "received", note: by && `from ${by}`, checkpoint }),
    });
  }
  return [...rows.values()];
}

/** canRetryFrom reports whether a row's name is valid as RetryRequest.from_step. */
export const canRetryFrom = (job: Job, { type, name, attempt, checkpoint }: Row): boolean =>
  type === "signal" || (type === "step" && (!attempt || !!checkpoint || name === job.failedStep));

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

export function axisOf(all: Row[]): Axis {
  const rows = all.filter(({ type }) => type !== "event"),
    begin = rows[0]?.waited ?? 0,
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
