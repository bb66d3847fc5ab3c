import { getEventListeners } from "node:events";
import { tagOf } from "../values.js";

// Whether any code has noticed that a signal aborted. The signal must stay a native one for fetch, and
// no public API lists the signals that AbortSignal.any derives from it. Node.js keeps that state in symbol
// properties, so this file watches those, after testing that it works on the current runtime.

type Fields = Record<symbol, unknown>;

let isSupported: boolean | undefined;

/**
 * abortAndWatch aborts a signal, and calls `observed` before any code can react to that: immediately if
 * the signal has a listener or a derived signal, and otherwise whenever its state is read. On a runtime
 * that hides either, it calls `observed` immediately.
 */
export function abortAndWatch(controller: AbortController, reason: unknown, observed: () => void): void {
  isSupported ??= testRuntime();
  if (isSupported && !hasSubscribers(controller.signal)) return watchReads(controller, reason, observed);
  observed();
  controller.abort(reason);
}

/** hasSubscribers relies on AbortSignal.any adding a set of derived signals to each source. */
function hasSubscribers(signal: AbortSignal): boolean {
  const fields = signal as unknown as Fields;
  return (
    getEventListeners(signal, "abort").length > 0 ||
    Object.getOwnPropertySymbols(signal).some((key) => tagOf(fields[key]) === "Set")
  );
}

/** watchReads aborts a signal, and replaces the properties that this changes with getters. */
function watchReads(controller: AbortController, reason: unknown, observed: () => void): void {
  const fields = controller.signal as unknown as Fields,
    before = Object.getOwnPropertySymbols(fields).map((key) => [key, fields[key]] as const);
  controller.abort(reason);
  for (const [key, old] of before) {
    const value = fields[key];
    if (value === old) continue;
    Object.defineProperty(fields, key, {
      get: () => {
        observed();
        return value;
      },
    });
  }
}

function testRuntime(): boolean {
  const derive = (signal: AbortSignal): AbortSignal => AbortSignal.any([signal]);
  const seesSubscriber = (subscribe: (signal: AbortSignal) => unknown): boolean => {
    const { signal } = new AbortController();
    subscribe(signal);
    return hasSubscribers(signal);
  };
  const seesRead = (read: (signal: AbortSignal) => unknown): boolean => {
    const controller = new AbortController();
    let seen = false;
    watchReads(controller, "test", () => (seen = true));
    try {
      read(controller.signal);
    } catch {
      // throwIfAborted throws the reason.
    }
    return seen;
  };
  try {
    return (
      seesSubscriber((signal) => signal.addEventListener("abort", () => {})) &&
      seesSubscriber(derive) &&
      seesRead((signal) => signal.aborted) &&
      seesRead((signal) => signal.reason) &&
      seesRead((signal) => signal.throwIfAborted()) &&
      seesRead(derive)
    );
  } catch {
    return false;
  }
}
