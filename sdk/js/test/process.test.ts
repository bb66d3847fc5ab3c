import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { after, before, test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { owned } from "./cluster.js";
import { startCluster } from "../src/testing.js";

let cluster: Awaited<ReturnType<typeof startCluster>>, client: Client;
before(async () => {
  cluster = await startCluster();
  client = new Client({ endpoints: cluster.endpoint });
});
after(async () => {
  await client?.close();
  await cluster?.[Symbol.asyncDispose]();
});

const queue = "process";

/** start runs a worker in a process of its own. */
function start(t: TestContext) {
  const child = owned(
    spawn(process.execPath, [new URL("./program.js", import.meta.url).pathname], {
      env: { ...process.env, FAIRLANE_ENDPOINTS: cluster.endpoint },
      stdio: ["ignore", "pipe", "inherit"],
    }),
  );
  const lines: string[] = [];
  let look = () => {};
  createInterface({ input: child.stdout }).on("line", (line) => {
    lines.push(line);
    look();
  });
  const exit = new Promise<number | null>((resolve) => child.on("exit", resolve));
  t.after(() => child.kill("SIGKILL"));
  const told = (words: string) =>
    new Promise<void>((resolve) => {
      look = () => lines.some((line) => line.startsWith(words)) && resolve();
      look();
    });
  return { child, lines, exit, told };
}

test("an error that nobody awaits is logged with its job, and the worker lives", async (t) => {
  const { lines, child, exit } = start(t);
  const job = await client.enqueue("stray", null, { queue });
  assert.equal(await job.wait(), true);
  assert.equal(await (await client.enqueue("hold", 1, { queue })).wait(), 1);
  const logged = lines.filter((line) => line.startsWith("logged"));
  assert.equal(logged.length, 2, lines.join("\n"));
  for (const words of ["awaits this promise", "catches this callback"]) {
    assert(
      logged.some((line) => line.includes(` ${job.id} `) && line.includes(words)),
      lines.join("\n"),
    );
  }
  child.kill("SIGTERM");
  assert.equal(await exit, 0);
});

test("SIGTERM: the short job counts, the endless one is given back uncharged, and the exit code is 0", async (t) => {
  const { child, exit, told, lines } = start(t);
  const [short, long] = [
    await client.enqueue("hold", 700, { queue }),
    await client.enqueue("hold", 1e8, { queue }),
  ];
  await told(`running ${short.id}`);
  await told(`running ${long.id}`);
  child.kill("SIGTERM");
  assert.equal(await exit, 0);
  assert.equal(await short.wait(), 1);
  const { state, charged } = await long.get();
  assert.deepEqual(
    [state, charged, lines.includes("told DRAINING"), lines.at(-1)],
    ["pending", 0, true, "drained"],
  );
  await long.cancel();
});

test("a worker that was frozen for longer than a lease: the job runs elsewhere, its handler is told, its result refused", async (t) => {
  const first = start(t);
  const job = await client.enqueue("hold", 1e8, { queue, leaseMs: 3000, heartbeatMs: 1000 });
  await first.told(`running ${job.id}`);
  // Without another worker, the claim that the frozen one has waiting would get the job.
  const second = start(t);
  await second.told("event registered");
  first.child.kill("SIGSTOP");
  await second.told(`running ${job.id} 2`);
  first.child.kill("SIGCONT");
  await first.told("told LOST_CLAIM");
  assert.equal(await job.wait(), 2);
  assert(!first.lines.includes(`event finished ${job.id} 1`));
});

test("an error of the program itself ends it, as it would without a worker", async () => {
  const src = new URL("../src/", import.meta.url).href;
  const program = `
    import { Client } from "${src}index.js";
    import { Worker } from "${src}worker/index.js";
    const client = new Client(), worker = new Worker(client, { lanes: "own:1" });
    worker.handle("fails", () => { throw new Error("of the handler") }).run();
    await (await client.enqueue("fails", null, { queue: "own", maxAttempts: 1 })).wait();`;
  const env = { ...process.env, FAIRLANE_ENDPOINTS: cluster.endpoint };
  const child = owned(spawn(process.execPath, ["--input-type=module", "-e", program], { env }));
  let words = "";
  child.stderr.on("data", (part: Buffer) => (words += part.toString()));
  assert.equal(await new Promise((resolve) => child.once("close", resolve)), 1);
  assert.match(words, /attempt 1 of 1 of fails \d+ failed[^]*JobError: job \d+ has failed/);
});

test("under a signal, a handler's stray error is contained while any worker runs, and the program's own is not", async () => {
  const src = new URL("../src/", import.meta.url).href;
  const program = `
    import { Client } from "${src}index.js";
    import { Worker } from "${src}worker/index.js";
    const client = new Client(), { signal } = new AbortController();
    const [first, second] = [1, 2].map((n) =>
      new Worker(client, { lanes: "guard" + n + ":1" }).handle("stray", () => void Promise.reject(new Error("stray"))));
    first.run({ signal });
    second.run({ signal });
    await first.stop();
    await (await client.enqueue("stray", null, { queue: "guard2" })).wait();
    Promise.reject(new Error("of the program"));`;
  const env = { ...process.env, FAIRLANE_ENDPOINTS: cluster.endpoint };
  const child = owned(spawn(process.execPath, ["--input-type=module", "-e", program], { env }));
  let words = "";
  child.stderr.on("data", (part: Buffer) => (words += part.toString()));
  assert.equal(await new Promise((resolve) => child.once("close", resolve)), 1);
  assert.match(words, /unhandled error from a handler[^]*Error: stray[^]*\nError: of the program/);
});
