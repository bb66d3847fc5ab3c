import { workerEnd } from "../errors.js";
import { Live } from "../live.js";
import type { Book } from "../session.js";
import { jitter, onAbort } from "../time.js";
import type { ClaimedJob, Outcome, Stop } from "./messages.js";

/** Claim is one job in our hands. */
export interface Claim {
  readonly fence: string;
  readonly lane: number;
  readonly job: ClaimedJob;
  /** timed: the attempt has a timeout. */
  readonly timed: boolean;
  /** limit is that timeout, and the earliest moment at which the cluster can enforce it. */
  readonly limit?: { maxRunMs: number; ends: number };
  readonly leaseMs: number;
  readonly beatMs: number;
  /**
   * state says who may still use it. held: the handler runs, or will. finishing: the handler has
   * ended, the outcome is on its way. lost: the cluster said that it is over.
   */
  state: "held" | "finishing" | "lost";
  /** hadOutage: the local timer has stopped the handler. The claim is still renewed, and can still succeed. */
  hadOutage?: boolean;
  /** reportedLost: its `lost` event was sent. */
  reportedLost?: boolean;
  /** granted is the moment from which the lease is counted. */
  granted: number;
  /** started: the local timer counts. */
  started: boolean;
  /** stopped: the handler was told to stop, other than by the local timer. */
  stopped: Stop | undefined;
  /** done is given the outcome of the handler. */
  done: ((outcome: Outcome) => void) | undefined;
}

/**
 * left is the time until the handler must stop: three quarters of the lease, less what has passed.
 */
export function left(claim: Claim, now: number): number {
  return claim.leaseMs * 0.75 - (now - claim.granted);
}

/**
 * timedOut reports whether a claim that the cluster calls lost has exceeded its timeout. The protocol
 * does not say whether that or the lease expired.
 */
export function timedOut({ limit, stopped }: Claim): boolean {
  return limit !== undefined && stopped !== "CANCELLED" && performance.now() >= limit.ends;
}

/** Poke is a pause that others can end. A poke that comes before the pause ends it at once. */
export class Poke {
  private early = false;
  private wake: (() => void) | undefined;
  /** until is when the current pause expires. */
  private until = 0;

  /** by ends the pause if it would last beyond a time. Most claims need nothing sooner than planned. */
  by(time: number): void {
    if (!this.wake || time < this.until) this.now();
  }

  now = (): void => {
    this.early = true;
    this.wake?.();
  };

  async wait(ms: number): Promise<boolean> {
    if (!this.early) {
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, Math.max(0, ms));
        this.until = performance.now() + ms;
        this.wake = () => {
          clearTimeout(timer);
          resolve();
        };
      });
      this.wake = undefined;
    }
    const poked = this.early;
    this.early = false;
    return poked;
  }
}

export interface HeartbeatAnswer {
  statuses?: string[];
  unlisted?: string[];
  draining?: boolean;
}

const maxFences = 1024,
  gapMs = 100,
  lookMs = 1000;

/** Claims keeps the leases of one session alive, and tells handlers when theirs is lost. */
export class Claims {
  readonly held = new Live<string, Claim>();
  private readonly beat = new Poke();
  private readonly look = new Poke();
  private newsWait = 0;
  /**
   * ghosts are claims that the cluster counts as ours and we do not hold, with the number that the
   * next call had when we heard of them.
   */
  private ghosts = new Map<string, number>();
  private beaten: (() => void)[] = [];

  constructor(
    private readonly heartbeatMs: number,
    private readonly book: Book,
    private readonly o: {
      send: (fences: string[], limitMs: number) => Promise<HeartbeatAnswer>;
      stop: (claim: Claim, reason: Stop) => void;
      /** outage stops a handler whose lease may soon expire. Without it, handlers run through outages. */
      outage?: (claim: Claim) => void;
      lost: (claim: Claim, why: string, reason: Stop) => void;
      release: (fences: string[]) => void;
      draining: (draining: boolean) => void;
      end: (error: unknown) => void;
      failed: () => void;
      log: (level: "debug" | "warn", message: string, details?: object) => void;
      /** paused: handlers have not had a turn for too long; their leases are left to end. */
      paused: () => boolean;
      signal: AbortSignal;
    },
  ) {
    onAbort(o.signal, () => {
      this.beat.now();
      this.look.now();
    });
  }

  add(claim: Claim): void {
    this.held.set(claim.fence, claim);
    this.beat.by(claim.granted + claim.beatMs);
  }

  /**
   * start makes the local timer count. With nothing left of the lease it waits for a heartbeat
   * first; false: the claim is lost.
   */
  async start(claim: Claim): Promise<boolean> {
    while (claim.state === "held" && !claim.stopped && left(claim, performance.now()) <= 0) {
      if (this.o.signal.aborted) return false;
      this.news();
      await new Promise<void>((resolve) => this.beaten.push(resolve));
    }
    claim.started = claim.state === "held" && !claim.stopped;
    this.look.by(claim.granted + claim.leaseMs * 0.75);
    return claim.started;
  }

  /** news: a heartbeat is to go out at once. */
  news = (): void => {
    this.newsWait = gapMs;
    this.beat.now();
  };

