// Runs the route and the page of "Stream to a browser" in docs/features/streaming.md.
import { Client, task } from "@fairlane/client";
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { Writable } from "node:stream";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { Cluster, owned } from "../../sdk/js/test/cluster.js";
import { browse } from "./chromium.js";

type Route = (request: Request, context: { params: Promise<{ id: string }> }) => Promise<Response>;

const manual = readFileSync("../docs/features/streaming.md", "utf8");
const [route, script] = [...manual.matchAll(/```js\n([^]*?)```/g)].map((block) => block[1]!);

// Each attempt pauses until the test creates a file, or removes the directory.
const model = `
  await() { while [ ! -e "$1" ] && [ -d "$PWD" ]; do sleep 0.05; done; }
  if [ ! -e fail ]; then printf Wrong,; await fail; exit 1; fi
  printf Hello,; await finish; printf ' Ana'`;

void test("the documented page shows an answer once, after a retry and a lost connection", async (t) => {
  const cluster = await Cluster.start({ nodes: 1 });
  t.after(() => cluster.stop());
  const data = ["--data", join(cluster.dir, "n0")];
  cluster.run("key", "create", "root", "--role", "admin", ...data);
  cluster.run("auth", "on", "--yes", ...data);
  const createKey = (role: string) =>
    /flk_\w+/.exec(cluster.run("key", "create", role, "--role", role, "--user", "ana", ...data))![0];
  const client = new Client({ endpoints: cluster.endpoints, key: createKey("client") });

  const get = runInNewContext(route!.replace("export ", "") + "GET", { client }) as Route;
  const app = createServer((request, response) => {
    const id = /^\/answers\/(\d+)$/.exec(request.url!)?.[1];
    if (!id) return void response.end("<!doctype html>");
    void get(new Request("http://localhost" + request.url, { signal: t.signal }), {
      params: Promise.resolve({ id }),
    }).then((events) => {
      response.writeHead(events.status, Object.fromEntries(events.headers));
      return events.body!.pipeTo(Writable.toWeb(response)).catch(() => {}); // the test cuts the connection
    });
  });
  await once(app.listen(0, "127.0.0.1"), "listening");
  t.after(() => app.close());
  const browser = await browse();
  t.after(() => browser.close());

  const worker = owned(
    spawn(process.env["FAIRLANE_BINARY"]!, ["work", "--stream", "--", "sh", "-c", model], {
      cwd: cluster.dir,
      env: {
        ...process.env,
        FAIRLANE_ENDPOINTS: cluster.endpoints.join(),
        FAIRLANE_API_KEY: createKey("worker"),
      },
      stdio: "ignore",
    }),
  );
  t.after(() => worker.kill("SIGKILL"));

  const job = await client.enqueue(task("answer"), null, { user: "ana" });
  const page = await browser.newPage();
  page.setDefaultTimeout(60_000);
  await page.goto(`http://127.0.0.1:${(app.address() as AddressInfo).port}`);
  await page.addScriptTag({
    content: `var text = "", shown, show = (...args) => (shown = args); ${script!.replace("/1", "/" + job.id)}`,
  });
  await page.waitForFunction("text === 'Wrong,'");
  writeFileSync(join(cluster.dir, "fail"), "");
  await page.waitForFunction("text.endsWith('Hello,')");
  assert.equal(await page.evaluate("text"), "Hello,");
  app.closeAllConnections();
  writeFileSync(join(cluster.dir, "finish"), "");
  await page.waitForFunction("shown");
  assert.deepEqual(await page.evaluate("shown"), ["Hello, Ana", "JOB_STATE_SUCCEEDED"]);
});
