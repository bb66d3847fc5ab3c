import type { SecureClientSessionOptions } from "node:http2";
import { toBinary } from "./binary.js";
import { connectSocket, Resolver } from "./dial.js";
import { endpoints, Nodes, socketPath } from "./endpoints.js";
import { FairlaneError, invalid, isKeyRefusal, isProxyLimit, reasonOf, unknownOutcome } from "./errors.js";
import { Failover, failedOver, uncountedOnRetry } from "./failover.js";
import { nodeFetch } from "./http.js";
import { Key } from "./key.js";
import { Certificates, tlsOfEnvironment, type Fetch, type Loaded, type TLS } from "./node.js";
import { variable } from "./settings.js";
import { jitter, onAbort, sleep, span } from "./time.js";
import { Failure, messages, timeout, unary, type Binary, type Json } from "./wire.js";

export interface LinkOptions {
  endpoints?: string[] | string;
  key?: string;
  keyFile?: string;
  tls?: TLS | Loaded;
  fetch?: typeof fetch;
  firstContactMs?: number;
  /** @internal */
  ignoreEnvironment?: boolean;
  /** @internal hasFormat9 reports whether every node is known to have that format version. */
  hasFormat9?: () => boolean;
}

/**
 * attemptMs of one attempt of an ordinary call. A follower holds a call for up to 5 s while there
 * is no leader.
 */
export const attemptMs = 7000;
// The pause between rounds over all nodes doubles from the first to the most.
const pauseFirst = 25,
  pauseMost = 1000;
/**
 * silenceMs after which a stream is opened again, elsewhere. Nodes send a message every 30 s. Many
 * proxies time out after 60 s, and then count the node as failed.
 */
const silenceMs = 45_000;
/** settledMs is how long a stream must live for the next one to be opened without a pause. */
export const settledMs = pauseMost;
/** fallbackMs is how long the older form of a request is used after a node or a proxy has rejected the newer one. */
export const fallbackMs = 60_000;
/** goodbyeMs is how long closing a client waits for its session to end. */
const goodbyeMs = 1000;

/**
 * maxCalls on their way at the same time. Each has a connection of its own; with thousands of them
 * all become slow.
 */
const maxCalls = 48;

/** Attempts is what is known of one call over all its attempts. */
export interface Attempts {
  /**
   * unknown: an attempt was sent of which nobody can say what it did. It never becomes false again.
   */
  unknown: boolean;
  /** first is when the first attempt was sent that may have taken place. */
  first: number;
}

export interface CallOptions {
  signal?: AbortSignal;
  limitMs?: number;
  /** harmless: once nobody waits for its answer, it does not matter whether the call took place. */
  harmless?: boolean;
  /** apart: the call is urgent, or waits on the server, and does not count for maxCalls. */
  apart?: boolean;
  /**
   * replacesStream: the call is a long poll that a proxy can time out. It throws the Failure if a stream could
   * work instead, which needs no leader and has another path.
   */
  replacesStream?: boolean;
  attempts?: Attempts;
  /** failed is told of each attempt that was not answered. */
  failed?: (error: FairlaneError) => void;
}

/** Link sends calls to a cluster, over as many attempts and nodes as it takes. */
export class Link {
  readonly nodes: Nodes;
  readonly fetch: Fetch;
  readonly key: Key;
  readonly failover: Failover;
  /** certificates of connections with TLS; undefined: those that the runtime trusts. */
  readonly certificates: Certificates | undefined;
  private readonly closing = new AbortController();
  private readonly disconnecting = new AbortController();
  /** met: a node has answered once, so that an outage is not a wrong address. */
  private met = false;
  /** lastFailure is why the latest attempt of any call failed, if it did. */
  private lastFailure: FairlaneError | undefined;
  private readonly firstContactMs: number;
  private readonly mayBeMock: boolean;
  /** binaryFrom is the time from which requests can be protobuf. An application's fetch always gets JSON. */
  private binaryFrom: number;
  private readonly hasFormat9: () => boolean;
  private readonly room = new Room(maxCalls);
  private readonly resolver = new Resolver();

