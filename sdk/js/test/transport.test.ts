import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import * as http from "node:http";
import * as net from "node:net";
import { after, before, test, type TestContext } from "node:test";
import { promisify } from "node:util";
import { runInNewContext } from "node:vm";
import { Worker } from "node:worker_threads";
import { Client, reasonOf } from "../src/index.js";
import { Link } from "../src/link.js";
import { Frames, fromBase64, noAnswer, toBase64 } from "../src/wire.js";
import { Cluster, freePort, signal } from "./cluster.js";
import { response, rewriting, serve, tunnel } from "./proxies.js";

let cluster: Cluster, node: string;
before(async () => {
  cluster = await Cluster.start({ nodes: 1 });
  node = cluster.endpoints[0]!;
});
after(() => cluster.stop());

test("a proxy's status 413 is final", async (t) => {
  let requests = 0;
  const page = response(413, "<html>Too Large</html>", "text/html");
  const proxy = net.createServer((socket) => socket.once("data", () => socket.end((requests++, page))));
  const link = new Link({ endpoints: await serve(t, proxy) });
  t.after(() => link.close());
  await assert.rejects(
    link.call("JobService/Enqueue", () => ({ a: "é" })),
    { reason: "TOO_LARGE", metadata: { by: "proxy", value: "10" }, message: /client_max_body_size 4m/ },
  );
  assert.equal(requests, 1);
});

test("a proxy's status 413 is final if it closes the connection during the upload", async (t) => {
  // In a thread, so that the reset can arrive while the client writes.
  const proxy = new Worker(
    `const { parentPort, workerData } = require("node:worker_threads");
    const server = require("node:net").createServer((socket) =>
      socket.on("error", () => {}).once("data", () => socket.write(workerData, () => socket.resetAndDestroy())));
    server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));`,
    { eval: true, workerData: response(413, "<html>Too Large</html>", "text/html").slice(0, -5) },
  );
  t.after(() => proxy.terminate());
  const [port] = (await once(proxy, "message")) as [number];
  const link = new Link({ endpoints: `127.0.0.1:${port}`, firstContactMs: 60_000 });
  t.after(() => link.close());
  for (let i = 1; i <= 20; i++) {
    const call = link.call("JobService/Enqueue", () => ({ a: "x".repeat(i * 200_000) }));
    await assert.rejects(call, { reason: "TOO_LARGE" });
  }
});

const head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n";

test("interim responses are skipped", async (t) => {
  const interim = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
  let sent = 0;
  const endpoints = await rewriting(t, node, (method, body) =>
    method === "Enqueue" ? (sent++, interim + response(200, body)) : undefined,
  );
  await using client = new Client({ endpoints });
  await client.enqueue("k");
  assert.equal(sent, 1);
});

test("a damaged or foreign response is retried, and adds one job", async (t) => {
  const left: string[] = [];
  const endpoints = await rewriting(t, node, (method) => (method === "Enqueue" ? left.pop() : undefined));
  for (const fetch of [undefined, globalThis.fetch]) {
    await using client = new Client({ endpoints, fetch });
    let last = BigInt((await client.enqueue("k")).id);
    for (const bad of [
      head + '\r\n{"id"',
      head + "\r\n",
      head + "Content-Length: 50\r\n\r\n{",
      head + "Content-Length: many\r\n\r\n{}",
      head + "Transfer-Encoding: chunked\r\n\r\n-5\r\n{",
      head.slice(0, 12),
      'HTTP/1.1 400 X\r\nContent-Type: application/json\r\n\r\n{"code":"inv',
      "HTTP/1.1 204 No Content\r\n\r\n",
      ...["[]", "null", '{"status":"ok"}'].map((json) => response(200, json)),
      response(200, "ok", "text/plain"),
      response(502, '{"code":"unavailable","details":{"upstream":"failed"}}'),
      response(503, '{"code":"UPSTREAM_DOWN"}'),
      ...[403, 408, 429].map((status) => response(status, "<html>", "text/html")),
    ]) {
      left.push(bad);
      const { id } = await client.enqueue("k");
      assert.deepEqual([left, id], [[], String(++last)], bad);
    }
  }
});

