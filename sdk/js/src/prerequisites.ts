import type { Client } from "./client.js";
import { explainOldNode } from "./control.js";
import { FairlaneError } from "./errors.js";
import type { Cancel } from "./job.js";
import { checkNames, flag } from "./options.js";
import type { Payloads } from "./payloads.js";
import type { Returns } from "./task.js";
import { resultOf, stateOf, type State } from "./types.js";
import { fromBase64, type Json } from "./wire.js";

/** A job that another job waits for: one in its option `after`, or a member of its batch. */
export interface Prerequisite<R = unknown> {
  id: string;
  /** The ID of the first job in this place. It differs from `id` if the prerequisite was retried. */
  origin: string;
  kind: string;
  queue: string;
  state: State;
  labels: Record<string, string>;
  /** The decoded result. It is undefined unless the job has succeeded. */
  result: R | undefined;
  /** The error from the last failed or lost attempt, or why the job was cancelled. */
  error: string;
}

export interface ResultsOptions<R = unknown> extends Cancel {
  /** The task of the prerequisites, which types and decodes their results. */
  task?: Returns<R>;
  /** Skips prerequisites that were deleted, or that the API key cannot read, instead of throwing. */
  allowMissing?: boolean;
}

/** ResultsQuery is ResultsOptions in a form that can be passed to another thread. */
export interface ResultsQuery {
  bytes: boolean;
  allowMissing: boolean;
}

export function resultsQuery(o: ResultsOptions): ResultsQuery {
  checkNames(o, ["task", "allowMissing", "signal"]);
  return { bytes: o.task?.result === "bytes", allowMissing: flag(o.allowMissing, "allowMissing") };
}

/** Reader is the part of a client that readResults uses. */
export interface Reader extends Pick<Client, "read"> {
  payloads: Payloads;
}

interface Page {
  jobs?: Json[];
  nextAfterId?: string;
  missing?: string;
}

/** readResults reads one page at a time, and decodes one result at a time, because a stored one can be large. */
export async function* readResults(
  client: Reader,
  id: string,
  { bytes, allowMissing }: ResultsQuery,
  signal: AbortSignal | undefined,
): AsyncGenerator<Prerequisite, void, void> {
  for (let afterId: string | undefined = "0"; afterId;) {
    const request = { id, afterId, limit: 1000, results: true };
    const page: Page = await client
      .read<Page>("DependencyService/ListPrerequisites", request, { signal })
      .catch(explainOldNode);
    if (page.missing && !allowMissing) throw missingResults(id, page.missing);
    for (const job of page.jobs ?? []) {
      if (!job["redacted"]) yield await prerequisiteOf(client.payloads, job, bytes);
      else if (!allowMissing) throw unreadable(id, job["id"] as string);
    }
    afterId = page.nextAfterId;
  }
}

export async function prerequisiteOf(payloads: Payloads, job: Json, bytes: boolean): Promise<Prerequisite> {
  const text = (name: string) => (job[name] as string | undefined) ?? "";
  const state = stateOf(job["state"]),
    data = state === "succeeded" ? await payloads.openResult(fromBase64(text("result"))) : undefined;
  return {
    id: text("id"),
    origin: text("origin") || text("id"),
    kind: text("kind"),
    queue: text("queue"),
    state,
    labels: (job["labels"] as Record<string, string> | undefined) ?? {},
    result: data && (bytes ? data : resultOf(data)),
    error: text("error"),
  };
}

function missingResults(id: string, missing: string): FairlaneError {
  const message =
    `${missing} of the prerequisites of job ${id} ${missing === "1" ? "was" : "were"} deleted, manually or after ` +
    "the queue's retention. Raise the retention, or pass { allowMissing: true } to read the remaining results";
  return new FairlaneError("RESULTS_MISSING", message, { metadata: { missing } });
}

function unreadable(id: string, prerequisite: string): FairlaneError {
  const message =
    `this API key cannot read job ${prerequisite}, a prerequisite of job ${id}. Use a key that covers its ` +
    "queue and kind, or pass { allowMissing: true } to skip it";
  return new FairlaneError("NOT_YOURS", message, { code: "FL1515", metadata: { what: "job" } });
}
