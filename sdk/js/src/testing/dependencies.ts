import { FairlaneError } from "../errors.js";
import type { Json } from "../wire.js";
import {
  hasEnded,
  isBlocked,
  isSuspended,
  isUnfinished,
  linksOf,
  sealWithinMs,
  summary,
  wireState,
  type Entry,
} from "./entry.js";
import { holds } from "./limits.js";

// Dependencies and batches in the fake cluster. Nothing here recurses, because a chain can be long.

const outcomes = { SUCCEEDED: "succeeded", FAILED: "failed", CANCELLED: "cancelled" } as const;
const outcomeWords = { succeeded: "", failed: "failed", timedOut: "timed out", cancelled: "was cancelled" };

export class FakeDependencies {
  /** unsealed has the unfinished batches that are open, oldest first. */
  private readonly unsealed = new Set<Entry>();

  /** `find` returns a user's job or throws UNKNOWN_JOB. `start` runs a job that is no longer blocked. */
  constructor(
    private readonly find: (id: string, user: string) => Entry,
    private readonly start: (entry: Entry) => void,
  ) {}

  /** named returns the jobs that a new job refers to, or throws the error with which the cluster would reject it. */
  named(message: Json): { after: Entry[]; batch?: Entry } {
    const links = linksOf(message),
      find = (id: string) => this.find(id, (message["user"] as string | undefined) ?? "");
    const batch = links.batch ? find(links.batch) : undefined,
      after = [...new Set(links.after)].map(find).sort((a, b) => Number(a.job.id) - Number(b.job.id));
    if (!batch) return { after };
    holds(isBatch(batch), "batch", `job ${batch.job.id} is not a batch; create one with the option open`);
    const fellows = after.every((one) => linksOf(one.message).batch === links.batch);
    holds(fellows, "after", "a member of a batch can wait only for members of the same batch");
    return { after, batch };
  }

  checkOpen(batch: Entry): void {
    if (isBlocked(batch)) return;
    const text = `batch ${batch.job.id} accepts no more members; add them before you seal it`;
    throw new FairlaneError("BATCH_CLOSED", text, { code: "FL1206" });
  }

  /** link connects a new job to its batch and its prerequisites, and counts those that have finished. */
  link(entry: Entry): void {
    const { after, batch } = this.named(entry.message),
      open = linksOf(entry.message).open === true;
    if (batch) {
      connect(entry, batch);
      batch.liveMembers = (batch.liveMembers ?? 0) + 1;
    }
    if (!open && !after.length) return;
    const counts = { unfinished: 0, succeeded: 0, failed: 0, timedOut: 0, cancelled: 0 };
    entry.waits = { jobs: [], counts, isBatch: open, open };
    if (open) this.unsealed.add(entry);
    for (const one of after) connect(one, entry);
    this.report(after, () => {});
  }

  /** report tells the dependents of those of these jobs that have ended, and then the dependents of those it cancels. */
  report(entries: Entry[], start = this.start): void {
    const todo = [...entries];
    for (const entry of todo) {
      if (!isUnfinished(entry)) this.unsealed.delete(entry);
      if (!hasEnded(entry)) continue;
      const outcome = entry.timedOut ? "timedOut" : outcomes[entry.job.state as keyof typeof outcomes];
      if (entry.parent?.live.delete(entry)) {
        const { entry: parent, suspension } = entry.parent;
        parent.clock.skip(parent, entry.times.finishedMs);
        if (!isUnfinished(parent)) todo.push(parent);
        else if (suspension && entry.parent.wake!()) start(parent);
      }
      for (const dependent of entry.dependents.splice(0)) {
        const waits = dependent.waits!;
        dependent.clock.skip(dependent, entry.times.finishedMs);
        waits.counts.unfinished--;
        waits.counts[outcome]++;
        if (entry.job.batch === dependent.job.id) dependent.liveMembers!--;
        if (!isUnfinished(dependent)) {
          todo.push(dependent); // its tree may have ended now
          continue;
        }
        if (outcome === "succeeded" || linksOf(dependent.message).when === "WHEN_ENDED") {
          if (!isBlocked(dependent)) start(dependent);
          continue;
        }
        waits.cause = entry.job.id;
        dependent.job.error = `cancelled: prerequisite job ${entry.job.id} ${outcomeWords[outcome]}`;
        dependent.end("CANCELLED");
        todo.push(dependent);
      }
    }
  }

