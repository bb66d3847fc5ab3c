import { receiveMessageOnPort, workerData, type MessagePort } from "node:worker_threads";
import type { ResultsQuery } from "../prerequisites.js";
import { longest } from "../time.js";
import type { Json } from "../wire.js";
import { hasChildren, stopChildren, watchChildren } from "./children.js";
import { current, within } from "./current.js";
import { execute } from "./execute.js";
import { load, type HandlerFile } from "./load.js";
import type { FromJob, FromRoom, RoomData, ToJob, ToRoom } from "./messages.js";
import { pack, unpack } from "./portable.js";
import { Remote } from "./resume/remote.js";
import { Running, type Results } from "./run.js";
import { Discard } from "./steer.js";

// The program of a handler thread, which runs the handlers of one file, one job at a time. It does not
// use parentPort: loaders, watchers and the handlers themselves post their own messages there.

const data = workerData as Partial<RoomData>;
const { control, file, stopMs } = data as RoomData;
delete data.control;
const tell = (m: FromRoom): void => control.postMessage(m);

const exit = process.exit.bind(process);

/** lingerMs is how long the work that a stopped handler leaves behind has to end before the thread is replaced. */
const lingerMs = 1000;

/**
 * Attempt is the job that runs now. A stray error of its own does not fail it, unless the error seems to have
 * taken the place of its result: the thread runs out of work, or an exception is followed by no result in stopMs.
 */
class Attempt {
  readonly running: Running;
  private written = 0;
  private taken = 0;
  private passes = 0;
  private over = false;
  /** reading has the passes over the results that wait for the main thread. */
  private readonly reading = new Map<number, (m: Extract<ToJob, { t: "result" }>) => void>();
  private remote: Remote | undefined;
  private stray: { error: unknown } | undefined;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly port: MessagePort,
    fence: string,
    job: Json,
  ) {
    this.running = new Running(fence, job, {
      write: (data, intervalMs) => {
        this.written += data.length;
        this.send({ t: "write", data, intervalMs });
        this.hold();
      },
      progress: (fraction, message) => this.send({ t: "progress", fraction, message }),
      cost: (cost, method) => this.send({ t: "cost", cost, method }),
      results: (query) => this.results(query),
      operations: () => {
        this.remote = new Remote((call) => {
          this.send(call);
          this.hold();
        });
        return this.remote.operations;
      },
      busy: (busyMs) => tell({ t: "busy", job: this.running.run.id, fence, busyMs }),
      observed: () => {
        if (active === this) this.send({ t: "observed" }); // otherwise the outcome is already decided
      },
      watch: (signal) => this.watch(signal),
    });
    port.on("message", (m: ToJob) => this.take(m));
  }

  private take(m: ToJob): void {
    const { running } = this;
    if (m.t === "stop") within(running, () => running.stop(m.reason));
    else if (m.t === "outage") within(running, () => running.stopForOutage());
    else if (m.t === "has") running.has((this.taken += m.bytes));
    else if (m.t === "result") this.reading.get(m.pass)?.(m);
    else if (m.t === "resume") this.remote?.take(m);
    else running.fail(unpack(m.error));
    this.hold();
  }

  /** poll takes the messages that wait because the handler blocks the loop. */
  poll(): void {
    for (let next; !this.over && (next = receiveMessageOnPort(this.port));) this.take(next.message as ToJob);
  }

  /** watch lets a handler that never yields see its signal abort, so that it can run its `finally` blocks. */
  private watch(signal: AbortSignal): void {
    const inherited = Object.getPrototypeOf(signal) as AbortSignal;
    const aborted = (): boolean => {
      this.poll();
      return Reflect.get(inherited, "aborted", signal);
    };
    const throwIfAborted = (): void => {
      if (aborted()) throw signal.reason;
    };
    Object.defineProperties(signal, {
      aborted: { get: aborted, configurable: true },
      throwIfAborted: { value: throwIfAborted, configurable: true, writable: true },
    });
  }

  send(m: FromJob): void {
    this.port.postMessage(m);
  }

  private results(query: ResultsQuery): Results {
    const pass = this.passes++;
    return {
      next: () =>
        new Promise((resolve, reject) => {
          this.reading.set(pass, (m) => {
            this.reading.delete(pass);
            if ("error" in m) reject(unpack(m.error));
            else resolve(m.next);
          });
          this.send({ t: "result", pass, query });
          this.hold();
        }),
    };
  }

  suspect(error: unknown, isException: boolean): void {
    this.stray = { error };
    if (isException) this.timer ??= setTimeout(() => this.giveUp(), Math.min(stopMs, longest)).unref();
    control.unref();
    this.hold();
  }

  /** hold keeps the thread alive unless there was a stray error and no write or read waits. */
  private hold(): void {
    const waits = this.taken < this.written || this.reading.size > 0 || this.remote?.waits;
    if (this.over || (this.stray && !waits)) this.port.unref();
    else this.port.ref();
  }

  /** giveUp ends the thread, so that the handler cannot continue beside the next job. */
  giveUp(): void {
    this.send({ t: "stuck", error: pack(this.stray?.error) });
    exit(1);
  }

  async end(last: FromJob): Promise<void> {
    this.poll();
    const stopped = this.running.stoppedBy !== undefined;
    this.over = true;
    clearTimeout(this.timer);
    this.running.end();
    this.remote?.end();
    if (stopped) this.send({ t: "lingers" });
    this.send(last);
    if (stopped) await this.linger();
    control.ref();
    this.port.close();
  }

  /**
   * linger keeps the thread only if its event loop runs out of work. Nothing else shows that the attempt has left
   * no timer, request or nested thread behind.
   */
  private async linger(): Promise<void> {
    const { fence } = this.running;
    const idle = await new Promise<boolean>((resolve) => {
      this.timer = setTimeout(resolve, Math.min(lingerMs, stopMs / 2), false).unref();
      // A library that listens too has now shut down, so the thread cannot run more jobs.
      process.once("beforeExit", () => resolve(process.listenerCount("beforeExit") === 1));
      control.unref();
      this.hold();
    });
    clearTimeout(this.timer);
    if (idle && !hasChildren(fence)) return this.send({ t: "quiet" });
    await stopChildren(fence);
    exit(0);
  }
}

