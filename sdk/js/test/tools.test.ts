// Each folder in fixtures is a project that installs the packed package and uses it with one tool.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { Cluster, owned } from "./cluster.js";
import { Project, root } from "./project.js";

const fixtures = join(root, "fixtures"),
  tools = join(fixtures, "node_modules");
let cluster: Cluster, packing: Project, archive: string;

function installTools(): void {
  const lock = readFileSync(join(fixtures, "package-lock.json"), "utf8"),
    installed = join(tools, ".installed");
  if (existsSync(installed) && readFileSync(installed, "utf8") === lock) return;
  execFileSync("npm", ["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline"], {
    cwd: fixtures,
  });
  writeFileSync(installed, lock);
}

before(async () => {
  installTools();
  packing = new Project();
  archive = join(packing.dir, packing.run("npm", "pack", root, "--silent").trim());
  cluster = await Cluster.start({ nodes: 1 });
});
after(async () => {
  await cluster?.stop();
  packing?.remove();
});

function fixture(t: TestContext, name: string, ...needs: string[]): Project {
  const project = new Project({ FAIRLANE_ENDPOINTS: cluster.endpoints.join(), NODE_TEST_CONTEXT: undefined });
  t.after(() => project.remove());
  cpSync(join(fixtures, name), project.dir, { recursive: true });
  project.install(archive);
  for (const tool of needs) symlinkSync(join(tools, tool), join(project.dir, "node_modules", tool));
  return project;
}

const bin = (name: string) => join(tools, ".bin", name);

test("Jest with default settings", (t) => {
  const report = fixture(t, "jest").run(bin("jest"), "--json");
  assert.equal((JSON.parse(report) as { numPassedTests: number }).numPassedTests, 3);
});

test("vitest", (t) => {
  const project = fixture(t, "vitest", "vitest");
  project.run(bin("vitest"), "run", "--reporter=default", "--reporter=json", "--outputFile=report.json");
  const report = readFileSync(join(project.dir, "report.json"), "utf8");
  assert.equal((JSON.parse(report) as { numPassedTests: number }).numPassedTests, 1);
});

test("tsx, with .ts and .mts files", (t) => {
  const project = fixture(t, "tsx", "tsx");
  assert.equal(project.run(bin("tsx"), "main.ts"), "[4,6,8]\n");
  assert.equal(project.run(bin("tsx"), "main.mts"), "[4,6,8]\n");
  assert.equal(project.run("node", "--import", "tsx", "main.mts"), "[4,6,8]\n");
});

test("node --watch", async (t) => {
  const { dir, env } = fixture(t, "watch");
  const watcher = owned(
    spawn("node", ["--watch", "worker.mjs"], { cwd: dir, env, stdio: ["ignore", "ignore", "inherit"] }),
  );
  const exit = once(watcher, "exit");
  try {
    await using client = new Client({ endpoints: cluster.endpoints });
    for (let n = 1; n <= 6; n++) {
      const jobs = ["double", "triple"].map(async (kind) => {
        const job = await client.enqueue(kind, n, { queue: "watch", maxAttempts: 1 });
        return await job.wait({ signal: AbortSignal.timeout(60_000) });
      });
      assert.deepEqual(await Promise.all(jobs), [2 * n, 3 * n]);
    }
  } finally {
    watcher.kill();
    await exit;
  }
});

test("a worker bundled by esbuild runs without node_modules", (t) => {
  const project = fixture(t, "esbuild");
  const bundles = [
    ["plain.mjs", "--format=esm"],
    ["plain.cjs", "--format=cjs"],
    ["small.mjs", "--format=esm", "--minify"],
    ["small.cjs", "--format=cjs", "--minify", "--keep-names"],
  ] as const;
  for (const [file, ...flags] of bundles) {
    const common = ["--bundle", "--platform=node", "--log-level=error"];
    project.run(bin("esbuild"), "main.mjs", `--outfile=${file}`, ...common, ...flags);
  }
  rmSync(join(project.dir, "node_modules"), { recursive: true });
  for (const [file] of bundles) assert.equal(project.run("node", file, "handlers.mjs"), "[4,6]\n", file);
});

test("pino and winston log the stack of a failed attempt, with causes and inner errors", (t) => {
  const project = fixture(t, "loggers", "pino", "winston");
  for (const logger of ["pino", "winston"]) {
    const lines = project.run("node", "main.mjs", logger).split("\n");
    const line = lines.find((one) => one.includes("attempt 1 of 1")) ?? lines.join("\n");
    for (const part of [
      /no invoice\\n +at (\w+\.)?readInvoice/,
      /AggregateError: all hosts failed\\n +at/,
      /first host is down\\n +at connectTo/,
      /second host is down\\n +at connectTo/,
      /"job":"\d+"/,
    ])
      assert.match(line, part, `${logger} logged ${line}, without ${part}`);
  }
});

test("the package contains the licence", () => {
  assert.match(packing.run("tar", "-tzf", archive), /^package\/(dist\/)?LICENSE$/m);
});
