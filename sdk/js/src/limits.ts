import type { Client } from "./client.js";
import { invalid, reasonOf } from "./errors.js";
import type { Cancel } from "./job.js";
import { checkNames, defined, entries, flag, integer } from "./options.js";
import { time } from "./types.js";
import type { Json } from "./wire.js";

/** An amount per period. An amount of 0 means no limit. */
export interface Rate {
  amount: number;
  periodMs: number;
}

/** The settings of a limit that can be overridden for a user or key. */
export interface LimitNumbers {
  /** The maximum number of running jobs; 0 means no limit. */
  maxRunning?: number;
  /** Starts per period, such as `{ amount: 500, periodMs: 60_000 }`; null means no limit. */
  rate?: Rate | null;
  /** How many starts can be saved up. Defaults to a sixth of the rate's amount, at least 1. */
  burst?: number;
  /** Cost per period; null means no limit. */
  costRate?: Rate | null;
  /** How much cost can be saved up. Defaults to a sixth of the cost rate's amount, at least 1. */
  costBurst?: number;
}

/** A limit's settings. Omitted fields stay unchanged. See docs/features/rate-limits.md. */
export interface LimitSettings extends LimitNumbers {
  /** What the limit counts separately. Defaults to "cluster". */
  per?: "cluster" | "user" | "key";
  /** The longest pause that RateLimited can cause. Defaults to one hour. With 0, a handler delays only its own job. */
  maxPauseMs?: number;
  /** The highest cost that a job can declare or be charged; 0 means no limit. */
  maxCost?: number;
  /** How many keys each user can have in use. Defaults to 100,000. */
  maxKeys?: number;
  /** The queues whose jobs can name the limit; an empty array means every queue. */
  queues?: string | readonly string[];
  /** Whether the rates and pauses also apply to the steps of running jobs. Defaults to false. */
  steps?: boolean;
}

/** Selects one user of a limit per user or key, or one key of that user. The default user is "". */
export interface LimitTarget {
  user?: string;
  key?: string;
}

/** The current state of a whole limit, or of one user or key. */
export interface LimitState extends LimitTarget {
  /** The numbers in effect, with overrides and defaults. */
  settings: LimitNumbers;
  running: number;
  pending: number;
  /** The balance of starts. */
  starts: number;
  /** The balance of cost, which is negative for a debt. */
  cost: number;
  /** Whether a job can start. */
  open: boolean;
  paused: boolean;
  /** Undefined if there is no pause, or it has no end. */
  pausedUntil?: Date;
  /** When the pause and the rates admit a job. Undefined if they do now, or if the pause has no end. */
  opensAt?: Date;
}

/** A limit's settings and use. Only `get` fills `users`, `states` and `overrides`, with up to 1,000 each. */
export interface LimitInfo {
  name: string;
  settings: LimitSettings;
  state: LimitState;
  /** The number of users or keys that the limit currently tracks. */
  keys: number;
  totalStarts: number;
  /** The cost since the limit was created: as reported by handlers, and otherwise as estimated. */
  totalCost: number;
  /** The users with pending or running jobs. If `redacted` is true, the API key cannot see the name. */
  users: { user: string; pending: number; running: number; redacted: boolean }[];
  states: LimitState[];
  overrides: (LimitTarget & { settings: LimitNumbers })[];
}

const numberNames = ["maxRunning", "rate", "burst", "costRate", "costBurst"],
  otherNames = ["per", "maxPauseMs", "maxCost", "maxKeys", "queues", "steps"],
  selecting = ["user", "key", "signal"];

/** Defines, inspects and pauses concurrency and rate limits. Changes require the operator role. */
export class Limits {
  constructor(private readonly client: Client) {}

  /**
   * Changes the given settings, creating the limit if necessary, and returns its settings. With `user`,
   * or `user` and `key`, it overrides the numbers for that user or key.
   */
  async set(name: string, settings: LimitSettings, o: LimitTarget & Cancel = {}): Promise<LimitSettings> {
    checkNames(o, selecting);
    const request = { ...select(name, o), settings: encode(settings) };
    return decode((await this.client.administer("LimitService/SetLimit", request, o))["settings"]);
  }

  /** Returns a limit's settings and use. `user` and `key` narrow its `states` and `overrides`. */
  async get(name: string, o: LimitTarget & Cancel = {}): Promise<LimitInfo> {
    checkNames(o, selecting);
    const request = { ...select(name, o), limit: 1000 };
    const answer = await this.client.administer("LimitService/GetLimit", request, o, { harmless: true });
    return info({ ...answer, ...(answer["limit"] as Json) });
  }

  /** Returns all limits in name order. */
  async list(o: Cancel = {}): Promise<LimitInfo[]> {
    const answer = await this.client.administer("LimitService/ListLimits", {}, o, { harmless: true });
    return all(answer["limits"]).map(info);
  }

