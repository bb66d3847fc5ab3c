import type { Client } from "./client.js";
import { through, type Draft } from "./enqueue.js";
import { FairlaneError, fromBody, invalid, reasonOf } from "./errors.js";
import type { Cancel } from "./job.js";
import { existingMembers, type Resuming } from "./members.js";
import {
  callbackOf,
  checkAtomic,
  isFailure,
  maxJobs,
  outcomeOf,
  sendInOrder,
  type Added,
  type Outcome,
} from "./split.js";
import type { Json } from "./wire.js";

// Enqueues that have several jobs: a list, a chain, or a job and its callback. Until a request is built, a
// job's message has that of its callback in the field onFinish, so that nothing can separate the two.

/** Mode says how jobs belong together. With "each" they do not; "one" is a single job with its callback. */
export type Mode = "each" | "allOrNothing" | "chain" | "one";

/** submit enqueues validated jobs through the middleware, the codec and the store. It returns an outcome for each. */
export async function submit(
  client: Client,
  drafts: readonly Draft[],
  mode: Mode,
  o: Cancel & Resuming,
): Promise<Outcome[]> {
  const hasCallbacks = drafts.some(({ callback }) => callback),
    flat = hasCallbacks ? drafts.flatMap((job) => (job.callback ? [job, job.callback] : [job])) : drafts;
  if (mode !== "each" && flat.length > maxJobs) {
    const want =
      mode === "chain"
        ? "a chain has at most 1,000, so enqueue the rest as another chain with the option after"
        : "allOrNothing supports at most 1,000, so send fewer jobs or omit it";
    throw invalid(
      "jobs",
      `an array of ${flat.length} jobs${hasCallbacks ? ", counting callbacks" : ""}`,
      want,
    );
  }
  if (mode === "chain" || hasCallbacks) await client.format.require(mode === "chain" ? mode : "onFinish", o);

  const fold = (messages: Json[], some: readonly Draft[]): Json[] => {
    if (!hasCallbacks) return messages;
    let next = 0;
    return some.map(({ callback }) => {
      const job = messages[next++]!;
      return callback ? { ...job, onFinish: messages[next++] } : job;
    });
  };
  let outcomes: Outcome[] = [];
  await through(client.middleware, flat, async (messages) => {
    const jobs = fold(messages, drafts),
      found = (await o[existingMembers]?.take(jobs, mode === "chain")) ?? [],
      indexes = jobs.map((_, i) => i).filter((i) => !found[i]);
    const sealed = await client.seal(found.length ? unfold(indexes.map((i) => jobs[i]!)) : messages, o);
    const rest = fold(
      sealed,
      indexes.map((i) => drafts[i]!),
    );
    const added = (await deliver(client, rest, mode, o)).values();
    outcomes = jobs.map((_, i) => found[i] ?? added.next().value!);
    if (!hasCallbacks) return outcomes;
    return outcomes.flatMap((one, i) =>
      drafts[i]!.callback ? [one, isFailure(one) ? one : (one.callback ?? {})] : [one],
    );
  });
  return outcomes;
}

const unfold = (jobs: Json[]): Json[] =>
  jobs.flatMap(({ onFinish, ...job }) => (onFinish ? [job, onFinish as Json] : [job]));

async function deliver(client: Client, jobs: Json[], mode: Mode, o: Cancel): Promise<Outcome[]> {
  if (jobs.length === 0) return [];
  if (mode === "each") return await sendInOrder(jobs, (some) => send(client, some, mode, o));
  checkAtomic(jobs, mode);
  return (await send(client, jobs, mode, o)).map(outcomeOf);
}

/** send makes one request, which is all-or-nothing if any job in it names another. */
async function send(client: Client, given: Json[], mode: Mode, o: Cancel): Promise<Added[]> {
  const jobs: Json[] = [],
    /** positions has the index in `jobs` of each given job. */
    positions: number[] = [];
  const follow = (job: Json, position: number, options?: Json): Json => ({
    user: jobs[position]!["user"],
    ...job,
    options: { ...(job["options"] as Json | undefined), ...options, afterPositions: [position] },
  });
  for (const one of given) {
    const callback = callbackOf(one),
      job = callback ? { ...one, onFinish: undefined } : one,
      previous = positions.at(-1);
    positions.push(jobs.length);
    jobs.push(mode === "chain" && previous !== undefined ? follow(job, previous) : job);
    if (callback) jobs.push(follow(callback, jobs.length - 1, { when: "WHEN_ENDED", callback: true }));
  }
  const request = { jobs, allOrNothing: mode !== "each" || jobs.length > given.length };
  const { results } = await client
    .change<{ results: Added[] }>("JobService/EnqueueMany", request, o, jobs.every(isKeyed))
    .catch((error: unknown) => {
      throw jobs.length > given.length ? inCallersTerms(error, positions, mode) : error;
    });
  for (const one of results) client.warnOfEnqueue(one);
  return positions.map((position, i) => {
    const job = results[position]!;
    if (!callbackOf(given[i]!)) return job;
    const callback = results[position + 1]!,
      { error } = callback;
    if (!error || error.reason === "NOT_ALL" || (job.error && job.error.reason !== "NOT_ALL"))
      return { ...job, callback };
    return { error: { ...error, message: `onFinish: ${fromBody(error).message}` } };
  });
}

/**
 * isKeyed reports that a job protects itself, so that it may be sent again in another session. A job that
 * names an earlier one derives its key from that job, which must then be keyed too.
 */
export const isKeyed = (job: Json): boolean =>
  job["idempotencyKey"] !== undefined ||
  (job["options"] as Json | undefined)?.["afterPositions"] !== undefined;

/** inCallersTerms replaces an index in a request that has callbacks with the job or callback that the caller passed. */
function inCallersTerms(error: unknown, positions: number[], mode: Mode): unknown {
  if (!["INVALID_ARGUMENT", "TOO_LARGE"].includes(reasonOf(error) ?? "")) return error;
  const { reason, message, code, metadata } = error as FairlaneError;
  const rename = (text: string): string =>
    text.replace(/jobs\[(\d+)\]/, (_, position: string) => {
      const i = positions.findLastIndex((one) => one <= Number(position));
      return (mode === "one" ? "job" : `jobs[${i}]`) + (positions[i] === Number(position) ? "" : ".onFinish");
    });
  return new FairlaneError(reason, rename(message), {
    code,
    metadata: { ...metadata, field: rename(metadata["field"] ?? "") },
  });
}
