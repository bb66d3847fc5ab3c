import { FairlaneError, fromBody, isProxyLimit, reasonOf, type ErrorBody } from "./errors.js";
import { utf8Length } from "./json.js";
import { maxPayloadBytes } from "./payloads.js";
import { isError } from "./values.js";
import type { Json } from "./wire.js";

// The size limits of enqueued jobs, and the split of many jobs into requests that meet them.

/** Added is the cluster's response for one job. */
export interface Added {
  id?: string;
  deduplicated?: boolean;
  error?: ErrorBody;
  warning?: string;
  /** callback is the response for the job's onFinish. */
  callback?: Added;
}

export type Outcome = Added | FairlaneError;

export const isFailure = (outcome: Outcome): outcome is FairlaneError => isError(outcome);
export const outcomeOf = (added: Added): Outcome => (added.error ? fromBody(added.error) : added);

/** firstFailure returns the first error, or rather the cause of those that are NOT_ALL. */
export function firstFailure(outcomes: readonly unknown[]): FairlaneError | undefined {
  const errors = outcomes.filter(isError) as FairlaneError[];
  return errors.find(({ reason }) => reason !== "NOT_ALL") ?? errors[0];
}

export const maxJobs = 1000;
/** maxBytes of JSON in a request meets the cluster's limits, and also nginx's default limit of 1 MiB. */
export const maxBytes = 1_000_000;

/** requestBytes is what a job adds to the body of a request. */
export const requestBytes = (job: Json): number => utf8Length(JSON.stringify(job)) + ",".length;

/** maxRequestBytes is at least requestBytes, and does not read a large payload. */
export function maxRequestBytes(job: Json): number {
  const { json = "", data = "" } = job as { json?: string; data?: string };
  if (json.length + data.length < 256) return requestBytes(job);
  // A character of JSON takes at most three bytes, even when it is escaped again.
  return requestBytes({ ...job, json: "", data: "" }) + 3 * json.length + data.length;
}

/** callbackOf returns the message of a job's callback; see submit.ts. */
export const callbackOf = (job: Json): Json | undefined => job["onFinish"] as Json | undefined;

/** payloadBytes is the size of a job's arguments as the cluster counts it. */
export function payloadBytes(job: Json): number {
  const { json, data = "" } = job as { json?: string; data?: string };
  if (json !== undefined) return utf8Length(json);
  return (data.length / 4) * 3 - (data.endsWith("==") ? 2 : data.endsWith("=") ? 1 : 0);
}

/** oversized returns the error for arguments beyond the limit, with a remedy that the cluster cannot know. */
export function oversized(job: Json): FairlaneError | undefined {
  if (callbackOf(job)) return beyondOneRequest([job], "one");
  if (typeof job["json"] === "string" && 3 * job["json"].length <= maxPayloadBytes) return undefined;
  const size = payloadBytes(job);
  if (size <= maxPayloadBytes) return undefined;
  const field = job["json"] === undefined ? "data" : "json";
  return tooLarge(
    field,
    size,
    `the arguments of ${job["kind"] as string} (${field}) are ${size} bytes, and the limit is 1 MiB. The job ` +
      "was not enqueued. Send less data, or put large values into a store with new Client({ store })",
  );
}

const atomicWords = {
  allOrNothing: ["these jobs", "with allOrNothing", "Send fewer jobs, omit allOrNothing"],
  chain: ["these jobs", "for a chain", "Enqueue the rest as another chain with the option after"],
  one: ["the job and its onFinish", "for both", "Send less data"],
} as const;

/** checkAtomic throws unless the payloads fit in one request. */
export function checkAtomic(jobs: readonly Json[], mode: keyof typeof atomicWords): void {
  const error = beyondOneRequest(jobs, mode);
  if (error) throw error;
}

function beyondOneRequest(jobs: readonly Json[], mode: keyof typeof atomicWords): FairlaneError | undefined {
  const size = jobs.reduce((sum, job) => sum + payloadBytes(job) + payloadBytes(callbackOf(job) ?? {}), 0);
  if (size <= maxPayloadBytes) return undefined;
  const [which, when, remedy] = atomicWords[mode];
  return tooLarge(
    "jobs",
    size,
    `the arguments of ${which} total ${size} bytes, and the limit ${when} is 1 MiB. No job was ` +
      `enqueued. ${remedy}, or use new Client({ store }) with a low threshold`,
  );
}

