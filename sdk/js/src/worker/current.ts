import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { currentKey } from "../attempt.js";
import type { DurableRun } from "./resume/types.js";
import type { Running } from "./run.js";

// Which attempt the calling code belongs to, and what happens to errors that nobody awaits.

interface Shared {
  storage: AsyncLocalStorage<Pick<Running, "run" | "stray" | "fence">>;
  /** guards has one entry for each running worker: where it logs an error of unknown origin. */
  guards: Set<(error: unknown) => void>;
  unguard?: () => void;
}

// Shared by all copies of the package. A handler thread always has two: its program, and the handler's import.
const shared = ((globalThis as Record<symbol, unknown>)[currentKey] ??= {
  storage: new AsyncLocalStorage(),
  guards: new Set(),
}) as Shared;

/** @internal */
export const current = shared.storage;

/**
 * Calls `f` as a part of an attempt, in an async resource of its own. Otherwise the application's `enterWith`
 * would store its value on the port that delivers all jobs, and every later job would inherit it.
 *
 * @internal
 */
export function within<T>(running: Running, f: () => T): T {
  return new AsyncResource("fairlane.attempt").runInAsyncScope(() => current.run(running, f));
}

/** Returns the run that the calling code belongs to, for example to add the job ID to log lines. */
export function currentRun(): DurableRun | undefined {
  return current.getStore()?.run;
}

/**
 * Keeps a handler's unhandled rejection or uncaught exception from ending the process, until the
 * returned function is called. Any other error has the effect that it would have without a worker.
 */
export function guardProcess(unknown: (error: unknown) => void): () => void {
  shared.guards.add(unknown);
  shared.unguard ??= listen();
  return () => {
    shared.guards.delete(unknown);
    if (shared.guards.size > 0) return;
    shared.unguard?.();
    shared.unguard = undefined;
  };
}

function listen(): () => void {
  const rejection = (error: unknown): void => {
    if (contained(error) || process.listenerCount("unhandledRejection") > 1) return;
    const flags = `${process.execArgv.join(" ")} ${process.env["NODE_OPTIONS"]}`;
    if (!/--unhandled-rejections[= ](warn(?!-)|none|strict)/.test(flags)) throw error; // as Node does by default
  };
  const exception = (error: unknown): void => {
    if (contained(error) || process.listenerCount("uncaughtException") > 1) return;
    console.error(error);
    process.exit(1);
  };
  // A program with a rule of its own keeps it. Some listeners, such as Sentry's, exit only if they are alone.
  if (process.listenerCount("unhandledRejection") === 0) process.on("unhandledRejection", rejection);
  if (process.listenerCount("uncaughtException") === 0) process.on("uncaughtException", exception);
  return () => process.off("unhandledRejection", rejection).off("uncaughtException", exception);
}

function contained(error: unknown): boolean {
  const running = current.getStore();
  if (running) running.stray(error);
  // Bun and Deno do not always keep the context of an error, so it may be a handler's.
  else if ("bun" in process.versions || "deno" in process.versions) [...shared.guards][0]?.(error);
  else return false;
  return true;
}
