import type { ChildProcess, SpawnOptions } from "node:child_process";
import * as diagnostics from "node:diagnostics_channel";
import { current } from "./current.js";
import type { FromRoom } from "./messages.js";

// The child processes of a handler thread, which would outlive it.

/** children has the live child processes, with the fencing token of the attempt that started each, if any. */
const children = new Map<ChildProcess, string | undefined>();

/**
 * Reports each child process to the main thread, which can kill it even if this thread is blocked. A detached
 * one is meant to outlive its parent.
 */
export function watchChildren(tell: (m: FromRoom) => void): void {
  diagnostics.subscribe("child_process", (message) => {
    // Node publishes a child before it has a pid, and a handler that blocks never gets the event "spawn".
    const child = (message as { process: ChildProcess & { spawn(o: SpawnOptions): unknown } }).process,
      spawn = child.spawn.bind(child);
    child.spawn = (options) => {
      const result = spawn(options),
        { pid } = child,
        fence = current.getStore()?.fence;
      if (pid === undefined || options.detached) return result;
      children.set(child, fence);
      tell({ t: "spawned", pid, fence });
      child.once("exit", () => {
        children.delete(child);
        tell({ t: "reaped", pid });
      });
      return result;
    };
  });
}

export function hasChildren(fence: string): boolean {
  return [...children.values()].includes(fence);
}

/** Sends SIGTERM to the child processes of an attempt and of the thread itself, and waits until they have exited. */
export async function stopChildren(fence: string): Promise<void> {
  const exits = [];
  for (const [child, owner] of children) {
    if (owner !== undefined && owner !== fence) continue;
    exits.push(new Promise((resolve) => child.once("exit", resolve)));
    child.ref();
    if (!child.killed) child.kill();
  }
  await Promise.all(exits);
}
