// A cluster for all tests of a file, with clients and workers that end with their test.
import { after, before, type TestContext } from "node:test";
import { Client, type ClientOptions, type FairlaneError, reasonOf } from "../src/index.js";
import { startCluster } from "../src/testing.js";
import { Worker } from "../src/worker/index.js";

export const quiet = { debug() {}, info() {}, warn() {} };

export const fails =
  (reason: string, words = /./) =>
  (error: unknown) =>
    reasonOf(error) === reason && words.test((error as Error).message);

export function useCluster(): (t: TestContext, options?: ClientOptions) => Client {
  let cluster: Awaited<ReturnType<typeof startCluster>>;
  before(async () => {
    cluster = await startCluster();
    // This waits until the new cluster has its format version.
    await using client = new Client({ endpoints: cluster.endpoint });
    await client.enqueue("first", null, { queue: "first", startWithinMs: 60_000 });
  });
  after(() => cluster?.stop());
  return (t, options) => {
    const client = new Client({ endpoints: cluster.endpoint, logger: quiet, ...options });
    t.after(async () => {
      await stops.get(client)?.();
      await client.close();
    });
    return client;
  };
}

const stops = new WeakMap<Client, () => Promise<void>>();

/** work runs a worker on one queue until its client's test ends. */
export function work(client: Client, queue: string, register: (worker: Worker) => unknown): void {
  const worker = new Worker(client, { lanes: `${queue}:4` }),
    stop = new AbortController();
  register(worker);
  const running = worker.run({ signal: stop.signal });
  stops.set(client, () => (stop.abort(), running));
}

export async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const out = [];
  for await (const item of items) out.push(item);
  return out;
}

/** handle returns an outcome of enqueueMany that must be a job. */
export function handle<J>(outcome: J | FairlaneError): J {
  if (reasonOf(outcome)) throw outcome;
  return outcome as J;
}
