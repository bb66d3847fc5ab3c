// The README and the examples of each release, taken from git history, against today's package.
// `./ci releases` also runs their tests.
import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test, type TestContext } from "node:test";
import { startCluster } from "../src/testing.js";
import { freePort, owned } from "./cluster.js";
import { Project, root } from "./project.js";

const git = (...args: string[]) => execFileSync("git", args, { cwd: root, encoding: "utf8" });

for (const release of ["fc34218", "246fb86", "825fa3e3"]) {
  const missing = spawnSync("git", ["cat-file", "-e", release], { cwd: root }).status !== 0;
  const skip = missing && !process.env["CI"] && "this clone lacks the release";
  test(`programs written for ${release}`, { skip }, (t) => programsOf(t, release));
}

function tsc(project: Project, ...args: string[]): void {
  const program = [join(root, "node_modules/typescript/bin/tsc"), ...args];
  const { status, stdout } = spawnSync(process.execPath, program, { cwd: project.dir, encoding: "utf8" });
  assert.equal(status, 0, stdout);
}

/** install assembles the package from the tests' build, which is much faster than packing it. */
function install(project: Project): void {
  const home = join(project.dir, "node_modules/@fairlane/client");
  cpSync(root + "build/src", join(home, "dist"), { recursive: true });
  symlinkSync(join(root, "node_modules/zod"), join(project.dir, "node_modules/zod"));
  const exports = {
    ".": "./dist/index.js",
    "./worker": "./dist/worker/index.js",
    "./testing": "./dist/testing.js",
    "./opentelemetry": "./dist/opentelemetry.js",
  };
  writeFileSync(join(home, "package.json"), JSON.stringify({ type: "module", exports }));
  tsc(project, "-p", root, "--noCheck", "--emitDeclarationOnly", "--outDir", join(home, "dist"));
}

async function programsOf(t: TestContext, release: string): Promise<void> {
  const old = (file: string) => git("show", `${release}:sdk/js/${file}`);
  await using cluster = await startCluster();
  const port = await freePort();
  const project = new Project({
    FAIRLANE_ENDPOINTS: cluster.endpoint,
    PORT: String(port),
    CODEC_KEYS: `1=${Buffer.alloc(32, 7).toString("base64")}`,
  });
  t.after(() => project.remove());
  install(project);
  const examples = git("ls-tree", "-r", "--name-only", release, "examples").trim().split("\n");
  for (const file of examples) {
    mkdirSync(dirname(join(project.dir, file)), { recursive: true });
    project.write(file, old(file));
  }
  const blocks = (language: string) =>
    [...old("README.md").matchAll(new RegExp("```" + language + "\\n([^]*?)```", "g"))].map(
      ([, text]) => text!,
    );

  await t.test("compile", () => {
    // That release's own test has what the README's reader is assumed to have declared.
    const prelude = ["fc34218", "246fb86"].includes(release) ? "package.test.ts" : "manual-prelude.ts";
    const constant = (name: string) =>
      new RegExp(`const ${name} = \`([^]*?)(?:\\\\n)?\`;`).exec(old(`test/${prelude}`))![1]!;
    const programs = blocks("ts").map(
      (text) => `${text.includes('from "@fairlane/') ? "" : constant("imports")}\n${text}\nexport {};`,
    );
    assert(programs.length > 4);
    programs.push(
      old("test/types.ts")
        .replace("../src/index.js", "@fairlane/client")
        .replace("../src/worker/index.js", "@fairlane/client/worker"),
    );
    programs.forEach((text, i) => project.write(`program${i}.mts`, text));
    project.write("globals.d.ts", constant("globals"));
    const strict = ["--noEmit", "--strict", "--target", "es2022", "--lib", "es2023,esnext.disposable,dom"];
    const files = programs.map((_, i) => `program${i}.mts`);
    tsc(project, ...strict, "--module", "nodenext", "--skipDefaultLibCheck", "globals.d.ts", ...files);
  });

  await t.test("run", async (t) => {
    const start = (file: string) => {
      const child = owned(
        spawn(process.execPath, [`examples/${file}`], {
          cwd: project.dir,
          env: project.env,
          stdio: ["ignore", "pipe", "inherit"],
        }),
      );
      const exited = once(child, "exit");
      t.after(() => (child.kill("SIGKILL"), exited));
      return child;
    };
    project.write("first.mjs", blocks("js")[0]!);
    assert.equal(project.run("node", "first.mjs"), "Hello Ana\n");
    assert.equal(project.run("node", "examples/encryption/main.mjs"), "NOBODY ELSE READS THIS\n");
    start("chat/model.mjs");
    start("workflows/worker.mjs");
    await once(start("chat/server.mjs").stdout, "data");
    const events = await (await fetch(`http://127.0.0.1:${port}/answer?user=ana&id=1&question=Why`)).text();
    assert.match(events, /event: output[^]*JOB_STATE_SUCCEEDED/);
    const steps = ["ana", '{"names":["Ben","Eva"]}', "fetch", "greet", "count"];
    assert.match(project.run("node", "examples/workflows/start.mjs", ...steps), /2 greetings\n[^]*2\n$/);
  });
}
