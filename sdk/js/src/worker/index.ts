import { hostname } from "node:os";
import { pathToFileURL } from "node:url";
import type { Client } from "../client.js";
import { warnOfNull } from "../context.js";
import { FairlaneError, invalid, reasonOf } from "../errors.js";
import type { Cancel } from "../job.js";
import { logTo, warnOnceTo, type Log } from "../log.js";
import { checkMiddleware, type Middleware } from "../middleware.js";
import { amounts } from "../options.js";
import type { Schedule } from "../schedules.js";
import { newNonce } from "../session.js";
import type { EnqueueOptions, Input, Task } from "../task.js";
import { jitter, onAbort, orAbort, sleep } from "../time.js";
import { Attempts } from "./attempts.js";
import { Connection } from "./connection.js";
import { guardProcess } from "./current.js";
import { gpuNames } from "./devices.js";
import type { Handler, Handling } from "./execute.js";
import type { Config, ToMain, WorkerEvent } from "./messages.js";
import { Rooms, type Processes } from "./rooms.js";
import type { DurableRun } from "./resume/types.js";

export { TimedOut } from "../errors.js";
export { currentRun } from "./current.js";
export type { Devices } from "./devices.js";
export type { WorkerEvent } from "./messages.js";
export { ChildFailed, SignalTimeout, Suspended } from "./resume/errors.js";
export type { Child, ChildOptions, DurableRun, ResumableRun, Saved } from "./resume/types.js";
export type { Run } from "./run.js";
export { Discard, GiveBack, RateLimited, RetryAfter, Snooze } from "./steer.js";

export interface HandlerOptions {
  /**
   * Releases a job whose step has waited this long for a named limit. That frees its slot and its coordinator, and
   * code outside steps runs again. By default, the job keeps its slot. See docs/features/step-limits.md.
   */
  releaseAfterMs?: number;
}

export interface HandleInOptions extends HandlerOptions {
  /**
   * Runs each job in a child process instead of a thread of the worker, so that a crash or running out of memory
   * fails only that attempt. See docs/typescript-isolation.md.
   */
  processes?: boolean;
}

function checkFlag(name: string, value: unknown): void {
  if (typeof (value ?? false) !== "boolean")
    throw invalid(name, `of type ${typeof value}`, "expected true or false");
}

function checked({ releaseAfterMs, ...others }: HandlerOptions = {}): HandlerOptions {
  for (const name of Object.keys(others))
    throw invalid("option " + name, "unknown", "expected releaseAfterMs or, only for handleIn, processes");
  if (releaseAfterMs !== undefined && !(typeof releaseAfterMs === "number" && releaseAfterMs > 0))
    throw invalid(
      "releaseAfterMs",
      String(releaseAfterMs),
      "expected a positive number; omit it to keep the slot",
    );
  return { releaseAfterMs };
}

