// Handlers of batch-retries.test.ts, which run both on the main thread and in a handler thread.
import { setTimeout } from "node:timers/promises";
import { Client, reasonOf, type Batch } from "../src/index.js";
import { Discard, Snooze, type ResumableRun } from "../src/worker/index.js";

/** Plan says how `plan` fills its batch, and what goes wrong halfway in each attempt. */
export interface Plan {
  endpoint: string;
  key?: string;
  faults: ("error" | "discard" | "snooze" | "caught" | "converted" | "again" | "timeout" | "nested")[];
}

export const flip = (data: Uint8Array) => data.map((byte) => byte ^ 1);

/** An idempotency key needs the same bytes again, and the jobs that have one have these arguments. */
const saltOf = (data: Uint8Array) =>
  ["{}", "1"].includes(Buffer.from(data).toString()) ? 0 : Math.random() * 256;

/** salted encodes equal values differently, as encryption can. */
export const salted = {
  encode: (data: Uint8Array) => Uint8Array.of(saltOf(data), ...flip(data)),
  decode: (data: Uint8Array) => flip(data.subarray(1)),
};

/** fill adds ten members, of which several are equal and one is a batch with two. */
async function fill(batch: Batch, queue: string, halfway: () => unknown, catches = false): Promise<void> {
  const options = { queue },
    step = (args: unknown) => ({ task: "echo", args, options });
  await batch.enqueue("echo", 1, { queue, idempotencyKey: `${batch.id}:1` });
  await Promise.all([batch.enqueue("echo", 1, options), batch.enqueue("echo", 1, options)]);
  await batch.chain([step("a"), step("last")]);
  await batch.enqueueMany([{ ...step(Uint8Array.of(7)), options: { queue, onFinish: step("callback") } }]);
  const nested = batch.batch("collect", {}, options, async (inner) => {
    await inner.enqueue("echo", 2, options);
    await halfway();
    await inner.enqueue("echo", 2, options);
  });
  await (catches ? nested.catch(() => undefined) : nested);
  await batch.chain([step("b"), step("last")]);
  await batch.enqueue("echo", 1, options);
}

async function planWith(client: Client, { key, faults }: Plan, run: ResumableRun): Promise<unknown> {
  const { queue } = run,
    fault = run.origin === run.id || !key ? faults[run.attempt - 1] : undefined;
  const build = (halfway: () => unknown) =>
    client.batch("collect", {}, { queue, idempotencyKey: key }, (batch) =>
      fill(batch, queue, halfway, fault === "nested"),
    );
  try {
    const job = await build(async () => {
      if (fault === "timeout") await setTimeout(60_000, 0, { signal: run.signal });
      if (fault === "discard") throw new Discard("broken");
      if (fault) throw fault === "snooze" ? new Snooze(1) : new Error("the database is restarting");
    });
    return job.id;
  } catch (error) {
    if (fault === "converted") throw new Snooze(1);
    if (fault === "again") return (await build(() => {})).id;
    if (fault === "caught") return reasonOf(error) ?? "caught";
    throw error;
  }
}

/** plan closes its client before the attempt's outcome is known. */
export async function plan(args: Plan, run: ResumableRun): Promise<unknown> {
  await using client = new Client({ endpoints: args.endpoint, codec: salted });
  return await planWith(client, args, run);
}

export default { plan };
