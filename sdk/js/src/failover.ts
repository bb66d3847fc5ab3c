import { socketPath, type Nodes } from "./endpoints.js";
import type { Key } from "./key.js";
import { Live } from "./live.js";
import type { Fetch } from "./node.js";
import { jitter, sleep, span } from "./time.js";
import { isTimeout, timeout, unary, type Json } from "./wire.js";

/** slowMs is how long an attempt is pending before the watch starts. No election is that fast. */
const slowMs = 250;
/** pollMs is the length of one long poll, and limitMs the time for its response. */
const pollMs = 30_000,
  limitMs = 1000;
/** lingerMs is how long the poll outlasts the last attempt, so that a series of them shares it. */
const lingerMs = 1000;
// The pause after a round without a usable witness, as in an older cluster, doubles.
const minPauseMs = 1000,
  maxPauseMs = 60_000;

/** failedOver is the reason with which attempts at a previous leader are aborted. */
export const failedOver = timeout("the cluster has a new leader");

/**
 * A failover also aborts some attempts at healthy nodes. These methods would then report too few
 * changed jobs, so they are not tracked.
 */
export const uncountedOnRetry = ["JobService/CancelMany", "JobService/RetryMany"];

interface Pending {
  url: string;
  began: number;
  abort: () => void;
}

/**
 * Failover moves requests and streams away from a leader that froze or lost power, and so did not
 * close its connections. While an attempt is slow, it keeps one long poll open at a follower, the
 * witness, which responds as soon as there is a new leader. With each response, it also checks any
 * other node at which an attempt is slow. The Go and Python SDKs do the same.
 */
export class Failover {
  private readonly pending = new Live<Pending, Pending>();
  private readonly leftAt = new Map<string, number>();
  private readonly enabled: boolean;
  private timer: ReturnType<typeof setTimeout> | undefined;
  private watching: AbortController | undefined;
  private term = 0;
  private pause = 0;
  private pausedUntil = 0;

  constructor(private readonly link: { nodes: Nodes; fetch: Fetch; key: Key; closed: AbortSignal }) {
    // Access through a socket comes from its permissions, which do not apply at other nodes.
    this.enabled = link.nodes.count > 1 && !link.nodes.urls.some(socketPath);
    link.closed.addEventListener("abort", () => {
      clearTimeout(this.timer);
      this.check();
    });
  }

  /**
   * track calls abort after a failover away from url, until the returned function is called. A
   * stream that resumes passes the time at which it was opened, because it may have missed one.
   */
  track(url: string, abort: () => void, since = Infinity): () => void {
    if (!this.enabled) return () => {};
    if (since < (this.leftAt.get(url) ?? 0)) abort();
    const one = { url, began: performance.now(), abort };
    this.pending.set(one, one);
    if (!this.watching) this.timer ??= setTimeout(this.check, slowMs);
    return () => {
      this.pending.delete(one);
      if (this.pending.size > 0) return;
      // The poll must end, or it would keep the process alive.
      clearTimeout(this.timer);
      this.timer = this.watching && setTimeout(this.check, this.link.closed.aborted ? 0 : lingerMs);
    };
  }

  private readonly check = (): void => {
    this.timer = undefined;
    const oldest = this.pending.values()[0];
    if (!oldest) {
      this.watching?.abort();
      this.watching = undefined;
    } else if (!this.watching) {
      const left = oldest.began + slowMs - performance.now();
      if (left > 0) this.timer = setTimeout(this.check, left);
      else void this.watch((this.watching = new AbortController()).signal);
    }
  };

  private async watch(signal: AbortSignal): Promise<void> {
    const { urls, count } = this.link.nodes;
    // The first witness is random, to spread the clients, but not the node that gets the calls.
    let place = urls.indexOf(this.link.nodes.pick()) + Math.floor(Math.random() * (count - 1));
    for (let waitMs = 0, misses = 0; !signal.aborted;) {
      const paused = this.pausedUntil - performance.now();
      if (paused > 0) await sleep(paused, signal);
      // The first request to a witness does not wait, so a frozen one is skipped soon.
      if (!waitMs) place = (place + 1) % count;
      if (await this.poll(urls[place]!, waitMs, signal)) {
        if (waitMs) misses = this.pause = 0;
        waitMs = pollMs;
        continue;
      }
      waitMs = 0;
      if (++misses >= count && !signal.aborted) {
        misses = 0;
        this.pause = Math.min(Math.max(2 * this.pause, minPauseMs), maxPauseMs);
        this.pausedUntil = performance.now() + jitter(this.pause);
      }
    }
  }

  /** poll makes one request and acts on the response. It returns whether to keep the witness. */
  private async poll(witness: string, waitMs: number, signal: AbortSignal): Promise<boolean> {
    const limit = span([signal], waitMs + limitMs, timeout),
      began = performance.now(),
      before = this.term;
    try {
      const response = await this.ask(witness, before, waitMs, limit.signal);
      const term = Number(response["term"]) || 0;
      // A lower term comes from a node that lags, unless it lasts: then the cluster was replaced.
      const lasted = performance.now() - began >= waitMs / 2;
      if (term > before || (waitMs && lasted)) this.term = term;
      const leader = (response["leaderUrl"] as string | undefined) ?? "";
      if (response["failover"] || (leader && (await this.hasUseless([witness, leader], signal))))
        this.failOver(witness, leader);
      const isolated = waitMs > 0 && !leader;
      return !response["isLeader"] && ((lasted && !isolated) || term > before);
    } catch {
      return false; // the attempts report their own errors
    } finally {
      limit.end();
    }
  }

  private async ask(url: string, term: number, waitMs: number, signal: AbortSignal): Promise<Json> {
    const key = await this.link.key.current();
    signal.throwIfAborted();
    const body = JSON.stringify({ term: String(term), waitMs: String(waitMs) });
    return await unary({ fetch: this.link.fetch, url, key, signal }, "LeaderService/WaitLeader", body);
  }

  /**
   * hasUseless reports whether an attempt is slow at a node that does not respond, or knows no
   * leader. The cluster cannot report that about a machine that is no longer a member.
   */
  private async hasUseless(working: string[], signal: AbortSignal): Promise<boolean> {
    const slow = this.pending.values().filter(({ began }) => performance.now() - began >= slowMs);
    for (const url of new Set(slow.map((one) => one.url))) {
      if (working.includes(url)) continue;
      const limit = span([signal], limitMs, timeout);
      const useless = await this.ask(url, 0, 0, limit.signal).then(
        (response) => !Number(response["term"]),
        () => isTimeout(limit.signal.reason),
      );
      limit.end();
      if (useless) return true;
    }
    return false;
  }

  /**
   * failOver moves everything to the two nodes that are known to work. It does not need to know the
   * previous leader, whose endpoint may differ from the address that it advertised.
   */
  private failOver(witness: string, leader: string): void {
    this.link.nodes.failOver(witness, leader);
    const left = this.link.nodes.urls.filter((url) => url !== witness && url !== leader);
    for (const url of left) this.leftAt.set(url, performance.now());
    for (const one of this.pending.values()) if (left.includes(one.url)) one.abort();
  }
}
