import {
  FairlaneError,
  fromBody,
  isSessionEnd,
  isUnknownField,
  workerEnd,
  type ErrorBody,
} from "../errors.js";
import type { Attempts, Link } from "../link.js";
import { Book, type Ticket } from "../session.js";
import { onAbort, sleep, span } from "../time.js";
import type { Json } from "../wire.js";
import { Calls } from "./calls.js";
import { Claims, timedOut, type Claim, type HeartbeatAnswer } from "./claims.js";
import { IdleWatch } from "./idle.js";
import { outageLine, rejectionLine, timeoutLine } from "./lines.js";
import type {
  Assigned,
  ClaimedJob,
  Config,
  Outcome,
  Relayed,
  RelayedAnswer,
  Status,
  ToMain,
  WorkerEvent,
} from "./messages.js";
import { Sender, type Answer } from "./output.js";
import { heartbeatPatienceMs, prober, type Reachability } from "./reachability.js";
import type { Registered } from "./register.js";
import { report, type Failure } from "./report.js";
import { identityOf } from "./work.js";

/** transitMs is how old the remaining time of a grant is assumed to be. */
const transitMs = 250;

interface ClaimAnswer {
  claim?: { fence: string; job: ClaimedJob; leaseMs?: string; heartbeatMs?: string; maxRunMs?: string };
  reason?: string;
  parkedMs?: string;
}
interface FinishAnswer {
  error?: ErrorBody;
  cancelled?: boolean;
  next?: ClaimAnswer;
}

/** Lane is one lane: 0 <= waiting <= taken <= slots. */
interface Lane {
  readonly index: number;
  readonly text: string;
  readonly slots: number;
  readonly ignoresMemory: boolean;
  /** taken slots: with a claim that waits, or a job whose handler has not ended. */
  taken: number;
  waiting: number;
  /**
   * resting: after a refusal no claims are made for a while; then one at a time until a job comes.
   */
  resting: boolean;
  careful: boolean;
  restMs: number;
}

// The pause of a lane after a refusal grows from the first to the most.
const restFirst = 1000,
  restMost = 10_000;
/** maxWaiting claims of a session that wait at the same time; beyond it each lane still has one. */
const maxWaiting = 256;
const goodbyeMs = 5000,
  settleMs = 1000;

const drained = new Error("drained");

/** WorkerSession is one registration of a worker, and what hangs on it. */
export class WorkerSession {
  private readonly ending = new AbortController();
  private readonly book: Book;
  private readonly claims: Claims;
  private readonly sender: Sender;
  private readonly calls: Calls;
  private readonly lanes: Lane[];
  private draining = false;
  /** taking aborts when no more jobs are taken. */
  private readonly taking = new AbortController();
  /** paused by an operator, who drains the worker. */
  private paused = false;
  private idle: (() => void)[] = [];
  private readonly assigned: Assigned[] = [];
  private readonly relayed: RelayedAnswer[] = [];
  private watching: AbortController | undefined;
  private readonly idleWatch: IdleWatch;
  /** exiting aborts when the worker has been idle for exitWhenIdleMs. */
  private readonly exiting = new AbortController();

