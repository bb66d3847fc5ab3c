import { invalid } from "../errors.js";
import { onAbort } from "../time.js";

// Which of the worker's counted resources each attempt has. See docs/features/resources.md#devices.

/** Devices has the sorted indexes of each counted resource. */
export type Devices = Readonly<Record<string, readonly number[]>>;

/** A resource of which the worker has more than maxDevices is a quantity, and has no indexes. */
const maxDevices = 1024;

/** DevicePool belongs to the worker, because a stopped attempt can outlive its session. */
export class DevicePool {
  private readonly free = new Map<string, Set<number>>();
  private readonly waiters = new Set<() => void>();

  constructor(resources: Record<string, number> = {}) {
    for (const [name, count] of Object.entries(resources))
      if (count <= maxDevices) this.free.set(name, new Set(Array(count).keys()));
  }

  /** take returns all of a job's devices or none. It prefers the first of `warmGpus` that fits and is free. */
  take(needs: Record<string, number>, warmGpus: (readonly number[])[] = []): Devices | undefined {
    const taken: [string, readonly number[]][] = [];
    for (const [name, count] of Object.entries(needs)) {
      const free = this.free.get(name);
      if (!free) continue;
      if (free.size < count) return undefined;
      const fits = (gpus: readonly number[]) => gpus.length === count && gpus.every((i) => free.has(i)),
        warm = name === "gpu" ? warmGpus.find(fits) : undefined;
      taken.push([name, warm ?? [...free].sort((a, b) => a - b).slice(0, count)]);
    }
    for (const [name, indexes] of taken) for (const i of indexes) this.free.get(name)!.delete(i);
    return Object.fromEntries(taken);
  }

  /** wait repeats `take` after each release until it succeeds, or returns undefined when the signal aborts. */
  wait(take: () => Devices | undefined, signal: AbortSignal): Promise<Devices | undefined> {
    return new Promise((resolve) => {
      const retry = (): void => {
        const devices = take();
        if (!devices) return;
        leave();
        end(devices);
      };
      const end = (devices?: Devices): void => {
        this.waiters.delete(retry);
        resolve(devices);
      };
      this.waiters.add(retry);
      const leave = onAbort(signal, end);
    });
  }

  release(devices: Devices): void {
    for (const [name, indexes] of Object.entries(devices))
      for (const i of indexes) this.free.get(name)!.add(i);
    for (const retry of this.waiters) retry();
  }
}

/** gpuNames returns the entry of CUDA_VISIBLE_DEVICES for each index, and throws if there are too few. */
export function gpuNames(count: number | undefined, visible = process.env["CUDA_VISIBLE_DEVICES"]): string[] {
  if (!count || count > maxDevices) {
    const remedy = `declare 1 to ${maxDevices} GPUs, as in resources: { gpu: 2 }`;
    throw invalid("isolateGpus", `set, but resources.gpu is ${count}`, remedy);
  }
  if (visible === undefined) return Array.from({ length: count }, (_, i) => String(i));
  const entries = visible.split(",").map((entry) => entry.trim()),
    end = entries.findIndex((entry) => entry === "" || entry.startsWith("-")), // as CUDA reads it
    names = [...new Set(end < 0 ? entries : entries.slice(0, end))];
  if (names.length >= count) return names;
  throw invalid(
    "resources.gpu",
    `${count}, but CUDA_VISIBLE_DEVICES=${JSON.stringify(visible)} lists only ${names.length}`,
    "declare fewer GPUs, or list more distinct ones in that environment variable",
  );
}
