import { type Job, type JobFilter, type JobState, read, reasonOf } from "./api.js";
import { maxLooked } from "./bulk.js";
import { hasRepairs, knownStatus } from "./format-version.js";
import { stateOf } from "./parts.js";
import { num } from "./words.js";

// Reads the part of a pipeline that a job's page shows. Only membership in a batch nests. The jobs before
// and after the page's job stay at its depth, in the order in which they run, so a chain is never indented.

/** The number of rows that a list starts with, that each click adds, and that it can reach. */
const firstSteps = 5,
  firstMembers = 10,
  moreRows = 30,
  maxRows = 100;
/** maxAutoOpen batches are opened without a click because they contain failures. */
const maxAutoOpen = 6;
const maxAncestors = 8;
/** maxRetryHops bounds the requests that follow retries, and maxSearchSteps those that search one batch. */
const maxRetryHops = 10,
  maxSearchSteps = 5;

export type Row = JobRow | MoreRow;

export interface JobRow {
  depth: number;
  job: Job;
  /** open is set for a batch whose members can be shown. */
  open?: boolean;
}

/** MoreRow stands for the rest of a list, next to the job `of`. */
export interface MoreRow {
  depth: number;
  list: "earlier" | "later" | "members";
  of: Job;
  /** left is the number of members that are not shown. */
  left?: number;
  canGrow: boolean;
}

export interface Pipeline {
  /** focus is the page's job, or the retry in its place. */
  focus: Job;
  rows: Row[];
}

export const originOf = (job: Job): string => job.origin ?? job.id;
export const memberCount = ({ prerequisites, options }: Job): number =>
  options?.open ? num(prerequisites?.total) - new Set(options.after).size : 0;

export const hasFailed = (job: Job): boolean => ["failed", "timed_out"].includes(stateOf(job));
const countsFailures = ({ prerequisites: of }: Job): boolean =>
  num(of?.failed) + num(of?.timedOut) + num(of?.cancelled) > 0;
const byOrigin = (a: Job, b: Job): number => (BigInt(originOf(a)) < BigInt(originOf(b)) ? -1 : 1);
const listKey = ({ list, of }: Pick<MoreRow, "list" | "of">): string =>
  list === "members" ? originOf(of) : list;

/** View is what the reader has opened, closed and extended. It is keyed by origin, so it survives a retry. */
export class View {
  readonly open = new Map<string, boolean>();
  private readonly limits = new Map<string, number>();

  limit(row: Pick<MoreRow, "list" | "of">): number {
    return this.limits.get(listKey(row)) ?? (row.list === "members" ? firstMembers : firstSteps);
  }

  extend(row: MoreRow): void {
    this.limits.set(listKey(row), Math.min(this.limit(row) + moreRows, maxRows));
  }
}

/** readPipeline returns null for a job that is not part of one, or that the caller cannot see. */
export async function readPipeline(id: string, view: View, signal: AbortSignal): Promise<Pipeline | null> {
  const reader = new Reader(view, hasRepairs(await knownStatus(signal)), signal),
    [focus] = await reader.current(await reader.byId([id]));
  if (!focus || focus.redacted) return null;
  const rows = await reader.rows(focus);
  return rows.length > 1 || focus.prerequisites ? { focus, rows } : null;
}

/** repairTarget returns the nearest job whose repair can retry something. */
export function repairTarget({ focus, rows }: Pipeline): Job | undefined {
  const jobs = rows.flatMap((row) => ("job" in row ? row.job : [])),
    batches = rows.flatMap((row) =>
      "job" in row && row.open === undefined && row.job.options?.open ? row.job : [],
    );
  return [focus, ...batches.reverse(), ...jobs].find((job) => {
    if (job.supersededBy || job.retriedAs || job.redacted) return false;
    // A repair that names a job brings it back even if it was cancelled on purpose.
    if (stateOf(job) === "cancelled") return job === focus || !!job.prerequisites?.cause;
    return hasFailed(job) || (!!job.options?.open && countsFailures(job));
  });
}

class Reader {
  private autoOpened = 0;

  constructor(
    private readonly view: View,
    private readonly listsDependents: boolean,
    private readonly signal: AbortSignal,
  ) {}

  async rows(focus: Job): Promise<Row[]> {
    const [ancestors, earlier, later] = await Promise.all([
      this.ancestors(focus),
      this.walk(focus, "earlier"),
      this.walk(focus, "later"),
    ]);
    const depth = ancestors.length,
      own = await this.tree(focus, depth, true), // first, so that it gets the automatic openings
      rows: Row[] = ancestors.map((job, i) => ({ job, depth: i }));
    if (earlier.more) rows.push(this.more("earlier", earlier.jobs[0] ?? focus, depth));
    for (const job of earlier.jobs) rows.push(...(await this.tree(job, depth)));
    rows.push(...own);
    // Any job can wait for a member. One that is not in the same batch, such as a callback, comes after the batch.
    const depthOf = (job: Job): number => (job.options?.batch === focus.options?.batch ? depth : 0),
      last = later.jobs.at(-1) ?? focus;
    for (const job of later.jobs.toSorted((a, b) => depthOf(b) - depthOf(a)))
      rows.push(...(await this.tree(job, depthOf(job))));
    if (later.more) rows.push(this.more("later", last, depthOf(last)));
    return rows;
  }

  private more(list: "earlier" | "later", of: Job, depth: number): MoreRow {
    return { list, of, depth, canGrow: this.view.limit({ list, of }) < maxRows };
  }

  /** ancestors returns the batches around a job, the outermost first. */
  private async ancestors({ options }: Job): Promise<Job[]> {
    const batches: Job[] = [];
    for (let id = options?.batch; id && batches.length < maxAncestors;) {
      const [batch] = await this.current(await this.byId([id]));
      if (batch) batches.unshift(batch);
      id = batch?.options?.batch;
    }
    return batches;
  }