export interface WorkerOptions {
  /**
   * The queues to serve and the concurrency, such as "fast_lane:1 manual>*:4". See
   * docs/features/workers-and-lanes.md.
   */
  lanes: string;
  /**
   * A unique name: a new worker replaces a live one with the same name. The default combines the
   * API key's prefix (if any), the host name, the process ID and a random number.
   */
  name?: string;
  /**
   * Declares that the previous process with this name has exited, so that its jobs are retried
   * without waiting for their leases to expire.
   */
  formerGone?: boolean;
  /** Restricts the worker to one user's jobs. */
  user?: string;
  /** The memory budget that the jobs of all lanes share. The default, 0, means no limit. */
  memoryBytes?: number;
  /** The worker's counted resources, such as `{ gpu: 2 }`, for jobs that have `needs`. */
  resources?: Record<string, number>;
  /**
   * Starts each job's process with CUDA_VISIBLE_DEVICES set to its devices of the resource `gpu`. Every handler
   * must run in processes. See docs/features/resources.md#isolate-gpus.
   */
  isolateGpus?: boolean;
  /**
   * Kills the process of a job that uses more than its `memoryBytes`, which fails that attempt. Every handler must
   * run in processes. It is not available on Windows. See docs/features/resources.md#enforce-memory.
   */
  enforceMemory?: boolean;
  /**
   * How many affinities, such as models, the worker keeps loaded: 1 (the default) to 8. It prefers jobs with
   * the last `warm` distinct affinities that it claimed.
   */
  warm?: number;
  /** How long handlers can keep running during a graceful shutdown. Defaults to 30,000. */
  graceMs?: number;
  /** How long handlers have to return after `run.signal` aborts. Defaults to 10,000. */
  stopMs?: number;
  /**
   * Makes `run` resolve once the worker has had no job for this long and the cluster confirms that
   * no job is ready for it. With 0, it runs until nothing is ready. This never interrupts a job. By
   * default, an idle worker keeps running.
   */
  exitWhenIdleMs?: number;
  /**
   * How long the event loop can be blocked before the worker stops sending heartbeats, which lets
   * its leases expire. Defaults to 600,000.
   */
  maxBlockedMs?: number;
  /**
   * Keeps handlers running while no node is reachable. By default, `run.signal` aborts after three
   * quarters of a lease without a heartbeat response. With this option, a network partition can let
   * the job run on another worker while its handler still runs here, outside concurrency caps and
   * named limits. The cluster then rejects this handler's result and steps.
   */
  runThroughOutages?: boolean;
  /** Uses unary RPCs instead of a stream, for proxies that handle streams poorly. */
  singleCalls?: boolean;
  /** Called with each worker event. It must return quickly. */
  observe?: (event: WorkerEvent) => void;
  /** Runs around each attempt, inside the client's middleware. */
  middleware?: readonly Middleware[];
}

const optionNames = [
  "lanes",
  "name",
  "formerGone",
  "user",
  "memoryBytes",
  "resources",
  "isolateGpus",
  "enforceMemory",
  "warm",
  "graceMs",
  "stopMs",
  "exitWhenIdleMs",
  "maxBlockedMs",
  "runThroughOutages",
  "singleCalls",
  "observe",
  "middleware",
];

/** blockedMs without a turn of the loop, after which a warning names the jobs. */
const blockedMs = 1000,
  turnMs = 200;

/**
 * Runs jobs in lanes. The connection runs in a separate thread, so leases are renewed even while a
 * handler blocks the event loop. Execution is at-least-once, so make handlers idempotent.
 *
 *     const worker = new Worker(new Client(), { lanes: "default:4" });
 *     worker.handle(resize, async (args, run) => ({ path: await shrink(args.url, run.signal) }));
 *     await worker.run(); // shuts down gracefully on SIGTERM
 */
export class Worker {
  private readonly handlers = new Map<string, Handling>();
  /** rest handles the kinds that have no handler of their own. */
  private rest: Handling | undefined;
  private readonly declared: ((signal: AbortSignal) => Promise<void>)[] = [];
  /** rooms has the handler threads or processes of each file. */
  private readonly rooms = new Map<string, Rooms>();
  private readonly processes: Processes;
  private readonly middleware: readonly Middleware[];
  private readonly stopMs: number;
  private readonly log: Log;
  private drain = () => {};
  private began = false;
  private over: Promise<void> | undefined;

