import { readCheckpoints } from "./checkpoints.js";
import type { Client } from "./client.js";
import type { Cancel } from "./job.js";
import { fromBase64, type Json } from "./wire.js";

/**
 * renewObjects writes the stored arguments and checkpoints of a retry again, so that pruning counts their
 * age from now. The retry exists whether or not that works, so a failure is only logged.
 */
export async function renewObjects(client: Client, id: string, o: Cancel): Promise<void> {
  if (!client.payloads.store) return;
  const failed = (error: unknown) =>
    client.log(
      "warn",
      `fairlane: job ${id} was retried, but its stored objects were not renewed, so it fails if they are pruned`,
      { error },
    );
  const values = new Set<string | undefined>();
  try {
    const { job } = await client.read<{ job: Json }>("JobService/Get", { id }, o);
    values.add(job["data"] as string | undefined);
    const replay = job["replayRecords"] ? true : undefined;
    if (replay ?? job["checkpoints"]) {
      const list = (page: Json) =>
        client.read("ResumeService/ListCheckpoints", { id, values: true, replay, ...page }, o);
      for (const { value } of await readCheckpoints(list)) values.add(value);
    }
  } catch (error) {
    failed(error);
  }
  for (const value of values) {
    if (o.signal?.aborted) return failed(o.signal.reason);
    if (value) await client.payloads.renew(fromBase64(value)).catch(failed);
  }
}

/** warnNotRenewed is for repairs and bulk retries, whose responses do not name the new jobs. */
export function warnNotRenewed(client: Client): void {
  if (!client.payloads.store) return;
  client.log(
    "warn",
    "fairlane: a repair or a bulk retry does not renew stored objects, so its jobs fail if those are pruned first; " +
      "see docs/features/large-values.md#delete-old-objects",
  );
}