  constructor(
    private readonly link: Link,
    private readonly config: Config,
    answer: Registered,
    private readonly tell: (m: ToMain) => void,
    blocked: () => boolean,
    private readonly reachability: Reachability,
  ) {
    const { signal } = this.ending;
    const log = (level: "debug" | "info" | "warn", message: string, details?: object) =>
      this.tell({ t: "log", level, message, details });
    this.book = new Book(answer.session);
    const written = config.lanes.trim().split(/\s+/);
    this.lanes = (answer.lanes ?? []).map((lane, index) => ({
      index,
      slots: lane.slots ?? 0,
      ignoresMemory: !config.memoryBytes && !Number(lane.memoryBytes ?? 0),
      text: written[index] ?? "",
      taken: 0,
      waiting: 0,
      resting: false,
      careful: false,
      restMs: restFirst,
    }));
    this.idleWatch = new IdleWatch(config.exitWhenIdleMs, () => {
      for (const settle of [...this.settlers.values()]) settle();
      this.fill();
    });
    const end = (error: unknown) => this.end(error);
    this.claims = new Claims(Number(answer.heartbeatMs ?? 0) || 20_000, this.book, {
      signal,
      log,
      end,
      paused: blocked,
      send: (fences, limitMs) => this.heartbeat(fences, limitMs),
      stop: (claim, reason) => {
        this.sendAssigned();
        this.tell({ t: "stop", fence: claim.fence, reason });
      },
      outage: config.runThroughOutages ? undefined : (claim) => this.stopForOutage(claim),
      lost: (claim, why, reason) => {
        if (reason === "TIMED_OUT") this.tell(timeoutLine(claim));
        this.reportLost(claim, why);
      },
      release: (fences) => void this.release(fences).catch(() => undefined),
      draining: (draining) => {
        const changed = this.paused && !draining;
        this.paused = draining;
        if (changed) this.fill();
      },
      failed: () => this.calls.suspect(),
    });
    this.calls = new Calls(link, answer.session, config.singleCalls, {
      signal,
      log,
      end,
      lowest: () => this.book.lowest,
      news: this.claims.news,
      changed: () => this.carrierChanged(),
    });
    this.sender = new Sender({
      signal,
      send: (parts) => this.calls.ask<Answer>("output", { parts }, { signal, attempts: fresh() }),
      status: (fence, status, sent) => this.claims.status(fence, status, sent),
      taken: (fence, bytes) => this.tell({ t: "taken", fence, bytes }),
      rejected: (fence, why) => this.tell({ t: "rejected", fence, why }),
      warn: (message, details) => log("warn", message, details),
    });
  }

  /**
   * live runs jobs until the worker is told to drain, it is idle, or the session ends. The error
   * says why it ended; undefined: drained.
   */
  async live(drain: AbortSignal): Promise<unknown> {
    this.tell({ t: "event", event: { kind: "registered" } });
    const all = [this.calls.run(), this.claims.watch(), this.claims.beats(), this.sender.run()];
    this.carrierChanged();
    for (const one of all) one.catch((error: unknown) => this.end(error));
    this.idleWatch.start();
    if (!drain.aborted) await anyOf([drain, this.exiting.signal, this.ending.signal]);
    this.idleWatch.stop();
    if (this.ending.signal.aborted) await this.collapse(drain);
    else await this.drain();
    await Promise.allSettled(all);
    const why: unknown = this.ending.signal.reason;
    return why === drained ? undefined : why;
  }

  done(fence: string, outcome: Outcome): void {
    this.claims.held.get(fence)?.done?.(outcome);
  }

  /** relay passes the answers of one response to the main thread in one message. */
  async relay(call: Relayed): Promise<void> {
    const answer = await this.calls.relay(call);
    if (this.relayed.push({ id: call.id, answer }) === 1)
      process.nextTick(() => this.tell({ t: "relayed", all: this.relayed.splice(0) }));
  }

  write(fence: string, data: Uint8Array, intervalMs: number | undefined): void {
    if (this.claims.held.has(fence)) this.sender.write(fence, data, intervalMs);
  }

  progress(fence: string, fraction: number, message: string): void {
    if (this.claims.held.has(fence)) this.sender.progress(fence, fraction, message);
  }

  /** status acts on what the main thread has learned about a claim. It does not extend the lease. */
  status(fence: string, status: Status): void {
    const claim = this.claims.held.get(fence);
    if (claim && status === "DRAINING") this.claims.stop(claim, status);
    else this.claims.status(fence, "CLAIM_STATUS_" + status, -Infinity);
  }

  setRemaining(fence: string, ms: number): void {
    const limit = this.claims.held.get(fence)?.limit;
    if (limit) limit.ends = performance.now() + ms - transitMs;
  }

  private stopForOutage(claim: Claim): void {
    this.sendAssigned();
    this.tell({ t: "outage", fence: claim.fence });
    this.tell(outageLine(claim));
  }

  private reportLost(claim: Claim, why: string): void {
    if (!claim.reportedLost) this.event("lost", claim, why);
    claim.reportedLost = true;
  }

  private end(why: unknown): void {
    if (this.ending.signal.aborted) return;
    this.ending.abort(why);
    this.taking.abort();
    this.claims.loseAll(why instanceof Error ? why.message : String(why));
  }

  /** carrierChanged: calls go over a stream now, or alone. */
  private carrierChanged(): void {
    this.watching?.abort(new Error("a stream was established"));
    this.watching = undefined;
    if (!this.calls.streaming) void this.watchClaims((this.watching = new AbortController()).signal);
    this.fill();
  }