  constructor(o: LinkOptions, warn?: (message: string) => void) {
    const env = o.ignoreEnvironment ? () => "" : variable;
    const tls = o.tls ?? tlsOfEnvironment(env);
    this.certificates = tls && new Certificates(tls, warn);
    const { urls, key } = endpoints(o.endpoints, tls ? "https" : "http", env, warn);
    this.nodes = new Nodes(urls);
    const own = o.fetch ? undefined : nodeFetch(this.certificates, this.disconnecting.signal, this.resolver);
    if (!own && urls.some(socketPath))
      throw invalid("endpoint", "a Unix socket", "fetch cannot connect to one, so use host:port");
    this.fetch = own ?? o.fetch ?? ((...args) => globalThis.fetch(...args));
    this.mayBeMock = o.fetch !== undefined;
    this.binaryFrom = own ? 0 : Infinity;
    this.hasFormat9 = o.hasFormat9 ?? (() => false);
    this.key = new Key(o, key, env);
    this.firstContactMs = o.firstContactMs ?? 1500;
    this.failover = new Failover(this);
  }

  /**
   * http2 returns the arguments of http2.connect for an endpoint, and the prefix of request paths.
   * @internal
   */
  http2(url: string): { origin: string; prefix: string; options: SecureClientSessionOptions } {
    const path = socketPath(url);
    if (path)
      return {
        origin: "http://localhost",
        prefix: "",
        options: { createConnection: () => connectSocket(path) },
      };
    const { origin, pathname } = new URL(url);
    const options = { ...this.certificates?.current(), lookup: this.resolver.lookup };
    return { origin, prefix: pathname.replace(/\/$/, ""), options };
  }

  get closed(): AbortSignal {
    return this.closing.signal;
  }

  /** close aborts all calls immediately, ends the given session, and closes the connections. */
  async close(session?: string): Promise<void> {
    if (!this.closed.aborted) this.closing.abort(new FairlaneError("CLIENT_CLOSED", "the client was closed"));
    if (session) await this.endSession(session);
    this.disconnecting.abort();
  }

  /** endSession makes one attempt. If it fails, as it does on an older cluster, the session expires later. */
  async endSession(session: string): Promise<void> {
    const limit = span([], goodbyeMs, timeout);
    try {
      const key = await this.key.current();
      const target = { fetch: this.fetch, url: this.nodes.pick(), key, signal: limit.signal };
      await unary(target, "WorkerService/Deregister", JSON.stringify({ session }));
    } catch {
      // Best effort.
    } finally {
      limit.end();
    }
  }

  /** call sends a request until an answer arrives, a refusal is final, or the signal aborts. */
  async call<T>(method: string, build: () => object, o: CallOptions = {}): Promise<T> {
    const attempts = o.attempts ?? { unknown: false, first: 0 };
    const pace = new Pace(this);
    for (;;) {
      this.check(o, attempts, pace.last);
      const key = await this.key.current(),
        leave = o.apart ? undefined : await this.room.enter(o.signal);
      if (o.signal?.aborted || this.closed.aborted) {
        leave?.();
        continue;
      }
      if (!attempts.unknown) attempts.first = performance.now();
      const url = this.nodes.pick(),
        began = performance.now();
      const limit = span([o.signal, this.closed], o.limitMs ?? attemptMs, timeout);
      const untrack = uncountedOnRetry.includes(method)
        ? undefined
        : this.failover.track(url, () => limit.abort(failedOver));
      let binary: Binary | undefined;
      try {
        const request = build() as Json;
        if (began >= this.binaryFrom) binary = toBinary(method, request, this.hasFormat9);
        const target = {
          fetch: this.fetch,
          url,
          key,
          signal: limit.signal,
          leader: (at: string) => this.nodes.leads(at),
          mayBeMock: this.mayBeMock,
        };
        const answer = await unary(target, method, binary ?? JSON.stringify(request));
        this.met = true;
        this.lastFailure = undefined;
        return answer as T;
      } catch (error) {
        if (!(error instanceof Failure)) throw error;
        // A wrong address changes nothing, whatever status it responds with.
        if (error.verdict === "unknown" && (this.met || !error.mismatch)) attempts.unknown = true;
        if (error.error.reason !== "NO_ANSWER") this.met = true;
        this.check(o, attempts, error.error);
        const { reason } = error.error;
        // A proxy may accept or understand only JSON.
        if (binary && (error.mismatch || reason === "MALFORMED" || reason === "")) {
          this.binaryFrom = performance.now() + fallbackMs;
          continue;
        }
        if (o.replacesStream) {
          if (error.mismatch || reason === "NO_LEADER") throw error;
          this.noteHeld(error, began, limit.signal);
          if (performance.now() - began >= settledMs) pace.reset();
        }
        if (error.verdict === "final") {
          if (await this.key.renewed(error.error, key)) continue;
          throw this.refused(error.error, attempts, o);
        }
        pace.failed(error, url);
        this.lastFailure = error.error;
        o.failed?.(error.error);
        if (pace.hopeless(this.met, began, o.failed ? Infinity : this.firstContactMs))
          throw attempts.unknown && !o.harmless ? unknownOutcome(error.error) : error.error;
      } finally {
        untrack?.();
        limit.end();
        leave?.();
      }
      await pace.wait(o.signal, this.closed);
    }
  }

