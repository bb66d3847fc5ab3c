// Web applications: the programs of docs/howto/web-server.md as written, and streams behind nginx.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, readFileSync } from "node:fs";
import { request, type IncomingMessage } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { after, before, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type Job } from "../src/index.js";
import { Worker } from "../src/worker/index.js";
import { Cluster, freePort, owned, signal } from "./cluster.js";
import { Project, root } from "./project.js";

const page = readFileSync(root + "../../docs/howto/web-server.md", "utf8");
const files = Object.fromEntries(
  [...page.matchAll(/```js\n(\/\/ (\S+)\n[^]*?)```/g)].map(([, text, name]) => [name!, text!]),
);
const edited = files["jobs.mjs"]!.replace("return { pages };", "return { pages, edited: true };");

let cluster: Cluster, client: Client, webKey: string;
before(async () => {
  cluster = await Cluster.start({ nodes: 1 });
  const admin = (...args: string[]) => cluster.run(...args, "--data", join(cluster.dir, "n0"));
  const key = (...args: string[]) => /flk_\w+/.exec(admin("key", "create", ...args))![0];
  const rootKey = key("root", "--role", "admin");
  webKey = key("web", "--role", "client,worker", "--user", "web");
  admin("auth", "on", "--yes");
  client = new Client({ endpoints: cluster.endpoints, key: rootKey });
});
after(async () => {
  await client?.close();
  await cluster?.stop();
});

async function until(condition: () => Promise<boolean>): Promise<void> {
  for (const end = Date.now() + 120_000; !(await condition()); await sleep(20))
    assert(Date.now() < end, `timed out: ${String(condition)}`);
}

const accepts = (port: number) =>
  new Promise<boolean>((resolve) => {
    const socket = connect(port, "127.0.0.1", () => (socket.destroy(), resolve(true)));
    socket.on("error", () => resolve(false));
  });

/** application is a project with the guide's files, and with the package from the tests' build. */
async function application(t: TestContext, variables: NodeJS.ProcessEnv = {}) {
  const port = await freePort();
  const project = new Project({
    FAIRLANE_ENDPOINTS: cluster.endpoints.join(),
    FAIRLANE_API_KEY: webKey,
    NODE_TEST_CONTEXT: undefined,
    PORT: String(port),
    ...variables,
  });
  const home = "node_modules/@fairlane/client",
    exports = { ".": "./index.js", "./worker": "./worker/index.js" };
  cpSync(root + "build/src", join(project.dir, home), { recursive: true });
  project.write(home + "/package.json", JSON.stringify({ type: "module", exports }));
  mkdirSync(join(project.dir, "app/reports"), { recursive: true });
  for (const [name, text] of Object.entries(files)) project.write(name, text);
  const stops: (() => Promise<unknown>)[] = [];
  t.after(async () => {
    for (const stop of stops.reverse()) await stop();
    project.remove();
    await client.cancelMany({ queue: "reports" });
  });
  const start = (command: string, ...args: string[]) => {
    const options = { cwd: project.dir, env: project.env };
    const child = owned(spawn(command, args, { ...options, stdio: ["ignore", "pipe", "inherit"] }));
    const exited = once(child, "exit"),
      lines = createInterface(child.stdout)[Symbol.asyncIterator]();
    stops.push(() => (child.kill(), exited));
    const listening = async () => {
      for (let line; !(line = await lines.next()).done;) if (line.value.includes("listening")) return;
      assert.fail("the server has exited");
    };
    return { child, exited, listening };
  };
  const site = `http://127.0.0.1:${port}`;
  const post = async (pages: number) => {
    const response = await fetch(site + "/reports", { method: "POST", body: JSON.stringify({ pages }) });
    return client.job(((await response.json()) as { id: string }).id);
  };
  return { project, port, site, start, post };
}

const running = (job: Job) => until(async () => (await job.get()).state === "running");

test("on SIGTERM, an open request and a running job finish, and the status is 0", async (t) => {
  const { port, site, start, post } = await application(t, { GRACE_MS: "600000" }),
    server = start("node", "server.mjs");
  await server.listening();
  assert.equal((await fetch(site + "/reports/999999")).status, 404);
  const first = await post(1);
  await first.wait();
  const status = (await (await fetch(`${site}/reports/${first.id}`)).json()) as { value: unknown };
  assert.deepEqual(status.value, { pages: 1 });

  const upload = request(site + "/reports", { method: "POST", headers: { expect: "100-continue" } });
  await once(upload, "continue");
  const job = await post(15),
    output = await fetch(`${site}/reports/${job.id}/output`);
  await running(job);
  server.child.kill("SIGTERM");
  await until(async () => !(await accepts(port)));
  assert.match(await output.text(), /page 15[^]*SUCCEEDED/);
  const [response] = (await once(upload.end('{"pages":1}'), "response")) as [IncomingMessage];
  const { id } = (await json(response)) as { id: string };
  assert.deepEqual(await server.exited, [0, null]);
  assert.deepEqual([(await job.get()).attempt, (await client.job(id).get()).state], [1, "pending"]);
});