test("a gateway error names the proxy", async (t) => {
  for (const status of [502, 504]) {
    const page = response(status, "<html>", "text/html");
    await using client = new Client({ endpoints: await rewriting(t, node, () => page) });
    await assert.rejects(client.enqueue("k"), status === 504 ? /proxy's read timeout/ : /proxy's upstream/);
  }
});

test("a wrong address is named as such", async (t) => {
  for (const page of [response(200, '{"status":"ok"}'), response(401, '{"code":"Unauthorized"}')]) {
    await using client = new Client({ endpoints: await rewriting(t, node, () => page) });
    await assert.rejects(client.enqueue("k"), { reason: "NO_ANSWER", message: /is not a Fairlane node/ });
  }
});

test("an abort during a request throws the signal's reason", async (t) => {
  for (const method of ["get", "wait", "ended"] as const) {
    const stop = new AbortController();
    await using client = new Client({
      endpoints: await serve(
        t,
        http.createServer(() => stop.abort()),
      ),
    });
    await assert.rejects(client.job("1")[method](stop), (error) => error === stop.signal.reason);
  }
});

test("an endless response is cut off", async (t) => {
  const block = Buffer.alloc(1 << 20, " ");
  const endless = http.createServer((_, res) => res.on("drain", () => res.write(block)).write(block));
  const endpoints = await serve(t, endless);
  for (const fetch of [undefined, globalThis.fetch]) {
    const link = new Link({ endpoints, fetch, firstContactMs: 0 });
    t.after(() => link.close());
    const call = link.call("JobService/Get", () => ({}), { limitMs: 60_000 });
    await assert.rejects(call, /larger than 67108864 bytes/);
  }
  assert.throws(() => [...new Frames().add(Uint8Array.of(0, 255, 0, 0, 0))], /larger than/);
});

test("connections that a proxy has dropped cost one attempt together", async (t) => {
  const used = new Set<net.Socket>(),
    waiting: (() => void)[] = [];
  let dropped = false,
    resets = 0;
  const proxy = http.createServer(({ socket }, res) => {
    if (dropped && used.has(socket)) return void (resets++, socket.resetAndDestroy());
    used.add(socket);
    if (waiting.push(() => res.end("{}")) === 8 || dropped) for (const go of waiting.splice(0)) go();
  });
  const link = new Link({ endpoints: await serve(t, proxy) });
  t.after(() => link.close());
  const call = () => link.call("QueueService/ListQueues", () => ({}));
  await Promise.all(Array.from({ length: 8 }, call));
  dropped = true;
  await call();
  assert.equal(resets, 1);
});

/** resolveAs makes every name resolve to two loopback addresses. */
function resolveAs(t: TestContext, ...addresses: string[]): void {
  const lookup = (_host: string, _options: object, done: (error: null, all: object[]) => void) =>
    setImmediate(() =>
      done(
        null,
        addresses.map((address) => ({ address, family: 4 })),
      ),
    );
  t.mock.method(dns, "lookup", lookup);
}

const linux = { skip: process.platform !== "linux" && "needs the address 127.0.0.2" };

test("the next address of a name is used if the first one does not serve", linux, async (t) => {
  for (const first of [
    undefined,
    () => net.createServer(),
    () => http.createServer((_, res) => res.writeHead(503).end('{"code":"unavailable"}')),
  ]) {
    const port = await freePort();
    await serve(t, tunnel(node), "127.0.0.1", port);
    if (first) await serve(t, first(), "127.0.0.2", port);
    const link = new Link({ endpoints: `nodes.localhost:${port}`, firstContactMs: 60_000 });
    t.after(() => link.close());
    resolveAs(t, "127.0.0.2", "127.0.0.1");
    const limit = { limitMs: 500, signal: AbortSignal.timeout(30_000) };
    assert.equal(
      (await link.call<{ role: string }>("ClusterService/Status", () => ({}), limit)).role,
      "leader",
    );
    t.mock.restoreAll();
  }
});

