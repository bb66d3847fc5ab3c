import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { Client, reasonOf } from "../src/index.js";
import { Worker } from "../src/worker/index.js";
import { Cluster } from "./cluster.js";

test("TLS: an authority and certificates of one's own, for producers and workers", async (t) => {
  const cluster = await Cluster.start({ tls: true });
  t.after(() => cluster.stop());
  cluster.run("auth", "on", "--yes", "--data", join(cluster.dir, `n${await cluster.leader()}`));
  const { endpoints } = cluster,
    bare = endpoints.map((url) => url.replace("https://", "")),
    { ca } = cluster.tls("client");

  await using client = new Client({ endpoints: bare, tls: cluster.tls("client") });
  const stop = new AbortController(),
    told: string[] = [];
  const tell = (line: string) => void told.push(line),
    logger = { debug: () => {}, info: tell, warn: tell };
  const over = [false, true].map((singleCalls) => {
    const own = new Client({ endpoints, tls: cluster.tls("worker"), logger });
    const lanes = singleCalls ? "single:1" : "stream:1";
    return new Worker(own, { lanes, singleCalls }).handle("k", (args) => args).run({ signal: stop.signal });
  });
  for (const queue of ["single", "stream"])
    assert.equal(await (await client.enqueue("k", queue, { queue })).wait(), queue);
  stop.abort();
  await Promise.all(over);
  assert.deepEqual(told, [], "a stream stood");

  await using stranger = new Client({ endpoints, tls: { ca } });
  await assert.rejects(stranger.enqueue("k"), (error) => reasonOf(error) === "NO_KEY");
  await using careful = new Client({ endpoints });
  await assert.rejects(careful.enqueue("k"), /untrusted certificate authority .*FAIRLANE_TLS_CA/);
  await using plain = new Client({ endpoints: endpoints[0]!.replace("https", "http") });
  await assert.rejects(plain.enqueue("k"), /requires TLS, but the client does not use it/);
  assert.throws(
    () => new Client({ tls: { ca: "/no/such/file" } }),
    /tls\.ca is "\/no\/such\/file"; .*ENOENT/,
  );
  assert.throws(() => new Client({ tls: { cert: cluster.tls("client").cert } }), /tls\.key is missing/);

  // A client with the fetch of its runtime trusts what that trusts.
  const index = new URL("../src/index.js", import.meta.url).href;
  const program = `
    const { Client } = await import("${index}");
    await new Client({ fetch }).enqueue("k").catch((error) => console.log(error.reason));`;
  const env = { ...process.env, FAIRLANE_ENDPOINTS: endpoints.join(), NODE_EXTRA_CA_CERTS: ca };
  const node = ["--input-type=module", "--eval", program];
  assert.equal(execFileSync(process.execPath, node, { env, encoding: "utf8" }), "NO_KEY\n");
});
