import type { Backlog, GetHistoryResponse, HistoryPoint, Percentiles } from "./api.js";
import { num } from "./words.js";

// Converts a response of HistoryService into evenly spaced steps. Nothing here touches the DOM.

export type Point = HistoryPoint;

export type Counter = "enqueued" | "succeeded" | "failed" | "failedAttempts";

/** Step is one interval of a timeline. It has no point if the node has no data for it. */
export interface Step {
  startMs: number;
  endMs: number;
  point: Point | undefined;
}

export interface Timeline {
  stepMs: number;
  /** steps is oldest first and never empty. The last one is still in progress. */
  steps: Step[];
  /** beginsMs is the start of the node's data if that is inside the range, and otherwise 0. */
  beginsMs: number;
  leaderChangesMs: number[];
}

/** Values has one entry for each step. null is drawn as a gap. */
export type Values = (number | null)[];

/** minSteps is the narrowest time axis. */
const minSteps = 8;

/** minCoveredMs is the shortest observation from which a rate is computed. */
const minCoveredMs = 5000;

/** timeline starts at the node's first data, so that a young cluster fills the charts. */
export function timeline(history: GetHistoryResponse): Timeline {
  const fromMs = num(history.fromMs),
    toMs = num(history.toMs),
    stepMs = num(history.stepMs);
  const points = new Map(history.points?.map((point) => [num(point.atMs), point]));
  const lastMs = Math.ceil(toMs / stepMs - 1) * stepMs,
    firstMs = num(history.points?.[0]?.atMs ?? lastMs);
  const startMs = Math.max(fromMs, Math.min(firstMs, lastMs - (minSteps - 1) * stepMs));
  const steps: Step[] = [];
  for (let at = startMs; at <= lastMs; at += stepMs)
    steps.push({ startMs: at, endMs: Math.min(at + stepMs, toMs), point: points.get(at) });
  return {
    stepMs,
    steps,
    beginsMs: firstMs > fromMs ? firstMs : 0,
    leaderChangesMs: (history.leaderChangesMs ?? []).map(num).filter((ms) => ms >= startMs),
  };
}

/**
 * rates returns a counter per second. The step in progress is completed with the rate of the step
 * before it, because a burst divided by a fraction of a step would look like a spike.
 */
export function rates({ steps, stepMs }: Timeline, counter: Counter): Values {
  return steps.map(({ point }, i) => {
    if (!point) return null;
    let events = num(point[counter]),
      coveredMs = num(point.coveredMs);
    const previous = i === steps.length - 1 ? steps[i - 1]?.point : undefined,
      previousMs = num(previous?.coveredMs);
    if (previous && previousMs) {
      const borrowedMs = Math.max(0, Math.min(previousMs, stepMs - coveredMs));
      events += (num(previous[counter]) * borrowedMs) / previousMs;
      coveredMs += borrowedMs;
    }
    return coveredMs < minCoveredMs ? null : (1000 * events) / coveredMs;
  });
}

export const total = ({ steps }: Timeline, counter: Counter): number =>
  steps.reduce((sum, { point }) => sum + num(point?.[counter]), 0);

export const backlog = ({ steps }: Timeline, state: keyof Backlog): Values =>
  steps.map(({ point }) => (point?.backlog ? num(point.backlog[state]) : null));

/** percentile omits a step that has barely started, whose few attempts would make the line jump. */
export const percentile = ({ steps }: Timeline, of: "wait" | "run", rank: keyof Percentiles): Values =>
  steps.map(({ point }, i) => {
    const early = i === steps.length - 1 && num(point?.coveredMs) < minCoveredMs && steps[i - 1]?.point?.[of];
    return point?.[of] && !early ? num(point[of][rank]) : null;
  });

export const peak = (values: Values): number => Math.max(0, ...values.map((value) => value ?? 0));

/** marked returns the indexes that need a dot: values without a neighbor, or all of very few. */
export function marked(values: Values): number[] {
  const known = values.flatMap((value, i) => (value === null ? [] : i));
  return known.filter((i) => known.length <= 2 || (values[i - 1] ?? values[i + 1] ?? null) === null);
}

/** gaps returns the periods without data. */
export function gaps({ steps }: Timeline): [startMs: number, endMs: number][] {
  const found: [number, number][] = [];
  for (const { startMs, endMs, point } of steps) {
    if (point) continue;
    const last = found.at(-1);
    if (last?.[1] === startMs) last[1] = endMs;
    else found.push([startMs, endMs]);
  }
  return found;
}
