import type { Stored } from "../../checkpoints.js";
import { through, within, type Draft } from "../../enqueue.js";
import { FairlaneError, fromBody, isProxyLimit, reasonOf } from "../../errors.js";
import { prerequisiteOf, type Prerequisite } from "../../prerequisites.js";
import { maxBytes, maxJobs, maxRequestBytes, oversized } from "../../split.js";
import { newJob, type EnqueueOptions } from "../../task.js";
import { argsOf, stateOf } from "../../types.js";
import type { Json } from "../../wire.js";
import type { Running } from "../run.js";
import { isQuota, type Backend, type ClaimCalls } from "./claim.js";
import { misuse } from "./errors.js";
import { FinishedChildren } from "./finished.js";
import { Siblings, type ChildrenResponse } from "./siblings.js";

/** ChildMessage is a validated child, before the middleware, the codec and the store. */
export interface ChildMessage {
  name: string;
  kind: string;
  options: EnqueueOptions;
  payload: Json;
}

export interface ChildHandle {
  id: string;
  name: string;
  bytes: boolean;
}

/** maxConcurrent values are in the codec or the store at a time. */
const maxConcurrent = 32;

/** ChildJobs enqueues the children of one attempt, and reads their outcomes. */
export class ChildJobs {
  /** stored has the children that exist, by name. */
  private readonly stored = new Map<string, Pick<Stored, "child" | "kind" | "needsRetry">>();
  private readonly reserved = new Set<string>();
  private readonly awaited = new Set<string>();
  /** added has the names that this attempt has sent to the cluster. */
  private readonly added = new Set<string>();
  readonly finished: FinishedChildren;
  private readonly siblings: Siblings;

  constructor(
    private readonly running: Running,
    private readonly backend: Backend,
    calls: ClaimCalls,
    private readonly suspend: () => never,
  ) {
    this.finished = new FinishedChildren(running, calls, backend.cache?.take(running.run.id));
    this.siblings = new Siblings(calls);
  }

  /** restore notes a child of an earlier attempt. */
  restore(one: Stored): void {
    this.stored.set(one.name, one);
    if (one.child && !one.needsRetry) this.finished.expect(one.child);
  }

  /** reserve takes all of the names or none. */
  reserve(children: { name: string; kind: string }[]): (string | undefined)[] {
    const names = new Set<string>();
    const ids = children.map(({ name, kind }) => {
      const known = this.stored.get(name),
        child = `the child ${JSON.stringify(name)}`;
      if (this.reserved.has(name) || names.has(name))
        throw misuse(
          `${child} is enqueued twice in one attempt. Give each child its own name, for example with the index of a loop`,
        );
      if (known && known.kind !== kind)
        throw misuse(
          `${child} already exists with the kind ${known.kind}, not ${kind}. Give the new child another name, or ` +
            "start over with a fresh retry",
        );
      names.add(name);
      return known?.needsRetry ? undefined : known?.child;
    });
    for (const name of names) this.reserved.add(name);
    return ids;
  }

  /** release lets the handler repeat an enqueue that has failed. */
  release(names: string[]): void {
    for (const name of names) this.reserved.delete(name);
  }

  /** checkAwaited throws if the handler has returned without waiting for one of its children. */
  checkAwaited(): void {
    const names = [...new Set([...this.reserved, ...this.added])].filter((name) => !this.awaited.has(name));
    if (!names.length) return;
    throw misuse(
      `the handler returned without waiting for its child ${JSON.stringify(names[0])}` +
        `${names.length > 1 ? ` and ${names.length - 1} more` : ""}. Pass every child to run.waitFor, or use ` +
        "client.enqueue for an independent job",
    );
  }

  async enqueue(children: ChildMessage[]): Promise<string[]> {
    const { middleware, payloads } = this.backend;
    const drafts = children.map(({ kind, options, payload }): Draft => ({
      task: { kind, options: {} },
      args: middleware.length ? argsOf(payload) : undefined,
      options,
      payload,
      message: newJob(kind, payload, options),
    }));
    const ids: string[] = [];
    let rejected: Rejection | undefined;
    await through(middleware, drafts, async (messages) => {
      const sealed = await mapBounded(messages, async ({ user: _user, ...message }, i) => {
        const job = await payloads.sealJob(message),
          error = oversized(job);
        if (error) throw error;
        return { name: children[i]!.name, job };
      });
      rejected = await this.send(sealed, ids);
      // Waiting for capacity is not an error, so the middleware sees only that some children have no ID.
      if (rejected && !rejected.canWait) throw rejected.error;
      return messages.map((_, i) => ({ id: ids[i] }));
    });
    return rejected ? this.suspend() : ids;
  }

