import { AsyncLocalStorage } from "node:async_hooks";
import { hostname } from "node:os";
import { Worker as Thread } from "node:worker_threads";
import type { Client } from "../client.js";
import { FairlaneError, invalid, reasonOf } from "../errors.js";
import type { Cancel } from "../job.js";
import { amounts } from "../options.js";
import { newNonce } from "../session.js";
import type { Schedule } from "../schedules.js";
import type { EnqueueOptions, Task } from "../task.js";
import { jitter, onAbort, sleep } from "../time.js";
import type { Config, Done, Outcome, ToMain, ToThread, WorkerEvent } from "./messages.js";
import { Rooms } from "./rooms.js";
import { Running, type Run } from "./run.js";
import { Discard, outcomeOf, resultBytes, Snooze } from "./steer.js";

export { Discard, GiveBack, RetryAfter, Snooze } from "./steer.js";
export type { WorkerEvent } from "./messages.js";
export type { Run } from "./run.js";

export interface WorkerOptions {
  /**
   * The queues to serve and the concurrency, such as "fast_lane:1 manual>*:4". See
   * docs/concepts.md.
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
  /** How long handlers can keep running during a graceful shutdown. Defaults to 30,000. */
  graceMs?: number;
  /** How long handlers have to return after `run.signal` aborts. Defaults to 10,000. */
  stopMs?: number;
  /**
   * How long the event loop can be blocked before the worker stops sending heartbeats, which lets
   * its leases expire. Defaults to 600,000.
   */
  maxBlockedMs?: number;
  /** Uses unary RPCs instead of a stream, for proxies that handle streams poorly. */
  singleCalls?: boolean;
  /** Called with each worker event. It must return quickly. */
  observe?: (event: WorkerEvent) => void;
}

const optionNames = [
  "lanes",
  "name",
  "formerGone",
  "user",
  "memoryBytes",
  "resources",
  "graceMs",
  "stopMs",
  "maxBlockedMs",
  "singleCalls",
  "observe",
];

type Handler = (args: unknown, run: Run) => unknown;

/** blockedMs without a turn of the loop, after which a warning names the jobs. */
const blockedMs = 1000,
  turnMs = 200,
  quickMs = 5;

const current = new AsyncLocalStorage<Run>();

/** Returns the run that the calling code belongs to, for example to add the job ID to log lines. */
export function currentRun(): Run | undefined {
  return current.getStore();
}

/**
 * Runs jobs in lanes. The connection runs in a separate thread, so leases are renewed even while a
 * handler blocks the event loop. Execution is at-least-once, so make handlers idempotent.
 *
 *     const worker = new Worker(new Client(), { lanes: "default:4" });
 *     worker.handle(resize, async (args, run) => ({ path: await shrink(args.url, run.signal) }));
 *     await worker.run(); // shuts down gracefully on SIGTERM
 */