test("an error names every address that refused the connection", linux, async (t) => {
  const link = new Link({ endpoints: `nodes.localhost:${await freePort()}`, firstContactMs: 0 });
  t.after(() => link.close());
  resolveAs(t, "127.0.0.2", "127.0.0.1");
  await assert.rejects(
    link.call("JobService/Enqueue", () => ({})),
    {
      reason: "NO_ANSWER",
      message: /ECONNREFUSED 127\.0\.0\.2.*ECONNREFUSED 127\.0\.0\.1/,
    },
  );
});

test("idle streams outlast the timeout of a proxy", async (t) => {
  await using direct = new Client({ endpoints: node });
  const { id } = await direct.enqueue("k", null, { queue: "idle" });
  const cuts = new Map<string, number>(),
    enough = signal();
  const proxy = tunnel(node).on("connection", (socket: net.Socket) =>
    socket.on("data", (data: Buffer) => {
      const method = /Service\/(Watch\w+|WaitResults|StreamOutput) /.exec(data.toString())?.[1];
      if (!method) return;
      socket.setTimeout(200, () => {
        socket.destroy();
        cuts.set(method, (cuts.get(method) ?? 0) + 1);
        if ([...cuts.values()].filter((n) => n >= 2).length === 3) enough.tell();
      });
    }),
  );
  const endpoints = await serve(t, proxy);
  // Each has a client of its own, which has never had another response.
  const [a, b, c] = [0, 1, 2].map(() => new Client({ endpoints, firstContactMs: 100 }));
  t.after(() => Promise.all([a, b, c].map((client) => client!.close())));
  const ends = [
    a!.job(id).wait().catch(reasonOf),
    b!.job(id).stream().next().catch(reasonOf),
    c!
      .events({ queue: "idle" })
      .next()
      .then(({ value }) => value?.state, reasonOf),
  ];
  await Promise.race([enough.wait, ...ends]);
  await direct.job(id).cancel();
  assert.deepEqual(await Promise.all(ends), ["CANCELLED", "CANCELLED", "cancelled"]);
});

test("proxy variables are ignored", async (t) => {
  let proxied = 0;
  const proxy =
    "http://" +
    (await serve(
      t,
      net.createServer((socket) => (proxied++, socket.destroy())),
    ));
  const program = `
    const { Client } = await import("${new URL("../src/index.js", import.meta.url).href}");
    const client = new Client({ endpoints: "${node}" });
    await client.enqueue("k");
    await client.close();`;
  const env = { HTTP_PROXY: proxy, http_proxy: proxy, NODE_USE_ENV_PROXY: "1" };
  await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], { env });
  assert.equal(proxied, 0);
});

test("errors from another realm are understood", () => {
  const foreign: unknown = runInNewContext('Object.assign(new Error("busy"), { reason: "BUSY" })');
  assert.equal(reasonOf(foreign), "BUSY");
  assert.match(noAnswer("a", foreign).message, /a: busy$/);
});

test("base64 covers only the view, and decodes into memory of its own", () => {
  assert.equal(toBase64(Uint8Array.of(1, 255, 254, 4).subarray(1, 3)), "//4=");
  const bytes = fromBase64("//4");
  assert.deepEqual([bytes, bytes.buffer.byteLength], [Uint8Array.of(255, 254), 2]);
});

test("a write after a pause longer than the session succeeds", async (t) => {
  const sessions: string[] = [];
  let lose = false;
  const proxy = await rewriting(t, node, (method, body) => {
    if (method === "OpenSession") sessions.push((JSON.parse(body) as { session: string }).session);
    return lose ? ((lose = false), "") : undefined;
  });
  await using client = new Client({ endpoints: proxy });
  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  const ids = [(await client.enqueue("k")).id];
  now += 60_000;
  ids.push((await client.enqueue("k")).id);
  assert.deepEqual(sessions, [sessions[0], sessions[0]], "a live session is kept");
  await client.link.endSession(sessions[0]!);
  now += 190_000;
  lose = true;
  ids.push((await client.enqueue("k")).id);
  assert.deepEqual(
    ids.map(Number),
    [0, 1, 2].map((n) => Number(ids[0]) + n),
  );
});

test("a new client tries every endpoint, however long that takes", async () => {
  const endpoints = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`, node];
  await using client = new Client({ endpoints, firstContactMs: 0 });
  assert.ok((await client.enqueue("k")).id);
});
