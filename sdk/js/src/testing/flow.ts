import { FairlaneError } from "../errors.js";
import { flowOf } from "../types.js";
import type { Json } from "../wire.js";
import type { Outcome } from "../worker/messages.js";
import type { Method } from "./api.js";
import type { Entry } from "./entry.js";
import { holds, limitName } from "./limits.js";

// Concurrency and rate limits for FakeCluster, on a clock that moves only when the test or a wait moves it.

type Rate = { amount?: number; periodMs?: number };
type Numbers = { maxRunning?: number; rate?: Rate; burst?: number; costRate?: Rate; costBurst?: number };
type Settings = { per: string; maxPauseMs: number; maxCost?: number; queues?: { names: string[] } };
/** Target is "user\0key", or "" for the whole limit. */
type Target = string;

const buckets = ["rate", "costRate"] as const;
type Bucket = (typeof buckets)[number];

/** Gate is the state of a whole limit, or of one user or key. */
class Gate {
  numbers: Numbers = {};
  running = 0;
  pausedUntil = 0;
  private filled = 0;
  /** A bucket that has no balance is full. */
  readonly balances: Partial<Record<Bucket, number>> = {};

  /** rate is in units per millisecond; 0 means no limit. */
  private rate(bucket: Bucket): number {
    const { amount = 0, periodMs = 1 } = this.numbers[bucket] ?? {};
    return amount / periodMs;
  }

  add(bucket: Bucket, units: number): void {
    const amount = this.numbers[bucket]?.amount ?? 0;
    const burst =
      this.numbers[bucket === "rate" ? "burst" : "costBurst"] || Math.max(Math.floor(amount / 6), 1);
    const balance = Math.min((this.balances[bucket] ?? burst) + units, burst);
    this.balances[bucket] = amount ? exact(balance) : undefined;
  }

  refill(now: number, numbers: Numbers): this {
    for (const bucket of buckets) this.add(bucket, this.rate(bucket) * (now - this.filled));
    [this.numbers, this.filled] = [numbers, now];
    for (const bucket of buckets) this.add(bucket, 0);
    return this;
  }

  /** delay is the time until the pause and the rates admit a job. */
  delay(): number {
    const wait = (bucket: Bucket, balance = 1) =>
      balance >= 1 ? 0 : Math.max(Math.ceil(exact((1 - balance) / this.rate(bucket))), 1);
    return Math.max(this.pausedUntil - this.filled, ...buckets.map((one) => wait(one, this.balances[one])));
  }

  open(): boolean {
    return this.running < (this.numbers.maxRunning || Infinity) && !this.delay();
  }
}

/** exact removes the rounding error of a number that should be whole. */
const exact = (n: number) => (Math.abs(n - Math.round(n)) < 1e-9 ? Math.round(n) : n);

class Limit {
  readonly settings: Settings = { per: "LIMIT_PER_CLUSTER", maxPauseMs: 3_600_000 };
  /** numbers has the limit's own, and the overrides. */
  readonly numbers = new Map<Target, Numbers>();
  readonly gates = new Map<Target, Gate>();
  totalStarts = 0;
  totalCost = 0;

  get per(): string {
    return this.settings.per.replace("LIMIT_PER_", "").toLowerCase();
  }

  gate(target: Target, now: number): Gate {
    const layers = target ? ["", userOf(target), target] : this.per === "cluster" ? [""] : [];
    if (!this.gates.has(target)) this.gates.set(target, new Gate());
    const numbers = Object.assign({}, ...layers.map((layer) => this.numbers.get(layer))) as Numbers;
    return this.gates.get(target)!.refill(now, numbers);
  }
}

const userOf = (target: Target) => target.slice(0, target.indexOf("\0") + 1);

function split(entry: string): [name: string, key: string] {
  const [name, ...key] = entry.split(":");
  return [name!, key.join(":")];
}

const keysOf = (job: Json) => new Map((flowOf(job).limitedBy ?? []).map(split));
const estimate = (job: Json) => flowOf(job).cost ?? 1;

/** FakeLimits has the limits of one fake cluster. Jobs are the messages that enqueued them. */
export class FakeLimits {
  readonly began = Date.now();
  now = this.began;
  private readonly limits = new Map<string, Limit>();

  constructor(private readonly unfinished: () => { message: Json; active: boolean }[]) {}

