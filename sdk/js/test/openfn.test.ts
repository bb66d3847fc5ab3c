import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { startCluster } from "../src/testing.js";
import { owned } from "./cluster.js";
import { Project, root } from "./project.js";
import { all } from "./setup.js";

test("the OpenFn example prints what its README shows, and its worker survives", async (t) => {
  await using cluster = await startCluster();
  const example = root + "examples/openfn/",
    readme = readFileSync(example + "README.md", "utf8"),
    project = new Project({ FAIRLANE_ENDPOINTS: cluster.endpoint });
  t.after(() => project.remove());
  cpSync(example, project.dir, { recursive: true, filter: (path) => !path.endsWith("node_modules") });
  project.install(root); // with the example's locked dependencies
  const command = `ulimit -c 0; exec ${/^node .*worker\.mjs$/m.exec(readme)![0]}`,
    worker = owned(spawn("sh", ["-c", command], { cwd: project.dir, env: project.env, stdio: "ignore" })),
    exited = once(worker, "exit");
  t.after(() => worker.kill("SIGKILL"));

  const printed = project.run("node", "start.mjs"),
    shown = /```text\n([^]*?)```/.exec(readme)![1]!;
  assert.match(printed, new RegExp(`^${shown.replace(/[[\]{}]/g, "\\$&").replaceAll("...", ".*")}$`));
  await using client = new Client({ endpoints: cluster.endpoint });
  const [webhook] = await all(client.jobs({ queue: "fast_lane" })),
    output = await all(client.job(webhook!.id).stream());
  assert.equal(output.map(({ text }) => text).join(""), "greeting 2 people\n");
  worker.kill();
  assert.deepEqual(await exited, [0, null]);
});