  /**
   * watchClaims hears of news while calls are sent alone. Without it a cancel would wait for the
   * next heartbeat.
   */
  private async watchClaims(stop: AbortSignal): Promise<void> {
    const both = span([stop, this.ending.signal]),
      request = { session: this.book.session };
    while (!both.signal.aborted) {
      try {
        const news = this.link.follow(
          "WorkerService/WatchClaims",
          () => request,
          (m) => ({ out: m["heartbeatNow"] ? [true] : [] }),
          both,
        );
        for await (const _ of news) this.claims.news();
      } catch {
        await sleep(10_000, both.signal); // a refusal, perhaps by a cluster that does not know this call
      }
    }
    both.end();
  }

  /** over ends the session if an error says that it can't go on. */
  private over(error: unknown): boolean {
    const why = workerEnd(error);
    if (why) this.end(why);
    return why !== undefined;
  }

  /** fill lets a claim wait for each slot that is free, as far as it may. */
  private fill(): void {
    for (const lane of this.lanes) {
      while (lane.taken < lane.slots && this.mayWait(lane)) {
        lane.taken++;
        void this.slot(lane)
          .catch((error: unknown) => this.end(error))
          .finally(() => {
            lane.taken--;
            if (this.lanes.every((one) => one.taken === 0)) {
              for (const go of this.idle.splice(0)) go();
              this.exitIfIdle();
            }
            this.fill();
          });
      }
    }
  }

  /** exitIfIdle is called when no slot is taken. */
  private exitIfIdle(): void {
    if (this.idleWatch.check?.empty.size !== this.lanes.length || this.taking.signal.aborted) return;
    const details = { exitWhenIdleMs: this.config.exitWhenIdleMs };
    this.tell({ t: "log", level: "info", message: "exiting because the worker is idle", details });
    this.exiting.abort();
  }

  private mayWait(lane: Lane): boolean {
    if (this.draining || lane.resting || this.ending.signal.aborted) return false;
    const { check } = this.idleWatch;
    if (check) return lane.waiting === 0 && !check.empty.has(lane.index);
    if (this.paused) return false;
    if (lane.waiting === 0) return true;
    const waiting = this.lanes.reduce((sum, one) => sum + one.waiting, 0);
    return this.calls.streaming && !lane.careful && waiting < maxWaiting;
  }

  /** slot claims a job, runs it, and goes on with the one that the answer to its outcome brings. */
  private async slot(lane: Lane): Promise<void> {
    lane.waiting++;
    let claim: Claim | undefined;
    try {
      claim = await this.claim(lane);
    } finally {
      lane.waiting--;
    }
    if (!claim) return;
    this.idleWatch.started();
    lane.careful = false;
    lane.restMs = restFirst;
    this.fill(); // the next claim may wait now
    while (claim) claim = await this.runOne(lane, claim);
    this.idleWatch.ended();
  }

  private async claim(lane: Lane): Promise<Claim | undefined> {
    const { signal } = this.ending,
      began = performance.now();
    let answer: ClaimAnswer, claim: Claim | undefined;
    let ticket: Ticket | undefined;
    const attempts = fresh(),
      { check } = this.idleWatch;
    try {
      ticket = await this.book.begin(signal, true);
      const own = ticket;
      answer = await this.calls.ask<ClaimAnswer>(
        "claim",
        { lane: lane.index, number: String(ticket.number) },
        {
          signal,
          attempts,
          waits: !check,
          hurried: () => this.idleWatch.check !== undefined,
          failed: prober(this.claims.news),
          settler: (settle) => {
            own.settle = settle;
            this.settlers.set(own, settle);
          },
        },
      );
      claim = this.accept(lane, answer, attempts);
    } catch (error) {
      if (signal.aborted) return undefined;
      if (!this.over(error)) this.rest(lane, `claim rejected: ${(error as Error).message}`);
      return undefined;
    } finally {
      if (ticket) {
        this.settlers.delete(ticket);
        this.book.end(ticket);
      }
    }
    if (claim) return claim;
    if (answer.reason === "EMPTY_REASON_NOTHING" || answer.reason === "EMPTY_REASON_DRAINING")
      check?.empty.add(lane.index);
    if (answer.reason === "EMPTY_REASON_DRAINING")
      this.paused = true; // heartbeats say when that is over
    else if (answer.reason === "EMPTY_REASON_AT_CAPACITY") this.rest(lane);
    // Ask a little later, unless the cluster waited, the claim was resent after a failover, or an
    // idle check settled it.
    else if (!attempts.unknown && !this.idleWatch.check)
      await sleep(50 - (performance.now() - began), signal);
    return undefined;
  }