  /** Keeps the jobs of a limit, or of one user or key, from starting for `forMs` or until `resume`. */
  async pause(name: string, o: LimitTarget & Cancel & { forMs?: number } = {}): Promise<void> {
    checkNames(o, [...selecting, "forMs"]);
    const { forMs } = o;
    if (forMs !== undefined && !(typeof forMs === "number" && forMs > 0))
      throw invalid("forMs", String(forMs), "expected a positive number; omit it to pause until resume");
    const request = { ...select(name, o), forMs: forMs && integer(Math.ceil(forMs), "forMs") };
    await this.client.administer("LimitService/PauseLimit", request, o);
  }

  /** Ends the pause of a limit, or of one user or key. `forgiveDebt` also raises a negative cost balance to 0. */
  async resume(name: string, o: LimitTarget & Cancel & { forgiveDebt?: boolean } = {}): Promise<void> {
    checkNames(o, [...selecting, "forgiveDebt"]);
    const request = { ...select(name, o), forgiveDebt: flag(o.forgiveDebt, "forgiveDebt") };
    await this.client.administer("LimitService/ResumeLimit", request, o);
  }

  /** Deletes a limit that no unfinished job, queue or schedule names, or only the override for a user or key. */
  async delete(name: string, o: LimitTarget & Cancel = {}): Promise<void> {
    checkNames(o, selecting);
    const attempts = { unknown: false, first: 0 };
    try {
      await this.client.administer("LimitService/DeleteLimit", select(name, o), o, { attempts });
    } catch (error) {
      // An attempt whose response was lost may have deleted it.
      if (!attempts.unknown || reasonOf(error) !== "UNKNOWN_LIMIT") throw error;
    }
  }
}

function select(name: string, { user, key }: LimitTarget): Json {
  // An empty key would select all of the user's keys.
  if (key === "") throw invalid("key", "empty", "give a key, or omit the option");
  return { name, target: user === undefined && key === undefined ? undefined : { user, key } };
}

function encode(settings: LimitSettings): Json {
  checkNames(settings, [...numberNames, ...otherNames]);
  const out: Json = {};
  for (const [name, value] of Object.entries(defined(settings)) as [string, unknown][]) {
    const into = (numberNames.includes(name) ? (out["numbers"] ??= {}) : out) as Json;
    if (name === "per") {
      if (value !== "cluster" && value !== "user" && value !== "key")
        throw invalid(name, JSON.stringify(value), "expected cluster, user or key");
      into[name] = "LIMIT_PER_" + value.toUpperCase();
    } else if (name === "queues") into[name] = { names: entries(value, name) };
    else if (name === "steps") into[name] = flag(value, name);
    else into[name] = /rate$/i.test(name) ? encodeRate(value, name) : integer(value, name);
  }
  return out;
}

function encodeRate(value: unknown, name: string): Json {
  if (value === null) return {};
  const { amount, periodMs } = value as Rate;
  if (Number.isSafeInteger(amount) && Number.isSafeInteger(periodMs) && periodMs > 0)
    return { amount, periodMs };
  const want = "expected whole numbers and a positive period, such as { amount: 500, periodMs: 60_000 }";
  throw invalid(name, JSON.stringify(value), want);
}

function decode(message: unknown): LimitSettings {
  const { numbers, ...others } = (message ?? {}) as Json,
    out: Json = {};
  for (const [name, value] of Object.entries({ ...(numbers as Json), ...others })) {
    if (name === "per") out[name] = (value as string).replace("LIMIT_PER_", "").toLowerCase();
    else if (name === "queues") out[name] = (value as Json)["names"] ?? [];
    else if (name === "steps") out[name] = value;
    else if (/rate$/i.test(name)) {
      const rate = counts(value as Json, "amount", "periodMs");
      out[name] = rate.amount ? rate : null;
    } else if (numberNames.includes(name) || otherNames.includes(name)) out[name] = Number(value);
  }
  return out;
}

const all = (list: unknown) => (list ?? []) as Json[];

/** @internal counts reads numbers, which the API omits if they are 0. */
export function counts<K extends string>(m: Json, ...names: K[]): Record<K, number> {
  return Object.fromEntries(names.map((name) => [name, Number(m[name] ?? 0)])) as Record<K, number>;
}

function numbersOf({ target, numbers }: Json): LimitTarget & { settings: LimitNumbers } {
  return { ...(target ? { user: "", ...target } : {}), settings: decode({ numbers }) };
}

function state(m: Json = {}): LimitState {
  return {
    ...numbersOf(m),
    ...counts(m, "running", "pending", "starts", "cost"),
    open: m["open"] === true,
    paused: m["paused"] === true,
    pausedUntil: time(m["pausedUntilMs"]),
    opensAt: time(m["opensMs"]),
  };
}

function info(m: Json): LimitInfo {
  return {
    name: m["name"] as string,
    settings: decode(m["settings"]),
    state: state(m["state"] as Json | undefined),
    ...counts(m, "keys", "totalStarts", "totalCost"),
    users: all(m["users"]).map((one) => ({
      user: (one["user"] as string | undefined) ?? "",
      ...counts(one, "pending", "running"),
      redacted: one["redacted"] === true,
    })),
    states: all(m["states"]).map((one) => state(one)),
    overrides: all(m["overrides"]).map(numbersOf),
  };
}
