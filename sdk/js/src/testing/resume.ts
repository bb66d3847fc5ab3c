import { wireType, type Stored } from "../checkpoints.js";
import { FairlaneError, reasonOf } from "../errors.js";
import { toBase64, type Json } from "../wire.js";
import type { Suspend } from "../worker/resume/errors.js";
import { splitWaitName } from "../worker/resume/waits.js";
import { extendHolds, FakeCheckpoints, type Kept } from "./checkpoints.js";
import {
  isSuspended,
  isUnfinished,
  limitsOf,
  linksOf,
  resumeOf,
  summary,
  wireState,
  type Entry,
} from "./entry.js";
import { checkJob, holds } from "./limits.js";
import { FakeWaits } from "./waits.js";

// Checkpoints, children, signals and suspensions in the fake cluster.

const maxDepth = 32;

export class FakeResume {
  /** timeouts has the time, on the limits' clock, of each suspended job's earliest deadline. */
  private readonly timeouts = new Map<Entry, number>();

  constructor(
    private readonly cluster: {
      now(): number;
      /** add creates a job without running it, or throws the error with which a cluster would reject it. */
      add(message: Json): Entry;
      start(entry: Entry): void;
      cancel(entry: Entry): void;
    },
  ) {}

  /** call handles a request of the attempt that holds this claim. */
  call(entry: Entry, fence: string, method: string, request: Json): Json {
    if (!entry.active || entry.fence !== fence)
      throw new FairlaneError("LOST_CLAIM", "the claim is no longer valid", { code: "FL1201" });
    if (method.endsWith("/ListCheckpoints")) return this.list(entry, request);
    if (method.endsWith("/ListPrerequisites")) return listChildren(entry, request);
    if (method.endsWith("/EnqueueChildren")) return this.enqueue(entry, request["children"] as NewChild[]);
    const waits = this.waitsOf(entry).poll(request),
      saved = resumeOf(entry).checkpoints.save(request, stamp(entry)),
      hasStep = (request["checkpoints"] as Stored[] | undefined)?.some(
        ({ type }) => type === wireType("step"),
      );
    if (hasStep && !limitsOf(entry).maxAttempts) entry.charged = 0;
    if (request["cost"] !== undefined) entry.attempts.at(-1)!["cost"] = request["cost"];
    return { ...saved, waits, renewed: !entry.charged, cancelled: !isUnfinished(entry) };
  }

  list(entry: Entry, request: Json): Json {
    return currentOf(entry).resume?.checkpoints.list(request) ?? {};
  }

  private enqueue(parent: Entry, children: NewChild[]): Json {
    if (!isUnfinished(parent)) throw new FairlaneError("JOB_CANCELLED", "the job was cancelled");
    for (const { job } of children) checkJob(job);
    const ids: string[] = [],
      added: Entry[] = [];
    try {
      for (const child of children) ids.push(this.child(parent, child, added));
      return { ids };
    } catch (error) {
      if (!reasonOf(error)) throw error;
      const { reason, code, message } = error as FairlaneError;
      return { ids, error: { reason, code, message } };
    } finally {
      for (const entry of added) this.cluster.start(entry);
    }
  }

  private child(parent: Entry, { name, job }: NewChild, added: Entry[]): string {
    const resume = resumeOf(parent),
      known = resume.checkpoints.get("child", name);
    if (known && !known.needsRetry) return known.child!;
    if (depthOf(parent) >= maxDepth)
      throw new FairlaneError("CHECKPOINT_LIMIT", `children can be nested ${maxDepth} deep`, {
        code: "FL1207",
      });
    const previous = known && resume.children.get(known.child!)!,
      message = previous?.message ?? job,
      siblings = linksOf(message).after?.map((id) => resume.children.get(id));
    holds(siblings?.every(Boolean) ?? true, "after", "a child can wait only for its siblings");
    const checkpoint = { type: wireType("child"), name, kind: job["kind"] as string, ...stamp(parent) };
    const entry = this.cluster.add({
      trace: parent.message["trace"],
      ...message,
      ...(siblings && { options: { ...linksOf(message), after: siblings.map((one) => one!.job.id) } }),
      ...(previous && { origin: known.child, retryOf: previous.job.id }),
      user: parent.job.user,
      parent: resume.origin,
      childName: name,
    });
    const origin = known?.child ?? entry.job.id;
    if (previous) this.inherit(previous, entry, false);
    resume.children.set(origin, entry);
    resume.live.add(entry);
    Object.assign(entry, { parent: resume, wasAwaited: true });
    added.push(entry);
    resume.checkpoints.put({ ...checkpoint, child: origin });
    return origin;
  }