  /** send appends to `ids` until a child is rejected. */
  private async send(children: { name: string; job: Json }[], ids: string[]): Promise<Rejection | undefined> {
    const sizes = children.map(({ name, job }) => maxRequestBytes({ ...job, child: { name } }));
    for (let limit = maxBytes; ids.length < children.length;) {
      const start = ids.length;
      let end = start + 1,
        bytes = sizes[start]!;
      while (end < children.length && end - start < maxJobs && bytes + sizes[end]! <= limit)
        bytes += sizes[end++]!;
      const some = children.slice(start, end);
      let response: ChildrenResponse;
      try {
        // A fake runs a handler without turns of the event loop.
        response = await (this.backend.cache ? this.siblings.enqueue(some, bytes) : this.siblings.send(some));
      } catch (error) {
        if (!isProxyLimit(error) || some.length === 1) throw named(error, some);
        limit = bytes / 2;
        continue;
      }
      for (const child of response.ids ?? []) {
        const { name, job } = children[ids.push(child) - 1]!;
        this.stored.set(name, { child, kind: job["kind"] as string });
        this.added.add(name);
        this.finished.jobs.delete(child);
      }
      if (ids.length === end) continue;
      const error = about(children[ids.length]!.name, fromBody(response.error ?? {}));
      return { error, canWait: isQuota(error) && Number(response.unfinished ?? 0) > 0 };
    }
    return undefined;
  }

  /** markAwaited counts the children as awaited, even if their wait loses a race. */
  markAwaited(names: string[]): void {
    for (const name of names) this.awaited.add(name);
  }

  /** haveEnded evaluates a wait for a cluster that does not do so itself. */
  haveEnded(ids: string[]): Promise<boolean> {
    const counts = this.running.job["children"] as { unfinished?: string } | undefined;
    // Results can be large, so they are not read while a child is likely to be unfinished.
    return this.finished.read(ids, !Number(counts?.unfinished ?? 0) && !this.added.size);
  }

  /**
   * outcomes reads the children of a wait that is over. It returns undefined if one has been repaired since, so that
   * the wait is resent. Results are decoded only if the caller will use them.
   */
  async outcomes(
    children: ChildHandle[],
    anyOutcome: boolean,
    isResent: boolean,
  ): Promise<Prerequisite[] | undefined> {
    const ids = children.map(({ id }) => id);
    if (!(await this.finished.read(ids, true))) return isResent ? this.suspend() : undefined;
    const missing = children.find(({ id }) => !this.finished.jobs.has(id));
    if (missing)
      throw new FairlaneError(
        "RESULTS_MISSING",
        `the child ${JSON.stringify(missing.name)} (job ${missing.id}) was deleted, or is not a child of this job, so ` +
          "its result cannot be read. To run it again, start the parent over with a fresh retry",
        { metadata: { job: missing.id } },
      );
    const jobs = children.map(({ id }) => this.finished.jobs.get(id)!),
      decodes = anyOutcome || jobs.every((job) => stateOf(job["state"]) === "succeeded");
    return await mapBounded(jobs, (job, i) =>
      prerequisiteOf(this.backend.payloads, decodes ? job : { ...job, result: "" }, children[i]!.bytes),
    );
  }
}

interface Rejection {
  error: FairlaneError;
  /** canWait: a quota is used up, and the job has unfinished children that will free some of it. */
  canWait: boolean;
}

function about(name: string, { reason, message, code, metadata }: FairlaneError): FairlaneError {
  return new FairlaneError(reason, `child ${JSON.stringify(name)}: ${message}`, { code, metadata });
}

/** named adds the name of the child for which the cluster rejected a whole request. */
function named(error: unknown, children: { name: string }[]): unknown {
  const field = reasonOf(error) ? (error as FairlaneError).metadata["field"] : undefined,
    child = children[Number(/children\[(\d+)\]/.exec(field ?? "")?.[1])];
  return child ? within(`child ${JSON.stringify(child.name)}`, error) : error;
}

async function mapBounded<T, R>(all: T[], f: (one: T, i: number) => Promise<R>): Promise<R[]> {
  const out: R[] = [];
  for (let at = 0; at < all.length; at += maxConcurrent)
    out.push(...(await Promise.all(all.slice(at, at + maxConcurrent).map((one, i) => f(one, at + i)))));
  return out;
}
