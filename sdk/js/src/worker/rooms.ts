import { workerData } from "node:worker_threads";
import type { Log } from "../log.js";
import { current } from "./current.js";
import type { Handling } from "./execute.js";
import type { RoomData } from "./messages.js";
import { firstInstance } from "./portable.js";
import { ProcessHost } from "./process-host.js";
import { gpuOwnerVariable } from "./process-tree.js";
import { room as program } from "./programs.js";
import { Room } from "./room-handle.js";
import type { Running } from "./run.js";
import { ThreadHost } from "./thread-host.js";

/** Processes is shared by all files whose handlers a worker runs in processes. */
export interface Processes {
  /** gpuNames has the entry of CUDA_VISIBLE_DEVICES for each index, if the worker isolates GPUs. */
  readonly gpuNames: readonly string[] | undefined;
  readonly enforceMemory: boolean;
  /** owners has the latest process that was given each GPU. */
  readonly owners: Map<number, Room>;
}

/** Rooms is the pool of handler threads or processes for one file. It grows to the number of concurrent jobs. */
export class Rooms {
  private readonly all = new Set<Room>();
  private readonly idle: Room[] = [];

  constructor(
    private readonly file: string,
    private readonly stopMs: number,
    private readonly log: Log,
    private readonly processes?: Processes,
  ) {}

  /** Starts the first room, so that a file that cannot be loaded stops the worker before it fails any job. */
  async start(): Promise<void> {
    // Otherwise each room would start another one, until the machine runs out of memory.
    if ((workerData as RoomData | null)?.file === this.file)
      throw new Error(
        "the handler file starts its own worker; do that only if isMainThread of node:worker_threads",
      );
    const room = this.open([]);
    this.idle.push(room);
    await room.loaded;
  }

  /** Lists the GPUs of each idle process, the most recently used first. */
  warmGpus(): (readonly number[])[] {
    return this.idle.flatMap((room) => (room.retired ? [] : [room.gpus])).reverse();
  }

  /** Runs a job in a room, and returns its encoded result. `args` is the output of the task's schema. */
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
    const { devices, memoryBytes } = running.run,
      gpus = (this.processes?.gpuNames && devices["gpu"]) ?? [],
      limitBytes = this.processes?.enforceMemory ? memoryBytes : 0;
    for (;;) {
      running.observeOutage(); // no work has begun, so there is none to keep
      running.halted().throwIfAborted(); // also keeps a room from starting after the worker has stopped
      const used = this.takeIdle(gpus),
        owners = used ? [] : gpus.flatMap((gpu) => this.processes!.owners.get(gpu) ?? []);
      if (owners.length) {
        // The attempt has these GPUs, so their processes are idle or exiting.
        await Promise.all(owners.map((owner) => owner.close()));
        continue;
      }
      const leftoverBytes = used && limitBytes ? await used.leftoverBytes(limitBytes) : 0;
      if (leftoverBytes === undefined) {
        await used!.close();
        continue;
      }
      const room = used ?? this.open(gpus);
      try {
        const memory = limitBytes ? { limitBytes, leftoverBytes } : undefined;
        return await room.run(
          running,
          { ...request, fence: running.fence, devices, result: task?.result },
          memory,
        );
      } catch (error) {
        // An idle room can exit just as it gets a job, which is not that job's fault.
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

  private takeIdle(gpus: readonly number[]): Room | undefined {
    const i = this.idle.findLastIndex((room) => !room.retired && room.gpus.join() === gpus.join());
    return i < 0 ? undefined : this.idle.splice(i, 1)[0];
  }

  private open(gpus: readonly number[]): Room {
    const { file, stopMs, log, processes } = this,
      setup = { program, file, stopMs },
      names = processes?.gpuNames,
      env = names && {
        CUDA_VISIBLE_DEVICES: gpus.map((gpu) => names[gpu]).join() || "-1",
        [gpuOwnerVariable]: gpus.length > 0 ? crypto.randomUUID() : "",
      };
    // Outside the job's context, because the room outlives it.
    const room = current.exit(
      () =>
        new Room({ file, stopMs, log, gpus, measured: processes?.enforceMemory }, (notify) =>
          processes ? new ProcessHost(setup, notify, env) : new ThreadHost(setup, notify),
        ),
    );
    this.all.add(room);
    for (const gpu of gpus) processes!.owners.set(gpu, room);
    void room.exited.then(() => {
      this.all.delete(room);
      for (const gpu of gpus) processes!.owners.delete(gpu);
      if (this.idle.includes(room)) this.idle.splice(this.idle.indexOf(room), 1);
    });
    return room;
  }
}
