import { fromBody, judge, reasonOf, workerEnd, type ErrorBody } from "../errors.js";
import { attemptMs, Pace, settledMs, type Attempts, type Link } from "../link.js";
import { jitter, orAbort, sleep, span } from "../time.js";
import { Failure, type Json } from "../wire.js";
import type { Relayed } from "./messages.js";
import { prober } from "./reachability.js";
import { Broken, late, WorkStream } from "./stream.js";

/** pollMs is how long a unary claim waits. It is short, so that a suspended worker soon stops getting jobs. */
const pollMs = 3000;

// While no stream can be had, calls are sent alone: after patienceFirst when none ever stood, else
// after patience.
const patienceFirst = 3000,
  patience = 15_000,
  retryMost = 60_000;

/** maxBreaks streams can end with one call on them, before that call is sent as a unary RPC. */
const maxBreaks = 3;

export interface AskOptions {
  signal: AbortSignal;
  attempts: Attempts;
  /** waits: the call waits on the server for a job. */
  waits?: boolean;
  /** hurried reports that the call must no longer wait. It is asked before each attempt. */
  hurried?: () => boolean;
  /** once: a heartbeat, which overtakes the others and is not sent again. */
  once?: boolean;
  /** failed is called for each unary attempt that got no response. */
  failed?: (error: Error) => void;
  /** settler is given what makes the call settle. */
  settler?: (settle: () => void) => void;
}

/** Calls carries the calls of one session over a stream, or as unary RPCs while no stream is open. */
export class Calls {
  private stream: WorkStream | undefined;
  private alone: boolean;
  private waiting: (() => void)[] = [];
  /** suspect ends the stream on which a heartbeat got no answer in time. */
  suspect = () => {
    if (this.stream) this.stream.close(late);
    else this.link.nodes.leave(this.link.nodes.pick());
  };

  constructor(
    private readonly link: Link,
    private readonly session: string,
    private readonly singleCalls: boolean,
    private readonly o: {
      lowest: () => number;
      news: () => void;
      log: (level: "debug" | "info", message: string, details?: object) => void;
      changed: () => void;
      end: (error: unknown) => void;
      signal: AbortSignal;
    },
  ) {
    this.alone = singleCalls;
  }

  get streaming(): boolean {
    return !this.alone;
  }

  get canRelay(): boolean {
    return this.stream?.resumeCalls ?? false;
  }

  /** relay makes one attempt on the stream, and returns its WorkAnswer, if any. */
  async relay({ kind, request: { session, ...request } }: Relayed): Promise<Json | undefined> {
    if (!this.stream?.resumeCalls || session !== this.session) return undefined;
    return await this.stream
      .ask(kind, request, { waits: false, urgent: false })
      .answer.catch(() => undefined);
  }

  /** run keeps a stream until the session ends. */
  async run(): Promise<void> {
    if (this.singleCalls) return;
    const { signal } = this.o;
    let hopped = -Infinity,
      pace = new Pace(this.link),
      since = performance.now(),
      stood = false,
      probe = prober(this.o.news),
      pause = 1000;
    while (!signal.aborted) {
      const key = await this.link.key.current();
      const url = this.link.nodes.pick();
      let why: Failure;
      try {
        let leader = "";
        const stream = await WorkStream.open(url, key, this.session, {
          ...this.o,
          link: this.link,
          leader: (at) => (leader = at),
        });
        this.link.nodes.leads(leader);
        if (leader && this.link.nodes.pick() !== url && performance.now() - hopped > 1000) {
          hopped = performance.now();
          // a stream at the leader saves a hop
          stream.close(late);
          continue;
        }
        this.set(stream, false);
        if (stood) this.o.news(); // nobody watched the claims in between
        stood = true;
        probe = prober(this.o.news);
        why = await stream.ended;
        since = performance.now();
        if (since - stream.began > settledMs) pace = new Pace(this.link);
        pause = 1000;
      } catch (error) {
        if (!(error instanceof Failure)) throw error;
        why = error;
      }
      this.set(undefined, this.alone);
      if (signal.aborted) return;
      this.o.log("debug", "cannot establish a stream", { url, why: why.message });
      if (await this.link.key.renewed(why.error, key)) continue;
      const over = workerEnd(why.error);
      if (over) return this.o.end(over);
      if (!this.alone && performance.now() - since >= (stood ? patience : patienceFirst)) {
        this.o.log("info", "cannot establish a stream; using unary RPCs until one is established", {
          why: why.message,
        });
        this.set(undefined, true);
      }
      if (!this.alone) probe(); // otherwise the unary claims do it
      pace.failed(why, url);
      if (this.alone) await sleep(jitter((pause = Math.min(2 * pause, retryMost))), signal);
      else await pace.wait(signal);
    }
  }

