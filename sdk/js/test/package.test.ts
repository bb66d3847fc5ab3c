import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { cpSync, readdirSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test, type TestContext } from "node:test";
import { startCluster } from "../src/testing.js";
import { freePort, owned } from "./cluster.js";
import { globals, imports } from "./manual-prelude.js";
import { Project, root } from "./project.js";

// The package as a user gets it: installed in an empty project, without a registry.

const readme = readFileSync(root + "README.md", "utf8");
const blocks = [...readme.matchAll(/```(js|ts)\n([^]*?)```/g)].map(([, language, text]) => ({
  language,
  text: text!,
}));
let cluster: Awaited<ReturnType<typeof startCluster>>, linked: Project, packed: Project;

before(async () => {
  cluster = await startCluster();
  const env = { FAIRLANE_ENDPOINTS: cluster.endpoint };
  linked = new Project(env);
  linked.install(root); // builds it
  packed = new Project(env);
  packed.install(packed.run("npm", "pack", root, "--silent", "--ignore-scripts").trim());
});
after(async () => {
  await cluster?.[Symbol.asyncDispose]();
  linked?.remove();
  packed?.remove();
});

test("the first program of the README runs, installed from the folder and from an archive", () => {
  const program = blocks.find(({ text }) => text.startsWith("// first.mjs"))!.text;
  for (const project of [linked, packed]) {
    project.write("first.mjs", program);
    assert.equal(project.run("node", "first.mjs"), "Hello Ana\n");
    // CommonJS loads the same files, so that there is one copy of each class.
    assert.equal(project.run("node", "-p", 'typeof require("@fairlane/client").Client'), "function\n");
  }
});

test("all TypeScript of the README and the feature pages compiles strictly, for Node and for bundlers", () => {
  const files = blocks
    .filter(({ language }) => language === "ts")
    .map(({ text }, i) => ({ name: `readme${i}.mts`, text }));
  assert(files.length > 4);
  const features = root + "../../docs/features/";
  for (const page of readdirSync(features).filter((name) => name.endsWith(".md"))) {
    const found = [...readFileSync(features + page, "utf8").matchAll(/```ts\n([^]*?)```/g)];
    assert(found.length > 0, `${page} has no TypeScript example`);
    files.push(...found.map(([, text], i) => ({ name: `${page}${i}.mts`, text: text! })));
  }
  assert(files.length > 20);
  for (const { name, text } of files)
    packed.write(name, (text.includes('from "@fairlane/client"') ? "" : imports) + text + "\nexport {};\n");
  packed.write("globals.d.ts", globals);
  symlinkSync(join(root, "node_modules/zod"), join(packed.dir, "node_modules/zod"));
  const strict = ["--noEmit", "--strict", "--target", "es2022", "--lib", "es2023,esnext.disposable,dom"];
  for (const module of [
    ["--module", "nodenext"],
    ["--module", "preserve", "--moduleResolution", "bundler", "--skipLibCheck"],
  ]) {
    const all = [...strict, ...module, "globals.d.ts", ...files.map(({ name }) => name)];
    try {
      packed.run(join(root, "node_modules/.bin/tsc"), ...all);
    } catch (error) {
      assert.fail((error as { stdout: string }).stdout);
    }
  }
});

/** start runs a program of an example, and waits for its first line if it has one. */
async function start(t: TestContext, file: string, o: { port?: number; line?: boolean } = {}): Promise<void> {
  const child = owned(
    spawn(process.execPath, [file], {
      cwd: packed.dir,
      env: { ...packed.env, PORT: String(o.port) },
      stdio: ["ignore", "pipe", "inherit"],
    }),
  );
  t.after(async () => {
    const exit = new Promise((resolve) => child.once("exit", resolve));
    child.kill();
    await exit;
  });
  if (o.line) await new Promise((resolve) => createInterface({ input: child.stdout }).once("line", resolve));
}

test("the examples run", async (t) => {
  cpSync(root + "examples", join(packed.dir, "examples"), { recursive: true });
  const port = await freePort(),
    site = `http://127.0.0.1:${port}`;
  await Promise.all([
    start(t, "examples/chat/server.mjs", { port, line: true }),
    start(t, "examples/chat/model.mjs"),
    start(t, "examples/workflows/worker.mjs"),
  ]);

  await t.test(
    "chat: words come while the model writes, and the same question twice is one job",
    async () => {
      assert.match(await (await fetch(site)).text(), /EventSource/);
      const ask = `${site}/answer?user=ana&id=1&question=Why%3F`;
      const [first, again] = await Promise.all(
        [fetch(ask), fetch(ask)].map(async (res) => await (await res).text()),
      );
      const events = [...first!.matchAll(/event: (\w+)\ndata: (.*)\n\n/g)].map(([, name, data]) => ({
        name,
        data: JSON.parse(data!) as { text?: string; state?: string },
      }));
      const text = events.map(({ data }) => data.text ?? "").join("");
      assert.equal(text, "You asked: Why? I would have to think about that.");
      assert(events.filter(({ name }) => name === "output").length > 1, first);
      assert.deepEqual(
        [events[0]?.name, events.at(-1)],
        ["attempt", { name: "done", data: { state: "JOB_STATE_SUCCEEDED" } }],
      );
      assert.match(again!, /event: done/);
      const { counts } = JSON.parse(
        packed.run(
          "node",
          "-e",
          `
      import("@fairlane/client").then(async ({ Client }) => console.log(JSON.stringify(await new Client().queues.get("chat"))))`,
        ),
      ) as { counts: object };
      assert.deepEqual(counts, { succeeded: 1 });
    },
  );

  await t.test("workflows: steps in processes of their own", () => {
    const told = packed.run(
      "node",
      "examples/workflows/start.mjs",
      "ana",
      '{"names":["Ben","Eva"]}',
      "fetch",
      "greet",
      "count",
    );
    assert.match(told, /2 greetings\n[^]*2\n$/);
    assert.throws(
      () => packed.run("node", "examples/workflows/start.mjs", "ana", "null", "fly"),
      /fly: .*unknown step/,
    );
  });

  await t.test("encryption", () => {
    const keys = { CODEC_KEYS: `1=${Buffer.alloc(32, 7).toString("base64")}` };
    const program = ["examples/encryption/main.mjs"];
    const told = execFileSync(process.execPath, program, {
      cwd: packed.dir,
      env: { ...packed.env, ...keys },
      encoding: "utf8",
    });
    assert.equal(told, "NOBODY ELSE READS THIS\n");
  });
});