  /** walk returns the nearest jobs that run before or after a job, in the order in which they run. */
  private async walk(focus: Job, list: "earlier" | "later"): Promise<{ jobs: Job[]; more: boolean }> {
    const limit = this.view.limit({ list, of: focus }),
      found = new Map([[originOf(focus), focus]]);
    // A Map's iterator also yields the entries that are added meanwhile.
    for (const job of found.values()) {
      for (const next of await (list === "earlier" ? this.after(job) : this.dependents(job, limit + 1)))
        if (!found.has(originOf(next))) found.set(originOf(next), next);
      if (found.size > limit + 1) break;
    }
    const others = [...found.values()].slice(1);
    return { jobs: others.slice(0, limit).sort(byOrigin), more: others.length > limit };
  }

  /** after returns the jobs in the option after, the failed ones first. */
  private async after(job: Job): Promise<Job[]> {
    const ids = job.options?.after;
    if (!ids) return [];
    const jobs = await this.related(job, { limit: ids.length });
    return failuresFirst(jobs.filter((one) => ids.includes(originOf(one)) || ids.includes(one.id)));
  }

  private async dependents(job: Job, limit: number): Promise<Job[]> {
    return this.listsDependents ? await this.related(job, { limit, dependents: true }) : [];
  }

  /** tree returns the row of a job and, if it is an open batch, the rows of its members. */
  private async tree(job: Job, depth: number, isFocus = false): Promise<Row[]> {
    const total = memberCount(job);
    if (!total) return [{ job, depth }];
    const open =
      this.view.open.get(originOf(job)) ??
      (isFocus || (countsFailures(job) && this.autoOpened++ < maxAutoOpen));
    const rows: Row[] = [{ job, depth, open }];
    if (!open) return rows;
    const limit = this.view.limit({ list: "members", of: job }),
      members = await this.members(job, limit),
      left = total - members.length;
    for (const member of members) rows.push(...(await this.tree(member, depth + 1)));
    // A list that is not full lacks only members that were deleted, or that the search did not reach.
    const canGrow = members.length === limit && limit < maxRows;
    if (left > 0) rows.push({ list: "members", of: job, depth: depth + 1, left, canGrow });
    return rows;
  }

  /** members returns the failures first. In a large batch, the counts tell which states are worth a search. */
  private async members(batch: Job, limit: number): Promise<Job[]> {
    const of = batch.prerequisites!,
      after = batch.options?.after ?? [];
    if (num(of.total) <= maxRows) {
      const all = await this.related(batch, { limit: maxRows });
      return failuresFirst(all.filter((one) => !after.includes(originOf(one)))).slice(0, limit);
    }
    const searches: [count: number, states: JobState[]][] = [
      [num(of.failed) + num(of.timedOut), ["JOB_STATE_FAILED", "JOB_STATE_TIMED_OUT"]],
      [num(of.cancelled), ["JOB_STATE_CANCELLED"]],
      [num(of.unfinished), ["JOB_STATE_RUNNING", "JOB_STATE_PENDING", "JOB_STATE_SCHEDULED"]],
      [num(of.succeeded), ["JOB_STATE_SUCCEEDED"]],
    ];
    const found = new Map<string, Job>();
    for (const [count, states] of searches) {
      const wanted = Math.min(count, limit - found.size);
      for (const job of await this.search({ batch: originOf(batch), states }, wanted))
        found.set(originOf(job), job);
    }
    return [...found.values()];
  }

  private async search(filter: JobFilter, wanted: number): Promise<Job[]> {
    const jobs: Job[] = [];
    let beforeId: string | undefined = "0";
    for (let step = 0; step < maxSearchSteps && beforeId && jobs.length < wanted; step++) {
      // Later steps ask for more, because jobs that have been retried can fill a page.
      const request: object = { filter, beforeId, limit: step ? 1000 : wanted, maxLooked },
        page = await read("JobService/List", request, this.signal);
      jobs.push(...(page.jobs ?? []).filter((job) => !job.retriedAs));
      beforeId = page.nextBeforeId;
    }
    return jobs.slice(0, wanted);
  }

  private async related({ id, redacted }: Job, request: object): Promise<Job[]> {
    if (redacted) return [];
    try {
      const { jobs = [] } = await read(
        "DependencyService/ListPrerequisites",
        { id, ...request },
        this.signal,
      );
      return await this.current(jobs);
    } catch (error) {
      if (["UNKNOWN_JOB", "NOT_YOURS"].includes(reasonOf(error) ?? "")) return [];
      throw error;
    }
  }

  async byId(ids: string[]): Promise<Job[]> {
    return (await read("JobService/List", { filter: { ids }, limit: ids.length }, this.signal)).jobs ?? [];
  }

  /** current replaces each job with the latest retry that took its place. */
  async current(jobs: Job[]): Promise<Job[]> {
    for (let hop = 0, changed = true; changed && hop < maxRetryHops; hop++) {
      const ids = jobs.flatMap((job) => job.retriedAs ?? []);
      if (!ids.length) break;
      const retries = await this.byId(ids),
        before = jobs;
      jobs = before.map((job) => retries.find(({ id, origin }) => id === job.retriedAs && origin) ?? job);
      changed = jobs.some((job, i) => job !== before[i]);
    }
    return jobs;
  }
}

/** failuresFirst otherwise keeps the order, which is the one in which chains run. */
function failuresFirst(jobs: Job[]): Job[] {
  const rank = (job: Job): number => (hasFailed(job) ? 0 : job.options?.open && countsFailures(job) ? 1 : 2);
  return jobs.toSorted((a, b) => rank(a) - rank(b));
}