  /** status is what the cluster says of a claim, in answer to a call that was sent then. */
  status(fence: string, status: string, sent: number): void {
    const claim = this.held.get(fence);
    if (!claim) return;
    if (status === "CLAIM_STATUS_LOST" && timedOut(claim))
      return this.lose(claim, "the attempt exceeded maxRunMs", "TIMED_OUT");
    if (status === "CLAIM_STATUS_LOST")
      return this.lose(claim, "the cluster reported that the claim is no longer valid");
    if (status !== "CLAIM_STATUS_OK" && status !== "CLAIM_STATUS_CANCELLED") return;
    claim.granted = Math.max(claim.granted, sent);
    if (status === "CLAIM_STATUS_CANCELLED") this.stop(claim, "CANCELLED");
  }

  stop(claim: Claim, reason: Stop): void {
    if (claim.stopped) return;
    claim.stopped = reason;
    this.o.stop(claim, reason);
  }

  lose(claim: Claim, why: string, reason: Stop = "LOST_CLAIM"): void {
    if (claim.state !== "held") return;
    claim.state = "lost";
    this.o.lost(claim, why, reason);
    this.stop(claim, reason);
  }

  loseAll(why: string): void {
    for (const claim of this.held.values()) this.lose(claim, why);
    this.tellBeaten();
  }

  /**
   * watch is the local timer of all leases: it stops handlers that the cluster may soon think dead.
   */
  async watch(): Promise<void> {
    let ahead = Date.now() - performance.now();
    while (!this.o.signal.aborted) {
      const now = performance.now(),
        drift = Date.now() - now;
      // The wall clock jumped: it was set, or the machine slept. The cluster knows which; until it
      // answers, little of a lease is sure.
      const jumped = drift - ahead > 2000;
      ahead = drift;
      let next = lookMs;
      for (const claim of this.held.values()) {
        if (claim.state !== "held" || !claim.started) continue;
        if (jumped) claim.granted = Math.min(claim.granted, now - claim.leaseMs * 0.75 + 5000);
        const rest = left(claim, now);
        if (rest > 0) next = Math.min(next, rest);
        else if (this.o.outage && !claim.hadOutage && !claim.stopped) {
          claim.hadOutage = true;
          this.o.outage(claim);
        }
      }
      if (jumped) this.news();
      await this.look.wait(next);
    }
  }

  /**
   * beats sends heartbeats, each for all claims: after the interval, when a claim wants one
   * earlier, and at once when there is news.
   */
  async beats(): Promise<void> {
    let last = performance.now(),
      failures = 0;
    while (!this.o.signal.aborted) {
      const now = performance.now(),
        gone = now - last;
      let due = this.heartbeatMs - gone;
      for (const claim of this.listed()) due = Math.min(due, claim.beatMs - (now - claim.granted));
      if (this.newsWait) due = Math.min(due, this.newsWait - gone);
      due = Math.max(due, gapMs - gone);
      if (failures)
        due = Math.min(Math.max(due, jitter(gapMs << Math.min(failures - 1, 3)) - gone), this.heartbeatMs);
      if (due > 0) {
        await this.beat.wait(due);
        continue;
      }
      if (this.o.paused()) {
        await this.beat.wait(lookMs);
        continue;
      }
      last = performance.now();
      try {
        await this.once();
        failures = 0;
        // The news may be about a claim that is still on its way to us: ask again, until it is
        // here.
        this.newsWait *= 2;
        if (this.ghosts.size === 0 || this.newsWait >= this.heartbeatMs) this.newsWait = 0;
      } catch (error) {
        if (this.o.signal.aborted) break;
        failures++;
        this.o.log("debug", "heartbeat failed", { why: (error as Error).message, failures });
        const over = workerEnd(error);
        if (over) this.o.end(over);
        else this.o.failed();
      }
      this.tellBeaten();
    }
    this.tellBeaten();
  }

  private tellBeaten(): void {
    const beaten = this.beaten;
    this.beaten = [];
    for (const go of beaten) go();
  }

  /** listed is what a heartbeat names: what a handler or its outcome still needs. */
  private listed(): Claim[] {
    return this.held.values().filter((claim) => claim.state === "held" || claim.state === "finishing");
  }

  private async once(): Promise<void> {
    const all = this.listed(),
      unlisted = new Set<string>();
    do {
      const part = all.splice(0, maxFences),
        sent = performance.now();
      const limit = Math.min(Math.max(this.heartbeatMs * 0.75, 500), 5000);
      const answer = await this.o.send(
        part.map((claim) => claim.fence),
        limit,
      );
      this.o.draining(answer.draining === true);
      part.forEach((claim, i) => this.status(claim.fence, answer.statuses?.[i] ?? "", sent));
      for (const fence of answer.unlisted ?? []) unlisted.add(fence);
    } while (all.length);
    this.settleGhosts(unlisted);
  }

  /**
   * settleGhosts releases claims that the cluster counts as ours and that no unanswered call can
   * still bring. Without it, an answer that never arrived would take a slot for as long as the
   * worker lives.
   */
  private settleGhosts(unlisted: Set<string>): void {
    const known = new Map<string, number>(),
      release: string[] = [];
    for (const fence of unlisted) {
      const horizon = this.ghosts.get(fence) ?? this.book.horizon;
      if (this.book.claimOpenBelow(horizon)) {
        known.set(fence, horizon);
        if (!this.ghosts.has(fence)) this.book.settleBelow(horizon); // over a stream a claim may wait for ever
      } else if (!this.held.has(fence)) {
        release.push(fence);
      }
    }
    this.ghosts = known;
    while (release.length) this.o.release(release.splice(0, maxFences));
  }
}
