import { setImmediate } from "node:timers"; // not the global one, which Jest's fake timers stop
import type { Client } from "../client.js";
import { attemptMs } from "../link.js";
import { Live } from "../live.js";
import { strayMessage, type Log, type Warn } from "../log.js";
import type { Middleware } from "../middleware.js";
import { readResults, type Reader } from "../prerequisites.js";
import { sleep, span } from "../time.js";
import { within } from "./current.js";
import { DevicePool, type Devices } from "./devices.js";
import { execute, type Executed, type Handling } from "./execute.js";
import type { Assigned, Outcome, Stop, ToThread } from "./messages.js";
import { Relay } from "./relay.js";
import { SessionCache } from "./resume/cache.js";
import { reportBusy, type Backend } from "./resume/claim.js";
import { Running } from "./run.js";
import { jobOf } from "./work.js";

/** An attempt that takes longer than quickMs is reported immediately, because the next one may block the loop. */
const quickMs = 5;
/** lingerMs is how long a retry waits in its slot for the previous attempt of its job to return. */
const lingerMs = 250;
const maxSnoozeMs = 30_000;
/** A job waits at most deviceWaitMs for its devices. Otherwise it is released, and its slot pauses. */
const deviceWaitMs = 10_000,
  devicePauseMs = 1000,
  deviceWarningMs = 10_000;

/** Attempts runs the jobs that the connection thread assigns, and reports their outcomes to it. */
export class Attempts {
  /** running has the attempts, by fencing token. */
  readonly running = new Live<string, Running>();
  /** byJob has the attempt whose handler runs, by job ID. */
  private readonly byJob = new Live<string, Running>();
  /** slow has the attempts that have ended since takeRecent, and can have blocked the loop. */
  private slow: Running[] = [];
  private done: { fence: string; outcome: Outcome }[] = [];
  readonly relay = new Relay((m) => this.o.send(m));
  private canRelay = false;
  private cache = new SessionCache("");
  private readonly devices: DevicePool;
  private warnedOfDevicesAt = -Infinity;

  constructor(
    private readonly o: {
      handling: (kind: string) => Handling | undefined;
      middleware: readonly Middleware[];
      payloads: Client["payloads"];
      client: Client;
      stopMs: number;
      resources?: Record<string, number>;
      /** drain aborts when a graceful shutdown begins. */
      drain: AbortSignal;
      log: Log;
      warn: Warn;
      send: (m: ToThread) => void;
    },
  ) {
    this.devices = new DevicePool(o.resources);
  }

  /** Names the jobs that have run since the previous call. */
  takeRecent(): Running[] {
    return [...this.slow.splice(0), ...this.running.values()];
  }

  /**
   * start begins the jobs in order. Each waits until the previous one has returned or awaits I/O, so that
   * the outcome of a handler that blocks the loop is reported before the next one blocks it.
   */
  start(all: readonly Assigned[], session: string, canRelay = false): void {
    // An application that supplies a fetch expects these requests to pass through it.
    this.canRelay = canRelay && !this.o.client.options.fetch;
    if (this.cache.session !== session) this.cache = new SessionCache(session);
    const [first, ...rest] = all.map((assigned) => this.prepare(assigned, this.cache));
    for (const begin of rest) setImmediate(begin);
    first?.();
  }

  /** prepare returns the function that begins the attempt, which can already be told to stop. */
  private prepare(assigned: Assigned, cache: SessionCache): () => void {
    const { fence, job, lane, leaseMs } = assigned;
    const { send, log } = this.o;
    const running: Running = new Running(fence, Object.assign(jobOf(job), { lane }), {
      write: (data, intervalMs) => send({ t: "write", fence, data, intervalMs }),
      progress: (fraction, message) => send({ t: "progress", fence, fraction, message }),
      results: (query) => readResults(this.reader, running.run.id, query, running.halted()),
      backend: () => this.backend(cache, fence, leaseMs),
      busy: (busyMs) =>
        void reportBusy(this.backend(cache, fence, leaseMs), { job: running.run.id, fence, busyMs }, log),
      stray: (error) => log("warn", strayMessage, { job: running.run.id }, error),
    });
    this.running.set(fence, running);
    if (assigned.ignoresMemory && running.run.memoryBytes) {
      const message =
        "this job declares memory, but the worker has no memory budget, so it can run more jobs than fit; " +
        "set the worker's memoryBytes";
      this.o.warn("memory budget", message, { job: running.run.id });
    }
    return () => void within(running, () => this.attempt(running, assigned));
  }

  /** reader reads without the client's timeout, which would fail an attempt during an outage. */
  private get reader(): Reader {
    const { link, payloads } = this.o.client;
    return {
      payloads,
      read: (method, request, o) =>
        link.call(method, () => request, { signal: o?.signal, harmless: true, failed: () => {} }),
    };
  }