  /** noteHeld counts an idle request that a proxy's timeout has ended as contact: its address is not wrong. */
  private noteHeld(failure: Failure, began: number, own: AbortSignal): void {
    const held = performance.now() - began >= this.firstContactMs && !own.aborted;
    if (held && failure.verdict === "unknown" && !failure.mismatch) this.met = true;
  }

  /** check throws when nobody wants the answer any more. */
  check(o: CallOptions, attempts: Attempts, last = this.lastFailure): void {
    const over = this.closed.aborted ? this.closed : o.signal?.aborted ? o.signal : undefined;
    if (!over) return;
    const why: unknown = over.reason;
    if (attempts.unknown && !o.harmless) throw unknownOutcome(why);
    if (reasonOf(why) === "NO_ANSWER" && last) {
      throw new FairlaneError("NO_ANSWER", `${(why as Error).message}; last attempt: ${last.message}`, {
        cause: last,
      });
    }
    throw why;
  }

  /**
   * refused is the error after a final refusal. One about the session or number alone does not tell
   * what an earlier attempt did.
   */
  private refused(error: FairlaneError, attempts: Attempts, o: CallOptions): FairlaneError {
    const silent =
      isKeyRefusal(error) ||
      isProxyLimit(error) ||
      ["TOO_OLD", "SESSION_ENDED", "SESSION_REPLACED", "INTERNAL"].includes(error.reason);
    return attempts.unknown && !o.harmless && silent ? unknownOutcome(error) : error;
  }

  /**
   * follow reads a stream over as many connections and nodes as it takes. `read` takes each
   * message, and gives what the caller gets and whether that was the last, or whether to go on with
   * another connection ("again"). `request` says from where to go on. `confirm` is asked when a
   * node knows nothing of what is followed, which may only lag behind.
   */
  async *follow<T>(
    method: string,
    request: () => Json,
    read: (m: Json) => { out?: T[]; then?: "end" | "again" },
    o: { signal?: AbortSignal; confirm?: () => Promise<unknown> } = {},
  ): AsyncGenerator<T, void, void> {
    const pace = new Pace(this, false);
    let url = this.nodes.near;
    for (;;) {
      this.check({ signal: o.signal, harmless: true }, { unknown: false, first: 0 }, pace.last);
      const began = performance.now(),
        key = await this.key.current();
      const silence = span([o.signal, this.closed]);
      const watch = () =>
        setTimeout(() => silence.abort(timeout(`no data received for ${silenceMs / 1000} s`)), silenceMs);
      let timer = watch();
      const track = () => this.failover.track(url, () => silence.abort(failedOver), began);
      let untrack = track();
      try {
        const stream = messages({ fetch: this.fetch, url, key, signal: silence.signal }, method, request());
        for await (const m of stream) {
          clearTimeout(timer); // the time that our reader takes is not the node's
          this.met = true;
          const { out, then } = read(m);
          if (then === "end") await farewell(stream);
          untrack(); // the reader may never resume, and the watch must not keep the process alive
          if (out) yield* out;
          if (then === "end") return;
          if (then === "again") break;
          timer = watch();
          untrack = track();
        }
        pace.failed(new Failure(new FairlaneError("NO_ANSWER", `${url} closed the stream`), "nothing"), url);
      } catch (error) {
        if (!(error instanceof Failure)) throw error;
        this.check({ signal: o.signal, harmless: true }, { unknown: false, first: 0 }, error.error);
        if (error.verdict === "final") {
          if (await this.key.renewed(error.error, key)) continue;
          if (!error.error.reason.startsWith("UNKNOWN_") || !o.confirm) throw error.error;
          await o.confirm();
        }
        this.noteHeld(error, began, silence.signal);
        pace.failed(error, url);
        if (pace.hopeless(this.met, began, this.firstContactMs)) throw error.error;
      } finally {
        untrack();
        clearTimeout(timer);
        silence.end();
        silence.abort(undefined);
      }
      if (performance.now() - began >= settledMs) pace.reset();
      url = silence.signal.reason === failedOver ? this.nodes.near : this.nodes.after(url);
      await pace.wait(o.signal, this.closed);
    }
  }
}