  /** check throws the error with which the cluster would reject a job's limits. */
  check(job: Json): void {
    const keys = keysOf(job);
    for (const [name, key] of keys) {
      const { per, settings } = this.find(name),
        queues = settings.queues?.names ?? [];
      const want = `limit ${name} counts per ${per}, so name it ${key ? "without" : "with"} a key`;
      holds(Boolean(key) === (per === "key"), "limitedBy", want);
      holds(
        estimate(job) <= (settings.maxCost || Infinity),
        "cost",
        `it is above the maxCost of limit ${name}`,
      );
      const allowed = !queues.length || queues.includes((job["queue"] as string | undefined) || "default");
      holds(allowed, "limitedBy", `limit ${name} can be used only in the queues ${queues.join(", ")}`);
    }
    const pers = new Set([...keys.keys()].map((name) => this.find(name).per));
    const want = "name at most one limit per cluster, user and key each";
    holds(pers.size === new Set(flowOf(job).limitedBy).size, "limitedBy", want);
  }

  /** delay is the time until the pauses and rates admit a job. It is infinite if a pause has no end. */
  delay(job: Json): number {
    return Math.max(0, ...this.gatesOf(job).flatMap(({ gates }) => gates.map((gate) => gate.delay())));
  }

  /** take charges all of a job's limits, if all are open. */
  take(job: Json): boolean {
    const all = this.gatesOf(job);
    if (!all.every(({ gates }) => gates.every((gate) => gate.open()))) return false;
    for (const { limit, gates } of all) {
      limit.totalStarts++;
      limit.totalCost += estimate(job);
      for (const gate of gates) {
        gate.running++;
        gate.add("rate", -1);
        gate.add("costRate", -estimate(job));
      }
    }
    return true;
  }

  /** drop ends an attempt, with the cost and the pause that it reported. It returns whether that paused a limit. */
  drop({ job: record, message: job }: Entry, cost: number | undefined, outcome?: Outcome): boolean {
    const { limit: named = "", snoozeMs = 0 } = outcome && "snoozeMs" in outcome ? outcome : {},
      [paused] = split(named);
    let pauseMs = 0;
    for (const { name, limit, gates } of this.gatesOf(job)) {
      const extra = cost === undefined ? 0 : Math.min(cost, limit.settings.maxCost || cost) - estimate(job);
      limit.totalCost += extra;
      for (const gate of gates) {
        gate.running--;
        gate.add("costRate", -extra);
      }
      if (name !== paused) continue;
      const own = gates.at(-1)!;
      pauseMs = Math.min(snoozeMs, limit.settings.maxPauseMs);
      own.pausedUntil = Math.max(own.pausedUntil, this.now + pauseMs);
    }
    if (paused && !keysOf(job).has(paused))
      record.error = `the handler reported the rate limit "${paused}", which is not in the job's limited_by; only this job was delayed`;
    return pauseMs > 0;
  }

  /** methods are those of LimitService. `changed` is called after each. */
  methods(changed: (request: Json) => void): Record<string, Method> {
    const method =
      (f: (name: string, target: Target, request: Json) => Json | void): Method =>
      (request) => {
        const name = request["name"] as string;
        const answer = f(name, this.targetOf(name, request["target"] as Json | undefined), request);
        changed(request);
        return answer ?? {};
      };
    return {
      SetLimit: method((name, target, { settings }) => this.set(name, target, settings as Json)),
      GetLimit: method((name, target) => this.describe(name, target)),
      ListLimits: () => ({
        limits: [...this.limits.keys()].sort().map((name) => this.describe(name, "")["limit"]),
      }),
      PauseLimit: method((name, target, { forMs }) => {
        this.pausable(name, target).pausedUntil = this.now + (Number(forMs) || Infinity);
      }),
      ResumeLimit: method((name, target, { forgiveDebt }) => {
        const gate = this.pausable(name, target);
        gate.pausedUntil = 0;
        if (forgiveDebt) gate.add("costRate", Math.max(-(gate.balances.costRate ?? 0), 0));
      }),
      DeleteLimit: method((name, target) => {
        const limit = this.find(name);
        if (target) limit.numbers.delete(target);
        else {
          this.checkUnused(name);
          this.limits.delete(name);
        }
        for (const one of limit.gates.keys()) limit.gate(one, this.now);
      }),
    };
  }

