import { strayMessage, type Log } from "../log.js";
import { longest, onAbort } from "../time.js";
import { isError } from "../values.js";
import type { Channel, Host, Notice } from "./host.js";
import { measure, watchMemory, type MemoryLimit } from "./memory.js";
import type { FromJob, JobRequest, ToJob } from "./messages.js";
import { pack, unpack } from "./portable.js";
import { reportBusy, type Backend } from "./resume/claim.js";
import { answer } from "./resume/remote.js";
import type { Results, Running } from "./run.js";
import { Discard } from "./steer.js";

/** exitMs is how long an idle room has to exit cleanly, which flushes its stdout. */
const exitMs = 1000;

interface Options {
  file: string;
  stopMs: number;
  log: Log;
  gpus: readonly number[];
  /** measured: jobs can have a memory limit. */
  measured: boolean | undefined;
}

/** Room is the main thread's handle to one handler thread or process, which runs the program of room.ts. */
export class Room {
  readonly loaded: Promise<void>;
  readonly exited: Promise<void>;
  /** gpus are the only ones that the process sees, if the worker isolates GPUs. */
  readonly gpus: readonly number[];
  /** started: the room has begun the job that it was given last. */
  started = false;
  /** retired: the room gets no more jobs. */
  retired = false;
  private readonly host: Host;
  private isKilled = false;
  /** why is the error of a job whose room exits. */
  private why: unknown;
  private gone: (() => void) | undefined;
  /** backend is that of the latest job with checkpoints. The earlier ones had the same session, or a dead one. */
  private backend: Backend | undefined;
  /** freshBytes is the size of the process when it had loaded the file. */
  private freshBytes: Promise<number> | undefined;

  constructor(
    private readonly o: Options,
    start: (notify: (m: Notice) => void) => Host,
  ) {
    const { file, log } = o;
    let loaded: () => void;
    this.gpus = o.gpus;
    this.host = start((m) => {
      if (m.t === "loaded") {
        if (o.measured) this.freshBytes = measure(this.host.pid!);
        loaded();
      } else if (m.t === "busy") void reportBusy(this.backend!, m, log);
      else if (m.t === "stray") log("warn", strayMessage, { job: m.job }, unpack(m.error));
      else {
        if (m.t === "broken") this.why = cannotLoad(file, unpack(m.error));
        this.retired = true;
        if (m.t === "broken" || !this.gone) void this.close();
      }
    });
    this.exited = this.host.exited.then((why) => {
      this.why ??= why;
      this.retired = true;
      this.gone?.();
    });
    this.loaded = new Promise((resolve, reject) => {
      loaded = resolve;
      void this.exited.then(() => reject(this.why));
    });
    this.loaded.catch(() => undefined); // the job that waits for it gets the error
  }

  /** leftoverBytes is what earlier jobs have left in an idle process, or undefined if its size exceeds the limit. */
  async leftoverBytes(limitBytes: number): Promise<number | undefined> {
    const bytes = await measure(this.host.pid!);
    return bytes > limitBytes ? undefined : Math.max(0, bytes - ((await this.freshBytes) ?? bytes));
  }

  /** run settles when the attempt's work has ended or the room has exited, so the slot is never freed early. */
  async run(running: Running, request: JobRequest, memory?: MemoryLimit): Promise<Uint8Array> {
    const { run } = running,
      { stopMs, log } = this.o;
    let channel: Channel | undefined, leave: (() => void) | undefined, unwatch: (() => void) | undefined;
    const send = (m: ToJob): void => channel?.send(m);
    const passes = new Map<number, Results>();
    const nextResult = async ({ pass, query }: Extract<FromJob, { t: "result" }>): Promise<void> => {
      if (!passes.has(pass)) passes.set(pass, running.readResults(query));
      try {
        send({ t: "result", pass, next: await passes.get(pass)!.next() });
      } catch (error) {
        send({ t: "result", pass, error: pack(error) });
      }
    };
    let timer: NodeJS.Timeout | undefined;
    this.started = false;
    const stop = (m: ToJob): void => {
      send(m);
      const terminate = (): void => {
        running.observeOutage(); // the handler can see its child processes exit
        const { noun } = this.host,
          ended = noun === "thread" ? "terminated" : "killed";
        const message = `fairlane: ${run.kind} ${run.id} was still running ${stopMs} ms after it was told to stop, so its ${noun} is ${ended}`;
        log("warn", message, { job: run.id });
        this.kill(new Error(`the handler did not stop when asked to, so its ${noun} was ${ended}`));
      };
      timer ??= setTimeout(terminate, Math.min(stopMs, longest));
    };
    try {
      if (this.retired) throw this.why ?? new Error(`the handler ${this.host.noun} is exiting`);
      return await new Promise<Uint8Array>((resolve, reject) => {
        let lingers = false,
          settle = (): void => reject(this.why);
        // An outcome can overtake a kill, which must still end before the slot and the devices are reused.
        const ended = (outcome: () => void): void =>
          lingers || this.isKilled ? void (settle = outcome) : outcome();
        const take = (m: FromJob): void => {
          if (m.t === "started") this.started = true;
          else if (m.t === "returned") ended(() => resolve(m.result));
          else if (m.t === "threw") ended(() => reject(unpack(m.error)));
          else if (m.t === "observed") running.observeOutage();
          else if (m.t === "lingers") lingers = true;
          else if (m.t === "quiet") settle();
          else if (m.t === "stuck") this.why = unpack(m.error);
          else if (m.t === "progress") run.progress(m.fraction, m.message);
          else if (m.t === "cost") run[m.method](m.cost);
          else if (m.t === "warn") running.warnings?.(m.cause, m.message, { job: run.id });
          else if (m.t === "result") void nextResult(m);
          else if (m.t === "resume") {
            const state = running.resumeState();
            this.backend = state.backend;
            void answer(state, m).then(send);
          } else {
            // If the handler has set no interval, that of the middleware on this thread applies.
            if (m.intervalMs !== undefined) run.setOutputInterval(m.intervalMs);
            running.forward(m.data).then(
              () => send({ t: "has", bytes: m.data.length }),
              (error: unknown) => send({ t: "failed", error: pack(error) }),
            );
          }
        };
        this.gone = () => settle();
        try {
          channel = this.host.run(request, take);
        } catch (error) {
          const message = `the schema's output cannot be passed to a ${this.host.noun}; return plain data from it`;
          throw new Discard(message, error);
        }
        leave = onAbort(running.halted(), () =>
          stop({ t: "stop", reason: running.stoppedBy ?? "LOST_CLAIM" }),
        );
        running.onOutage = () => stop({ t: "outage" });
        if (running.outage) running.onOutage(); // it began while the process was measured
        if (memory && this.host.pid)
          unwatch = watchMemory(this.host.pid, memory, (error) => this.kill(error));
      });
    } finally {
      this.gone = running.onOutage = undefined;
      clearTimeout(timer);
      leave?.();
      unwatch?.();
      channel?.close();
    }
  }

  async close(): Promise<void> {
    this.retired = true;
    this.host.exit();
    const timer = setTimeout(() => this.host.kill(), exitMs);
    await this.exited;
    clearTimeout(timer);
  }

  private kill(why: Error): void {
    this.why = why;
    this.retired = this.isKilled = true;
    this.host.kill();
  }
}

function cannotLoad(file: string, cause: unknown): Error {
  return new Error(`handleIn cannot load ${file}: ${isError(cause) ? cause.message : String(cause)}`, {
    cause,
  });
}