  private set(stream: WorkStream | undefined, alone: boolean): void {
    const changed = alone !== this.alone;
    this.stream = stream;
    this.alone = alone;
    if (stream || alone) {
      const waiting = this.waiting;
      this.waiting = [];
      for (const go of waiting) go();
    }
    if (changed) this.o.changed();
  }

  /** ready waits until calls can be sent, in the one way or the other. */
  private async ready(signal: AbortSignal): Promise<WorkStream | undefined> {
    while (!this.stream && !this.alone && !signal.aborted) {
      await orAbort(new Promise<void>((resolve) => this.waiting.push(resolve)), signal);
    }
    return this.stream;
  }

  /**
   * ask sends a call until it is answered or finally refused. The answer is that of the call alone.
   */
  async ask<T>(
    kind: "claim" | "finish" | "release" | "heartbeat" | "output",
    request: Json,
    o: AskOptions,
  ): Promise<T> {
    let pause = 25,
      breaks = 0;
    let waits = o.waits === true;
    for (;;) {
      const stream = this.stream ?? (o.once ? undefined : await this.ready(o.signal));
      o.signal.throwIfAborted();
      if (o.hurried?.()) waits = false;
      // A proxy can end a stream at its limit on a request's size. A unary RPC gets its reason.
      if (!stream || breaks >= maxBreaks) return await this.single<T>(kind, request, waits, o);
      const body = kind === "claim" && waits ? { ...request, waitMs: "30000" } : request;
      const sent = () => {
        if (!o.attempts.unknown) o.attempts.first = performance.now();
      };
      const asked = stream.ask(kind, body, { waits, urgent: o.once === true, sent });
      o.settler?.(asked.settle);
      try {
        // Only a heartbeat has a signal of its own. That of the session closes the stream.
        const answer = await (o.once ? orAbort(asked.answer, o.signal) : asked.answer);
        const error = answer["error"] as ErrorBody | undefined;
        if (!error) return (answer[kind] ?? {}) as T;
        const refusal = fromBody(error),
          verdict = judge(refusal.reason);
        if (verdict === "unknown") o.attempts.unknown = true;
        if (verdict === "final" || o.once) throw refusal;
        await sleep(refusal.retryAfterMs + jitter((pause = Math.min(2 * pause, 1000))), o.signal);
      } catch (error) {
        asked.drop();
        if (!(error instanceof Broken)) throw error;
        if (o.once) throw error.failure.error;
        // Whether it was done is not known. A claim is then only to be answered: its lease, if it
        // has one, has begun.
        if (error.written) {
          o.attempts.unknown = true;
          waits = false;
          breaks++;
        }
      }
    }
  }

  private async single<T>(kind: string, request: Json, waits: boolean, o: AskOptions): Promise<T> {
    const method = {
      claim: "Claim",
      finish: "Finish",
      release: "Release",
      heartbeat: "Heartbeat",
      output: "AppendOutput",
    }[kind]!;
    for (;;) {
      const cut = span([o.signal]);
      if (waits) o.settler?.(() => cut.abort(settled));
      try {
        return await this.link.call<T>(
          `WorkerService/${method}`,
          () => {
            const body: Json = { ...request, session: this.session };
            if (kind !== "heartbeat" && kind !== "output") body["lowest"] = String(this.o.lowest());
            if (waits && !o.attempts.unknown) body["waitMs"] = String(pollMs);
            return body;
          },
          {
            signal: cut.signal,
            attempts: o.attempts,
            limitMs: waits ? pollMs + attemptMs : undefined,
            harmless: o.once,
            apart: waits || o.once,
            failed: (error) => o.failed?.(error),
          },
        );
      } catch (error) {
        if ((reasonOf(error) !== "UNKNOWN_OUTCOME" && error !== settled) || cut.signal.reason !== settled)
          throw error;
        waits = false;
        o.attempts.unknown = true;
      } finally {
        cut.end();
      }
    }
  }
}

const settled = new Error("the long poll for a claim was interrupted");
