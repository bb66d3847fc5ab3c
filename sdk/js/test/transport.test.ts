import assert from "node:assert/strict";
import * as net from "node:net";
import { test } from "node:test";
import { Worker } from "node:worker_threads";
import { once } from "node:events";
import { Link } from "../src/link.js";
import { response, serve } from "./proxies.js";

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