export class Worker {
  private readonly handlers = new Map<string, Handler>();
  /** rest handles the kinds that have no handler of their own. */
  private rest: Handler | undefined;
  private readonly declared: ((signal: AbortSignal) => Promise<void>)[] = [];
  private readonly running = new Map<string, Running>();
  private readonly rooms = new Rooms();
  /** recent runs: those of now, and those that have ended since the last turn was counted. */
  private recent = new Set<Running>();
  private thread: Thread | undefined;
  private drain = () => {};
  private readonly done: Done[] = [];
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
    const { memoryBytes = 0, resources = {} } = options;
    if (!Number.isSafeInteger(memoryBytes) || memoryBytes < 0) {
      const want = "expected a whole number of bytes, such as 24 * 2 ** 30 for 24 GiB, or 0 for no limit";
      throw invalid("memoryBytes", String(memoryBytes), want);
    }
    amounts(resources, "resources");
  }

  /**
   * Registers the handler for a task. Its return value is the job's result. The worker receives
   * only the kinds that it has handlers for.
   */
  handle<A, R>(task: Task<A, R> | string, f: (args: A, run: Run) => R | Promise<R>): this {
    const kind = typeof task === "string" ? task : task.kind,
      schema = typeof task === "string" ? undefined : task.args;
    return this.add(kind, async (args, run) => {
      const checked = schema && (await schema["~standard"].validate(args));
      if (checked?.issues) {
        const words = checked.issues.map(
          (issue) => `${(issue.path ?? []).map(String).join(".")}: ${issue.message}`,
        );
        throw new Discard(`arguments of ${kind}: ${words.join("; ")}`); // another attempt would read the same
      }
      return await f((checked ? checked.value : args) as A, run);
    });
  }

  /**
   * Runs the tasks' jobs in worker threads, one thread per running job. Use it for blocking work.
   * The file's default export must map each kind to a handler. If a handler does not return within
   * `stopMs` after its signal aborts, its thread is terminated.
   */
  handleIn(file: URL, tasks: readonly (Pick<Task<unknown, unknown>, "kind"> | string)[]): this {
    for (const task of tasks) {
      const kind = typeof task === "string" ? task : task.kind;
      this.add(kind, (_, run) =>
        this.rooms.run(file, this.running.get(String(run.fence))!, this.options.stopMs ?? 10_000),
      );
    }
    return this;
  }

  /** Registers a fallback handler for all other kinds. `run.kind` is the actual kind. */
  handleRest(f: (args: unknown, run: Run) => unknown): this {
    if (this.began || this.rest) throw new Error("handleRest can be called only once, before run");
    this.rest = f;
    return this;
  }

  /**
   * Creates or updates a schedule when the worker starts, before it claims a job. Every replica can
   * declare the same schedule. If definitions differ, the last worker to start wins.
   */
  declare<A>(
    schedule: Schedule,
    task: Task<A, unknown> | string,
    args: NoInfer<A>,
    o: EnqueueOptions = {},
  ): this {
    this.declared.push(async (signal) => {
      const { change } = await this.client.schedules.put(schedule, task, args, { ...o, signal });
      if (change !== "unchanged") this.client.logger.info(`fairlane: schedule ${schedule.name} ${change}`);
    });
    return this;
  }

  private add(kind: string, handler: Handler): this {
    if (this.began)
      throw new Error(
        `the worker is already running: register the handler for ${JSON.stringify(kind)} before calling run`,
      );
    if (this.handlers.has(kind))
      throw new Error(`the worker already has a handler for ${JSON.stringify(kind)}`);
    this.handlers.set(kind, handler);
    return this;
  }

  /**
   * Claims and runs jobs until the signal aborts or, if you pass no signal, until SIGTERM or
   * SIGINT. It then shuts down gracefully: it stops claiming jobs, lets handlers finish within
   * `graceMs`, and releases the remaining jobs without counting an attempt.
   *
   * It throws SESSION_REPLACED if another process takes the worker's name, BAD_LANES or another
   * error if the cluster rejects the worker, and HANDLERS_LEFT if handlers keep running after they
   * are told to stop. If a previous session still uses the API key's slots, it waits for that
   * session to expire.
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
    if (this.began) throw new Error("a worker can be started only once; create a new one");
    if (this.handlers.size === 0 && !this.rest)
      throw new Error("the worker has no handler: call handle before run");
    this.began = true;
    const turns = new Int32Array(new SharedArrayBuffer(4)),
      { options, client } = this;
    const config: Config = {
      endpoints: [...client.link.nodes.urls],
      key: client.link.key.file ? undefined : client.link.key.value,
      keyFile: client.link.key.file,
      tls: client.link.certificates?.tls,
      name:
        options.name ??
        `${hostname().slice(0, 100)}-${process.pid}-${BigInt(newNonce()).toString(16).slice(-8)}`,
      defaultName: options.name === undefined,
      lanes: options.lanes,
      memoryBytes: options.memoryBytes || undefined,
      resources: Object.keys(options.resources ?? {}).length ? { ...options.resources } : undefined,
      user: options.user ?? "",
      kinds: this.rest || this.handlers.size > 1000 ? [] : [...this.handlers.keys()].sort(),
      formerGone: options.formerGone ?? false,
      graceMs: options.graceMs ?? 30_000,
      stopMs: options.stopMs ?? 10_000,
      maxBlockedMs: options.maxBlockedMs ?? 600_000,
      singleCalls: options.singleCalls ?? false,
      observed: options.observe !== undefined,
      turns,
    };
    const ending = new AbortController();
    const drain = () => {
      ending.abort();
      this.send({ t: "drain" });
    };
    this.drain = drain;
    const leave = o.signal ? onAbort(o.signal, drain) : onSignals(drain, this.stray);
    try {
      await this.putDeclared(ending.signal);
      if (!ending.signal.aborted) await this.work(config);
    } finally {
      leave();
    }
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
          this.client.logger.warn(
            `fairlane: cannot declare a schedule yet; retrying: ${(error as Error).message}`,
          );
          pause = Math.min(2 * pause, 30_000);
        }
      }
    }
  }

  /** work lives as long as the thread with the connection. */
  private async work(config: Config): Promise<void> {
    const thread = (this.thread = new Thread(new URL("./thread.js", import.meta.url), {
      workerData: config,
      execArgv: [],
      name: "fairlane",
    }));
    const timer = this.countTurns(config.turns);
    const exited = new Promise((resolve) => thread.once("exit", resolve));
    try {
      await new Promise<void>((resolve, reject) => {
        thread.on("message", (m: ToMain) => {
          if (m.t !== "end") return this.take(m);
          if (m.error) reject(new FairlaneError(m.error.reason, m.error.message, m.error));
          else resolve();
        });
        thread.on("error", (error: NodeJS.ErrnoException) => reject(explained(error)));
        thread.on("exit", () => reject(new Error("the worker's connection thread exited unexpectedly")));
      });
    } finally {
      clearInterval(timer);
      for (const one of this.running.values()) one.stop("LOST_CLAIM");
      await this.rooms.close();
      await exited;
    }
  }

  private send(m: ToThread): void {
    this.thread?.postMessage(m);
  }

  private take(m: Exclude<ToMain, { t: "end" }>): void {
    switch (m.t) {
      case "run":
        void this.begin(m);
        return;
      case "stop":
        this.running.get(m.fence)?.stop(m.reason);
        return;
      case "taken":
        this.running.get(m.fence)?.has(m.bytes);
        return;
      case "log":
        this.client.logger[m.level](`fairlane: ${m.message}`, m.details ?? {});
        return;
      case "event":
        this.options.observe?.(m.event);
    }
  }

  private async begin({ fence, lane, job }: Extract<ToMain, { t: "run" }>): Promise<void> {
    const running = new Running(
      fence,
      { ...job, lane },
      {
        write: (data) => this.send({ t: "write", fence, data }),
        progress: (fraction, message) => this.send({ t: "progress", fence, fraction, message }),
      },
    );
    const began = performance.now();
    this.running.set(fence, running);
    this.recent.add(running);
    const outcome = await current.run(running.run, () => this.call(running));
    running.end();
    this.running.delete(fence);
    this.done.push({ fence, outcome });
    // Quick handlers that end in the same turn of the loop are told together, and so go to the cluster
    // together. A slower one is told at once: the next one may block the loop for as long.
    if (performance.now() - began > quickMs) this.tellDone();
    else if (this.done.length === 1) setImmediate(() => this.tellDone());
  }

  private tellDone(): void {
    if (this.done.length) this.send({ t: "done", all: this.done.splice(0) });
  }

  private async call(running: Running): Promise<Outcome> {
    const { run } = running,
      { payloads } = this.client;
    const handler = this.handlers.get(run.kind) ?? this.rest;
    try {
      if (!handler) throw new Snooze(1000 * Math.min(run.attempt, 30)); // only when there are too many kinds to name
      running.job = await payloads.openJob(running.job);
      return { result: await payloads.sealResult(resultBytes(await handler(running.args(), run))) };
    } catch (error) {
      const outcome = outcomeOf(error);
      if ("error" in outcome && !run.signal.aborted) {
        const { id, kind, attempt, maxAttempts } = run;
        this.client.logger.warn(`fairlane: attempt ${attempt} of ${maxAttempts} of ${kind} ${id} failed`, {
          job: id,
          error: outcome.error,
        });
      }
      return outcome;
    }
  }

  /** countTurns lets the other thread see that this loop lives, and warns when it was blocked. */
  private countTurns(turns: Int32Array): NodeJS.Timeout {
    let last = performance.now();
    return setInterval(() => {
      Atomics.add(turns, 0, 1);
      const now = performance.now(),
        late = now - last - turnMs;
      last = now;
      const recent = this.recent;
      this.recent = new Set(this.running.values());
      if (late < blockedMs) return;
      const jobs = [...recent].map(({ run }) => `${run.kind} ${run.id}`);
      this.client.logger.warn(
        `fairlane: the event loop was blocked for ${Math.round(late)} ms; leases were still renewed, but other handlers could not run. ` +
          "Use handleIn for blocking work",
        { jobs },
      );
    }, turnMs);
  }

  /**
   * stray is an error that nobody awaits. One of a handler must not end the other jobs of this process;
   * any other ends it, as it would without a worker.
   */
  private readonly stray = (error: unknown): void => {
    const run = current.getStore();
    if (!run) {
      console.error(error);
      process.exit(1);
    }
    this.client.logger.warn("fairlane: unhandled error from a handler; the worker keeps running", {
      job: run.id,
      error,
    });
  };
}

/** explained tells of the usual reason why the file of the thread is not there. */
function explained(error: NodeJS.ErrnoException): Error {
  if (error.code !== "ERR_MODULE_NOT_FOUND" && error.code !== "MODULE_NOT_FOUND") return error;
  const words = "a file of @fairlane/client is missing; if you use a bundler, mark the package as external";
  return new Error(`${words}: ${error.message}`, { cause: error });
}

/** onSignals drains at the first SIGTERM or SIGINT; the second one ends the process, as always. */
function onSignals(drain: () => void, stray: (error: unknown) => void): () => void {
  const names = ["SIGTERM", "SIGINT"] as const;
  const leave = () => {
    for (const name of names) process.removeListener(name, first);
  };
  const first = () => {
    leave();
    drain();
  };
  for (const name of names) process.on(name, first);
  // A program with a rule of its own keeps it.
  const rejections = process.listenerCount("unhandledRejection") === 0,
    errors = process.listenerCount("uncaughtException") === 0;
  if (rejections) process.on("unhandledRejection", stray);
  if (errors) process.on("uncaughtException", stray);
  return () => {
    leave();
    process.removeListener("unhandledRejection", stray);
    process.removeListener("uncaughtException", stray);
  };
}