  constructor(
    private readonly client: Client,
    private readonly options: WorkerOptions,
  ) {
    if (typeof options?.lanes !== "string")
      throw invalid("lanes", String(options?.lanes), 'expected a string such as "default:4"');
    for (const name of Object.keys(options)) {
      if (!optionNames.includes(name))
        throw invalid("option " + name, "unknown", `expected one of ${optionNames.join(", ")}`);
    }
    const { memoryBytes = 0, resources = {}, warm = 1, exitWhenIdleMs = 0 } = options;
    if (!Number.isSafeInteger(memoryBytes) || memoryBytes < 0) {
      const want = "expected a whole number of bytes, such as 24 * 2 ** 30 for 24 GiB, or 0 for no limit";
      throw invalid("memoryBytes", String(memoryBytes), want);
    }
    amounts(resources, "resources");
    if (!Number.isInteger(warm) || warm < 1 || warm > 8)
      throw invalid(
        "warm",
        String(warm),
        "expected the number of affinities that the worker keeps loaded, from 1 to 8",
      );
    if (!Number.isFinite(exitWhenIdleMs) || exitWhenIdleMs < 0) {
      const want = "expected 0 or more milliseconds; omit it to keep an idle worker running";
      throw invalid("exitWhenIdleMs", String(exitWhenIdleMs), want);
    }
    for (const name of ["runThroughOutages", "isolateGpus", "enforceMemory"] as const)
      checkFlag(name, options[name]);
    if (options.enforceMemory && process.platform === "win32")
      throw invalid(
        "enforceMemory",
        "not available on Windows",
        "omit it, or run the worker on Linux or macOS",
      );
    this.processes = {
      gpuNames: options.isolateGpus ? gpuNames(resources["gpu"]) : undefined,
      enforceMemory: options.enforceMemory ?? false,
      owners: new Map(),
    };
    this.middleware = [...client.middleware, ...checkMiddleware(options.middleware)];
    this.stopMs = options.stopMs ?? 10_000;
    this.log = logTo(client.options.logger);
    if ((options.user as unknown) === null) warnOfNull(client.warn, "user");
  }

  /**
   * Registers the handler for a task. Its return value is the job's result. The worker receives
   * only the kinds that it has handlers for.
   */
  handle<A, R>(
    task: Task<A, R> | string,
    f: (args: A, run: DurableRun) => R | Promise<R>,
    o?: HandlerOptions,
  ): this {
    if (typeof f !== "function") throw invalid("the handler", String(f), "expected a function");
    return this.add({
      task: typeof task === "string" ? { kind: task } : task,
      handler: f as Handler,
      ...checked(o),
    });
  }

  /**
   * Runs the tasks' jobs in worker threads, one thread per running job. Use it for blocking work.
   * `file` is a URL or a path, and its default export must map each kind to a handler. If a handler
   * does not return within `stopMs` after its signal aborts, its thread is terminated. With
   * `processes: true`, each running job has a child process instead.
   */
  handleIn(
    file: URL | string,
    tasks: readonly (Pick<Task<unknown, unknown>, "kind"> | string)[],
    { processes, ...o }: HandleInOptions = {},
  ): this {
    checkFlag("processes", processes);
    const url =
      typeof file === "string" && !file.startsWith("file:") ? pathToFileURL(file).href : String(file);
    const key = `${processes ? "processes" : "threads"} ${url}`,
      rooms =
        this.rooms.get(key) ?? new Rooms(url, this.stopMs, this.log, processes ? this.processes : undefined);
    for (const given of tasks) {
      const task = typeof given === "string" ? { kind: given } : given;
      this.add({
        task,
        inThread: (running, args) => rooms.run(running, task, args),
        processes: processes ? rooms : undefined,
        ...checked(o),
      });
      this.rooms.set(key, rooms);
    }
    return this;
  }

  /** Registers a fallback handler for all other kinds. `run.kind` is the actual kind. */
  handleRest(f: (args: unknown, run: DurableRun) => unknown, o?: HandlerOptions): this {
    if (this.began || this.rest) throw new Error("handleRest can be called only once, before run");
    this.rest = { handler: f, ...checked(o) };
    return this;
  }

  /**
   * Creates or updates a schedule when the worker starts, before it claims a job. Every replica can
   * declare the same schedule. If definitions differ, the last worker to start wins.
   */
  declare<A, I = A>(
    schedule: Schedule,
    task: Task<A, unknown, I> | string,
    args: NoInfer<Input<A, I>>,
    o: EnqueueOptions = {},
  ): this {
    this.declared.push(async (signal) => {
      const { change } = await this.client.schedules.put(schedule, task, args, { ...o, signal });
      if (change !== "unchanged") this.log("info", `fairlane: schedule ${schedule.name} ${change}`);
    });
    return this;
  }

