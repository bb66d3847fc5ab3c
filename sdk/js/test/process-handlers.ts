// The handlers of the tests of processes and devices. Their allocations are bounded, in case a limit fails.
import { execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { DurableRun } from "../src/worker/index.js";

export const MiB = 2 ** 20;
const kept: unknown[] = [];

export interface Seen {
  pid: number;
  devices: DurableRun["devices"];
  visible?: string;
}

function see(_: unknown, run: DurableRun): Seen {
  return { pid: process.pid, devices: run.devices, visible: process.env["CUDA_VISIBLE_DEVICES"] };
}

function spin(): void {
  for (const end = Date.now() + 120_000; Date.now() < end;);
}

export default {
  see,
  /** hold ignores its signal, and returns once the file exists. */
  async hold(file: string, run: DurableRun) {
    await run.write(JSON.stringify(see(null, run)) + "\n");
    while (!existsSync(file)) await sleep(10);
    return see(null, run);
  },
  async signal(name: string) {
    process.kill(process.pid, name);
    await sleep(120_000);
  },
  /** Node.js can end only the thread after many small objects, but has to abort after a large one. */
  heap(large: boolean) {
    if (large) for (let i = 0; i < 3; i++) kept.push(new Array(3e7).fill(1.5));
    else for (let i = 0; i < 30_000; i++) kept.push(new Array(2000).fill(i));
  },
  async allocate({ mib, ms, inChild }: { mib: number; ms: number; inChild?: boolean }) {
    const program = `globalThis.kept = Buffer.alloc(${mib * MiB}, 1); setTimeout(() => {}, ${ms})`;
    if (inChild) await once(spawn(process.execPath, ["-e", program]), "exit");
    else await sleep(ms, kept.push(Buffer.alloc(mib * MiB, 1)));
    return process.pid;
  },
  /** tree reports its process, an orphan in its group and, unless it will obey, a detached child. */
  async tree(then: "spin" | "obey", run: DurableRun) {
    const pids = [process.pid, Number(execSync("sleep 120 >/dev/null 2>&1 & echo $!"))];
    if (then === "spin") pids.push(spawn("sleep", ["120"], { detached: true, stdio: "ignore" }).pid!);
    await run.write(JSON.stringify(pids) + "\n");
    if (then === "spin") spin();
    await sleep(120_000, undefined, { signal: run.signal });
  },
  detach: () => [process.pid, spawn("sleep", ["120"], { detached: true, stdio: "ignore" }).pid!],
  async compute(_: unknown, run: DurableRun) {
    await run.write(`${process.pid}\n`);
    for (;;) run.signal.throwIfAborted();
  },
};