  seal(entry: Entry): Json {
    holds(isBatch(entry), "id", `job ${entry.job.id} is not a batch; create one with the option open`);
    const sealed = this.unsealed.delete(entry);
    entry.waits!.open = false;
    if (sealed) this.start(entry);
    return { sealed, state: wireState(entry) };
  }

  /** stop ends a job and cancels its members and children, even if a failure has already cancelled the job. */
  stop(entry: Entry, state: "CANCELLED" | "FAILED"): void {
    const stopped = [entry];
    for (const one of stopped) {
      if (one !== entry && isUnfinished(one) && !one.job.attempt)
        one.job.error = one.parent
          ? `cancelled with parent ${one.parent.entry.job.id}`
          : `cancelled with batch ${one.job.batch}`;
      if (isUnfinished(one)) one.end(one === entry ? state : "CANCELLED");
      one.running?.stop("CANCELLED");
      for (const member of membersOf(one))
        if (isUnfinished(member) || member.liveMembers || member.resume?.live.size) stopped.push(member);
      for (const child of one.resume?.live ?? []) stopped.push(child);
    }
    this.report(stopped);
  }

  /** nextExpiry is when the oldest open batch expires. */
  get nextExpiry(): number {
    const [oldest] = this.unsealed;
    return oldest ? oldest.enqueuedMs + sealWithinMs : Infinity;
  }

  expire(now: number): void {
    for (const batch of this.unsealed) {
      if (batch.enqueuedMs + sealWithinMs > now) return;
      batch.timedOut = true;
      batch.job.error = "expired: the batch was not sealed within 24 hours";
      this.stop(batch, "FAILED");
    }
  }
}

const isBatch = ({ message }: Entry): boolean => linksOf(message).open === true;

function connect(prerequisite: Entry, dependent: Entry): void {
  prerequisite.wasAwaited = true;
  prerequisite.dependents.push(dependent);
  dependent.waits!.jobs.push(prerequisite);
  dependent.waits!.counts.unfinished++;
}

const membersOf = ({ waits, job }: Entry): Entry[] =>
  waits?.jobs.filter(({ message }) => linksOf(message).batch === job.id) ?? [];

/** withPrerequisites returns these jobs and all unfinished ones that they wait for, directly or not. */
export function withPrerequisites(entries: Iterable<Entry>): Set<Entry> {
  const all = new Set(entries);
  for (const entry of all) {
    if (isBlocked(entry) || entry.liveMembers)
      for (const one of entry.waits!.jobs) if (!hasEnded(one)) all.add(one);
    if (isSuspended(entry) || !isUnfinished(entry))
      for (const child of entry.resume?.live ?? []) all.add(child);
  }
  return all;
}

/** listPrerequisites implements the API method. */
export function listPrerequisites({ waits }: Entry, { afterId = 0, limit, results }: Json): Json {
  const all = waits?.jobs ?? [],
    kept = all.filter(({ deleted }) => !deleted),
    rest = kept.filter(({ job }) => Number(job.id) > Number(afterId)),
    page = rest.slice(0, Number(limit) || 100);
  return {
    jobs: page.map((one) => summary(one, results === true)),
    nextAfterId: rest.length > page.length ? page.at(-1)!.job.id : undefined,
    missing: all.length > kept.length ? String(all.length - kept.length) : undefined,
  };
}

/** retryDiffers reports whether a retry in the job's place would wait, be waited for, be superseded, or exist already. */
export function retryDiffers({ message, waits, wasAwaited, retriedAs }: Entry): boolean {
  if (wasAwaited || Number(linksOf(message).debounceMs ?? 0)) return true;
  return !!waits && (waits.open || !!retriedAs || waits.jobs.some((one) => !hasEnded(one) || one.retriedAs));
}

/** unlinked returns a job's options for a manual retry, which is not unique, waits for nothing and never expires. */
export function unlinked(message: Json): Json | undefined {
  const links = ["unique", "uniqueUntil", "debounceMs", "maxDebounceMs", "after", "when", "batch", "open"];
  const others = Object.entries(linksOf(message)).filter(([name]) => !links.includes(name));
  const deadline = linksOf(message).startWithinMs && { startWithinMs: "0" };
  return others.length ? { ...Object.fromEntries(others), ...deadline } : undefined;
}
