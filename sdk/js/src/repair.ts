import type { Client } from "./client.js";
import { FairlaneError, fromBody, reasonOf, type ErrorBody } from "./errors.js";
import type { Cancel } from "./job.js";
import { warnNotRenewed } from "./renewal.js";
import { jobInfo, type JobInfo } from "./types.js";
import type { Json } from "./wire.js";

/** What a repair would do. */
export interface RepairPlan {
  /** The number of jobs that would be retried, including copies of callbacks. */
  retried: number;
  /** Up to 100 of these jobs, without their arguments and results. */
  jobs: JobInfo[];
  /** Why the first job that cannot be retried is refused. Its ID is `metadata.job`. Quotas are not checked. */
  refused?: FairlaneError;
  /** The pipeline is too large to be counted at once, so the other fields cover only a part of it. */
  inProgress: boolean;
}

interface Report {
  retried?: string;
  inProgress?: boolean;
  refused?: ErrorBody;
  jobs?: Json[];
}

/** repairJob returns the current job in the place of `id`. */
export async function repairJob(
  client: Client,
  id: string,
  o: Cancel,
): Promise<{ id: string; deduplicated?: boolean }> {
  await client.format.require("repair", o);
  warnNotRenewed(client);
  const { repair = {}, ...current } = await client.change<{
    id: string;
    deduplicated?: boolean;
    repair?: Report;
  }>("JobService/Retry", { id, repair: true }, o);
  if (repair.refused) throw incomplete(fromBody(repair.refused), Number(repair.retried ?? 0));
  return current;
}

export async function planRepair(client: Client, id: string, o: Cancel): Promise<RepairPlan> {
  await client.format.require("repair", o);
  const request = { id, repair: true, dryRun: true };
  const { repair = {} } = await client.read<{ repair?: Report }>("JobService/Retry", request, o);
  return {
    retried: Number(repair.retried ?? 0),
    jobs: (repair.jobs ?? []).map(jobInfo),
    ...(repair.refused && { refused: fromBody(repair.refused) }),
    inProgress: repair.inProgress === true,
  };
}

/** repairMany returns the number of new jobs. */
export async function repairMany(client: Client, filter: Json, dryRun: boolean, o: Cancel): Promise<number> {
  await client.format.require("repair", o);
  await client.format.requireFilter(filter, o);
  if (!dryRun) warnNotRenewed(client);
  let retried = 0,
    refused: FairlaneError | undefined;
  for (let beforeId: string | undefined = "0"; beforeId;) {
    const request = { filter, beforeId, repair: true, dryRun };
    // A page that is resent skips what it has repaired, so it needs no number.
    const page: { repair?: Report; nextBeforeId?: string } = await client.read(
      "JobService/RetryMany",
      request,
      o,
    );
    retried += Number(page.repair?.retried ?? 0);
    beforeId = page.nextBeforeId;
    if (dryRun || !page.repair?.refused) continue;
    const error = fromBody(page.repair.refused);
    // A full cluster or quota refuses the remaining jobs too.
    if (reasonOf(error) !== "WRONG_STATE") throw incomplete(error, retried);
    refused ??= error;
  }
  if (refused) throw incomplete(refused, retried);
  return retried;
}

function incomplete({ reason, message, code, metadata }: FairlaneError, retried: number): FairlaneError {
  const text = `${message} The repair retried ${retried} ${retried === 1 ? "job" : "jobs"}, and repeating it continues where it stopped.`;
  return new FairlaneError(reason, text, { code, metadata: { ...metadata, retried: String(retried) } });
}
