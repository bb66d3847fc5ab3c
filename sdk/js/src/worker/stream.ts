import * as http2 from "node:http2";
import {
  FairlaneError,
  fromBody,
  isUnknownField,
  judge,
  reasonOf,
  workerEnd,
  type ErrorBody,
} from "../errors.js";
import { attemptMs, Pace, type Attempts, type Link } from "../link.js";
import type { Certificates } from "../node.js";
import { jitter, onAbort, orAbort, sleep, span } from "../time.js";
import {
  envelope,
  Failure,
  Frames,
  fromConnect,
  headers,
  noAnswer,
  type ConnectError,
  type Json,
} from "../wire.js";

/** Broken is given to a call whose stream ended before its answer. */
class Broken extends Error {
  constructor(
    readonly failure: Failure,
    readonly written: boolean,
  ) {
    super(failure.message);
  }
}

interface Open {
  call: Json;
  written: boolean;
  /** due: when the answer is late; 0: the call waits for a job. */
  due: number;
  resolve: (answer: Json) => void;
  reject: (error: Broken) => void;
  sent: (() => void) | undefined;
}

const maxCalls = 1024,
  maxMessage = 1 << 20;

const keepAliveMs = 1000;
/**
 * An older node rejects keep-alives by ending the stream. Streams that are opened within
 * withoutKeepAliveMs of that omit them. Later ones try again, since the node may have been upgraded.
 */
const withoutKeepAliveMs = 10_000;
/** pollMs is how long a unary claim waits. It is short, so that a suspended worker soon stops getting jobs. */
const pollMs = 3000;

/**
 * WorkStream is one stream of WorkerService.Work at one node: many calls, each answered by itself.
 */
class WorkStream {
  readonly ended: Promise<Failure>;
  /** began when it stood. */
  readonly began = performance.now();
  private last = 0;
  private readonly open = new Map<number, Open>();
  private queue: Open[] = [];
  private settles: string[] = [];
  private flushing = false;
  private over: Failure | undefined;
  private readonly tell: (why: Failure) => void;
  private readonly look: NodeJS.Timeout;
  private quiet: NodeJS.Timeout | undefined;
  private pinged = 0;

  private constructor(
    private readonly connection: http2.ClientHttp2Session,
    private readonly stream: http2.ClientHttp2Stream,
    private readonly lowest: () => number,
  ) {
    let tell!: (why: Failure) => void;
    this.ended = new Promise((resolve) => (tell = resolve));
    this.tell = tell;
    this.look = setInterval(() => this.guard(), 1000);
  }

  /** open gives a stream that stands, or throws a Failure. */
  static async open(
    url: string,
    key: string | undefined,
    first: Json,
    o: {
      lowest: () => number;
      news: () => void;
      leader: (url: string) => void;
      certificates: Certificates | undefined;
      signal: AbortSignal;
    },
  ): Promise<WorkStream> {
    const at = new URL(url);
    const connection = http2.connect(at.origin, {
      ...o.certificates?.current(),
      settings: { initialWindowSize: 4 << 20, enablePush: false },
    });
    connection.on("connect", () => connection.setLocalWindowSize(4 << 20));
    const stream = connection.request({
      ":method": "POST",
      ":path": at.pathname.replace(/\/$/, "") + "/fairlane.v1.WorkerService/Work",
      ...headers(key, "application/connect+json"),
    });
    const work = new WorkStream(connection, stream, o.lowest);
    return await new Promise<WorkStream>((resolve, reject) => {
      const fail = (why: Failure) => {
        clearTimeout(timer);
        reject(why);
        work.close(why);
      };
      const timer = setTimeout(
        () => fail(noAnswer(url, new Error("timed out establishing a stream"))),
        attemptMs,
      );
      const abort = () => fail(noAnswer(url, new Error("the worker is shutting down")));
      void work.ended.then(onAbort(o.signal, abort));
      connection.on("error", (error) => fail(noAnswer(url, error)));
      stream.on("error", (error) => fail(noAnswer(url, error)));
      stream.on("close", () => fail(noAnswer(url, new Error("the node closed the stream"))));
      const frames = new Frames();
      let status = 0,
        stands = false,
        words = "";
      stream.on("response", (head) => (status = Number(head[":status"])));
      stream.on("data", (part: Buffer) => {
        if (status !== 200) {
          words += part.toString();
          return;
        }
        for (const { message, end } of frames.add(part)) {
          if (end) {
            const error = (message as { error?: ConnectError }).error;
            fail(error ? fromConnect(error) : noAnswer(url, new Error("the node closed the stream")));
            return;
          }
          if (message["leaderUrl"]) o.leader(message["leaderUrl"] as string);
          work.answers((message["answers"] as Json[] | undefined) ?? []);
          if (message["heartbeatNow"]) o.news();
          if (!stands) {
            stands = true;
            clearTimeout(timer);
            resolve(work);
          }
        }
      });
      stream.on("end", () => {
        if (status !== 200) fail(answered(url, status, words));
      });
      stream.write(envelope({ ...first, lowest: String(o.lowest()) }));
      if (first["keepAlive"])
        work.quiet = setInterval(() => stream.write(envelope({ keepAlive: true })), keepAliveMs);
    });
  }

