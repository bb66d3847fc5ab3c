import { setImmediate } from "node:timers/promises";
import { Client, type ClientOptions } from "../client.js";
import { FairlaneError, invalid } from "../errors.js";
import { strayMessage, type Log } from "../log.js";
import { checkNames } from "../options.js";
import type { AnyTask, Task } from "../task.js";
import { orAbort } from "../time.js";
import type { TraceContext } from "../trace.js";
import { flowOf, needsOf } from "../types.js";
import { fromBase64, toBase64, type Json } from "../wire.js";
import { current } from "../worker/current.js";
import { execute, type Handler, type Handling } from "../worker/execute.js";
import type { Outcome } from "../worker/messages.js";
import { Running, type Run } from "../worker/run.js";
import { serve } from "./api.js";
import { attemptEnd, checkDeletable, update } from "./control.js";
import { FakeLimits } from "./flow.js";
import { checkJob } from "./limits.js";

export interface FakeJob {
  id: string;
  kind: string;
  queue: string;
  user: string;
  /** The arguments as JSON. Undefined if they were bytes or absent. */
  json?: string;
  /** The arguments if they were bytes, or what the codec or the store made of them. */
  data?: Uint8Array;
  memoryBytes?: number;
  needs?: Record<string, number>;
  limitedBy?: string[];
  cost?: number;
  affinity?: string;
  trace?: TraceContext;
  /** A job stays PENDING while its handler runs. */
  state: "PENDING" | "SUCCEEDED" | "FAILED" | "CANCELLED";
  attempt: number;
  /** The encoded result as text. `job.wait()` and `job.get()` return bytes exactly. */
  result?: string;
  error?: string;
  output: string;
}

const optionNames = ["codec", "store", "middleware", "logger", "name", "timeoutMs"] as const;

/** The options of the fake cluster's client, which its handlers use too. */
export type FakeOptions = Pick<ClientOptions, (typeof optionNames)[number]>;

/** Entry is what the fake knows about a job beyond FakeJob. */
interface Entry {
  job: FakeJob;
  message: Json;
  charged: number;
  attempts: Json[];
  /** started: its attempts are being run. active: one of them holds its limits. */
  started: boolean;
  active: boolean;
  /** awaited is the number of callers that wait for the job to finish. */
  awaited: number;
  running?: Running;
  result?: Uint8Array;
  output: Uint8Array[];
  progress?: Json;
  ended: Promise<void>;
  end(state: FakeJob["state"]): void;
}

// The defaults of a new cluster.
const defaultMaxAttempts = 4;
const maxOutputBytes = 1 << 20;

/**
 * An in-memory cluster for tests, with the real client and the real worker's handling of schemas,
 * middleware and results. A job whose kind has a handler runs immediately and is retried without
 * backoff. Other jobs stay pending until they are cancelled. Any `memoryBytes` and `needs` fit. Queues,
 * delays, start deadlines, events and schedules are not supported; use `startCluster` for those.
 *
 * Limits that the test creates with `client.limits.set` apply, on a clock that only `advance` and waiting
 * for a job move: a wait skips the time for which a rate or a pause delays the job. Shares, weights and
 * affinities have no effect.
 *
 *     const fake = new FakeCluster().handle(resize, () => ({ path: "x" }));
 *     await myRoute(fake.client);
 *     assert.equal(fake.jobs[0].user, "ana");
 */
export class FakeCluster {
  readonly jobs: FakeJob[] = [];
  readonly client: Client;
  private readonly entries = new WeakMap<FakeJob, Entry>();
  private readonly keys = new Map<string, { id: string; meaning: string }>();
  private deleted = 0;
  private skipping = false;
  private readonly handled = new Map<string, Handling>();
  /** limited has the jobs that a limit keeps from starting. */
  private readonly limited = new Set<Entry>();
  private readonly limits = new FakeLimits(() =>
    this.jobs.filter(({ state }) => state === "PENDING").map((job) => this.entries.get(job)!),
  );
  private readonly enqueued = new Map<string, AnyTask>();

