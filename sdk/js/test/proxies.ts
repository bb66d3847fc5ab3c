// Proxies on loopback in front of a real node.
import { once } from "node:events";
import * as net from "node:net";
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
