import {
  backlog,
  type Counter,
  peak,
  percentile,
  rates,
  type Timeline,
  total,
  type Values,
} from "./series.js";
import { count, some } from "./words.js";

// Defines the charts: their lines, units and text summaries.

export interface Line {
  label: string;
  /** color is the name of a CSS variable. dash tells the lines apart without color. */
  color: string;
  dash: number[];
  filled?: boolean;
  values: Values;
}

export interface Figure {
  title: string;
  unit: string;
  lines: Line[];
  format: (value: number) => string;
  /** ticks lists the allowed distances between the labels of the value axis. */
  ticks: number[];
  /** summary is the chart's text alternative. */
  summary: string;
  /** empty is shown on a chart that has nothing to draw. */
  empty: string;
}

const solid: number[] = [],
  dashed = [6, 3],
  dotted = [2, 3],
  dashDotted = [8, 3, 2, 3];

const decimalTicks = Array.from({ length: 10 }, (_, i) => [1, 2, 5].map((n) => n * 10 ** i)).flat();
const durationTicks = [
  ...decimalTicks.filter((ms) => ms <= 10_000),
  ...[20, 30, 60, 120, 300, 600, 1200, 1800].map((seconds) => seconds * 1000),
  ...[1, 2, 6, 12, 24, 48, 120, 240, 480, 1200].map((hours) => hours * 36e5),
];

const compact = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

/** quantity is exact below 10,000, with decimals only for small values. */
export const quantity = (value: number): string =>
  value >= 10_000 ? compact.format(value) : count(value < 10 ? +value.toPrecision(2) : Math.round(value));

export function duration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${quantity(ms / 1000)} s`;
  if (ms < 36e5) return `${quantity(ms / 60_000)} min`;
  return ms < 864e5 ? `${quantity(ms / 36e5)} h` : `${quantity(ms / 864e5)} d`;
}

export function figures(time: Timeline): Figure[] {
  // Throughput and failures share a unit, so that they can be compared.
  const counters: Counter[] = ["enqueued", "succeeded", "failedAttempts"];
  const slow = counters.every((counter) => peak(rates(time, counter)) < 5),
    per = slow ? "per minute" : "per second";
  const rate = (counter: Counter): Values =>
    rates(time, counter).map((value) => value && value * (slow ? 60 : 1));
  const waiting: Line[] = [
    { label: "Pending", color: "--pending", dash: solid, filled: true, values: backlog(time, "pending") },
    { label: "Retrying", color: "--retrying-line", dash: dashed, values: backlog(time, "retrying") },
    { label: "Delayed", color: "--scheduled", dash: dotted, values: backlog(time, "delayed") },
    { label: "Running", color: "--running", dash: dashDotted, values: backlog(time, "running") },
  ];
  const numbers = { format: quantity, ticks: decimalTicks, empty: "No data yet" };
  return [
    {
      ...numbers,
      title: "Throughput",
      unit: `jobs ${per}`,
      lines: [
        { label: "Enqueued", color: "--pending", dash: dashed, values: rate("enqueued") },
        { label: "Succeeded", color: "--succeeded", dash: solid, filled: true, values: rate("succeeded") },
      ],
      summary: `${some(total(time, "enqueued"), "job")} enqueued and ${count(total(time, "succeeded"))} succeeded.`,
    },
    { ...numbers, title: "Backlog", unit: "jobs", lines: waiting, summary: describe(waiting, count) },
    {
      ...numbers,
      title: "Failures",
      unit: per,
      lines: [
        { label: "Failed attempts", color: "--retrying-line", dash: dashed, values: rate("failedAttempts") },
        { label: "Failed jobs", color: "--failed", dash: solid, filled: true, values: rate("failed") },
      ],
      summary: `${some(total(time, "failedAttempts"), "failed attempt")} and ${some(total(time, "failed"), "failed job")}.`,
    },
    latency(time, "wait", "Wait time", "from pending to running", "No attempts started"),
    latency(time, "run", "Run time", "per attempt", "No attempts finished"),
  ];
}

function latency(time: Timeline, of: "wait" | "run", title: string, unit: string, empty: string): Figure {
  const lines: Line[] = [
    { label: "p50", color: "--running", dash: solid, filled: true, values: percentile(time, of, "p50Ms") },
    { label: "p95", color: "--scheduled", dash: dashed, values: percentile(time, of, "p95Ms") },
    { label: "p99", color: "--ink3", dash: dotted, values: percentile(time, of, "p99Ms") },
  ];
  const summary = describe(lines, duration) || `${empty}.`;
  return { title, unit, lines, format: duration, ticks: durationTicks, summary, empty };
}

function describe(lines: Line[], format: (value: number) => string): string {
  return lines
    .flatMap(({ label, values }) => {
      const latest = values.findLast((value) => value !== null);
      return latest === undefined ? [] : `${label}: latest ${format(latest)}, peak ${format(peak(values))}.`;
    })
    .join(" ");
}