  /** `handlers` maps kinds to handlers. Each gets the output of the schema that its job was enqueued with. */
  constructor(
    private readonly handlers: Record<string, (args: never, run: Run) => unknown> = {},
    options: FakeOptions = {},
  ) {
    checkNames(options, optionNames);
    for (const [kind, handler] of Object.entries(handlers))
      if (handler !== undefined && typeof handler !== "function")
        throw invalid(`the handler of ${kind}`, "not a function", "pass options as the second argument");
    const fetch = serve({
      ...this.limits.methods(() => this.admit()),
      OpenSession: () => ({ session: "1" }),
      Deregister: () => ({}),
      Enqueue: (request) => this.enqueue(request["job"] as Json),
      EnqueueMany: (request) => this.enqueueMany(request["jobs"] as Json[], request["allOrNothing"] === true),
      Get: (request) => ({ job: wire(this.find(request)) }),
      Cancel: (request) => cancel(this.find(request)),
      Retry: (request) => this.retry(this.find(request)),
      RetryWithPayload: ({ id, json, data }) =>
        this.retry(this.find({ id }), { json, data: data || undefined }),
      UpdateJob: (request) => update(this.find(request), request["update"] as Json),
      DeleteJob: (request) => this.delete(this.find(request)),
      ListAttempts: (request) => ({ attempts: this.find(request).attempts }),
      WatchJob: async (request, signal) => ({ job: wire(await this.ended(this.find(request), signal)) }),
      StreamOutput: async (request, signal) => output(await this.ended(this.find(request), signal)),
    });
    const learn = (task: AnyTask) => void (task.args && this.enqueued.set(task.kind, task));
    this.client = new Client({ ...options, endpoints: "http://fake", fetch, fake: { learn } });
  }

  /** Registers a handler, as `Worker.handle` does. Pending jobs of its kind start to run. */
  handle<A, R>(task: Task<A, R> | string, f: (args: A, run: Run) => R | Promise<R>): this {
    if (typeof task === "string") this.handled.set(task, { handler: f as Handler });
    else this.handled.set(task.kind, { task, handler: f as Handler });
    for (const job of this.jobs) void this.run(this.entries.get(job)!);
    return this;
  }

  /** How far the limits' clock has moved. */
  get elapsedMs(): number {
    return this.limits.now - this.limits.began;
  }

  /** Moves the limits' clock, and starts the jobs that the limits admit meanwhile. It does not wait for their I/O. */
  async advance(ms: number): Promise<void> {
    if (!Number.isSafeInteger(ms) || ms < 0)
      throw invalid("ms", String(ms), "expected a whole number of at least 0");
    const end = this.limits.now + ms;
    await setImmediate();
    while (this.limits.now < end) {
      this.step(end - this.limits.now);
      await setImmediate();
    }
  }

  /** step moves the clock by at most ms. It stops when a job can start, so that no bucket overflows meanwhile. */
  private step(ms: number): void {
    for (const { message } of this.limited) ms = Math.min(ms, this.limits.delay(message) || ms);
    this.limits.now += ms;
    this.admit();
  }

  /** admit starts the jobs that their limits admit, oldest first, and skips time for a job that is awaited. */
  private admit(): void {
    for (const entry of [...this.limited].sort((a, b) => Number(a.job.id) - Number(b.job.id)))
      if (this.limited.delete(entry)) void this.run(entry);
    this.skip();
  }

  private skip(): void {
    if (this.skipping || ![...this.limited].some(({ awaited }) => awaited)) return;
    this.skipping = true;
    // Handlers that have just started get to report their costs first.
    void setImmediate().then(() => {
      this.skipping = false;
      const delays = [...this.limited].map(({ awaited, message }) => awaited && this.limits.delay(message));
      const ms = delays.reduce((least, delay) => Math.min(least, delay || Infinity), Infinity);
      if (ms < Infinity) this.step(ms);
    });
  }

  private async ended(entry: Entry, signal: AbortSignal | undefined): Promise<Entry> {
    if (entry.job.state !== "PENDING") return entry;
    entry.awaited++;
    this.skip();
    try {
      await (signal ? orAbort(entry.ended, signal) : entry.ended);
    } finally {
      entry.awaited--;
    }
    return entry;
  }