  private readonly settlers = new Map<Ticket, () => void>();

  /** rest pauses the claims of a lane after a refusal. */
  private rest(lane: Lane, why?: string): void {
    if (why) this.tell({ t: "log", level: "warn", message: why, details: { lane: lane.text } });
    if (lane.resting) return;
    lane.resting = lane.careful = true;
    void sleep(lane.restMs, this.ending.signal).then(() => {
      lane.resting = false;
      this.fill();
    });
    lane.restMs = Math.min(lane.restMs * 1.15, restMost);
  }

  /** accept takes the claim of an answer, before the number of the call counts as answered. */
  private accept(lane: Lane, answer: ClaimAnswer | undefined, attempts: Attempts): Claim | undefined {
    const m = answer?.claim;
    if (!m) return undefined;
    // After an unknown attempt the job may have been handed out to that one, before this one
    // stopped waiting.
    const parked = attempts.unknown ? 0 : Number(answer.parkedMs ?? 0);
    const leaseMs = Number(m.leaseMs ?? 60_000);
    const granted = Math.min(attempts.first + parked, performance.now()),
      maxRunMs = Number(m.maxRunMs ?? 0);
    const claim: Claim = {
      fence: m.fence,
      lane: lane.index,
      job: m.job,
      timed: m.maxRunMs !== undefined,
      limit: maxRunMs ? { maxRunMs, ends: granted + maxRunMs } : undefined,
      leaseMs,
      beatMs: Number(m.heartbeatMs ?? 0) || leaseMs / 3,
      state: "held",
      granted,
      started: false,
      stopped: undefined,
      done: undefined,
    };
    this.claims.add(claim);
    if (this.ending.signal.aborted) this.claims.loseAll("the session has ended");
    return claim;
  }

  /** runOne runs one job to the end of its claim, and gives the claim that takes the same slot. */
  private async runOne(lane: Lane, claim: Claim): Promise<Claim | undefined> {
    if (this.draining || !(await this.claims.start(claim))) {
      await this.giveBack(claim);
      return undefined;
    }
    this.event("started", claim);
    let outcome = await new Promise<Outcome>((resolve) => {
      claim.done = resolve;
      this.assign(claim, lane);
    });
    // The main thread has already replaced a result that may be partial.
    const dropped = claim.hadOutage && claim.stopped !== "CANCELLED" && !("result" in outcome);
    if (dropped) this.reportLost(claim, "no heartbeat response for three quarters of the lease");
    this.event("ended", claim, "error" in outcome ? outcome.error : undefined);
    // A release cannot report the cost, and a cancelled job ignores the outcome.
    if ("giveBackMs" in outcome && outcome.cost !== undefined && claim.stopped === "CANCELLED")
      outcome = { snoozeMs: 0, cost: outcome.cost };
    const stopped = dropped || (claim.stopped === "DRAINING" && "error" in outcome);
    if (claim.state !== "held" || stopped || "giveBackMs" in outcome) {
      await this.saveCost(claim, outcome);
      await this.giveBack(claim);
      if ("giveBackMs" in outcome) await sleep(outcome.giveBackMs, this.taking.signal);
      return undefined;
    }
    claim.state = "finishing";
    return await this.finish(lane, claim, outcome);
  }

  /** assign sends the jobs of one response to the main thread in one message. */
  private assign({ fence, job, timed, leaseMs, limit }: Claim, { text, ignoresMemory }: Lane): void {
    const assigned = { fence, job, lane: text, timed, leaseMs, maxRunMs: limit?.maxRunMs, ignoresMemory };
    if (this.assigned.push(assigned) === 1) process.nextTick(this.sendAssigned);
  }

  private readonly sendAssigned = (): void => {
    if (this.assigned.length)
      this.tell({
        t: "run",
        session: this.book.session,
        all: this.assigned.splice(0),
        canRelay: this.calls.canRelay,
      });
  };

