import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Client, EnqueueOptions } from "../src/index.js";
import { Link } from "../src/link.js";
import type { Call } from "../src/node.js";
import type { Json } from "../src/wire.js";
import { rewriting } from "./proxies.js";
import { fails, handle, useCluster, work } from "./setup.js";

// Large payloads as protobuf.

const connect = useCluster();
const prompt = { text: '\ufeffa "naïve"\n東京 😀 '.repeat(1000), id: 2n ** 60n };

/** encodings records the content type of each enqueue request. */
function encodings(t: TestContext, link: Link): string[] {
  const seen: string[] = [],
    send = link.fetch;
  t.mock.method(link, "fetch", (url: string, call: Call) => {
    if (url.includes("/Enqueue")) seen.push(call.headers["content-type"]!.replace("application/", ""));
    return send(url, call);
  });
  return seen;
}

test("large payloads arrive unchanged, and each job of a request has its own outcome", async (t) => {
  const client = connect(t),
    seen = encodings(t, client.link),
    options = { queue: "echo", idempotencyKey: "echo" },
    bytes = new Uint8Array(9000).fill(255);
  work(client, "echo", (worker) => worker.handle("echo", (args) => args));
  assert.deepEqual(await (await client.enqueue("echo", prompt, options)).wait(), prompt);
  const [same, other, raw] = await client.enqueueMany([
    { task: "echo", args: prompt, options },
    { task: "echo", args: 1, options },
    { task: "echo", args: bytes, options: { queue: "echo" } },
  ]);
  assert(handle(same).deduplicated && fails("KEY_REUSED")(other));
  assert.deepEqual([await handle(raw).wait(), seen], [bytes, ["proto", "proto"]]);
});

test("options and errors are the same as in JSON", async (t) => {
  const client = connect(t),
    plain = connect(t, { fetch }),
    seen = encodings(t, client.link);
  await client.limits.set("llm", {});
  await client.format.require("the test", {});
  const after = await client.enqueue("k", prompt),
    batch = await client.enqueue("k", prompt, { open: true, when: "ended" });
  const outcome = async (by: Client, options: EnqueueOptions): Promise<unknown> => {
    const added = await by.enqueue("k", prompt, options),
      { job } = await by.read<{ job: Json }>("JobService/Get", { id: added.id });
    await added.cancel();
    return Object.entries(job).filter(([name]) => !/^(id|origin|place|.*Ms)$/.test(name));
  };
  const valid: EnqueueOptions[] = [
    { queue: "q", user: "ä", priority: -5, labels: { a: "", b: "ä" }, memoryBytes: 2 ** 33, delayMs: 1e6 },
    { maxAttempts: 2, leaseMs: 9000, heartbeatMs: 1000, maxRunMs: 0, onTimeout: "fail", insertFront: true },
    {
      backoffFirstMs: 3,
      backoffFactorPercent: 150,
      maxBackoffMs: 70,
      exclusionWindowMs: 5,
      coordinator: "c",
    },
    { needs: { gpu: 2 }, startWithinMs: 1e6, limitedBy: "llm", cost: 0, affinity: "m" },
    { unique: "u", uniqueUntil: "claimed", debounceMs: 1e5, maxDebounceMs: 1e6 },
    { batch },
    { after, when: "ended", trace: { traceparent: `00-${"1".repeat(32)}-${"2".repeat(16)}-01` } },
    { runAt: new Date(Date.now() + 1e6) },
  ];
  for (const options of valid)
    assert.deepEqual(await outcome(client, options), await outcome(plain, options));
  assert.deepEqual([...new Set(seen)], ["proto"]);
  for (const options of [{ queue: "a/b" }, { priority: 2 ** 32 }, { onTimeout: "x" }, { memoryBytes: -1 }]) {
    const refusal = (by: Client) => outcome(by, options as EnqueueOptions).then(() => assert.fail(), String);
    assert.equal(await refusal(client), await refusal(plain));
  }
});

test("a field that a node may not know is sent as JSON, so that it is not dropped", async (t) => {
  const link = new Link({ endpoints: [...connect(t).link.nodes.urls], hasFormat9: () => false }),
    seen = encodings(t, link),
    job = { kind: "k", json: JSON.stringify(prompt.text) };
  t.after(() => link.close());
  for (const options of [undefined, { cost: 5 }])
    await link.call("JobService/Enqueue", () => ({ job: { ...job, options } }));
  assert.deepEqual(seen, ["proto", "json"]);
});

test("a proxy that understands only JSON gets JSON", async (t) => {
  const client = connect(t, { endpoints: await rewriting(t, connect(t).link.nodes.pick(), () => undefined) }),
    seen = encodings(t, client.link);
  for (const _ of [1, 2]) await client.enqueue("k", prompt);
  assert.deepEqual(seen, ["proto", "json", "json"]);
});