  private find({ id }: Json): Entry {
    const job = this.jobs.find((one) => one.id === id);
    if (!job) throw new FairlaneError("UNKNOWN_JOB", "the job does not exist", { code: "FL1202" });
    return this.entries.get(job)!;
  }

  private enqueue(message: Json): Json {
    checkJob(message);
    this.limits.check(message);
    const conflict = this.conflict(message, this.keys);
    if (conflict) throw conflict;
    return this.add(message);
  }

  private enqueueMany(messages: Json[], allOrNothing: boolean): Json {
    messages.forEach(checkJob);
    const keys = new Map(this.keys);
    const errors = messages.map((message) => {
      try {
        this.limits.check(message);
      } catch (error) {
        return error as FairlaneError;
      }
      const key = keyOf(message);
      if (key && !keys.has(key)) keys.set(key, { id: "", meaning: meaning(message) });
      return this.conflict(message, keys);
    });
    const notAll = allOrNothing && errors.some(Boolean) ? notAllError() : undefined;
    const results = messages.map((message, i) => {
      const error = errors[i] ?? notAll;
      return error
        ? { error: { reason: error.reason, code: error.code, message: error.message } }
        : this.add(message);
    });
    return { results };
  }

  private conflict(message: Json, keys: FakeCluster["keys"]): FairlaneError | undefined {
    const known = keys.get(keyOf(message));
    if (!known || known.meaning === meaning(message)) return undefined;
    const text = `idempotency key ${message["idempotencyKey"] as string} was already used for a different job`;
    return new FairlaneError("KEY_REUSED", text, { code: "FL1216" });
  }

  private delete(entry: Entry): Json {
    checkDeletable(entry);
    this.jobs.splice(this.jobs.indexOf(entry.job), 1);
    this.deleted++;
    return {};
  }

  private retry({ job, message }: Entry, payload: Json = {}): Json {
    if (job.state !== "FAILED" && job.state !== "CANCELLED") {
      const text = `job ${job.id} is ${job.state.toLowerCase()}; only a failed or cancelled job can be retried`;
      throw new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
    }
    this.limits.check(message);
    return this.add({ ...message, ...payload, idempotencyKey: undefined, retryOf: job.id });
  }

  private add(message: Json): Json {
    const key = keyOf(message),
      known = this.keys.get(key);
    if (known) return { id: known.id, deduplicated: true };
    const text = (name: string) => message[name] as string | undefined;
    const job: FakeJob = {
      id: String(this.jobs.length + this.deleted + 1),
      kind: text("kind")!,
      queue: text("queue") || "default",
      user: text("user") ?? "",
      json: text("json"),
      state: "PENDING",
      attempt: 0,
      output: "",
    };
    if (text("data") !== undefined) job.data = fromBase64(text("data")!);
    if (Number(message["memoryBytes"])) job.memoryBytes = Number(message["memoryBytes"]);
    if (needsOf(message)) job.needs = needsOf(message);
    Object.assign(job, flowOf(message));
    if (message["trace"]) job.trace = message["trace"] as TraceContext;
    let wake!: () => void;
    const ended = new Promise<void>((resolve) => (wake = resolve));
    const end = (state: FakeJob["state"]) => {
      job.state = state;
      this.limited.delete(entry);
      wake();
    };
    const entry: Entry = {
      job,
      message,
      charged: 0,
      attempts: [],
      started: false,
      active: false,
      awaited: 0,
      output: [],
      ended,
      end,
    };
    this.jobs.push(job);
    this.entries.set(job, entry);
    if (key) this.keys.set(key, { id: job.id, meaning: meaning(message) });
    void this.run(entry);
    return { id: job.id };
  }

