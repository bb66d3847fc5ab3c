import * as http2 from "node:http2";
import { FairlaneError } from "../errors.js";
import { failedOver } from "../failover.js";
import { attemptMs, type Link } from "../link.js";
import { Live } from "../live.js";
import { decode, Writer } from "../protobuf.js";
import { onAbort } from "../time.js";
import { Failure, Frames, fromConnect, headers, noAnswer, type ConnectError, type Json } from "../wire.js";
import { workRequest, workResponse } from "./work.js";

/** Broken is given to a call whose stream ended before its answer. */
export class Broken extends Error {
  constructor(
    readonly failure: Failure,
    readonly written: boolean,
  ) {
    super(failure.message);
  }
}

interface Open {
  id: number;
  call: Json;
  written: boolean;
  /** due: when the answer is late; 0: the call waits for a job. */
  due: number;
  resolve: (answer: Json) => void;
  reject: (error: Broken) => void;
  sent: (() => void) | undefined;
}

const maxCalls = 1024,
  maxMessage = 1 << 20,
  headerBytes = 5;

const keepAliveMs = 1000;

/**
 * WorkStream is one stream of WorkerService.Work at one node: many calls, each answered by itself.
 */
export class WorkStream {
  readonly ended: Promise<Failure>;
  /** began when it stood. */
  readonly began = performance.now();
  /** resumeCalls is true if the node accepts saves and children on the stream. */
  resumeCalls = false;
  private last = 0;
  private readonly open = new Live<number, Open>();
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
    session: string,
    o: {
      lowest: () => number;
      news: () => void;
      leader: (url: string) => void;
      link: Link;
      signal: AbortSignal;
    },
  ): Promise<WorkStream> {
    const { origin, prefix, options } = o.link.http2(url);
    const connection = http2.connect(origin, {
      ...options,
      settings: { initialWindowSize: 4 << 20, enablePush: false },
    });
    connection.on("connect", () => connection.setLocalWindowSize(4 << 20));
    const stream = connection.request({
      ":method": "POST",
      ":path": prefix + "/fairlane.v1.WorkerService/Work",
      ...headers(key, "application/connect+proto"),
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
      void work.ended.then(o.link.failover.track(url, () => fail(noAnswer(url, failedOver))));
      connection.on("error", (error) => fail(noAnswer(url, error)));
      stream.on("error", (error) => fail(noAnswer(url, error)));
      stream.on("close", () => fail(noAnswer(url, new Error("the node closed the stream"))));
      // Jobs are passed to the main thread with their whole buffer, so a small part of one is copied.
      const frames = new Frames((bytes) =>
        decode(workResponse, 2 * bytes.length > bytes.buffer.byteLength ? bytes : new Uint8Array(bytes)),
      );
      let status = 0,
        stands = false,
        words = "";
      // Paused, because Deno can emit the first data before the response.
      stream.pause().on("response", (head) => {
        status = Number(head[":status"]);
        stream.resume();
      });
      const receive = (part: Buffer): void => {
        if (status !== 200) {
          words = (words + part.toString()).slice(0, 1 << 16);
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
            work.resumeCalls = message["resumeCalls"] === true;
            clearTimeout(timer);
            resolve(work);
          }
        }
      };
      stream.on("data", (part: Buffer) => {
        try {
          receive(part);
        } catch (error) {
          fail(noAnswer(url, error)); // what responds is not a node
        }
      });
      stream.on("end", () => {
        if (status !== 200) fail(answered(url, status, words));
      });
      work.write({ session, keepAlive: true });
      work.quiet = setInterval(() => work.write({ keepAlive: true }), keepAliveMs);
    });
  }

  /** ask sends a call with the next message, and gives its answer. */
  ask(
    kind: string,
    request: Json,
    o: { waits: boolean; urgent: boolean; sent?: () => void },
  ): { answer: Promise<Json>; settle: () => void; drop: () => void } {
    const id = ++this.last;
    const answer = new Promise<Json>((resolve, reject) => {
      const one = {
        id,
        call: { id, [kind]: request },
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
    for (const one of this.open.values()) {
      this.open.delete(one.id);
      one.reject(new Broken(why, one.written));
    }
    this.tell(why);
  }

  /** flush writes what was asked for in this turn of the loop, in one message if it fits. */
  private flush(): void {
    if (this.flushing) return;
    this.flushing = true;
    // After the microtasks, in which the other outcomes of the same message get here.
    process.nextTick(() => {
      this.flushing = false;
      while (!this.over && (this.queue.length || this.settles.length)) {
        const writer = new Writer(headerBytes);
        let count = 0;
        for (; count < Math.min(this.queue.length, maxCalls) && writer.length < maxMessage; count++) {
          const one = this.queue[count]!;
          if (!this.open.has(one.id)) continue;
          writer.add(workRequest, { calls: [one.call] });
          one.written = true;
          one.sent?.();
        }
        this.queue = this.queue.slice(count);
        this.write({ settle: this.settles.splice(0) }, writer);
        this.quiet?.refresh();
      }
    });
  }

  /** write sends one message, in Connect's envelope: a byte of flags, and four for the length. */
  private write(fields: Json, writer = new Writer(headerBytes)): void {
    writer.add(workRequest, { lowest: this.lowest(), ...fields });
    const { bytes } = writer;
    bytes[0] = 0;
    bytes.writeUInt32BE(bytes.length - headerBytes, 1);
    this.stream.write(bytes);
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

export const late = new Failure(
  new FairlaneError("NO_ANSWER", "a request on the stream timed out"),
  "unknown",
);

function answered(url: string, status: number, words: string): Failure {
  try {
    return fromConnect(JSON.parse(words) as ConnectError);
  } catch {
    return noAnswer(url, new Error(`HTTP status ${status} instead of a stream, probably from a proxy`));
  }
}
