// What the tests of processes and devices share.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Client, EnqueueOptions, Job } from "../src/index.js";
import type { WorkerOptions } from "../src/worker/index.js";
import { owned } from "./cluster.js";

export interface Setup extends Omit<WorkerOptions, "lanes"> {
  slots?: string;
  way?: "handle" | "threads" | "processes";
  file?: string;
  flags?: string[];
  env?: NodeJS.ProcessEnv;
}

let queues = 0;

/** startWorker runs a worker on a queue of its own, in a process that leads its group as in a terminal. */
export async function startWorker(t: TestContext, client: Client, setup: Setup = {}) {
  const { slots = "1", way = "processes", file = "process-handlers.js", flags = [], env, ...options } = setup,
    queue = `worker${++queues}`,
    url = (path: string) => JSON.stringify(new URL(path, import.meta.url));
  const program = `
    import { Client } from ${url("../src/index.js")};
    import { Worker } from ${url("../src/worker/index.js")};
    import handlers from ${url(file)};
    const worker = new Worker(new Client(), ${JSON.stringify({ lanes: `${queue}:${slots}`, ...options })});
    if (${way === "handle"}) for (const kind in handlers) worker.handle(kind, handlers[kind]);
    else worker.handleIn(${url(file)}, Object.keys(handlers), { processes: ${way === "processes"} });
    await worker.run();`;
  await client.queues.set(queue, { workerBackoffMs: 0 });
  // The shell keeps the crashes that the tests cause from leaving core files.
  const command = [process.execPath, ...flags, "--input-type=module", "-e", program];
  const worker = spawn("sh", ["-c", 'ulimit -c 0; exec "$@"', "sh", ...command], {
    env: { ...process.env, FAIRLANE_ENDPOINTS: [...client.link.nodes.urls].join(), ...env },
    stdio: ["ignore", "inherit", "pipe"],
    detached: true,
  });
  let log = "";
  owned(worker).stderr.on("data", (data: Buffer) => (log += data.toString()));
  const exited = once(worker, "exit");
  t.after(() => (worker.kill("SIGKILL"), exited));
  const add = <R>(kind: string, args?: unknown, o?: EnqueueOptions) =>
    client.enqueue(kind, args, { queue, maxAttempts: 1, ...o }) as Promise<Job<R>>;
  const run = async <R>(...job: Parameters<typeof add>) => await (await add<R>(...job)).wait();
  return { worker, exited, queue, add, run, log: () => log };
}

/** gate returns the argument of the handler `hold`, and the function that lets it return. */
export function gate(t: TestContext): [string, () => void] {
  const dir = mkdtempSync(join(tmpdir(), "fairlane-js-gate-"));
  t.after(() => rmSync(dir, { recursive: true }));
  return [join(dir, "open"), () => writeFileSync(join(dir, "open"), "")];
}

/** firstLine waits until a job has written a line of JSON. */
export async function firstLine<T>(job: Job): Promise<T> {
  let line = "";
  for await (const { text } of job.stream()) if ((line += text).endsWith("\n")) break;
  return JSON.parse(line) as T;
}

export async function until(done: () => unknown): Promise<void> {
  for (const end = Date.now() + 60_000; !(await done()); await sleep(20))
    assert(Date.now() < end, String(done));
}

/** isAlive is false for a zombie, which nobody may reap in a container. */
export function isAlive(pid: number): boolean {
  return /^\s*[^Z\s]/.test(spawnSync("ps", ["-o", "stat=", "-p", String(pid)], { encoding: "utf8" }).stdout);
}
