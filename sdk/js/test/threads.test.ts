import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { z } from "zod";
import { Client, task, type Job } from "../src/index.js";
import { startCluster } from "../src/testing.js";
import { Worker, type WorkerOptions } from "../src/worker/index.js";
import type { Act } from "./unruly.js";

let cluster: Awaited<ReturnType<typeof startCluster>>, client: Client;
const dir = mkdtempSync(join(tmpdir(), "fairlane-js-threads-")),
  warnings: string[] = [],
  strays: { job?: string; error?: Error }[] = [];
before(async () => {
  cluster = await startCluster();
  const warn = (line: string, details = {}) =>
    void (line.includes("unhandled") ? strays.push(details) : warnings.push(line));
  client = new Client({ endpoints: cluster.endpoint, logger: { debug() {}, info() {}, warn } });
});
after(async () => {
  await client?.close();
  await cluster?.[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true });
});

function work(t: TestContext, o: WorkerOptions, ...what: Parameters<Worker["handleIn"]>): Promise<void> {
  const worker = new Worker(client, o).handleIn(...what);
  t.after(() => worker.stop().catch(() => undefined));
  return worker.run({ signal: t.signal });
}

function file(name: string, text: string): string {
  writeFileSync(join(dir, name), text);
  return join(dir, name);
}

const seed = Number(process.env["SEED"] ?? 1);

test(`10,000 jobs in unruly threads: every outcome belongs to its own job (SEED=${seed})`, async (t) => {
  let state = seed;
  const random = () => (state = (Math.imul(state, 1664525) + 1013904223) >>> 0) / 2 ** 32;
  // Per thousand jobs. The acts that end a thread are rare, because a new one takes long to start.
  const odds = {
    post: 100,
    reject: 50,
    throw: 50,
    lateReject: 50,
    lateWrite: 50,
    wait: 10,
    lateExit: 2,
    exit: 2,
    spin: 1,
  };
  const urn = Object.entries(odds).flatMap(([act, count]) => Array<Act>(count).fill(act as Act));
  const acts = Array.from({ length: 10_000 }, () => urn[Math.floor(random() * 1000)] ?? "return");
  const options = { queue: "unruly", maxAttempts: 1 };
  await client.queues.set("unruly", { workerBackoffMs: 0 });
  const jobs = (await client.enqueueMany(
    acts.map((act, n) => ({ task: "unruly", args: { n, act }, options })),
  )) as Job[];
  const numbers = new Map(jobs.map(({ id }, n) => [id, n]));

  // Some cancels reach a running handler, and others race with its result.
  const raced = new Set(jobs.filter(() => random() < 0.02).map(({ id }) => id)),
    cancels: Promise<unknown>[] = [];
  let ended = 0;
  await new Promise<void>((resolve, reject) => {
    const observe: WorkerOptions["observe"] = ({ kind, job }) => {
      if (kind === "started" && (raced.has(job!) || ["wait", "spin"].includes(acts[numbers.get(job!)!]!)))
        cancels.push(client.job(job!).cancel());
      if (["finished", "refused", "released"].includes(kind) && ++ended === jobs.length) resolve();
    };
    work(t, { lanes: "unruly:8", observe, stopMs: 300 }, new URL("./unruly.js", import.meta.url), [
      "unruly",
    ]).catch(reject);
  });
  await Promise.all(cancels);

  const check = async (job: Job, n: number) => {
    const { state, result, error } = await job.get(),
      act = acts[n]!,
      what = `job ${n}, ${act}: ${state} ${error}`;
    if (act === "wait" || act === "spin") return assert.equal(state, "cancelled", what);
    if (state === "cancelled") return assert(raced.has(job.id), what);
    if (act === "throw") return assert.match(error, new RegExp(`^Error: thrown ${n}\n`), what);
    if (act === "exit") return assert.match(error, /exited with status 3/, what);
    assert.equal(new TextDecoder().decode(result), `{"n":${n}}`, what);
    if (n % 10) return;
    let output = "";
    for await (const { text } of job.stream()) output += text;
    assert.equal(output, String(n), what);
  };
  for (let at = 0; at < jobs.length; at += 40)
    await Promise.all(jobs.slice(at, at + 40).map((job, i) => check(job, at + i)));

  const numbered = strays.filter(({ error }) => error?.message.startsWith("stray"));
  assert(numbered.length > 800, String(numbered.length));
  for (const { job, error } of numbered) assert.equal(error!.message, `stray ${numbers.get(job!)}`);
});

