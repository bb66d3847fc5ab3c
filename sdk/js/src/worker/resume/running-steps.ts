import { clearTimeout, setTimeout } from "node:timers"; // not the global ones, which Jest's fake timers stop

/** A step is reported once its function has run for slowMs. */
const slowMs = 1000;
const maxListed = 8;

export interface StepStart {
  name: string;
  /** ancestors has the keys of the enclosing steps. */
  ancestors: string[];
}

/** RunningList follows the message RunningSteps of resume.proto. */
export interface RunningList {
  steps: { name: string; durationMs: number }[];
}

type Started = StepStart & { key: string; began: number };

/**
 * RunningSteps reports an attempt's slow steps; see "Running steps" in docs/replay-protocol.md. It lives on the main
 * thread, so it also reports a step that blocks a handler thread.
 */
export class RunningSteps {
  /** steps is ordered by start. */
  private readonly steps = new Map<string, Started>();
  /** reported is the list of the latest request. */
  private reported: Started[] | undefined;
  private timer: NodeJS.Timeout | undefined;
  private isSending = false;

  constructor(
    private readonly mayReport: () => boolean,
    private readonly send: () => Promise<unknown>,
  ) {}

  /** note adds a step whose function starts or, without `start`, removes one whose function has ended. */
  note(key: string, start?: StepStart): void {
    if (start) {
      this.steps.set(key, { ...start, key, began: performance.now() });
      if (!this.timer) this.checkIn(slowMs);
    } else if (this.steps.delete(key) && !this.steps.size) this.checkIn(undefined);
  }

  /** report returns the list for a request. */
  report(): RunningList | undefined {
    const now = performance.now(),
      listed = this.listed(now);
    if (!this.mayReport() || !(listed.length || this.reported)) return undefined;
    this.reported = listed;
    return { steps: listed.map(({ name, began }) => ({ name, durationMs: Math.round(now - began) })) };
  }

  private listed(now: number): Started[] {
    const slow = [];
    for (const step of this.steps.values()) {
      if (now - step.began < slowMs) break;
      slow.push(step);
    }
    const enclosing = new Set(slow.flatMap(({ ancestors }) => ancestors));
    return slow.filter(({ key }) => !enclosing.has(key)).slice(0, maxListed);
  }

  private checkIn(ms: number | undefined): void {
    clearTimeout(this.timer);
    this.timer = ms === undefined ? undefined : setTimeout(() => this.check(), Math.ceil(ms)).unref();
  }

  private check(): void {
    const now = performance.now(),
      next = [...this.steps.values()].find(({ began }) => now - began < slowMs);
    this.checkIn(next && next.began + slowMs - now);
    if (this.isSending || !this.mayReport()) return;
    if (this.listed(now).every((step) => this.reported?.includes(step))) return;
    this.isSending = true;
    void this.send()
      .catch(() => {}) // it is not an error of the step
      .then(() => {
        this.isSending = false;
        this.check();
      });
  }
}
