import { spawn, type ChildProcess } from "node:child_process";
import type { Socket } from "node:net";
import { sleep } from "../time.js";
import type { Channel, Host, Notice } from "./host.js";
import { deserialize, serialize, type FromProcess, type ToProcess } from "./ipc.js";
import type { FromJob, JobRequest, RoomSetup } from "./messages.js";
import { bareError, unpack } from "./portable.js";
import { gpuOwnerVariable, hasSubprocesses, killTree } from "./process-tree.js";
import { supervisor } from "./programs.js";
import { GiveBack } from "./steer.js";

/** flushMs limits the wait for a dead process's pipes, which a daemon that it started can keep open. */
const flushMs = 500;
const heapOverflow = "ran out of JavaScript heap memory",
  heapRemedy = "use less memory, or start the worker with a larger --max-old-space-size";

/** ProcessHost runs a room in a child process, which leads a process group of its own except on Windows. */
export class ProcessHost implements Host {
  readonly noun = "process";
  readonly exited: Promise<unknown>;
  readonly pid: number | undefined;
  private readonly child: ChildProcess;
  private job: { fence: string; take: (m: FromJob) => void; accepted?: boolean } | undefined;
  private ended: Extract<FromProcess, { t: "ended" }> | undefined;
  private killing: Promise<void> | undefined;
  /** V8 reports a fatal heap overflow only on stderr. */
  private stderrTail = "";
  private overflowed = false;

  constructor(
    setup: RoomSetup,
    private readonly notify: (m: Notice) => void,
    private readonly env: Record<string, string> = {},
  ) {
    // The program arrives on stdin. The arguments after "-" only label the process in ps.
    const child = spawn(process.execPath, [...inheritedFlags(), "-", "fairlane-handler", setup.file], {
      env: { ...process.env, ...env },
      stdio: ["pipe", "inherit", "pipe", "ipc"],
      serialization: "advanced",
      detached: process.platform !== "win32",
      windowsHide: true,
    });
    this.child = child;
    this.pid = child.pid;
    this.exited = this.watch();
    if (this.pid === undefined) return;
    child.stdin!.on("error", () => {}).end(supervisor); // the exit says why a write failed
    child.stderr!.on("data", (data: Buffer) => this.forwardStderr(data));
    child.on("message", (data) => this.take(deserialize<FromProcess>(data)));
    this.send({ t: "start", ...setup });
  }

  run(request: JobRequest, take: (m: FromJob) => void): Channel {
    this.send({ t: "run", request });
    const job = (this.job = { fence: request.fence, take });
    return {
      send: (m) => {
        if (this.job === job) this.send({ t: "job", m });
      },
      close: () => {
        this.job = undefined;
        this.send({ t: "close" });
      },
    };
  }

  exit(): void {
    this.send({ t: "exit" });
  }

  kill(): void {
    if (this.pid !== undefined) this.killing ??= killTree(this.pid, this.env[gpuOwnerVariable]);
  }

  private send(m: ToProcess): void {
    const data = serialize(m);
    if (this.child.connected) this.child.send(data, () => {}); // the exit says why a write failed
  }

  private take(m: FromProcess | undefined): void {
    const { job } = this;
    if (m?.t === "notice") this.notify(m.m);
    else if (m?.t === "ended") {
      this.ended = m;
      this.kill();
    } else if (!job || m?.fence !== job.fence) return;
    else if (m.t === "accepted") job.accepted = true;
    else if (m.m.t !== "quiet") job.take(m.m);
    else {
      // The thread knows only its direct children, and a stopped attempt must leave nothing behind.
      void hasSubprocesses(this.pid!).then((has) => {
        if (has) this.exit();
        else if (!this.killing) job.take({ t: "quiet" });
      });
    }
  }

  private forwardStderr(data: Buffer): void {
    process.stderr.write(data);
    const text = this.stderrTail + data.toString("latin1");
    this.overflowed ||= /FATAL ERROR: .*JavaScript heap out of memory/.test(text);
    this.stderrTail = text.slice(-256);
  }

  private async watch(): Promise<unknown> {
    const { child } = this,
      closed = new AbortController();
    child.once("close", () => closed.abort());
    const failure = await new Promise<Error | void>((resolve) =>
      child.on("error", resolve).once("exit", () => resolve()),
    );
    if (failure) return new Error(`cannot start a handler process: ${failure.message}`, { cause: failure });
    if (process.platform !== "win32") this.kill(); // there, the ID of a dead process finds no descendants
    await this.killing;
    await sleep(flushMs, closed.signal);
    (child.stderr as Socket).unref();
    if (!this.ended && this.job?.accepted) this.job.take({ t: "started" });
    return this.explain();
  }

  private explain(): unknown {
    const { exitCode, signalCode: signal } = this.child;
    if (this.ended && this.ended.status === undefined) {
      const error = unpack(this.ended.error);
      const isOverflow = (error as NodeJS.ErrnoException | null)?.code === "ERR_WORKER_OUT_OF_MEMORY";
      return isOverflow ? bareError(`the handler process ${heapOverflow}; ${heapRemedy}`) : error;
    }
    if (this.ended) return bareError(`the handler process exited with status ${this.ended.status}`);
    // A service manager's signal can reach a process before it has begun to ignore it.
    if ((signal === "SIGTERM" || signal === "SIGINT") && !this.job?.accepted)
      return new GiveBack(`the handler process got ${signal} while it was starting`, 1000);
    const how = signal ? `was killed by ${signal}` : `exited with status ${exitCode}`;
    if (this.overflowed) return bareError(`the handler process ${heapOverflow} and ${how}; ${heapRemedy}`);
    const hint = signal === "SIGKILL" ? ", possibly because the system ran out of memory" : "";
    return bareError(`the handler process ${how}${hint}`);
  }
}

/** inheritedFlags returns the worker's Node.js options, except those that choose its program or open its debugger. */
function inheritedFlags(): string[] {
  const takesValue = /^(-e|-p|-pe|--eval|--print|--input-type)$/,
    own = /^--(eval|print|input-type|test|watch|interactive|inspect(-brk|-wait)?)(=|$)|^-i$/;
  return process.execArgv.filter(
    (flag, i, all) => !own.test(flag) && !takesValue.test(flag) && !takesValue.test(all[i - 1] ?? ""),
  );
}