  /** ask sends a call with the next message, and gives its answer. */
  ask(
    call: Json,
    o: { waits: boolean; urgent: boolean; sent?: () => void },
  ): { answer: Promise<Json>; settle: () => void; drop: () => void } {
    const id = ++this.last;
    const answer = new Promise<Json>((resolve, reject) => {
      const one = {
        call: { id: String(id), ...call },
        written: false,
        due: o.waits ? 0 : performance.now() + attemptMs,
        resolve,
        reject,
        sent: o.sent,
      };
      if (this.over) return reject(new Broken(this.over, false));
      this.open.set(id, one);
      if (o.urgent) this.queue.unshift(one);
      else this.queue.push(one);
      this.flush();
    });
    return {
      answer,
      settle: () => {
        const one = this.open.get(id);
        if (!one) return;
        one.due = performance.now() + attemptMs;
        this.settles.push(String(id));
        this.flush();
      },
      drop: () => this.open.delete(id), // its answer, if it brings a job, is found by the heartbeats
    };
  }

  close(why: Failure): void {
    if (this.over) return;
    this.over = why;
    clearInterval(this.look);
    clearInterval(this.quiet);
    this.stream.close(http2.constants.NGHTTP2_CANCEL);
    this.connection.close();
    setTimeout(() => this.connection.destroy(), 100).unref();
    for (const one of this.open.values()) one.reject(new Broken(why, one.written));
    this.open.clear();
    this.tell(why);
  }

  /** flush writes what was asked for in this turn of the loop, in one message if it fits. */
  private flush(): void {
    if (this.flushing) return;
    this.flushing = true;
    setImmediate(() => {
      this.flushing = false;
      while (!this.over && (this.queue.length || this.settles.length)) {
        const calls: string[] = [];
        let bytes = 0;
        while (this.queue.length && calls.length < maxCalls && bytes < maxMessage) {
          const one = this.queue.shift()!;
          if (!this.open.has(Number(one.call["id"]))) continue;
          const text = JSON.stringify(one.call);
          one.written = true;
          one.sent?.();
          bytes += text.length;
          calls.push(text);
        }
        this.stream.write(
          raw(
            `{"lowest":"${this.lowest()}","calls":[${calls.join()}],"settle":${JSON.stringify(this.settles)}}`,
          ),
        );
        this.settles = [];
        this.quiet?.refresh();
      }
    });
  }

  private answers(list: Json[]): void {
    for (const answer of list) {
      const id = Number(answer["id"]),
        one = this.open.get(id);
      this.open.delete(id);
      one?.resolve(answer);
    }
  }

  /** guard ends a stream whose node is dead, or with an answer that is late. */
  private guard(): void {
    const now = performance.now();
    for (const one of this.open.values()) {
      if (one.written && one.due && now >= one.due) return this.close(late);
    }
    if (this.pinged && now - this.pinged >= 4000) return this.close(late);
    if (this.pinged || this.connection.destroyed) return;
    this.pinged = now;
    this.connection.ping(() => (this.pinged = 0));
  }
}

const late = new Failure(new FairlaneError("NO_ANSWER", "a request on the stream timed out"), "unknown");

function raw(json: string): Buffer {
  const out = Buffer.allocUnsafe(5 + Buffer.byteLength(json));
  out[0] = 0;
  out.writeUInt32BE(out.length - 5, 1);
  out.write(json, 5);
  return out;
}

function answered(url: string, status: number, words: string): Failure {
  try {
    return fromConnect(JSON.parse(words) as ConnectError);
  } catch {
    return noAnswer(url, new Error(`HTTP status ${status} instead of a stream`));
  }
}

// While no stream can be had, calls are sent alone: after patienceFirst when none ever stood, else
// after patience.
const patienceFirst = 3000,
  patience = 15_000,
  retryMost = 60_000;

/** maxBreaks streams can end with one call on them, before that call is sent alone. */
const maxBreaks = 3;

export interface AskOptions {
  signal: AbortSignal;
  attempts: Attempts;
  /** waits: the call waits on the server for a job. */
  waits?: boolean;
  /** once: a heartbeat, which overtakes the others and is not sent again. */
  once?: boolean;
  /** settler is given what makes the call settle. */
  settler?: (settle: () => void) => void;
}

/** Calls carries the calls of one session over a stream, and alone while there is none. */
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

  /** run keeps a stream until the session ends. */
  async run(): Promise<void> {
    if (this.singleCalls) return;
    const { signal } = this.o;
    let hopped = -Infinity,
      rejected = -Infinity,
      pace = new Pace(this.link),
      since = performance.now(),
      stood = false,
      pause = 1000;
    while (!signal.aborted) {
      const url = this.link.nodes.pick();
      const key = await this.link.key.current();
      let why: Failure;
      try {
        let leader = "";
        const stream = await WorkStream.open(
          url,
          key,
          {
            session: this.session,
            keepAlive: performance.now() - rejected > withoutKeepAliveMs || undefined,
          },
          { ...this.o, certificates: this.link.certificates, leader: (at) => (leader = at) },
        );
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
        why = await stream.ended;
        since = performance.now();
        if (since - stream.began > 5000) pace = new Pace(this.link);
        pause = 1000;
      } catch (error) {
        if (!(error instanceof Failure)) throw error;
        why = error;
      }
      this.set(undefined, this.alone);
      if (signal.aborted) return;
      if (isUnknownField(why.error) && why.error.metadata["field"] === "keepAlive") {
        rejected = performance.now();
        continue;
      }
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
      const stream = o.once ? this.stream : await this.ready(o.signal);
      o.signal.throwIfAborted();
      // A proxy can end a stream at its limit on a request's size. A unary RPC gets its reason.
      if (!stream || breaks >= maxBreaks) return await this.single<T>(kind, request, waits, o);
      const body = kind === "claim" && waits ? { ...request, waitMs: "30000" } : request;
      const sent = () => {
        if (!o.attempts.unknown) o.attempts.first = performance.now();
      };
      const asked = stream.ask({ [kind]: body }, { waits, urgent: o.once === true, sent });
      o.settler?.(asked.settle);
      try {
        const answer = await orAbort(asked.answer, o.signal);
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
            failed: () => {},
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
