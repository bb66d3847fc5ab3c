import {
  MessageChannel,
  receiveMessageOnPort,
  Worker as Thread,
  workerData,
  type MessagePort,
} from "node:worker_threads";
import { strayMessage, type Log } from "../log.js";
import { longest, onAbort } from "../time.js";
import { isError } from "../values.js";
import { current } from "./current.js";
import type { Handling } from "./execute.js";
import type { FromJob, FromRoom, RoomData, ToJob, ToRoom } from "./messages.js";
import { firstInstance, pack, unpack } from "./portable.js";
import { room as program } from "./programs.js";
import { reportBusy, type Backend } from "./resume/claim.js";
import { answer } from "./resume/remote.js";
import type { Results, Running } from "./run.js";
import { Discard } from "./steer.js";

/** exitMs is how long an idle thread has to exit cleanly, which flushes its stdout. */
const exitMs = 1000;

/** Rooms is the pool of handler threads for one file. It grows to the number of concurrent jobs. */
export class Rooms {
  private readonly all = new Set<Room>();
  private readonly idle: Room[] = [];

  constructor(
    private readonly file: string,
    private readonly stopMs: number,
    private readonly log: Log,
  ) {}

  /** Starts the first thread, so that a file that cannot be loaded stops the worker before it fails any job. */
  async start(): Promise<void> {
    // Otherwise each thread would start another one, until the process runs out of memory.
    if ((workerData as RoomData | null)?.file === this.file)
      throw new Error(
        "the handler file starts its own worker; do that only if isMainThread of node:worker_threads",
      );
    const room = this.open();
    this.idle.push(room);
    await room.loaded;
  }

  /** Runs a job in a thread, and returns its encoded result. `args` is the output of the task's schema. */
  async run(running: Running, task: Handling["task"], args: unknown): Promise<Uint8Array> {
    const lost = task?.args && firstInstance(args);
    if (lost) {
      running.warn(
        "schema",
        `the schema of ${task.kind} returned a ${lost}, which cannot be passed to a thread, so the handler gets ` +
          "the schema's input; create it in the handler instead",
      );
    }
    const { json: _json, data: _data, ...withoutArgs } = running.job;
    const request = task?.args && !lost ? { job: withoutArgs, checked: { args } } : { job: running.job };
    for (;;) {
      running.observeOutage(); // no work has begun, so there is none to keep
      running.halted().throwIfAborted(); // also keeps a thread from starting after the worker has stopped
      const used = this.idle.pop(),
        room = used ?? this.open();
      try {
        return await room.run(running, { ...request, result: task?.result });
      } catch (error) {
        // An idle thread can exit just as it gets a job, which is not that job's fault.
        if (!used || room.started || !room.retired) throw error;
      } finally {
        if (room.retired) void room.close();
        else this.idle.push(room);
      }
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.all].map((room) => room.close()));
  }

  private open(): Room {
    // Outside the job's context, because the thread outlives it.
    const room = current.exit(() => new Room(this.file, this.stopMs, this.log));
    this.all.add(room);
    void room.exited.then(() => {
      this.all.delete(room);
      if (this.idle.includes(room)) this.idle.splice(this.idle.indexOf(room), 1);
    });
    return room;
  }
}

/** Room is one handler thread. Each job gets a new channel, so nothing else can answer for it. */
class Room {
  readonly loaded: Promise<void>;
  readonly exited: Promise<void>;
  /** started: the thread has begun the job that it was given last. */
  started = false;
  /** retired: the thread gets no more jobs. */
  retired = false;
  private readonly thread: Thread;
  private readonly control: MessagePort;
  /** why is the error of a job whose thread exits. */
  private why: unknown;
  private gone: (() => void) | undefined;
  /** backend is that of the latest job with checkpoints. The earlier ones had the same session, or a dead one. */
  private backend: Backend | undefined;
  /** children has the fencing token of the attempt that started each live child process, by pid. */
  private readonly children = new Map<number, string | undefined>();

