import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { startCluster } from "../src/testing.js";
import { Worker, type Run } from "../src/worker/index.js";
import { decode, Message, Writer } from "../src/protobuf.js";
import { signal } from "./cluster.js";

const inner = new Message({ text: [2, "string"] });
const message = new Message({
  id: [1, "uint64"],
  inner: [3, inner],
  ids: [4, "uint64", "list"],
  last: [40, "int32"],
});
const hex = (text: string) => Buffer.from(text.replaceAll(" ", ""), "hex");

function encode(fields: Record<string, unknown>): Buffer {
  const writer = new Writer(0);
  writer.add(message, fields);
  return writer.bytes;
}

test("protobuf: known encodings, unknown fields and malformed messages", () => {
  assert.deepEqual(encode({ id: "150", inner: { text: "ä" } }), hex("08 9601 1a04 1202 c3a4"));
  assert.deepEqual(decode(message, hex("2203 03 8e02")), { ids: ["3", "270"] });
  assert.deepEqual(decode(message, hex("c002 feffffffffffffffff01")), { last: -2 });
  assert.deepEqual(decode(message, hex("2801 320161 390102030405060708 4501020304 0807")), { id: "7" });
  for (const bad of ["08", "08 80", "1a05 1201", "1a02 1203 616263", "0a00", "33", "39 01"])
    assert.throws(() => decode(message, hex(bad)), /not valid protobuf/, bad);
});

test("protobuf: integers and lengths survive at every boundary", () => {
  for (let bits = 0n; bits <= 64n; bits++) {
    const ids = [(1n << bits) - 1n, (1n << bits) % (1n << 64n), (1n << (bits % 64n)) + 1n].map(String);
    assert.deepEqual(decode(message, encode({ ids })), { ids });
  }
  for (const letter of ["ä", "東", "😀"]) {
    for (let count = 250; count < 700; count++) {
      const fields = { inner: { text: letter.repeat(count) }, last: -1 };
      assert.deepEqual(decode(message, encode(fields)), fields);
    }
  }
  for (const boundary of [128, 1024, 1 << 14, 1 << 21]) {
    for (let size = boundary - 6; size <= boundary; size++) {
      const fields = { inner: { text: "x".repeat(size) }, last: 1 };
      assert.deepEqual(decode(message, encode(fields)), fields);
    }
  }
});

test("a run is the same over the binary stream and over unary JSON", async () => {
  await using cluster = await startCluster();
  await using client = new Client({ endpoints: cluster.endpoint });
  const labels = { empty: "", a: "ä" },
    trace = { traceparent: `00-${"1".repeat(32)}-${"2".repeat(16)}-01`, tracestate: "a=b" },
    options = {
      user: "ana",
      priority: -5,
      labels,
      memoryBytes: 2 ** 33,
      needs: { gpu: 2 },
      coordinator: "c",
      limitedBy: ["llm", "site:ä"],
      cost: 1e12,
      affinity: "sdxl",
    },
    bytes = new Uint8Array([0, 255]);
  await client.limits.set("llm", {});
  await client.limits.set("site", { per: "key" });
  const seen: object[][] = [];
  for (const singleCalls of [false, true]) {
    const runs: Run[] = [],
      both = signal();
    const worker = new Worker(client, { lanes: "default:1", resources: { gpu: 2 }, singleCalls });
    worker.handle("all", (args: Uint8Array, run) => {
      assert.deepEqual([args, args.buffer.byteLength], [bytes, 2]);
      if (runs.push(run) === 2) both.tell();
    });
    const over = worker.run({ signal: new AbortController().signal });
    const batch = await client.enqueue("idle", null, { user: "ana", open: true, when: "ended" }),
      after = await client.enqueue("idle", null, { user: "ana", batch }),
      job = await client.enqueue("all", bytes, {
        ...options,
        trace,
        maxAttempts: 1,
        batch,
        after,
        when: "ended",
      });
    await after.cancel();
    await job.wait();
    await client.schedules.put({ name: "s", spec: "0 0 1 1 *" }, "all", bytes, options);
    await client.schedules.backfill("s", new Date("2020-01-01Z"), new Date("2020-01-02Z"));
    await both.wait;
    await Promise.all([worker.stop(), over]);
    await client.schedules.delete("s");
    assert.deepEqual([runs[0]!.batch, runs[0]!.prerequisites.cancelled], [batch.id, 1]);
    const data = ([name, value]: [string, unknown]) =>
      typeof value !== "function" && !["id", "origin", "batch", "fence", "signal"].includes(name);
    seen.push(runs.map((run) => Object.fromEntries(Object.entries(run).filter(data))));
  }
  assert.deepEqual(seen[0], seen[1]);
  assert.deepEqual(seen[0]![0], { ...seen[0]![0], ...options, trace });
  const unset = Object.keys(seen[0]![0]).filter((name) => seen[0]!.every((run) => !run[name as never]));
  assert.deepEqual(unset, ["charged"], "a new field of Run must be set in this test");
});