  private add(handling: Handling & { task: { kind: string } }): this {
    const { kind } = handling.task;
    if (this.began)
      throw new Error(
        `the worker is already running: register the handler for ${JSON.stringify(kind)} before calling run`,
      );
    if (this.handlers.has(kind))
      throw new Error(`the worker already has a handler for ${JSON.stringify(kind)}`);
    this.handlers.set(kind, handling);
    return this;
  }

  /**
   * Claims and runs jobs until the signal aborts or, if you pass no signal, until SIGTERM or
   * SIGINT. It then shuts down gracefully: it stops claiming jobs, lets handlers finish within
   * `graceMs`, and releases the remaining jobs without counting an attempt. A job with steps is
   * released before its next step. With `exitWhenIdleMs`,
   * it also resolves when the worker is idle.
   *
   * It throws SESSION_REPLACED if another process takes the worker's name, BAD_LANES or another
   * error if the cluster rejects the worker, and HANDLERS_LEFT if handlers keep running after they
   * are told to stop. If a previous session still uses the API key's slots, it waits for that
   * session to expire. It throws before it claims a job if a file of `handleIn` cannot be loaded.
   */
  run(o: Cancel = {}): Promise<void> {
    return (this.over = this.live(o));
  }

  /** Starts a graceful shutdown and resolves when `run` does. It is safe to call more than once. */
  async stop(): Promise<void> {
    this.drain();
    await this.over;
  }

  private async live(o: Cancel): Promise<void> {
    this.client.options.fake?.checkWorker();
    if (this.began) throw new Error("a worker can be started only once; create a new one");
    if (this.handlers.size === 0 && !this.rest)
      throw new Error("the worker has no handler: call handle before run");
    this.checkProcesses();
    this.began = true;
    const turns = new Int32Array(new SharedArrayBuffer(4)),
      { options, client } = this;
    const config: Config = {
      endpoints: [...client.link.nodes.urls],
      key: client.link.key.file ? undefined : client.link.key.value,
      keyFile: client.link.key.file,
      tls: client.link.certificates?.loaded,
      name:
        options.name ??
        `${hostname().slice(0, 100)}-${process.pid}-${BigInt(newNonce()).toString(16).slice(-8)}`,
      defaultName: options.name === undefined,
      lanes: options.lanes,
      memoryBytes: options.memoryBytes || undefined,
      resources: Object.keys(options.resources ?? {}).length ? { ...options.resources } : undefined,
      warm: options.warm === 1 ? undefined : options.warm,
      user: options.user ?? "",
      kinds: this.rest || this.handlers.size > 1000 ? [] : [...this.handlers.keys()].sort(),
      formerGone: options.formerGone ?? false,
      graceMs: options.graceMs ?? 30_000,
      stopMs: this.stopMs,
      exitWhenIdleMs: options.exitWhenIdleMs,
      maxBlockedMs: options.maxBlockedMs ?? 600_000,
      runThroughOutages: options.runThroughOutages ?? false,
      singleCalls: options.singleCalls ?? false,
      observed: options.observe !== undefined,
      turns,
    };
    const ending = new AbortController();
    this.drain = () => ending.abort();
    const leave = o.signal ? onAbort(o.signal, this.drain) : onSignals(this.drain);
    const unguard = guardProcess((error) => this.log("warn", "fairlane: unhandled error", {}, error));
    const rooms = [...this.rooms.values()];
    try {
      await orAbort(Promise.all(rooms.map((one) => one.start())), ending.signal).catch((error: unknown) => {
        if (!ending.signal.aborted) throw error;
      });
      await this.putDeclared(ending.signal);
      if (!ending.signal.aborted) await this.work(config, ending.signal);
    } finally {
      await Promise.all(rooms.map((one) => one.close()));
      leave();
      unguard();
    }
  }