test("after the grace period, a job is released and its stream is closed, and the status is 0", async (t) => {
  const { site, start, post } = await application(t, { GRACE_MS: "200" }),
    server = start("node", "server.mjs");
  await server.listening();
  const job = await post(1e6),
    output = await fetch(`${site}/reports/${job.id}/output`);
  await running(job);
  server.child.kill("SIGTERM");
  await assert.rejects(output.text());
  assert.deepEqual(await server.exited, [0, null]);
  const { state, charged } = await job.get();
  assert.deepEqual([state, charged], ["pending", 0]);
});

test("a worker that the cluster rejects ends the server with status 1", async (t) => {
  const { start } = await application(t, { FAIRLANE_API_KEY: "flk_" + "a".repeat(43) });
  assert.deepEqual(await start("node", "server.mjs").exited, [1, null]);
});

const workers = async () =>
  (await client.read<{ workers?: [] }>("WorkerService/ListWorkers", {})).workers ?? [];

test("node --watch replaces the worker, which continues the running job", async (t) => {
  const { project, start, post } = await application(t, { GRACE_MS: "200" }),
    server = start("node", "--watch", "server.mjs");
  await server.listening();
  const job = await post(1e6);
  await running(job);
  project.write("jobs.mjs", edited);
  await server.listening();
  assert.deepEqual(await (await post(1)).wait(), { pages: 1, edited: true });
  await until(async () => (await job.get()).attempt > 1);
  assert.deepEqual([(await job.get()).charged, (await workers()).length], [0, 1]);
});

test("a module that is reloaded in one process leaves one worker, with the newest handler", async (t) => {
  const { project, start } = await application(t, { GRACE_MS: "200", NODE_ENV: "development" });
  // Like a development server, each version of the route imports its own version of the module.
  for (const n of [1, 2, 3]) {
    project.write(`jobs${n}.mjs`, n === 3 ? edited : files["jobs.mjs"]!);
    project.write(
      `app/reports/route${n}.mjs`,
      files["app/reports/route.js"]!.replace("jobs.mjs", `jobs${n}.mjs`),
    );
  }
  project.write(
    "dev.mjs",
    `const { client, report } = await import("./jobs1.mjs");
     await import("./app/reports/route1.mjs");
     await (await client.enqueue(report, { pages: 1 })).wait();
     await import("./app/reports/route2.mjs");
     await import("./app/reports/route3.mjs");
     console.log("listening");`,
  );
  await start("node", "dev.mjs").listening();
  const options = { queue: "reports", user: "web" },
    signal = AbortSignal.timeout(120_000);
  const add = async () => await (await client.enqueue("report", { pages: 1 }, options)).wait({ signal });
  await until(async () => "edited" in ((await add()) as object));
  assert.equal((await workers()).length, 1);
});

for (const [name, file, path] of [
  ["job.response()", "server.mjs", ""],
  ["the chat example", "chat/server.mjs", "/answer?user=web&id=1&question=Why"],
] as const) {
  test(`${name} streams through nginx with its default settings`, async (t) => {
    const { project, port, start } = await application(t),
      front = await freePort();
    cpSync(root + "examples/chat", join(project.dir, "chat"), { recursive: true });
    await start("node", file).listening();
    const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
      (one) => `${one}_temp_path ${one};`,
    );
    project.write(
      "nginx.conf",
      `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
       http {
         access_log off; ${paths.join(" ")}
         server { listen 127.0.0.1:${front}; location / { proxy_pass http://127.0.0.1:${port}; } }
       }`,
    );
    start("sh", "-c", 'PATH="$PATH:/usr/sbin" exec nginx -p "$PWD" -e stderr -c nginx.conf');
    await until(() => accepts(front));

    // The job cannot end before the reader has its first token.
    const arrived = signal(),
      worker = new Worker(client, { lanes: "chat:1" });
    worker.handle("chat", (_, run) => run.write("token").then(() => arrived.wait));
    void worker.run({ signal: t.signal });
    const add = () => client.enqueue("chat", "", { queue: "chat", user: "web" }),
      url = path || `/reports/${(await add()).id}/output`;
    let events = "";
    try {
      const response = await fetch(`http://127.0.0.1:${front}${url}`, {
        signal: AbortSignal.timeout(60_000),
      });
      for await (const part of response.body!)
        if ((events += Buffer.from(part).toString()).includes("token")) arrived.tell();
    } finally {
      arrived.tell();
      await worker.stop();
    }
    assert.match(events, /token[^]*SUCCEEDED/);
  });
}
