import type { Log } from "../log.js";
import { isUnfinished, wireState, type Entry } from "./entry.js";

// What the fake cluster says when it cannot give a cluster's result.

const remedy = "use a test cluster. To start one, use startCluster()";

/** Unsupported rejects a request that only a cluster can answer. */
export class Unsupported extends Error {
  constructor(what: string) {
    super(`FakeCluster does not support ${what}; ${remedy}`);
  }
}

/** isOverdue reports whether a cluster would have let a waiting job expire. */
export function isOverdue(entry: Entry): boolean {
  return isUnfinished(entry) && !entry.active && entry.clock.now(entry) > (entry.times.startByMs ?? Infinity);
}

export function expiry({ job }: Entry): Unsupported {
  return new Unsupported(`the expiry of job ${job.id}, which has passed its startWithinMs`);
}

const unordered = "does not order jobs by priority, insertFront or coordinator";

/** Differences logs each difference once. They are not errors, because many tests do not depend on them. */
export class Differences {
  private readonly logged = new Set<string>();

  constructor(private readonly log: Log) {}

  /** warn logs a difference, which must be a constant. */
  warn(difference: string): void {
    if (this.logged.has(difference)) return;
    this.logged.add(difference);
    this.log("warn", `fairlane: FakeCluster ${difference}; if the test depends on that, ${remedy}`);
  }

  /** checkOrder warns if an option of a new job decides whether it runs before an unfinished one. */
  checkOrder({ job, message }: Entry, unfinished: () => Entry[]): void {
    const { coordinator, priority = 0, insertFront } = message;
    if (this.logged.has(unordered) || !(coordinator || priority || insertFront)) return;
    const passes = (other: Entry) =>
      other.job.queue === job.queue &&
      wireState(other) === "JOB_STATE_PENDING" &&
      (insertFront || Number(priority) > Number(other.message["priority"] ?? 0));
    if (
      unfinished().some(
        (other) => passes(other) || (coordinator && coordinator === other.message["coordinator"]),
      )
    )
      this.warn(unordered);
  }
}