let active: Attempt | undefined;

function stray(error: unknown, isException: boolean): void {
  const owner = current.getStore();
  tell({ t: "stray", job: owner?.run.id, error: pack(error) });
  if (!owner || owner === active?.running) active?.suspect(error, isException);
}
watchChildren(tell);
process.on("unhandledRejection", (error) => stray(error, false));
process.on("uncaughtException", (error) => stray(error, true));
process.on("beforeExit", () => active?.giveUp());

process.exit = (code): never => {
  const owner = current.getStore();
  if (!owner || owner === active?.running) return exit(code);
  tell({ t: "retire" });
  throw new Error(
    "process.exit() was called after the handler had returned; the thread exits when it is idle",
  );
};

/** If the file is broken this never settles, and the main thread closes the room. */
const loaded = new Promise<HandlerFile>((resolve) => {
  load(file).then(resolve, (error: unknown) => tell({ t: "broken", error: pack(error) }));
});
void loaded.then(() => tell({ t: "loaded" }));

control.on("message", (m: ToRoom) => (m.t === "run" ? void begin(m) : exit(0)));
control.on("messageerror", () => exit(1));

async function begin(request: Extract<ToRoom, { t: "run" }>): Promise<void> {
  const { port, fence, job, devices, checked, result } = request;
  const attempt = new Attempt(port, fence, job),
    { running } = attempt;
  running.assign(devices);
  const { handlers, middleware } = await loaded;
  attempt.send({ t: "started" });
  const { kind } = running.run;
  const handler = (args: unknown): unknown => {
    const own = handlers[kind];
    if (typeof own !== "function")
      throw new Discard(`${file} has no handler for ${JSON.stringify(kind)} in its default export`);
    return own(checked ? checked.args : args, running.run);
  };
  active = attempt;
  const handling = { task: { kind, result }, handler };
  const sent = new Set<string>(); // an array can have the same problem in each element
  const warn = (cause: string, message: string): void => {
    if (!sent.has(cause)) attempt.send({ t: "warn", cause, message });
    sent.add(cause);
  };
  const { outcome, error } = await current.run(running, execute, running, handling, { middleware, warn });
  active = undefined;
  await attempt.end(
    "result" in outcome ? { t: "returned", result: outcome.result } : { t: "threw", error: pack(error) },
  );
}