  private find(name: string): Limit {
    const limit = this.limits.get(name);
    if (limit) return limit;
    const text = `limit ${name} does not exist; create it with client.limits.set`;
    throw new FairlaneError("UNKNOWN_LIMIT", text, { code: "FL1322" });
  }

  /** gatesOf lists for each limit the gate of the whole limit, and then that of the job's user or key. */
  private gatesOf(job: Json): { name: string; limit: Limit; gates: Gate[] }[] {
    return [...keysOf(job)].flatMap(([name, key]) => {
      const limit = this.limits.get(name);
      if (!limit) return []; // a cancelled job does not keep its limits from being deleted
      const targets =
        limit.per === "cluster" ? [""] : ["", `${(job["user"] as string | undefined) ?? ""}\0${key}`];
      return { name, limit, gates: targets.map((target) => limit.gate(target, this.now)) };
    });
  }

  private targetOf(name: string, given: { user?: string; key?: string } | undefined): Target {
    if (!given) return "";
    const { per } = this.find(name);
    holds(per === "key" || (per === "user" && !given.key), "target", `limit ${name} counts per ${per}`);
    return `${given.user ?? ""}\0${given.key ?? ""}`;
  }

  private pausable(name: string, target: Target): Gate {
    const limit = this.find(name);
    holds(limit.per !== "key" || !target.endsWith("\0"), "target", `limit ${name} needs a user and a key`);
    return limit.gate(target, this.now);
  }

  private set(name: string, target: Target, { numbers = {}, ...others }: Json): Json {
    holds(limitName.test(name), "name", "use 1 to 128 letters, digits and _-./");
    holds(
      !target || !Object.keys(others).length,
      "settings",
      "an override has only maxRunning, rates and bursts",
    );
    for (const [field, value] of Object.entries({ ...(numbers as Json), maxCost: others["maxCost"] ?? 0 })) {
      const amount = typeof value === "number" ? value : ((value as Rate).amount ?? 0);
      holds(amount >= 0 && amount <= 1e12, field, "expected 0 to 10^12");
    }
    const limit = this.limits.get(name) ?? new Limit();
    if (others["per"] && others["per"] !== limit.settings.per) this.checkUnused(name);
    this.limits.set(name, limit);
    Object.assign(limit.settings, others);
    limit.numbers.set(target, { ...limit.numbers.get(target), ...(numbers as Numbers) });
    for (const one of limit.gates.keys()) limit.gate(one, this.now);
    return { settings: { ...(target ? {} : limit.settings), numbers: limit.numbers.get(target) } };
  }

  private checkUnused(name: string): void {
    const { length } = this.unfinished().filter(({ message }) => keysOf(message).has(name));
    const text = `${length} unfinished jobs name limit ${name}; cancel them first`;
    if (length) throw new FairlaneError("LIMIT_IN_USE", text, { code: "FL1323" });
  }

  private describe(name: string, selected: Target): Json {
    const limit = this.find(name);
    const pending = this.unfinished()
      .flatMap(({ message, active }) => (active ? [] : this.gatesOf(message)))
      .flatMap(({ gates }) => gates);
    const state = (target: Target): Json => {
      const gate = limit.gate(target, this.now),
        { numbers, running, balances, pausedUntil } = gate;
      const future = (ms: number) => (ms > this.now && ms < Infinity ? ms : undefined);
      return {
        numbers,
        running,
        pending: pending.filter((one) => one === gate).length,
        starts: Math.floor(balances.rate ?? 0),
        cost: Math.floor(balances.costRate ?? 0),
        open: gate.open(),
        paused: pausedUntil > this.now,
        pausedUntilMs: future(pausedUntil),
        opensMs: future(this.now + gate.delay()),
      };
    };
    const listed = (targets: Iterable<Target>, describe: (target: Target) => Json) =>
      [...targets]
        .filter((one) => one && [one, userOf(one), ""].includes(selected))
        .sort()
        .map((one) => {
          const [user, key] = one.split("\0");
          return { target: { user, key: key || undefined }, ...describe(one) };
        });
    const { settings, numbers, gates, totalStarts, totalCost } = limit;
    return {
      limit: {
        name,
        settings: { ...settings, numbers: numbers.get("") },
        state: state(""),
        totalStarts,
        totalCost,
      },
      states: listed(gates.keys(), state),
      overrides: listed(numbers.keys(), (target) => ({ numbers: numbers.get(target) })),
    };
  }
}