  private async run(entry: Entry): Promise<void> {
    const { job } = entry;
    const handler = Object.hasOwn(this.handlers, job.kind) ? (this.handlers[job.kind] as Handler) : undefined;
    const handling =
      this.handled.get(job.kind) ?? (handler && { task: this.enqueued.get(job.kind), handler });
    if (!handling || entry.started) return;
    entry.started = true;
    while (job.state === "PENDING") {
      if (!this.limits.take(entry.message)) {
        entry.started = false;
        this.limited.add(entry);
        if (entry.awaited) this.skip();
        return;
      }
      this.limited.delete(entry);
      entry.active = true;
      const running = begin(entry, this.client.log);
      const attempt = { number: job.attempt, worker: "fake", startedMs: Date.now(), outcome: "running" };
      entry.attempts.push(attempt);
      const { outcome } = await current.run(running, () => execute(running, handling, this.client));
      running.end();
      Object.assign(attempt, attemptEnd(entry, outcome));
      job.output = Buffer.concat(entry.output).toString();
      entry.active = false;
      const released = "giveBackMs" in outcome && job.state === "PENDING";
      const error = this.limits.drop(entry.message, released ? undefined : running.cost, outcome);
      if (error) job.error = error;
      if (job.state === "PENDING") settle(entry, outcome, running.run.lastAttempt);
      if (job.limitedBy) this.admit();
      if (job.state === "PENDING") await setImmediate(); // other jobs get a turn between attempts
    }
  }
}

function begin(entry: Entry, log: Log): Running {
  let written = 0;
  entry.output = [];
  const running: Running = new Running(String(++entry.job.attempt), structuredClone(wire(entry)), {
    write: (data) => {
      entry.output.push(new Uint8Array(data));
      running.has((written += data.length));
    },
    stray: (error) => log("warn", strayMessage, { job: entry.job.id }, error),
    progress: (fraction, message) => (entry.progress = { fraction, message, atMs: String(Date.now()) }),
  });
  return (entry.running = running);
}

function settle(entry: Entry, outcome: Outcome, lastAttempt: boolean): void {
  if ("result" in outcome) {
    entry.result = new Uint8Array(outcome.result);
    entry.job.result = Buffer.from(entry.result).toString();
    entry.end("SUCCEEDED");
  } else if ("error" in outcome) {
    entry.charged++;
    entry.job.error = outcome.error;
    if (outcome.discard || lastAttempt) entry.end("FAILED");
  }
}

function cancel(entry: Entry): Json {
  const cancelled = entry.job.state === "PENDING";
  if (cancelled) {
    entry.end("CANCELLED");
    entry.running?.stop("CANCELLED");
  }
  return { cancelled, state: "JOB_STATE_" + entry.job.state };
}

/** wire is a job as the API returns it. */
function wire({ job, message, charged, result, progress }: Entry): Json {
  const { id, queue, attempt, error } = job;
  const maxAttempts = (message["limits"] as Json | undefined)?.["maxAttempts"] ?? defaultMaxAttempts;
  const own = { id, queue, attempt, error, charged, maxAttempts, progress };
  return { ...message, ...own, state: "JOB_STATE_" + job.state, result: result && toBase64(result) };
}

function output({ job, output, progress }: Entry): Json {
  const all = Buffer.concat(output),
    skipped = Math.max(0, all.length - maxOutputBytes),
    data = toBase64(all.subarray(skipped));
  return {
    attempt: job.attempt,
    offset: skipped,
    skipped,
    data,
    progress,
    last: true,
    state: "JOB_STATE_" + job.state,
  };
}

function notAllError(): FairlaneError {
  const text =
    "this job was not enqueued because the request is all-or-nothing and another job in it was rejected";
  return new FairlaneError("NOT_ALL", text, { code: "FL1402" });
}

/** keyOf is empty for a job without an idempotency key. */
function keyOf(message: Json): string {
  const { user = "", idempotencyKey } = message as { user?: string; idempotencyKey?: string };
  return idempotencyKey ? `${user}\0${idempotencyKey}` : "";
}

/** meaning drops the trace context, the order of fields and those with their default, as the cluster does. */
function meaning({ trace: _trace, ...job }: Json): string {
  const defaults: Json = { queue: '"default"', delayMs: '"0"', memoryBytes: '"0"', labels: "{}" };
  const given = Object.entries(job).filter(
    ([name, value]) => value && JSON.stringify(value) !== defaults[name],
  );
  return JSON.stringify(Object.fromEntries(given), (_, value: unknown) =>
    typeof value === "object" && value
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value,
  );
}