  /** suspend begins a wait, unless it is already over. */
  suspend(entry: Entry, suspension: Suspend): void {
    const resume = resumeOf(entry);
    entry.message["options"] &&= { ...linksOf(entry.message), startWithinMs: undefined };
    entry.times.startByMs = undefined;
    const waits = resume.checkpoints.suspend(suspension),
      names = (type: string) =>
        waits.map(({ name }) => splitWaitName(name)).flatMap(([is, name]) => (is === type ? name : [])),
      deadline = waits[0]?.deadline ?? Infinity,
      needsAllChildren = waits.length <= 1 && deadline === Infinity;
    resume.wake = () => {
      if (needsAllChildren ? resume.live.size : !this.waitsOf(entry).settle(waits)) return false;
      resume.suspension = entry.times.dueMs = undefined;
      this.timeouts.delete(entry);
      return true;
    };
    if (extendHolds(waits, suspension) || resume.wake()) return;
    const [signal, ...others] = names("signal"),
      sleeps = names("sleep"),
      sinceMs = entry.clock.now(entry);
    resume.suspension = {
      signal,
      otherSignals: others.length ? others : undefined,
      sleep: sleeps[0],
      sinceMs,
    };
    if (deadline === Infinity) return;
    entry.times.dueMs = sinceMs + deadline - this.cluster.now();
    this.timeouts.set(entry, deadline);
  }

  private waitsOf(entry: Entry): FakeWaits {
    const { checkpoints, children, live } = resumeOf(entry);
    return new FakeWaits(checkpoints, this.cluster.now(), (id) => !live.has(children.get(id)!));
  }

  private wake(entry: Entry): void {
    if (isSuspended(entry) && entry.resume!.wake!()) this.cluster.start(entry);
  }

  signal(addressed: Entry, { name, json, data }: Json): Json {
    const entry = currentOf(addressed),
      known = entry.resume?.checkpoints.get("signal", name as string);
    if (!isUnfinished(entry) || known?.timedOut) {
      const why = isUnfinished(entry)
        ? "no longer waits for this signal, which has timed out"
        : "has finished";
      throw new FairlaneError("WRONG_STATE", `job ${entry.job.id} ${why}`, { code: "FL1203" });
    }
    const value = json === undefined ? (data as string) : toBase64(new TextEncoder().encode(json as string));
    if (!known) this.set(entry, { name: name as string, value });
    return { stored: !known, id: entry.job.id, state: wireState(entry) };
  }

  private set(entry: Entry, signal: Omit<Stored, "type">): void {
    const resume = resumeOf(entry);
    resume.checkpoints.put({ type: wireType("signal"), ...signal, ...stamp(entry) });
    this.wake(entry);
  }

  get nextTimeout(): number {
    return [...this.timeouts.values()].reduce((a, b) => Math.min(a, b), Infinity);
  }

  expire(): void {
    for (const [entry, at] of this.timeouts) {
      if (!isUnfinished(entry)) this.timeouts.delete(entry);
      else if (at <= this.cluster.now()) this.wake(entry);
    }
  }

  /** inherit passes a job's checkpoints and children on to its retry. */
  inherit(original: Entry, retry: Entry, fresh: boolean): void {
    const { resume } = original;
    if (!resume) return;
    retry.message["origin"] = resume.origin;
    original.replacedBy = retry;
    original.resume = undefined;
    if (fresh) {
      retry.message["checkpointOwner"] = retry.job.id;
      for (const child of [...resume.live]) this.cluster.cancel(child);
      return;
    }
    const failed = ({ child }: Partial<Stored>): boolean =>
      ["FAILED", "CANCELLED"].includes(resume.children.get(child ?? "")?.job.state ?? "");
    resume.checkpoints.forget();
    const isRepeated = ({ name, children }: Kept): boolean =>
      children?.some((child) => failed({ child })) ??
      resume.checkpoints.get("signal", splitWaitName(name)[1])?.timedOut === true;
    const kept = resume.checkpoints
      .values()
      .filter((one) => !(one.deadline ? isRepeated(one) : one.timedOut));
    resume.checkpoints = new FakeCheckpoints(kept.map((one) => ({ ...one, needsRetry: failed(one) })));
    retry.resume = Object.assign(resume, { entry: retry, suspension: undefined });
  }
}

interface NewChild {
  name: string;
  job: Json;
}

/** currentOf returns the retry that has a job's checkpoints, or the job itself. */
export function currentOf(entry: Entry): Entry {
  while (entry.replacedBy) entry = entry.replacedBy;
  return entry;
}

function depthOf(entry: Entry): number {
  return entry.parent ? 1 + depthOf(entry.parent.entry) : 0;
}

function stamp(entry: Entry): Pick<Stored, "job" | "attempt" | "savedMs"> {
  return { job: entry.job.id, attempt: entry.job.attempt, savedMs: String(entry.clock.now(entry)) };
}

/** listChildren implements ListPrerequisites with `children`, in one page. */
export function listChildren({ resume }: Entry, { childIds, results }: Json): Json {
  const ids = (childIds as string[] | undefined) ?? [...(resume?.children.keys() ?? [])];
  const kept = ids.flatMap((id) => resume?.children.get(id) ?? []).filter(({ deleted }) => !deleted);
  return { jobs: kept.map((child) => summary(child, results === true)) };
}