test("a handler file can be an ES module, CommonJS, or compiled to CommonJS, with its own middleware", async (t) => {
  const layer = `[{ aroundHandler: (run, next) => ((globalThis.seen = run.kind), next()) }]`;
  const files = {
    module: file("a.mjs", `export default { module: () => seen }; export const middleware = ${layer};`),
    statics: file(
      "d.mjs",
      `import { pathToFileURL } from "node:url";
       if (import.meta.url === pathToFileURL(process.argv[1]).href) throw new Error("run as a script");
       export const middleware = { of: "a web framework" };
       export default class { static statics = () => "statics" }`,
    ),
    common: file("b.cjs", `module.exports = { common: () => "common" };`),
    compiled: file(
      "c #1.cjs",
      `Object.defineProperty(exports, "__esModule", { value: true });
       Object.assign(exports, { default: { compiled: () => seen }, middleware: ${layer} });`,
    ),
  };
  for (const [kind, path] of Object.entries(files)) {
    void work(t, { lanes: "files:1" }, path, [kind]);
    assert.equal(await (await client.enqueue(kind, null, { queue: "files", maxAttempts: 1 })).wait(), kind);
  }
});

test("a file that cannot be loaded stops the worker before it claims a job", async (t) => {
  const startsItself = `
    import { Client } from "${new URL("../src/index.js", import.meta.url).href}";
    import { Worker } from "${new URL("../src/worker/index.js", import.meta.url).href}";
    const worker = new Worker(new Client({ endpoints: "${cluster.endpoint}" }), { lanes: "broken:1" });
    await worker.handleIn(import.meta.url, ["broken"]).run();`;
  const job = await client.enqueue("broken", null, { queue: "broken" });
  for (const [path, why] of [
    [join(dir, "missing.mjs"), /cannot load .*missing\.mjs: Cannot find module/],
    [file("throws.mjs", 'throw new Error("no model")'), /cannot load .*: no model/],
    [file("exits.mjs", "process.exit(2)"), /exited with status 2/],
    [file("named.mjs", "export const broken = () => 1"), /default export must map kinds to handlers/],
    [file("self.mjs", startsItself), /starts its own worker; do that only if isMainThread/],
    [file("enum.mts", "enum A { B }"), /compiled JavaScript file, or install tsx/],
  ] as const)
    await assert.rejects(work(t, { lanes: "broken:1" }, path, ["broken"]), why);
  assert.equal((await job.get()).attempt, 0);
});

test("a handler gets the schema's input if its thread would get the output as another type", async (t) => {
  const link = task("link", { queue: "link", args: z.string().transform((text) => [new URL(text)]) });
  const handlers = file("link.mjs", "export default { link: (text) => new URL(text).host }");
  void work(t, { lanes: "link:1" }, handlers, [link]);
  assert.equal(await (await client.enqueue(link, "http://a/")).wait(), "a");
  assert.match(warnings.join(), /returned a URL.*create it in the handler/);
});

test("a schema's output that cannot be cloned fails only its job", async (t) => {
  const proxy = task("proxy", {
    queue: "proxy",
    args: z.boolean().transform((bad) => (bad ? new Proxy({}, {}) : {})),
  });
  void work(t, { lanes: "proxy:1" }, file("proxy.mjs", "export default { proxy() {} }"), [proxy]);
  await assert.rejects((await client.enqueue(proxy, true)).wait(), /cannot be passed to a thread/);
  await (await client.enqueue(proxy, false)).wait();
});
