import { useEffect, useRef } from "preact/hooks";
import { type Attempt, type Job, type JobCheckpoint, read } from "./api.js";
import { hasFormat10, knownStatus } from "./format-version.js";
import { timerOnly, useReading } from "./live.js";
import type { Parts } from "./timeline-rows.js";
import { num } from "./words.js";

// Reads what a job's timeline shows.

const pageSize = 1000;

export interface AttemptList {
  attempts?: Attempt[];
  omitted?: number;
  /** error is why the attempts could not be read. */
  error?: string;
}

/** readAttempts returns a failure as part of the list, because the rest of the page works without it. */
export const readAttempts = (id: string, signal: AbortSignal): Promise<AttemptList> =>
  read("JobControlService/ListAttempts", { id }, signal).catch((error: Error) => {
    if (signal.aborted) throw error;
    return { error: error.message };
  });

const recordsOf = (job: Job): number =>
  num(job.checkpoints) + num(job.replayRecords) + num(job.keptCheckpoints);

async function listCheckpoints(request: object, signal: AbortSignal) {
  const all = hasFormat10(await knownStatus(signal)) && { kept: true, replay: true };
  return read("ResumeService/ListCheckpoints", { ...request, ...all }, signal);
}

/** readCheckpoints reads no values. */
export async function readCheckpoints(job: Job, signal: AbortSignal): Promise<JobCheckpoint[]> {
  const all: JobCheckpoint[] = [];
  // A job that was retried in place has passed its checkpoints on, and no longer counts them.
  const hasAny = !job.redacted && (recordsOf(job) || job.currentJob);
  for (let after = hasAny ? "" : undefined; after !== undefined;) {
    const page = await listCheckpoints({ id: job.id, after, limit: pageSize }, signal);
    all.push(...(page.checkpoints ?? []));
    after = page.nextAfter;
  }
  // The cluster lists the checkpoints of a job's retry, which include the later ones.
  return all.filter((one) => !job.retriedAs || one.job === job.id || num(one.savedMs) <= num(job.finishedMs));
}

/** readValue returns a checkpoint with its value and output, or undefined if it was deleted or replaced. */
export async function readValue(id: string, { type, name, savedMs }: JobCheckpoint, signal: AbortSignal) {
  const found = (await listCheckpoints({ id, type, name, values: true }, signal)).checkpoints?.[0];
  return type === "CHECKPOINT_TYPE_CURSOR" || found?.savedMs === savedMs ? found : undefined;
}

async function readParts(job: Job, signal: AbortSignal): Promise<Parts> {
  const parts: Parts = { checkpoints: await readCheckpoints(job, signal), children: [] };
  for (let afterId = job.children && "0"; afterId;) {
    const request: object = { id: job.id, children: true, afterId, limit: pageSize },
      page = await read("DependencyService/ListPrerequisites", request, signal);
    parts.children.push(...(page.jobs ?? []));
    afterId = page.nextAfterId;
  }
  return parts;
}

/** useParts follows a job's checkpoints and children. It makes no request for a job that has none. */
export function useParts(job: Job) {
  const size = recordsOf(job) + num(job.children?.total),
    isLarge = size > pageSize,
    changes = !job.finishedMs || num(job.children?.unfinished) > 0;
  // A save has no event, and an event does not name the parent of its job.
  const reading = useReading(
    "timeline " + job.id,
    (signal) => readParts(job, signal),
    changes && !isLarge ? () => true : timerOnly,
    !changes ? 60_000 : isLarge ? 15_000 : 2000,
  );
  const version = `${job.state} ${isLarge || size}`,
    seen = useRef(version);
  useEffect(() => {
    if (seen.current !== version) reading.again();
    seen.current = version;
  }, [version]);
  return reading;
}
