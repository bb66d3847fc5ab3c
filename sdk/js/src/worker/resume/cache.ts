import type { Json } from "../../wire.js";

/** overheadBytes estimates the memory of a child without its result, error and labels. */
const overheadBytes = 1024;

/** SessionCache has what the attempts of one worker session pass on to later ones. */
export class SessionCache {
  /** replays is true once a response has shown that the cluster records waits. */
  replays = false;
  /** parents has the succeeded children of jobs that will run again, least recently used first. */
  private readonly parents = new Map<string, { children: Map<string, Json>; bytes: number }>();
  private bytes = 0;

  constructor(
    readonly session: string,
    private readonly maxBytes = 16 << 20,
  ) {}

  /** take removes and returns a job's children by their first IDs. Their results are still sealed. */
  take(parent: string): Map<string, Json> | undefined {
    const entry = this.parents.get(parent);
    this.parents.delete(parent);
    this.bytes -= entry?.bytes ?? 0;
    return entry?.children;
  }

  /** keep stores the succeeded children that fit. Any other child can still be retried. */
  keep(parent: string, finished: ReadonlyMap<string, Json>): void {
    this.take(parent);
    const children = new Map<string, Json>();
    let bytes = 0;
    for (const [id, job] of finished) {
      const { state, result = "", error = "" } = job as Partial<Record<string, string>>,
        size = overheadBytes + result.length + error.length + JSON.stringify(job["labels"] ?? "").length;
      if (state !== "JOB_STATE_SUCCEEDED" || bytes + size > this.maxBytes) continue;
      children.set(id, job);
      bytes += size;
    }
    if (!bytes) return;
    this.parents.set(parent, { children, bytes });
    this.bytes += bytes;
    while (this.bytes > this.maxBytes) this.take(this.parents.keys().next().value!);
  }
}