  /** saveCost keeps the cost of an attempt that is about to be released. It is best effort. */
  private async saveCost({ fence, state }: Claim, { cost, sequence = 0, steps }: Outcome): Promise<void> {
    if (cost === undefined || state !== "held") return;
    const limit = span([this.ending.signal], settleMs, () => new Error("the request timed out")),
      request = { session: this.book.session, fence, sequence: sequence + 1, cost, steps };
    await this.link
      .call("ResumeService/SaveCheckpoints", () => request, { signal: limit.signal, harmless: true })
      .catch(() => undefined);
    limit.end();
  }

  /** giveBack releases a claim without an outcome, unless it is lost. */
  private async giveBack(claim: Claim): Promise<void> {
    try {
      if (claim.state === "lost" || this.ending.signal.aborted) return;
      await this.release([claim.fence]);
      this.event("released", claim);
    } catch (error) {
      if (!this.ending.signal.aborted)
        this.tell({
          t: "log",
          level: "warn",
          message: "release failed",
          details: { why: (error as Error).message },
        });
    } finally {
      this.forget(claim);
    }
  }

  private forget(claim: Claim): void {
    this.sender.end(claim.fence);
    this.claims.held.delete(claim.fence);
  }

  private async finish(lane: Lane, claim: Claim, outcome: Outcome): Promise<Claim | undefined> {
    let next: Claim | undefined, refused: FairlaneError | undefined, replaced: Failure | undefined;
    try {
      [[refused, next], replaced] = await report(claim.fence, outcome, this.sender, (fields) =>
        this.sendFinish(lane, claim, fields),
      );
    } catch (error) {
      refused = error as FairlaneError;
      this.over(error);
    } finally {
      this.forget(claim); // only now: until the answer, heartbeats keep the claim alive
    }
    if (refused?.reason === "LOST_CLAIM" && timedOut(claim)) this.tell(timeoutLine(claim));
    else if (refused && !this.ending.signal.aborted) {
      this.tell({
        t: "log",
        level: refused.reason === "CANCELLED" ? "debug" : "warn",
        message: "job outcome rejected",
        details: { job: identityOf(claim.job)["id"], fence: claim.fence, why: refused.message },
      });
    }
    if (replaced && !refused) this.tell(rejectionLine(claim, replaced));
    this.event(refused || replaced ? "refused" : "finished", claim, refused?.message ?? replaced?.error);
    return next;
  }

  private async sendFinish(
    lane: Lane,
    claim: Claim,
    fields: Json,
  ): Promise<[FairlaneError | undefined, Claim | undefined]> {
    const { signal } = this.ending,
      attempts = fresh();
    const ticket = await this.book.begin(signal, true);
    try {
      const next = this.draining || this.paused ? undefined : { lane: lane.index };
      const request = { fence: claim.fence, number: String(ticket.number), ...fields, next };
      const answer = await this.calls.ask<FinishAnswer>("finish", request, { signal, attempts });
      const refused = answer.error
        ? fromBody(answer.error)
        : answer.cancelled
          ? new FairlaneError("CANCELLED", "the job was cancelled")
          : undefined;
      return [refused, this.accept(lane, answer.next, attempts)];
    } finally {
      this.book.end(ticket);
    }
  }

  private async release(fences: string[]): Promise<void> {
    const { signal } = this.ending,
      ticket = await this.book.begin(signal);
    try {
      await this.calls.ask(
        "release",
        { fences, number: String(ticket.number) },
        { signal, attempts: fresh() },
      );
    } catch (error) {
      this.over(error);
      throw error;
    } finally {
      this.book.end(ticket);
    }
  }

  private async heartbeat(fences: string[], limitMs: number): Promise<HeartbeatAnswer> {
    const limit = span([this.ending.signal], limitMs, () => new Error("the heartbeat timed out"));
    let cause: Error | undefined; // of the last attempt, which says more than the timeout
    const failed = (error: Error) =>
      this.reachability.failed("cannot reach the cluster", heartbeatPatienceMs, (cause = error));
    try {
      const send = (resumable?: true) =>
        this.calls.ask<HeartbeatAnswer>(
          "heartbeat",
          { fences, resumable },
          { signal: limit.signal, attempts: fresh(), once: true, failed },
        );
      // An older node rejects the unknown field in a unary RPC, which is JSON.
      const answer = await send(true).catch((error: unknown) => {
        if (error instanceof FairlaneError && isUnknownField(error)) return send();
        throw error;
      });
      this.reachability.reached();
      return answer;
    } catch (error) {
      if (!this.ending.signal.aborted && !workerEnd(error)) failed(cause ?? (error as Error));
      throw error;
    } finally {
      limit.end();
    }
  }

