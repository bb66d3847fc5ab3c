import { invalid } from "./errors.js";
import { idOf, jobId } from "./ids.js";
import type { JobRef } from "./options.gen.js";
import { checkNames, defined, flag, millis } from "./options.js";
import type { State } from "./types.js";
import { tagOf } from "./values.js";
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
  /** Only jobs that finished at or after this time. */
  finishedFrom?: Date;
  /** Only jobs that finished before this time. */
  finishedBefore?: Date;
  /** 1 to 1,000 job IDs. */
  ids?: readonly (string | bigint)[];
  idempotencyKey?: string;
  /** The worker that is running the job or ran it last. */
  worker?: string;
  /** Text in the job's last error, ignoring case. */
  errorContains?: string;
  /** Only scheduled jobs that have a failed attempt. */
  retrying?: true;
  /** The members of this batch. */
  batch?: JobRef;
  /** The children of this job. */
  parent?: JobRef;
  /** Only jobs that wait for children, a signal or a sleep. */
  suspended?: true;
  /** Only suspended jobs that wait for the signal with this name. */
  awaitedSignal?: string;
  /** Only jobs that have no manual retry. */
  notRetried?: true;
}

const texts = ["queue", "user", "kind", "schedule"] as const;
const searches = [
  "ids",
  "idempotencyKey",
  "worker",
  "errorContains",
  "retrying",
  "batch",
  "parent",
  "suspended",
  "awaitedSignal",
  "notRetried",
] as const;
const finishTimes = ["finishedFrom", "finishedBefore"] as const;
const times = ["enqueuedFrom", "enqueuedBefore", ...finishTimes];
export const filterNames = [...texts, ...searches, "states", "labels", ...times];
const states = ["scheduled", "pending", "running", "succeeded", "failed", "timed_out", "cancelled"];

const shown = (value: unknown): string =>
  ["object", "string"].includes(typeof value) ? JSON.stringify(value) : String(value);

export function wireStates(given: unknown): string[] | undefined {
  if (given === undefined || given === null) return undefined;
  if (!Array.isArray(given)) throw invalid("states", shown(given), 'expected an array such as ["failed"]');
  return Array.from(given, (state: unknown, i) => {
    if (typeof state === "string" && states.includes(state.toLowerCase()))
      return "JOB_STATE_" + state.toUpperCase();
    throw invalid(`states[${i}]`, shown(state), `expected one of ${states.join(", ")}`);
  });
}

/** wireFilter validates the filter of a list, in which an undefined field matches every job. */
export function wireFilter(filter: JobFilter): Json {
  const { labels, enqueuedFrom, enqueuedBefore } = filter;
  const { signal } = filter as { signal?: unknown };
  if (signal && typeof signal === "string")
    throw invalid(
      "signal",
      shown(signal),
      "expected an AbortSignal; to match a signal's name, use awaitedSignal",
    );
  const out: Json = { states: wireStates(filter.states) };
  for (const name of texts) out[name] = text(filter[name], name);
  if (labels) {
    if (tagOf(labels) !== "Object")
      throw invalid("labels", `a ${tagOf(labels)}`, "expected an object of strings");
    out["labels"] = defined(labels);
    for (const [key, value] of Object.entries(labels)) text(value, `labels.${key}`);
  }
  if (enqueuedFrom) out["enqueuedFromMs"] = millis(enqueuedFrom, "enqueuedFrom");
  if (enqueuedBefore) out["enqueuedBeforeMs"] = millis(enqueuedBefore, "enqueuedBefore");
  for (const name of finishTimes) {
    const time = filter[name];
    if (time === undefined) continue;
    if (isEmpty(name, time)) throw unrestricted(name, time);
    out[name + "Ms"] = millis(time, name);
  }
  for (const name of searches)
    if (filter[name] !== undefined)
      out[name === "awaitedSignal" ? "signal" : name] = search(name, filter[name]);
  return out;
}

/** search rejects an empty value, for which the cluster would return unrelated jobs. */
function search(name: (typeof searches)[number], value: unknown): unknown {
  if (isEmpty(name, value)) throw unrestricted(name, value);
  if (name === "retrying" || name === "suspended" || name === "notRetried") return flag(value, name);
  if (name === "batch" || name === "parent") return idOf(value, name);
  if (name !== "ids") return text(value, name);
  if (!Array.isArray(value)) throw invalid(name, `of type ${tagOf(value)}`, "expected an array of job IDs");
  return Array.from(value as string[], (id) => jobId(id));
}

function text(value: unknown, name: string): unknown {
  if (value === undefined || value === null || typeof value === "string") return value;
  throw invalid(name, shown(value), "expected a string");
}

/**
 * bulkFilter validates the filter of a bulk change. The cluster would not see an undefined or empty
 * value, so the change would select more jobs than intended.
 */
export function bulkFilter(filter: JobFilter): Json {
  // A Map, or a promise that was not awaited, has no fields and would select every job.
  if (tagOf(filter) !== "Object")
    throw invalid("filter", tagOf(filter).toLowerCase(), 'expected an object such as { queue: "images" }');
  for (const [name, value] of Object.entries(filter) as [string, unknown][]) {
    if (name === "signal") continue;
    checkNames({ [name]: true }, [...filterNames, "signal"]);
    if (isEmpty(name, value)) throw unrestricted(name, value);
  }
  if (Object.keys(filter).every((name) => name === "signal"))
    throw invalid(
      "filter",
      "empty",
      "set a field such as queue, or { enqueuedBefore: new Date() } to match every job",
    );
  const out = wireFilter(filter);
  for (const [key, value] of Object.entries(filter.labels ?? {}) as [string, unknown][])
    if (value === undefined || value === null) throw unrestricted(`labels.${key}`, value);
  return out;
}

function unrestricted(name: string, value: unknown): Error {
  const want = `that would not restrict the selection, so pass a value, or omit ${name} to match any value`;
  return invalid(name, shown(value), want);
}

function isEmpty(name: string, value: unknown): boolean {
  // The cluster reads 0 as no limit.
  if (tagOf(value) === "Date") return name !== "enqueuedFrom" && (value as Date).getTime() <= 0;
  return !value || (["Object", "Array"].includes(tagOf(value)) && Object.keys(value).length === 0);
}
