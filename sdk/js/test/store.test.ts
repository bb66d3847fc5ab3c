import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { Client, type Codec, DirectoryStore, task } from "../src/index.js";
import { Payloads } from "../src/payloads.js";
import { fails, handle, useCluster, work } from "./setup.js";

const connect = useCluster();
const bytes = (text: string) => new TextEncoder().encode(text);
const sha256 = (data: Uint8Array | string) => createHash("sha256").update(data).digest("hex");
const reference = (data: string, more = {}) =>
  bytes("\0fls" + JSON.stringify({ sha256: sha256(data), size: data.length, type: "bytes", ...more }));

function directory(t: TestContext): string {
  const dir = fs.mkdtempSync(join(tmpdir(), "fairlane-js-store-"));
  t.after(() => fs.rmSync(dir, { recursive: true, force: true }));
  return dir;
}

test("large arguments and results pass through the store, after the codec", async (t) => {
  const flip = (data: Uint8Array) => data.map((byte) => byte ^ 1);
  for (const codec of [undefined, { encode: flip, decode: flip } satisfies Codec]) {
    const store = new DirectoryStore(directory(t)),
      client = connect(t, { store, codec }),
      queue = codec ? "coded" : "plain",
      echo = task<unknown, unknown>("echo", { queue });
    work(client, queue, (worker) => worker.handle(echo, (args) => args));
    const values = [
      { text: "語".repeat(500_000), id: 2n ** 60n },
      new Uint8Array(2 << 20).fill(200),
      reference("abc"),
      1,
    ];
    const jobs = await client.enqueueMany(
      values.map((args) => ({ task: echo, args })),
      { allOrNothing: true },
    );
    for (const [i, job] of jobs.map(handle).entries()) {
      assert.deepEqual(await job.wait(), values[i]);
      assert.deepEqual((await job.get()).args, values[i]);
    }
    const heads = fs
      .readdirSync(store.path)
      .map((name) => fs.readFileSync(join(store.path, name), "latin1").slice(0, 4));
    assert.deepEqual(heads.sort(), codec ? ["\0flc", "\0flc", "\0flc"] : ["\0fls", '{"te', "ÈÈÈÈ"]);
  }
});

test("the reference has the documented bytes, and a client without the store says so", async (t) => {
  const store = new DirectoryStore(directory(t), { threshold: 2 }),
    client = connect(t, { store }),
    plain = connect(t),
    options = { queue: "references", maxAttempts: 1 };
  const stored = async (args: unknown) =>
    (await plain.job((await client.enqueue("a", args, options)).id).get()).args;
  const documented =
    '{"sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad","size":3,"type":"bytes"}';
  assert.deepEqual(await stored(bytes("abc")), bytes("\0fls" + documented));
  assert.deepEqual([await stored(123), await stored(12)], [reference("123", { type: "json" }), 12]);

  await client.schedules.put({ name: "s", spec: "@yearly" }, "a", "schedule", options);
  assert.equal((await plain.job((await client.schedules.trigger("s")).id).get()).args, "schedule");

  work(plain, "references", (worker) => worker.handle("b", () => {}));
  await assert.rejects((await client.enqueue("b", "long", options)).wait(), /this client has none/);
  await assert.rejects(
    plain.enqueue("a", reference("abc")),
    fails("INVALID_ARGUMENT", /marks a stored value/),
  );
});

test("if the store fails or a value exceeds maxSize, no job is added", async (t) => {
  const client = connect(t, {
    store: new DirectoryStore(join(directory(t), "unmounted"), { threshold: 2, maxSize: 9 }),
  });
  const jobs = [1, 123].map((args) => ({ task: "a", args, options: { queue: "none" } }));
  await assert.rejects(client.enqueueMany(jobs), fails("STORE", /cannot write 3 bytes.*ENOENT/));
  await assert.rejects(client.enqueue("a", "0123456789", { queue: "none" }), /maxSize/);
  await assert.rejects(client.queues.get("none"), fails("UNKNOWN_QUEUE"));
  assert.throws(() => new Client({ store: new DirectoryStore(".", { threshold: 2 << 20 }) }), /threshold/);
  assert.throws(() => new Client({ store: "/mnt" as never }), /DirectoryStore/);
});

test("a reader checks the reference and the object", async (t) => {
  const dir = directory(t),
    payloads = new Payloads(undefined, new DirectoryStore(dir, { maxSize: 100 }));
  fs.writeFileSync(join(dir, sha256("good")), "good");
  fs.writeFileSync(join(dir, sha256("bad")), "bag");
  fs.writeFileSync(join(dir, "target"), "link");
  fs.symlinkSync("target", join(dir, sha256("link")));
  execFileSync("mkfifo", [join(dir, sha256("fifo"))]);
  assert.deepEqual(await payloads.openResult(reference("good")), bytes("good"));
  for (const [given, words] of [
    [reference("bad"), /corrupt/],
    [reference("good", { size: 5 }), /corrupt/],
    [reference("missing"), /ENOENT/],
    [reference("link"), /cannot read/],
    [reference("fifo"), /not a regular file/],
    [reference("good", { size: 101 }), /maxSize/],
    [reference("good", { size: -1 }), /malformed/],
    [reference("good", { type: "text" }), /malformed/],
    [reference("link", { sha256: "./target" }), /malformed/],
    [reference("good", { pad: "x".repeat(1024) }), /malformed/],
    [bytes("\0fls{"), /malformed/],
  ] as const)
    await assert.rejects(payloads.openResult(given), fails("STORE", words));
});

test("prune deletes only its own old files, and writing renews an object", async (t) => {
  const store = new DirectoryStore(directory(t));
  for (const name of [sha256("old"), `${sha256("old")}.${"0".repeat(32)}.tmp`, sha256("new"), "notes"]) {
    fs.writeFileSync(join(store.path, name), "");
    fs.utimesSync(join(store.path, name), 1, 1);
  }
  await store.put(sha256("new"), bytes("new"));
  await assert.rejects(store.prune(0), /positive/);
  assert.equal(await store.prune(86_400_000), 2);
  assert.deepEqual(fs.readdirSync(store.path).sort(), [sha256("new"), "notes"]);
});

test("a manual retry renews the objects of its arguments and steps, or warns", async (t) => {
  const warnings: string[] = [],
    logger = { debug() {}, info() {}, error() {}, warn: (text: string) => void warnings.push(text) },
    store = new DirectoryStore(directory(t), { threshold: 200 }),
    client = connect(t, { store, logger }),
    broken = task<string, void>("broken", { queue: "renewed", maxAttempts: 1 });
  work(client, "renewed", (worker) =>
    worker.handle(broken, async (text, run) => {
      await run.step("upper", () => text.toUpperCase());
      throw new Error("broken");
    }),
  );
  const job = await client.enqueue(broken, "a".repeat(1000));
  await job.ended();
  const files = fs.readdirSync(store.path).map((name) => join(store.path, name));
  assert.equal(files.length, 2);
  for (const file of files) fs.utimesSync(file, 1, 1);
  const retry = await job.retry();
  assert.equal(await store.prune(86_400_000), 0);

  await retry.ended();
  for (const file of files) fs.rmSync(file);
  await retry.retry();
  assert.match(warnings.join("\n"), /was retried, but its stored objects were not renewed/);
  await client.retryMany({ queue: "renewed" });
  assert.match(warnings.join("\n"), /bulk retry does not renew/);
});
