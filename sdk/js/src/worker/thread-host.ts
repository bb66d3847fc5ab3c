import {
  MessageChannel,
  receiveMessageOnPort,
  Worker as Thread,
  type MessagePort,
} from "node:worker_threads";
import type { Channel, Host, Notice } from "./host.js";
import type { FromJob, FromRoom, JobRequest, RoomData, RoomSetup, ToRoom } from "./messages.js";
import { pack } from "./portable.js";

/** ThreadHost runs a room in a thread of this process. */
export class ThreadHost implements Host {
  readonly noun = "thread";
  readonly exited: Promise<unknown>;
  /** status is set if the thread has exited without an error. */
  status: number | undefined;
  private readonly thread: Thread;
  private readonly control: MessagePort;
  private job: { fence: string; port: MessagePort; take: (m: FromJob) => void } | undefined;
  /** children has the fencing token of the attempt that started each live child process, by pid. */
  private readonly children = new Map<number, string | undefined>();

  constructor({ program, file, stopMs }: RoomSetup, notify: (m: Notice) => void) {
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
    const take = (m: FromRoom): void => {
      if (m.t === "spawned") this.children.set(m.pid, m.fence);
      else if (m.t === "reaped") this.children.delete(m.pid);
      else notify(m);
    };
    port1.on("message", take);
    let failure: unknown;
    this.thread.on("error", (error) => (failure ??= error));
    this.exited = new Promise((resolve) => {
      this.thread.once("exit", (status) => {
        // The exit can overtake the thread's last messages.
        const { job } = this;
        for (let last; (last = receiveMessageOnPort(port1));) take(last.message as FromRoom);
        for (let last; job && (last = receiveMessageOnPort(job.port));) job.take(last.message as FromJob);
        port1.close();
        this.killChildren();
        if (!failure) this.status = status;
        resolve(failure ?? new Error(`the handler thread exited with status ${status}`));
      });
    });
  }

  run(request: JobRequest, take: (m: FromJob) => void): Channel {
    const { port1: port, port2 } = new MessageChannel();
    this.control.postMessage({ t: "run", port: port2, ...request } satisfies ToRoom, [port2]);
    port.on("message", take).on("messageerror", (error) => take({ t: "threw", error: pack(error) }));
    this.job = { fence: request.fence, port, take };
    return {
      send: (m) => port.postMessage(m),
      close: () => {
        this.job = undefined;
        port.close();
      },
    };
  }

  exit(): void {
    this.control.postMessage({ t: "exit" } satisfies ToRoom);
  }

  kill(): void {
    this.killChildren(); // a thread that waits in native code exits only later
    void this.thread.terminate();
  }

  /** killChildren acts only during a job. It spares those of earlier attempts, which ended by themselves. */
  private killChildren(): void {
    if (!this.job) return;
    for (const [pid, owner] of this.children) {
      if (owner !== undefined && owner !== this.job.fence) continue;
      this.children.delete(pid);
      try {
        process.kill(pid, "SIGKILL");
      } catch {
        // It has exited, or runs as another user.
      }
    }
  }
}
