// Proxies on loopback in front of a real node.
import { once } from "node:events";
import * as http from "node:http";
import * as net from "node:net";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";

/** serve listens on a free port until the test ends, and returns the address. */
export async function serve(
  t: TestContext,
  server: net.Server,
  host = "127.0.0.1",
  port = 0,
): Promise<string> {
  const sockets = new Set<net.Socket>();
  server.on("connection", (socket: net.Socket) => sockets.add(socket.on("error", () => {})));
  await once(server.listen(port, host), "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return `${host}:${(server.address() as net.AddressInfo).port}`;
}

export function response(status: number, body: string, type = "application/json"): string {
  return `HTTP/1.1 ${status} X\r\nContent-Type: ${type}\r\nContent-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
}

/** tunnel forwards every connection to a node. */
export function tunnel(node: string): net.Server {
  const { hostname, port } = new URL(node);
  return net.createServer((socket) => {
    const upstream = net.connect(Number(port), hostname).on("error", () => socket.destroy());
    socket
      .on("close", () => upstream.destroy())
      .pipe(upstream)
      .pipe(socket);
  });
}

/**
 * rewriting forwards unary calls to a node. If `rewrite` returns a text, it is sent instead of the
 * node's response, and the connection is closed.
 */
export function rewriting(
  t: TestContext,
  node: string,
  rewrite: (method: string, body: string) => string | undefined,
): Promise<string> {
  const forward = async (req: http.IncomingMessage, res: http.ServerResponse) => {
    const headers = { "content-type": "application/json" };
    const answer = await fetch(node + req.url!, { method: "POST", headers, body: await text(req) });
    const body = await answer.text(),
      rewritten = rewrite(req.url!.replace(/.*\//, ""), body);
    if (rewritten === undefined) res.writeHead(answer.status, headers).end(body);
    else req.socket.end(rewritten);
  };
  return serve(
    t,
    http.createServer((req, res) => void forward(req, res).catch(() => res.destroy())),
  );
}