  /**
   * drain is the orderly end: take no more jobs, let handlers end within the grace time, give the
   * rest back, deregister. Heartbeats go on until the last handler has ended.
   */
  private async drain(): Promise<void> {
    this.draining = true;
    this.taking.abort();
    this.tell({ t: "event", event: { kind: "draining" } });
    const began = performance.now(),
      { graceMs, stopMs } = this.config;
    // The cluster then answers the claims that wait on it, so that none is cut off with a job on
    // its way.
    await this.goodbye("Drain");
    for (const settle of [...this.settlers.values()]) settle();
    const waits = () => this.lanes.some((lane) => lane.waiting > 0);
    for (const until = performance.now() + settleMs; waits() && performance.now() < until;)
      await sleep(5, this.ending.signal);
    if (!(await this.emptied(graceMs - (performance.now() - began)))) {
      for (const claim of this.claims.held.values())
        if (claim.state === "held") this.claims.stop(claim, "DRAINING");
      await this.emptied(stopMs + 1000); // a thread of handleIn is only ended after stopMs
    }
    const left = this.claims.held.values().filter((claim) => claim.done).length;
    await this.goodbye("Deregister");
    this.end(left ? handlersLeft(left, stopMs) : drained);
  }

  /**
   * collapse is the end of a session by the cluster: its claims are lost. The next one begins when
   * every handler has ended.
   */
  private async collapse(drain: AbortSignal): Promise<void> {
    while (!drain.aborted) if (await this.emptied(100)) return;
    const left = this.claims.held.values().filter((claim) => claim.done).length;
    if (!(await this.emptied(this.config.stopMs)))
      this.tell({ t: "log", level: "warn", message: handlersLeft(left, this.config.stopMs).message });
  }

  /** emptied waits until no slot is taken, but no longer than ms. */
  private async emptied(ms: number): Promise<boolean> {
    if (this.lanes.every((lane) => lane.taken === 0)) return true;
    const limit = new AbortController();
    this.idle.push(() => limit.abort());
    await sleep(Math.max(0, ms), limit.signal);
    return this.lanes.every((lane) => lane.taken === 0);
  }

  /**
   * goodbye makes one of the last calls; without an answer the worker goes all the same, and the
   * cluster ends the session by itself.
   */
  private async goodbye(method: string): Promise<void> {
    const limit = span([this.ending.signal], goodbyeMs, () => new Error("the request timed out"));
    try {
      await this.link.call(`WorkerService/${method}`, () => ({ session: this.book.session }), {
        signal: limit.signal,
        harmless: true,
        failed: () => {},
      });
    } catch (error) {
      if (!isSessionEnd(error) && !this.ending.signal.aborted) {
        this.tell({
          t: "log",
          level: "warn",
          message: "could not notify the cluster that this worker is shutting down",
          details: { why: (error as Error).message },
        });
      }
    } finally {
      limit.end();
    }
  }

  private event(kind: WorkerEvent["kind"], claim: Claim, why?: string): void {
    if (!this.config.observed) return;
    const { id, attempt } = identityOf(claim.job) as { id: string; attempt?: number };
    this.tell({ t: "event", event: { kind, job: id, fence: claim.fence, attempt, why } });
  }
}

function fresh(): Attempts {
  return { unknown: false, first: performance.now() };
}

function handlersLeft(count: number, ms: number): FairlaneError {
  return new FairlaneError(
    "HANDLERS_LEFT",
    `${count} handlers were still running ${ms} ms after they were told to stop; their jobs were released. ` +
      "Make handlers return when run.signal aborts",
  );
}

/** anyOf waits until one of the signals aborts. */
async function anyOf(signals: AbortSignal[]): Promise<void> {
  const all = span(signals);
  await new Promise<void>((resolve) => onAbort(all.signal, resolve));
  all.end();
}
