// The temporary cluster of fairlane/testing.
import assert from "node:assert/strict";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { startCluster } from "../src/testing.js";

test("a server that takes the port first is not mistaken for the cluster", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "fairlane-start-"));
  t.after(() => rmSync(dir, { recursive: true }));
  // On the first attempt, another cluster is ready on the port before this one starts.
  const script = `#!/bin/sh
mkdir "$0.tried" 2>/dev/null || { touch "$0.retried"; exec "$FAIRLANE_BINARY" "$@"; }
"$FAIRLANE_BINARY" "$@" >"$0.other" &
other=$!
trap 'kill $other; wait' EXIT
trap exit TERM
until [ -s "$0.other" ] || ! kill -0 $other; do sleep 0.05; done
"$FAIRLANE_BINARY" "$@"
`;
  const program = join(dir, "fairlane");
  writeFileSync(program, script, { mode: 0o755 });
  await using cluster = await startCluster(program);
  assert(existsSync(`${program}.retried`));
  await using client = new Client({ endpoints: cluster.endpoint });
  assert.equal(String((await client.enqueue("first")).id), "1");
});

test("a program that exits is an error, with what it printed", async () => {
  await assert.rejects(startCluster(process.execPath), /dev exited: .*Cannot find module/s);
  await assert.rejects(startCluster("/no/such/program"), /install fairlane/);
});