function tooLarge(field: string, size: number, message: string): FairlaneError {
  const metadata = { code: "FL1502", field, value: String(size), most: String(maxPayloadBytes) };
  return new FairlaneError("TOO_LARGE", message, { code: "FL1502", metadata });
}

/**
 * sendInOrder sends jobs one request at a time, and returns the outcome of each. A job that is too large
 * does not affect the others, and neither does an invalid one once a request has succeeded. Any other error
 * of a request ends the operation. It is thrown if no request has succeeded, and is otherwise reported for
 * each job, because the caller must learn which jobs exist.
 */
export async function sendInOrder(
  jobs: readonly Json[],
  send: (jobs: Json[]) => Promise<Added[]>,
): Promise<Outcome[]> {
  const outcomes: (Outcome | undefined)[] = jobs.map(oversized);
  const rest = jobs.flatMap((job, at) =>
    outcomes[at] ? [] : [{ job, at, bytes: requestBytes(job), count: callbackOf(job) ? 2 : 1 }],
  );
  const max = { jobs: maxJobs, bytes: maxBytes };
  let succeeded = false;
  for (let start = 0; start < rest.length;) {
    let end = start + 1,
      { bytes, count } = rest[start]!;
    for (; end < rest.length && end - start < max.jobs; end++) {
      const next = rest[end]!;
      if (count + next.count > maxJobs || bytes + next.bytes > max.bytes) break;
      count += next.count;
      bytes += next.bytes;
    }
    const batch = rest.slice(start, end);
    try {
      const added = await send(batch.map(({ job }) => job));
      // A request with a callback is all-or-nothing, so it settles a rejection only if it has no other job.
      const rejected =
        count > batch.length ? added.findIndex(({ error }) => error && error.reason !== "NOT_ALL") : -1;
      max.jobs = rejected < 0 ? Math.min(2 * max.jobs, maxJobs) : Math.max(rejected, 1);
      if (rejected >= 0 && batch.length > 1) continue;
      batch.forEach(({ at }, i) => (outcomes[at] = outcomeOf(added[i]!)));
      succeeded = true;
    } catch (error) {
      const named = invalidJob(error, batch);
      if (named && succeeded) {
        outcomes[named.at] = renumbered(error as FairlaneError, named.at, "This job was not enqueued");
        rest.splice(start + batch.indexOf(named), 1);
        max.jobs = Math.max(batch.indexOf(named), 1); // if many are invalid, each costs only a small request
        continue;
      }
      if (reasonOf(error) !== "TOO_LARGE") {
        if (!succeeded) throw named ? renumbered(error as FairlaneError, named.at) : error;
        const unsent = notSent(error),
          own = reasonOf(error) ? (error as FairlaneError) : unsent; // an abort before sending has no reason
        for (const { at } of batch) outcomes[at] = own;
        return outcomes.map((outcome) => outcome ?? unsent);
      }
      if (batch.length > 1) {
        if (isProxyLimit(error)) max.bytes = bytes / 2;
        else max.jobs = batch.length >> 1; // a field of one job is too long
        continue;
      }
      outcomes[batch[0]!.at] = error as FairlaneError;
    }
    start = end;
  }
  return outcomes as Outcome[];
}

const indexed = /jobs\[(\d+)\]/;

/** invalidJob returns the job for which the cluster rejected a whole request. */
function invalidJob<T>(error: unknown, batch: readonly T[]): T | undefined {
  if (reasonOf(error) !== "INVALID_ARGUMENT") return undefined;
  return batch[Number(indexed.exec((error as FairlaneError).metadata["field"] ?? "")?.[1])];
}

/** renumbered replaces a job's index in one request with its index in the caller's list. */
function renumbered(
  { reason, message, code, metadata }: FairlaneError,
  at: number,
  effect = "$&",
): FairlaneError {
  const own = (text = ""): string => text.replace(indexed, `jobs[${at}]`);
  return new FairlaneError(reason, own(message).replace("Nothing was changed", effect), {
    code,
    metadata: { ...metadata, field: own(metadata["field"]) },
  });
}

function notSent(cause: unknown): FairlaneError {
  const why = isError(cause) ? cause.message : String(cause);
  const message = `this job was not sent, so it is safe to enqueue it again; enqueueMany stopped early: ${why}`;
  return new FairlaneError("NOT_SENT", message, { cause });
}
