import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, task } from "../src/index.js";
import { FakeCluster } from "../src/testing.js";
import { Worker, type Run } from "../src/worker/index.js";
import { Cluster } from "./cluster.js";

const trace = { traceparent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", tracestate: "a=b" };
const echo = task<null, unknown>("echo");
const handler = (_: null, run: Run) => run.trace ?? "none";

async function check(client: Client): Promise<void> {
  const job = await client.enqueue(echo, null, { trace, idempotencyKey: "k" });
  assert.deepEqual([await job.wait(), (await job.get()).trace], [trace, trace]);
  assert.equal((await client.enqueue(echo, null, { idempotencyKey: "k" })).id, job.id);
  assert.equal(await (await client.enqueue(echo, null, { trace: {} })).wait(), "none");
}

test("the fake cluster carries a trace context", () => check(new FakeCluster({ echo: handler }).client));

test("a trace context reaches the handler, and never fails an enqueue", async (t) => {
  const cluster = await Cluster.start(),
    stop = new AbortController();
  const client = new Client({ endpoints: cluster.endpoints });
  const running = new Worker(client, { lanes: "default:1" })
    .handle(echo, handler)
    .run({ signal: stop.signal });
  t.after(async () => {
    stop.abort();
    await running;
    await client.close();
    await cluster.stop();
  });
  // This waits until the new cluster has its format version.
  await client.enqueue(echo, null, { startWithinMs: 60_000 });
  await check(client);
  const damaged = await client.enqueue(echo, null, { trace: { ...trace, tracestate: "a=b,c=\ud800" } });
  assert.deepEqual(await damaged.wait(), trace);

  // The node adds the job, and the response is that of an older node to a retry.
  const field = (number: number, value: string) =>
    String.fromCharCode((number << 3) | 2, value.length) + value;
  const metadata = (name: string, value: string) => field(3, field(1, name) + field(2, value));
  const value = btoa(
    field(1, "INVALID_ARGUMENT") +
      metadata("field", "trace") +
      metadata("value", "not a field of this message"),
  );
  let rejected = 0;
  await using old = new Client({
    endpoints: cluster.endpoints,
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      if (!(init?.body as string).includes('"trace"')) return response;
      rejected++;
      await response.text();
      const details = [{ type: "google.rpc.ErrorInfo", value }];
      return Response.json({ code: "invalid_argument", details }, { status: 400 });
    },
  });
  const first = await old.enqueue(echo, null, { trace });
  const [second] = await old.enqueueMany([{ task: echo, args: null, options: { trace } }]);
  const ids = [first.id, (second as typeof first).id].map((id) => BigInt(id) - BigInt(damaged.id));
  assert.deepEqual([ids, rejected], [[1n, 2n], 1]);
});
