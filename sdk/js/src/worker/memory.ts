import { bareError } from "./portable.js";
import { idsIn, readProc, treeOf } from "./process-tree.js";

// The memory of a handler process and its descendants. See docs/features/resources.md#enforce-memory.

const sampleMs = 100;
const MiB = 2 ** 20;

/**
 * measure returns the bytes that count against a job. If they are at most `screenBytes`, it can return any
 * other number up to that instead, because the exact one takes the kernel a pass over the page tables.
 */
export async function measure(root: number, screenBytes = 0): Promise<number> {
  if (process.platform !== "linux") return sum((await treeOf(root)).map(({ rssBytes }) => rssBytes));
  const pids = withDescendants(root),
    resident = pids.map((pid) => field(readProc(`${pid}/status`), "VmRSS") ?? 0);
  if (sum(resident) <= screenBytes) return sum(resident);
  return sum(pids.map(unbackedBytes));
}

/** MemoryLimit is a job's declared memory. The `leftoverBytes` of earlier jobs in its process do not count. */
export interface MemoryLimit {
  limitBytes: number;
  leftoverBytes: number;
}

/** watchMemory samples a process tree until it exceeds the limit, or the returned function is called. */
export function watchMemory(
  root: number,
  { limitBytes, leftoverBytes }: MemoryLimit,
  exceeded: (error: Error) => void,
): () => void {
  let timer: NodeJS.Timeout | undefined;
  // In step with the other jobs, so that they share a call of ps. A timer can fire slightly early.
  const schedule = () =>
    (timer = setTimeout(() => void sample(), sampleMs + 5 - ((performance.now() + 5) % sampleMs)));
  const sample = async (): Promise<void> => {
    const usedBytes = (await measure(root, limitBytes + leftoverBytes)) - leftoverBytes;
    if (!timer) return;
    if (usedBytes <= limitBytes) return void schedule();
    const used = Math.ceil(usedBytes / MiB),
      declared = Number((limitBytes / MiB).toFixed(2));
    const message = `the job used ${used} MiB, more than its declared memory of ${declared} MiB, so its process was killed`;
    exceeded(bareError(message));
  };
  schedule();
  return () => {
    clearTimeout(timer);
    timer = undefined;
  };
}

/** withDescendants does not use treeOf, which reads a file for every process of the machine. */
function withDescendants(root: number): number[] {
  const pids = new Set([root]);
  for (const pid of pids) {
    const lists = idsIn(`${pid}/task`).map((thread) => readProc(`${pid}/task/${thread}/children`));
    for (const child of lists.join(" ").match(/\d+/g) ?? []) pids.add(Number(child));
  }
  return [...pids];
}

/** unbackedBytes is the resident memory that no file backs, with a share of each shared page. */
function unbackedBytes(pid: number): number {
  const rollup = readProc(`${pid}/smaps_rollup`),
    anonymous = field(rollup, "Pss_Anon");
  if (anonymous === undefined) return field(readProc(`${pid}/status`), "VmRSS") ?? 0;
  return anonymous + (field(rollup, "Pss_Shmem") ?? 0);
}

function field(text: string, name: string): number | undefined {
  const kilobytes = new RegExp(`^${name}:\\s+(\\d+)`, "m").exec(text)?.[1];
  return kilobytes === undefined ? undefined : Number(kilobytes) * 1024;
}

function sum(numbers: number[]): number {
  return numbers.reduce((total, one) => total + one, 0);
}