  /** checkProcesses rejects a handler for which isolateGpus or enforceMemory would silently have no effect. */
  private checkProcesses(): void {
    const option = (["isolateGpus", "enforceMemory"] as const).find((name) => this.options[name]),
      outside = this.rest ?? [...this.handlers.values()].find((handling) => !handling.processes);
    if (!option || !outside) return;
    const handler = outside.task ? `the handler for ${JSON.stringify(outside.task.kind)}` : "handleRest";
    throw invalid(
      option,
      `set, but ${handler} does not run in a process`,
      "register every handler with handleIn(file, tasks, { processes: true })",
    );
  }

  /** putDeclared waits for a cluster that is not there or full, and throws what it refuses. */
  private async putDeclared(signal: AbortSignal): Promise<void> {
    for (const put of this.declared) {
      for (let pause = 500; !signal.aborted; await sleep(jitter(pause), signal)) {
        try {
          await put(signal);
          break;
        } catch (error) {
          if (signal.aborted) return;
          if (!["STATE_FULL", "NO_ANSWER", "UNKNOWN_OUTCOME"].includes(reasonOf(error) ?? "")) throw error;
          this.log("warn", `fairlane: cannot declare a schedule yet; retrying: ${(error as Error).message}`);
          pause = Math.min(2 * pause, 30_000);
        }
      }
    }
  }

  /** work lives as long as the connection thread. */
  private async work(config: Config, drain: AbortSignal): Promise<void> {
    const connection = new Connection(config, (m) => this.take(m, attempts));
    const attempts: Attempts = new Attempts({
      handling: (kind) => this.handlers.get(kind) ?? this.rest,
      middleware: this.middleware,
      payloads: this.client.payloads,
      client: this.client,
      stopMs: this.stopMs,
      resources: config.resources,
      drain,
      log: this.log,
      warn: warnOnceTo(this.log),
      send: connection.send,
    });
    onAbort(drain, () => connection.send({ t: "drain" }));
    const timer = this.countTurns(config.turns, attempts);
    try {
      await connection.ended;
    } finally {
      clearInterval(timer);
      for (const { fence } of attempts.running.values()) attempts.stop(fence, "LOST_CLAIM");
      await connection.exited;
    }
  }

  private take(m: Exclude<ToMain, { t: "end" }>, attempts: Attempts): void {
    switch (m.t) {
      case "run":
        return attempts.start(m.all, m.session, m.canRelay);
      case "relayed":
        return attempts.relay.accept(m.all);
      case "stop":
        return attempts.stop(m.fence, m.reason);
      case "outage":
        return attempts.stopForOutage(m.fence);
      case "taken":
        return attempts.running.get(m.fence)?.has(m.bytes);
      case "rejected":
        return attempts.running.get(m.fence)?.fail(new FairlaneError("OUTPUT_REJECTED", m.why));
      case "log":
        return this.log(m.level, `fairlane: ${m.message}`, m.details);
      case "event":
        try {
          this.options.observe?.(m.event);
        } catch (error) {
          this.log("warn", "fairlane: the observe callback failed", { job: m.event.job }, error);
        }
    }
  }

  /** countTurns lets the other thread see that this loop lives, and warns when it was blocked. */
  private countTurns(turns: Int32Array, attempts: Attempts): NodeJS.Timeout {
    let last = performance.now();
    return setInterval(() => {
      Atomics.add(turns, 0, 1);
      const now = performance.now(),
        late = now - last - turnMs;
      last = now;
      const recent = attempts.takeRecent();
      if (late < blockedMs) return;
      this.log(
        "warn",
        `fairlane: the event loop was blocked for ${Math.round(late)} ms; leases were still renewed, but other handlers could not run. ` +
          "Use handleIn for blocking work",
        { jobs: recent.map(({ run }) => `${run.kind} ${run.id}`) },
      );
    }, turnMs);
  }
}

/** onSignals drains at the first SIGTERM or SIGINT; the second one ends the process, as always. */
function onSignals(drain: () => void): () => void {
  const names = ["SIGTERM", "SIGINT"] as const;
  const leave = () => {
    for (const name of names) process.removeListener(name, first);
  };
  const first = () => {
    leave();
    drain();
  };
  for (const name of names) process.on(name, first);
  return leave;
}
