// Over HTTP/1.1 a browser opens at most six connections to a node, shared by all of its windows. So
// only the most recently used window keeps streams open, and the others poll. The windows agree
// through localStorage, because Web Locks need a secure context.

import { stored, store } from "./storage.js";

/** pollMs is the time between two requests of a window that may not stream. */
export const pollMs = 1000;

const ownerKey = "fairlane-stream-owner";
const windowId = String(Math.random());

const [navigation] = performance.getEntriesByType("navigation") as PerformanceNavigationTiming[];
const multiplexed = /^h[23]/.test(navigation?.nextHopProtocol ?? "");

/** Mode is how a window learns of changes. A hidden window is idle. */
export type Mode = "stream" | "poll" | "idle";

/**
 * watchMode reports this window's mode now and whenever it may have changed. If the streaming window
 * crashes, the others keep polling until one of them gets the focus.
 */
export function watchMode(report: (mode: Mode) => void): void {
  const owns = (): boolean => stored(ownerKey) === windowId;
  const update = (): void => report(document.hidden ? "idle" : multiplexed || owns() ? "stream" : "poll");
  const claim = (): void => {
    if (!document.hidden) store(ownerKey, windowId);
    else if (owns()) store(ownerKey, "");
    update();
  };
  addEventListener("focus", claim);
  document.addEventListener("visibilitychange", claim);
  addEventListener("storage", () => (stored(ownerKey) ? update() : claim()));
  claim();
}