/**
 * farewell reads the end that follows the last message, so that the connection can be used again.
 */
async function farewell(stream: AsyncGenerator<Json, void, void>): Promise<void> {
  const limit = span([], 100);
  await Promise.race([stream.next().catch(() => undefined), sleep(1000, limit.signal)]);
  limit.abort(undefined);
  limit.end();
}

/** Room lets in so many at a time, in the order in which they came. */
class Room {
  private readonly waiting: (() => void)[] = [];
  constructor(private free: number) {}

  /**
   * enter gives the function that leaves. When the signal aborts it goes on at once: the caller
   * looks at it.
   */
  async enter(signal: AbortSignal | undefined): Promise<() => void> {
    if (this.free > 0) {
      this.free--;
      return this.leave;
    }
    let got = false;
    await new Promise<void>((resolve) => {
      const go = () => {
        got = true;
        stop();
        resolve();
      };
      this.waiting.push(go);
      const stop = signal
        ? onAbort(signal, () => {
            const i = this.waiting.indexOf(go);
            if (i >= 0) this.waiting.splice(i, 1);
            resolve();
          })
        : () => {};
    });
    return got ? this.leave : () => {};
  }

  private readonly leave = (): void => {
    const next = this.waiting.shift();
    if (next) next();
    else this.free++;
  };
}

/**
 * Pace says when the next attempt comes: at once at another node, after a pause when all were
 * asked.
 */
export class Pace {
  last: FairlaneError | undefined;
  private readonly began = performance.now();
  private tries = 0;
  private failures = 0;
  private mismatches = 0;
  private pause = 0;
  private delay = 0;

  /** moves: after a failure the other calls go to another node too. */
  constructor(
    private readonly link: { nodes: Nodes },
    private readonly moves = true,
  ) {}

  failed(failure: Failure, url: string): void {
    this.last = failure.error;
    this.failures++;
    this.mismatches = failure.mismatch ? this.mismatches + 1 : 0;
    this.delay = 0;
    const { reason, retryAfterMs } = failure.error;
    if (reason === "BUSY" || reason === "TOO_MANY_OPEN" || reason === "TOO_MANY_CALLS") {
      this.delay = retryAfterMs + jitter(this.next()); // the leader is at work; the other nodes would ask the same one
      return;
    }
    if (this.moves) this.link.nodes.leave(url, failure.error.metadata["leader_url"]);
    if (++this.tries % this.link.nodes.count === 0) this.delay = Math.max(retryAfterMs, jitter(this.next()));
  }

  /**
   * hopeless: no node can be talked to in this way, or none has ever answered and that has lasted.
   * Once nodes have answered, a page in their place is a proxy's, and passes. What counts is when
   * the last attempt began, because a blocked event loop also makes an attempt time out.
   */
  hopeless(met: boolean, attemptBegan: number, firstContactMs: number): boolean {
    if (met || this.failures < this.link.nodes.count) return false;
    if (this.mismatches >= this.link.nodes.count) return true;
    return this.last?.reason === "NO_ANSWER" && attemptBegan - this.began >= firstContactMs;
  }

  reset(): void {
    this.tries = this.pause = 0;
  }

  async wait(...signals: (AbortSignal | undefined)[]): Promise<void> {
    if (this.delay <= 0) return;
    const either = span(signals);
    await sleep(this.delay, either.signal);
    either.end();
  }

  private next(): number {
    this.pause = Math.min(Math.max(2 * this.pause, pauseFirst), pauseMost);
    return this.pause;
  }
}
