import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Client, type FairlaneError, reasonOf } from "../src/index.js";
import { Worker } from "../src/worker/index.js";
import { Cluster, signal } from "./cluster.js";

test("keys: who has none is refused, a rotated one needs no restart, a revoked one ends its worker", async (t) => {
  const cluster = await Cluster.start();
  t.after(() => cluster.stop());
  const endpoints = cluster.endpoints;
  const admin = (...command: string[]) => cluster.run(...command, "--data", join(cluster.dir, `n${leader}`));
  const leader = await cluster.leader(),
    keyFile = join(cluster.dir, "web.key");
  const keep = (told: string) => writeFileSync(keyFile, /flk_\w+/.exec(told)![0] + "\n");
  keep(admin("key", "create", "web", "--role", "client", "--role", "worker", "--user", "ana"));
  admin("auth", "on", "--yes");

  await using stranger = new Client({ endpoints });
  await assert.rejects(stranger.enqueue("k"), (error) => reasonOf(error) === "NO_KEY");
  await using client = new Client({
    endpoints,
    keyFile,
    logger: { debug: () => {}, info: () => {}, warn: () => {} },
  });
  await assert.rejects(
    client.enqueue("k", null, { user: "ben" }),
    (error) => reasonOf(error) === "OUTSIDE_KEY",
  );

  const began = signal(),
    told = signal<unknown>();
  const worker = new Worker(client, { lanes: "default:2" }).handle("k", async (args, run) => {
    if (args !== "endless") return args;
    began.tell();
    await new Promise((go) => run.signal.addEventListener("abort", go));
    told.tell(reasonOf(run.signal.reason));
  });
  const over = worker.run({ signal: new AbortController().signal });
  over.catch(() => undefined);
  const mine = { user: "ana" };
  assert.equal(await (await client.enqueue("k", 1, mine)).wait(), 1);
  keep(admin("key", "rotate", "web", "--former", "1h"));
  // The first secret must not end before the file has the second. Another rotation ends it now.
  admin("key", "rotate", "web");
  await new Promise((go) => setTimeout(go, 500));
  assert.equal(await (await client.enqueue("k", 2, mine)).wait(), 2);

  await client.enqueue("k", "endless", mine);
  await began.wait;
  admin("key", "revoke", "web");
  assert.equal(await told.wait, "LOST_CLAIM");
  await assert.rejects(
    over,
    (error: FairlaneError) => error.reason === "KEY_ENDED" && !error.message.includes("flk_"),
  );
});
