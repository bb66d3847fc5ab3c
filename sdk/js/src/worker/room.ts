import { workerData, type MessagePort } from "node:worker_threads";
import type { ResultsQuery } from "../prerequisites.js";
import { longest } from "../time.js";
import type { Json } from "../wire.js";
import { current, within } from "./current.js";
import { execute } from "./execute.js";
import { load, type HandlerFile } from "./load.js";
import type { FromJob, FromRoom, RoomData, ToJob, ToRoom } from "./messages.js";
import { pack, unpack } from "./portable.js";
import { Running, type Results } from "./run.js";
import { Discard } from "./steer.js";

// The program of a handler thread, which runs the handlers of one file, one job at a time. It does not
// use parentPort: loaders, watchers and the handlers themselves post their own messages there.

const data = workerData as Partial<RoomData>;
const { control, file, stopMs } = data as RoomData;
delete data.control;
const tell = (m: FromRoom): void => control.postMessage(m);

const exit = process.exit.bind(process);

/**
 * Attempt is the job that runs now. A stray error of its own does not fail it, unless the error seems to have
 * taken the place of its result: the thread runs out of work, or an exception is followed by no result in stopMs.
 */
class Attempt {
  readonly running: Running;
  private written = 0;
  private taken = 0;
  private passes = 0;
  /** reading has the passes over the results that wait for the main thread. */
  private readonly reading = new Map<number, (m: Extract<ToJob, { t: "result" }>) => void>();
  private stray: { error: unknown } | undefined;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly port: MessagePort,
    fence: string,
    job: Json,
  ) {
    const running = (this.running = new Running(fence, job, {
      write: (data) => {
        this.written += data.length;
        this.send({ t: "write", data });
        this.hold();
      },
      progress: (fraction, message) => this.send({ t: "progress", fraction, message }),
      cost: (cost) => this.send({ t: "cost", cost }),
      results: (query) => this.results(query),
    }));
    port.on("message", (m: ToJob) => {
      if (m.t === "stop") within(running, () => running.stop(m.reason));
      else if (m.t === "has") running.has((this.taken += m.bytes));
      else if (m.t === "result") this.reading.get(m.pass)?.(m);
      else running.fail(unpack(m.error));
      this.hold();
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
    if (this.stray && this.taken >= this.written && !this.reading.size) this.port.unref();
    else this.port.ref();
  }

  /** giveUp ends the thread, so that the handler cannot continue beside the next job. */
  giveUp(): void {
    this.send({ t: "stuck", error: pack(this.stray?.error) });
    exit(1);
  }

  end(last: FromJob): void {
    clearTimeout(this.timer);
    control.ref();
    this.running.end();
    this.send(last);
    this.port.close();
  }
}

let active: Attempt | undefined;

function stray(error: unknown, isException: boolean): void {
  const owner = current.getStore();
  tell({ t: "stray", job: owner?.run.id, error: pack(error) });
  if (!owner || owner === active?.running) active?.suspect(error, isException);
}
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

async function begin({ port, fence, job, checked, result }: Extract<ToRoom, { t: "run" }>): Promise<void> {
  const attempt = new Attempt(port, fence, job),
    { running } = attempt;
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
  attempt.end(
    "result" in outcome ? { t: "returned", result: outcome.result } : { t: "threw", error: pack(error) },
  );
}
