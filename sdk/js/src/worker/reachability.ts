// The Go and Python SDKs use the same times.

/** How long these requests fail before the first warning. A failover takes less. */
export const registerPatienceMs = 2000,
  heartbeatPatienceMs = 5000;
const warnEveryMs = 30_000;
/** probeAfterMs is how long claims or the stream fail before a heartbeat is sent early. */
const probeAfterMs = 2000;

/**
 * Reachability warns while a worker cannot reach the cluster. Only registrations and heartbeats
 * report to it, because only they get a prompt response.
 */
export class Reachability {
  /** since is the time of the first failure. */
  private since: number | undefined;
  private next = 0;
  private warned = false;

  constructor(private readonly warn: (message: string) => void) {}

  /** failed records a failed attempt, and logs a warning if one is due. */
  failed(what: string, patienceMs: number, cause: Error): void {
    const now = performance.now();
    if (this.since === undefined) [this.since, this.next] = [now, now + patienceMs];
    if (now < this.next) return;
    this.warned = true;
    this.next = now + warnEveryMs;
    this.warn(`${what}; retrying (failing for ${secondsSince(this.since)} s): ${cause.message}`);
  }

  /** reached ends an outage. Its message is a warning too, so that whoever saw the others sees it. */
  reached(): void {
    if (this.warned) this.warn(`connected to the cluster after ${secondsSince(this.since!)} s`);
    this.since = undefined;
    this.warned = false;
  }
}

function secondsSince(time: number): number {
  return Math.round((performance.now() - time) / 1000);
}

/**
 * prober returns a function for the failed attempts of one claim or stream. If they persist, it
 * requests a heartbeat, which an idle worker would otherwise send only an interval later.
 */
export function prober(heartbeat: () => void): () => void {
  let since: number | undefined;
  return () => {
    const now = performance.now();
    if (now - (since ??= now) < probeAfterMs) return;
    since = now;
    heartbeat();
  };
}
