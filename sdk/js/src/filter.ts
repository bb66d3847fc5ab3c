import { invalid } from "./errors.js";
import type { State } from "./types.js";
import type { Json } from "./wire.js";

/** Selects the jobs that match all given fields. */
export interface JobFilter {
  queue?: string;
  user?: string;
  kind?: string;
  states?: State[];
  labels?: Record<string, string>;
  /** The schedule that enqueued the jobs. */
  schedule?: string;
  enqueuedFrom?: Date;
  enqueuedBefore?: Date;
}

const names = ["queue", "user", "kind", "states", "labels", "schedule", "enqueuedFrom", "enqueuedBefore"];

export const wireStates = (states?: State[]): string[] | undefined =>
  states?.map((state) => "JOB_STATE_" + state.toUpperCase());

export function wireFilter({ queue, user, kind, states, labels, schedule, ...o }: JobFilter): Json {
  return {
    ...{ queue, user, kind, labels, schedule },
    states: wireStates(states),
    enqueuedFromMs: o.enqueuedFrom && String(o.enqueuedFrom.getTime()),
    enqueuedBeforeMs: o.enqueuedBefore && String(o.enqueuedBefore.getTime()),
  };
}

/**
 * checkBulkFilter rejects unknown options and empty values. The cluster would not see them, so a
 * bulk change would select more jobs than intended.
 */
export function checkBulkFilter(filter: unknown): void {
  if (typeof filter !== "object" || filter === null)
    throw invalid("filter", String(filter), 'expected an object such as { queue: "images" }');
  for (const [name, value] of Object.entries(filter) as [string, unknown][]) {
    if (name === "signal") continue;
    if (!names.includes(name))
      throw invalid("option " + name, "unknown", `expected one of ${names.join(", ")}, signal`);
    if (value === undefined || !isEmpty(name, value)) continue;
    throw invalid(
      name,
      JSON.stringify(value),
      `that would not restrict the selection, so pass a value, or omit ${name} to match every job`,
    );
  }
}

function isEmpty(name: string, value: unknown): boolean {
  if (value instanceof Date) return name === "enqueuedBefore" && value.getTime() === 0; // read as no limit
  return !value || (typeof value === "object" && Object.keys(value).length === 0);
}
