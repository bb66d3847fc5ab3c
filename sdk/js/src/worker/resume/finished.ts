import { FairlaneError } from "../../errors.js";
import { maxJobs } from "../../split.js";
import { isFinal, stateOf } from "../../types.js";
import type { Json } from "../../wire.js";
import type { Running } from "../run.js";
import type { ClaimCalls } from "./claim.js";

const firstId = (job: Json): string => (job["origin"] ?? job["id"]) as string;

/** FinishedChildren reads the outcomes of one attempt's children, in as few requests as possible. */
export class FinishedChildren {
  /** unread has the children of earlier attempts that can be read ahead. */
  private readonly unread = new Set<string>();
  /** unsuccessful has those that were read ahead. A repair can replace them, so they serve only recorded waits. */
  private unsuccessful = new Map<string, Json>();

  constructor(
    private readonly running: Running,
    private readonly calls: ClaimCalls,
    /** jobs has the records with their results, by the child's first ID. */
    readonly jobs = new Map<string, Json>(),
  ) {}

  /** expect notes a child of an earlier attempt. */
  expect(id: string): void {
    if (!this.jobs.has(id)) this.unread.add(id);
  }

  /** waitEnded takes the children of a response in which a wait is over. */
  waitEnded(succeeded: Json[]): void {
    this.unsuccessful = new Map();
    for (const job of succeeded) {
      if (job["redacted"]) continue;
      this.jobs.set(firstId(job), job);
      this.unread.delete(firstId(job));
    }
  }

  /** read returns false if a child is unfinished. With `results`, it adds the children to `jobs`. */
  async read(all: string[], results: boolean): Promise<boolean> {
    for (const id of all) if (this.unsuccessful.has(id)) this.jobs.set(id, this.unsuccessful.get(id)!);
    const wanted = new Set(all.filter((id) => !this.jobs.has(id)));
    while (wanted.size) {
      const asked = new Set([...wanted].slice(0, maxJobs));
      for (const id of results ? this.unread : []) if (asked.size < maxJobs) asked.add(id);
      if (!(await this.readPage([...asked], wanted, results))) return false;
    }
    return true;
  }

  /** readPage removes the children that the page covers from `wanted`, including deleted ones. */
  private async readPage(childIds: string[], wanted: Set<string>, results: boolean): Promise<boolean> {
    const { unsuccessful } = this, // discarded if a wait ends during the request
      request = { id: this.running.run.id, children: true, childIds, results, limit: maxJobs },
      page = await this.calls.call("DependencyService/ListPrerequisites", request);
    let haveEnded = true;
    for (const job of (page["jobs"] as Json[] | undefined) ?? []) {
      const id = firstId(job),
        state = stateOf(job["state"]);
      if (job["redacted"]) await this.unreadable(job["id"] as string);
      if (!isFinal(state)) haveEnded &&= !wanted.has(id);
      else if (results) (wanted.has(id) || state === "succeeded" ? this.jobs : unsuccessful).set(id, job);
    }
    const last = page["nextAfterId"] ? BigInt(page["nextAfterId"] as string) : Infinity;
    for (const id of childIds.filter((one) => BigInt(one) <= last)) {
      wanted.delete(id);
      if (results) this.unread.delete(id);
    }
    return haveEnded;
  }

  /** The holder of the parent's claim can read every child, so a redacted one means that the claim is lost. */
  private async unreadable(child: string): Promise<never> {
    const { run, fence } = this.running;
    await this.calls.call("ResumeService/ListCheckpoints", { id: run.id, fence, limit: 1 });
    const message = `this API key cannot read job ${child}, a child of job ${run.id}. Use a key that covers its queue and kind`;
    throw new FairlaneError("NOT_YOURS", message, { code: "FL1515", metadata: { what: "job" } });
  }
}
