import type { Limit, LimitNumbers, LimitTarget, Rate } from "./api.js";
import { count, num, shell } from "./words.js";

// Limits as the API returns them, and as text. Nothing here touches the page.

/** perOf is "cluster", "user" or "key". */
export const perOf = (limit: Limit): string =>
  (limit.settings?.per ?? "LIMIT_PER_CLUSTER").replace("LIMIT_PER_", "").toLowerCase();

const periods = [
  [864e5, "day", "d"],
  [36e5, "hour", "h"],
  [6e4, "minute", "m"],
  [1e3, "second", "s"],
] as const;

/** rateText is exact: "500 per minute", "7 per 90s". */
export function rateText(rate: Rate | undefined): string {
  const ms = num(rate?.periodMs),
    [size, one, unit] = periods.find(([size]) => ms % size === 0) ?? [1, "ms", "ms"];
  return `${count(rate?.amount)} per ${ms === size ? one : ms / size + unit}`;
}

/** numbersText lists what is set. In an override, 0 lifts the limit's own number. */
export function numbersText({ maxRunning, rate, burst, costRate, costBurst }: LimitNumbers = {}): string {
  return [
    maxRunning && (num(maxRunning) ? `${count(maxRunning)} running` : "any number running"),
    rate && (num(rate.amount) ? `starts ${rateText(rate)}` : "any rate"),
    num(burst) && `burst ${count(burst)}`,
    costRate && (num(costRate.amount) ? `cost ${rateText(costRate)}` : "any cost rate"),
    num(costBurst) && `cost burst ${count(costBurst)}`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** limitCommand is a "fairlane limit" subcommand for a whole limit, or for one target. */
export function limitCommand(verb: string, name: string, target?: LimitTarget, ...more: string[]): string {
  const flags = [
    ...(target ? ["--user", shell(target.user ?? "")] : []),
    ...(target?.key ? ["--key", shell(target.key)] : []),
    ...more,
  ];
  return ["fairlane limit", verb, ...(name.startsWith("-") ? [...flags, "--", name] : [name, ...flags])].join(
    " ",
  );
}

/** Sample is a limit's totals at one time. */
export interface Sample {
  atMs: number;
  starts: number;
  cost: number;
}

const windowMs = 60_000,
  minWindowMs = 5000;

/** withSample adds a sample, and drops those that are too old or belong to a deleted limit of the same name. */
export const withSample = (samples: Sample[], next: Sample): Sample[] => [
  ...samples.filter((one) => next.atMs - one.atMs <= windowMs && one.starts <= next.starts),
  next,
];

/** observed is the use per period between the oldest and the newest sample; undefined: too early to tell. */
export function observed(samples: Sample[], of: "starts" | "cost", periodMs: number): number | undefined {
  const [first] = samples,
    last = samples.at(-1);
  if (!first || !last || last.atMs - first.atMs < minWindowMs) return undefined;
  return Math.max(0, Math.round(((last[of] - first[of]) * periodMs) / (last.atMs - first.atMs)));
}