  private backend(cache: SessionCache, fence: string, leaseMs: number): Backend {
    const { link, payloads, middleware } = this.o.client;
    return {
      session: cache.session,
      cache,
      leaseMs,
      payloads,
      middleware,
      // With `failed`, a client that has not reached a node yet keeps trying too.
      call: async (method, request, signal) =>
        (this.canRelay && (await this.relay.call(method, request, signal))) ||
        (await link.call(method, () => request, {
          signal,
          harmless: true,
          failed: () => {},
          apart: "waitMs" in request,
          limitMs: attemptMs + Number(request["waitMs"] ?? 0),
        })),
      stop: (status) => this.o.send({ t: "status", fence, status }),
      drain: this.o.drain,
      setRemaining: (ms) => this.o.send({ t: "remaining", fence, ms }),
    };
  }

  private async attempt(running: Running, { timed, maxRunMs }: Assigned): Promise<void> {
    const began = performance.now(),
      { id, kind, attempt, maxAttempts } = running.run,
      handling = this.o.handling(kind);
    if (this.byJob.has(id)) await sleep(lingerMs);
    const earlier = this.byJob.get(id);
    let executed: Executed;
    // Only a worker that has too many kinds to name them gets a job without a handler.
    if (!handling) executed = { outcome: { snoozeMs: Math.min(1000 * attempt, maxSnoozeMs) } };
    else if (earlier) executed = this.postpone(earlier, timed);
    else {
      this.byJob.set(id, running);
      const take = () => this.devices.take(running.run.needs, handling.processes?.warmGpus()),
        devices = take() ?? (await this.waitForDevices(running, take, maxRunMs));
      if (devices) {
        running.assign(devices);
        executed = await execute(running, handling, this.o);
        this.devices.release(devices); // before the outcome is sent, so that the next claim fits
      } else executed = this.releaseWithoutDevices(running);
      this.byJob.delete(id);
    }
    const { outcome, error } = executed;
    if ("error" in outcome && running.stoppedAt === undefined) {
      const message = `fairlane: attempt ${running.run.charged + 1} of ${maxAttempts} of ${kind} ${id} failed${outcome.discard ? " permanently" : ""}`;
      this.o.log(
        outcome.discard || running.run.lastAttempt ? "error" : "warn",
        message,
        { job: id },
        error ?? outcome.error,
      );
    }
    // The next attempt needs the steps that this one has completed, however long the cluster is unreachable.
    if (running.state && !("result" in outcome)) await running.state.flush();
    if (running.cost !== undefined) outcome.cost = running.cost;
    if (running.state) {
      outcome.sequence = running.state.saves.sequence;
      outcome.steps = running.state.saves.grants.report();
    }
    if (running.runsAgain(outcome))
      running.state?.backend.cache?.keep(id, running.state.children.finished.jobs);
    else this.cache.take(id);
    running.end();
    this.running.delete(running.fence);
    this.done.push({ fence: running.fence, outcome });
    const slow = performance.now() - began > quickMs;
    if (slow) this.slow.push(running);
    // Quick attempts that end in the same turn of the loop share a message, and then a commit.
    if (slow || this.running.size === 0) this.report();
    else if (this.done.length === 1) setImmediate(() => this.report());
  }

  /** The cluster frees a stopped attempt's resources before its work has ended, so a job can arrive too early. */
  private async waitForDevices(
    running: Running,
    take: () => Devices | undefined,
    maxRunMs = Infinity,
  ): Promise<Devices | undefined> {
    const limit = span([running.halted(), this.o.drain], Math.min(deviceWaitMs, maxRunMs / 10));
    const devices = await this.devices.wait(take, limit.signal);
    limit.end();
    return devices;
  }

  private releaseWithoutDevices(running: Running): Executed {
    if (running.run.limitedBy.length) running.cost = 0;
    if (running.stopped || this.o.drain.aborted) return { outcome: { giveBackMs: 0 } };
    if (performance.now() - this.warnedOfDevicesAt >= deviceWarningMs) {
      this.warnedOfDevicesAt = performance.now();
      const message = "a stopped attempt still uses the devices that this job needs; releasing the job";
      this.o.log("warn", `fairlane: ${message}`, { job: running.run.id });
    }
    return { outcome: { giveBackMs: devicePauseMs } };
  }

  /** stop runs the signal's listeners in their attempt's context, so that an error in one is contained. */
  stop(fence: string, reason: Stop): void {
    const running = this.running.get(fence);
    if (running) within(running, () => running.stop(reason));
  }

  stopForOutage(fence: string): void {
    const running = this.running.get(fence);
    if (running) within(running, () => running.stopForOutage());
  }

  private report(): void {
    this.relay.flush(); // an outcome must not overtake a save
    if (this.done.length) this.o.send({ t: "done", all: this.done });
    this.done = [];
  }

  /** postpone keeps the retries of a hung job from taking the worker's other slots. */
  private postpone(earlier: Running, timed: boolean): Executed {
    const late = performance.now() - (earlier.stoppedAt ?? performance.now());
    // Without a timeout, the earlier attempt only lost its lease, and can take as long as it needs.
    if (late < this.o.stopMs || !timed)
      return { outcome: { snoozeMs: Math.round(Math.min(Math.max(late, 500), maxSnoozeMs)) } };
    // After a failure the job avoids this worker, and it ends after maxAttempts.
    const error =
      `an earlier attempt is still running on this worker, ${Math.round(late / 1000)} s after it was told to ` +
      "stop. Pass run.signal to the handler's calls, or use handleIn, whose threads can be terminated";
    return { outcome: { error } };
  }
}
