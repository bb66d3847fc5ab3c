import { builtins } from "./settings.js";

// Not the global function, which fake timers stop.
const immediate = builtins?.getBuiltinModule?.("node:timers")?.setImmediate;

/** afterTurn calls f after the I/O of this turn of the event loop or, outside Node, in a microtask. */
export function afterTurn(f: () => void): void {
  if (immediate) immediate(f);
  else void Promise.resolve().then(f);
}

interface Listening {
  callbacks: Set<() => void>;
  listener: () => void;
}

const listening = new WeakMap<AbortSignal, Listening>();

/**
 * onAbort calls f when the signal aborts, also if it has. The function that it gives takes f back.
 * However many listen, the signal has one listener: Node warns of more than ten.
 */
export function onAbort(signal: AbortSignal, f: () => void): () => void {
  if (signal.aborted) {
    f();
    return () => {};
  }
  const all = listening.get(signal) ?? listen(signal),
    one = () => f(); // the same function may listen twice
  all.callbacks.add(one);
  return () => {
    if (!all.callbacks.delete(one) || all.callbacks.size > 0) return;
    // A listener that is left on a handler's signal would count as observing a stop.
    signal.removeEventListener("abort", all.listener);
    listening.delete(signal);
  };
}

function listen(signal: AbortSignal): Listening {
  const callbacks = new Set<() => void>();
  const listener = (): void => {
    for (const one of [...callbacks]) one();
    callbacks.clear();
  };
  signal.addEventListener("abort", listener, { once: true });
  const all = { callbacks, listener };
  listening.set(signal, all);
  return all;
}

/** longest time that setTimeout takes; with more, it would end at once. */
export const longest = 2 ** 31 - 1;

/** sleep ends after ms, or when the signal aborts, whichever is first. It never throws. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(
      () => {
        leave?.();
        resolve();
      },
      Math.min(Math.max(ms, 0), longest), // newer runtimes warn of a negative delay
    );
    const leave =
      signal &&
      onAbort(signal, () => {
        clearTimeout(timer);
        resolve();
      });
  });
}

/**
 * jitter draws from the upper half of ms, so that many clients do not come back at the same moment.
 */
export function jitter(ms: number): number {
  return ms / 2 + (Math.random() * ms) / 2;
}

/** Span is a signal that aborts with any of its parents, by itself after a time, or by hand. */
export interface Span {
  readonly signal: AbortSignal;
  abort(reason: unknown): void;
  /** end lets go of the parents and of the timer; call it in any case. */
  end(): void;
}

/**
 * span does what AbortSignal.any does, which keeps memory for as long as a parent lives (Node 20).
 */
export function span(parents: readonly (AbortSignal | undefined)[], ms?: number, late?: () => unknown): Span {
  const own = new AbortController();
  const leave = parents
    .filter((p) => p !== undefined)
    .map((parent) => onAbort(parent, () => own.abort(parent.reason)));
  const timer = ms === undefined ? undefined : setTimeout(() => own.abort(late?.()), Math.min(ms, longest));
  return {
    signal: own.signal,
    abort: (reason) => own.abort(reason),
    end: () => {
      clearTimeout(timer);
      for (const one of leave) one();
    },
  };
}

/**
 * orAbort gives what a promise gives, or throws the reason of the signal as soon as that aborts.
 */
export async function orAbort<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  let leave = () => {};
  const gone = new Promise<never>((_, reject) => {
    leave = onAbort(signal, () => reject(signal.reason as Error));
  });
  try {
    return await Promise.race([promise, gone]);
  } finally {
    leave();
  }
}