  constructor(
    file: string,
    private readonly stopMs: number,
    private readonly log: Log,
  ) {
    const { port1, port2 } = new MessageChannel();
    const options = {
      workerData: { file, stopMs, control: port2 } satisfies RoomData,
      transferList: [port2],
      argv: ["fairlane-room"], // a module can compare process.argv[1] with its own path
    };
    this.control = port1;
    // Node skips the loaders of --import in a thread with `eval`. Bun prints a data URL in every stack frame.
    this.thread =
      "bun" in process.versions
        ? new Thread(program, { ...options, eval: true })
        : new Thread(new URL("data:text/javascript," + encodeURIComponent(program)), options);
    this.thread.on("error", (error: Error) => (this.why ??= error));
    this.exited = new Promise((resolve) => {
      this.thread.once("exit", (code) => {
        // The exit can overtake the thread's last messages.
        for (let last; (last = receiveMessageOnPort(port1));) take(last.message as FromRoom);
        this.why ??= new Error(`the handler thread exited with status ${code}`);
        this.retired = true;
        this.gone?.();
        resolve();
      });
    });
    let loaded: () => void;
    this.loaded = new Promise((resolve, reject) => {
      loaded = resolve;
      void this.exited.then(() => reject(this.why));
    });
    const take = (m: FromRoom): void => {
      if (m.t === "loaded") loaded();
      else if (m.t === "spawned") this.children.set(m.pid, m.fence);
      else if (m.t === "reaped") this.children.delete(m.pid);
      else if (m.t === "busy") void reportBusy(this.backend!, m, log);
      else if (m.t === "stray") log("warn", strayMessage, { job: m.job }, unpack(m.error));
      else {
        if (m.t === "broken") this.why = cannotLoad(file, unpack(m.error));
        this.retired = true;
        if (m.t === "broken" || !this.gone) void this.close();
      }
    };
    port1.on("message", take);
    this.loaded.catch(() => undefined); // the job that waits for it gets the error
  }

  /** run settles when the attempt's work has ended or the thread has exited, so the slot is never freed early. */
  async run(
    running: Running,
    request: Pick<Extract<ToRoom, { t: "run" }>, "job" | "checked" | "result">,
  ): Promise<Uint8Array> {
    const { port1: port, port2 } = new MessageChannel(),
      { run } = running;
    const send = (m: ToJob): void => port.postMessage(m);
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
        this.why = new Error("the handler did not stop when asked to, so its thread was terminated");
        this.retired = true;
        const message = `fairlane: ${run.kind} ${run.id} was still running ${this.stopMs} ms after it was told to stop, so its thread is terminated`;
        this.log("warn", message, { job: run.id });
        this.killChildren(running.fence); // a thread that waits in native code exits only later
        void this.thread.terminate();
      };
      timer ??= setTimeout(terminate, Math.min(this.stopMs, longest));
    };
    const leave = onAbort(running.halted(), () =>
      stop({ t: "stop", reason: running.stoppedBy ?? "LOST_CLAIM" }),
    );
    running.onOutage = () => stop({ t: "outage" });
    try {
      if (this.retired) throw this.why ?? new Error("the handler thread is exiting");
      return await new Promise<Uint8Array>((resolve, reject) => {
        let lingers = false,
          settle = (): void => reject(this.why);
        const ended = (outcome: () => void): void => (lingers ? void (settle = outcome) : outcome());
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
        port.on("message", take).on("messageerror", reject);
        this.gone = () => {
          // The exit can overtake the thread's last messages.
          for (let last; (last = receiveMessageOnPort(port));) take(last.message as FromJob);
          this.killChildren(running.fence);
          settle();
        };
        const message: ToRoom = { t: "run", port: port2, fence: running.fence, ...request };
        try {
          this.control.postMessage(message, [port2]);
        } catch (error) {
          reject(
            new Discard("the schema's output cannot be passed to a thread; return plain data from it", error),
          );
        }
      });
    } finally {
      this.gone = running.onOutage = undefined;
      clearTimeout(timer);
      leave();
      port.close();
    }
  }

  /** killChildren spares those of earlier attempts, which ended by themselves. */
  private killChildren(fence: string): void {
    for (const [pid, owner] of this.children) {
      if (owner !== undefined && owner !== fence) continue;
      this.children.delete(pid);
      try {
        process.kill(pid, "SIGKILL");
      } catch {
        // It has exited, or runs as another user.
      }
    }
  }

  async close(): Promise<void> {
    this.control.postMessage({ t: "exit" } satisfies ToRoom);
    const timer = setTimeout(() => void this.thread.terminate(), exitMs);
    await this.exited;
    clearTimeout(timer);
    this.control.close();
  }
}

function cannotLoad(file: string, cause: unknown): Error {
  return new Error(`handleIn cannot load ${file}: ${isError(cause) ? cause.message : String(cause)}`, {
    cause,
  });
}
