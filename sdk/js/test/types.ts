// Compiled by ./ci and never run: what a user's editor must accept, and refuse.
import { Client, type Job, task } from "../src/index.js";
import { type Run, Worker } from "../src/worker/index.js";

interface Resize {
  url: string;
  width: number;
}
interface Thumb {
  path: string;
}
const resize = task<Resize, Thumb>("image.resize", { queue: "images" });

export async function check(client: Client, worker: Worker): Promise<void> {
  const job: Job<Thumb> = await client.enqueue(resize, { url: "u", width: 1 }, { user: "ana" });
  (await job.wait()).path satisfies string;
  // @ts-expect-error a field of the arguments is missing
  await client.enqueue(resize, { url: "u" });
  const other = task<number>("other");
  await client.enqueueMany([
    { task: resize, args: { url: "u", width: 1 } },
    { task: other, args: 3 },
    { task: "raw", args: new Uint8Array() },
  ]);
  await client.enqueueMany([1, 2].map((width) => ({ task: resize, args: { url: "u", width } })));
  // @ts-expect-error the arguments are those of another task
  await client.enqueueMany([{ task: resize, args: 3 }]);
  // @ts-expect-error a misspelled option
  await client.enqueue(resize, { url: "u", width: 1 }, { usr: "ana" });
  // @ts-expect-error the result has no such field
  (await job.wait()).pth satisfies string;
  worker.handle(resize, (args, run) => ({ path: args.url + run.attempt }));
  // @ts-expect-error the handler gives another result
  worker.handle(resize, () => ({ pth: "" }));
  await client.schedules.put({ name: "a", spec: "@daily" }, resize, { url: "u", width: 1 });
}

export async function more(client: Client, worker: Worker): Promise<void> {
  (await client.job("1", resize).wait()).path satisfies string;
  worker.handleIn(new URL("file:///a.js"), [resize]);
}

export function resumable(worker: Worker): void {
  worker.handle("book", async (_, run) => {
    (await run.step("at", () => Promise.resolve({ at: new Date() }))).at satisfies string;
    (await run.load("n", 0)) satisfies number;
    const thumb = await run.enqueue("a", resize, { url: "u", width: 1 }),
      [count] = await run.enqueueMany([{ name: "b", task: task<null, number>("count"), args: null }]);
    (await run.waitFor([thumb, count])) satisfies [Thumb, number];
    (await run.waitFor([thumb], { when: "ended" }))[0].result satisfies Thumb | undefined;
    // @ts-expect-error the arguments are those of another task
    await run.enqueueMany([{ name: "c", task: resize, args: 3 }]);
    // @ts-expect-error a child cannot have this option
    await run.enqueue("d", resize, { url: "u", width: 1 }, { unique: "k" });
    // @ts-expect-error the timeout is required
    await run.waitForSignal("approved");
  });
}

/** A run that a test built for release 246fb86 is still a Run. */
export const handBuilt = (prerequisites: Run["prerequisites"], results: Run["results"]): Run => ({
  ...{
    id: "1",
    kind: "k",
    queue: "q",
    user: "",
    lane: "",
    affinity: "",
    labels: {},
    needs: {},
    limitedBy: [],
  },
  ...{ attempt: 1, charged: 0, maxAttempts: 1, lastAttempt: true, priority: 0, memoryBytes: 0, cost: 1 },
  ...{ fence: 1n, signal: new AbortController().signal, prerequisites, results },
  ...{ write: () => Promise.resolve(), progress() {}, setCost() {}, willRetry: () => false },
});
