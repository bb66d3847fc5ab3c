import type { Agent, ClientRequest, IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { connectSocket, Resolver } from "./dial.js";
import { socketPath } from "./endpoints.js";
import type { Call, Certificates, Fetch, Reply } from "./node.js";
import { builtins } from "./settings.js";
import { onAbort } from "./time.js";
import { checkSize, isTimeout, timeout } from "./wire.js";

/** idleMs after which a connection is closed. Many proxies drop one after 60 s. */
const idleMs = 50_000;
/** connectMs is the time for a connection, after the lookup of its host. A machine that is off never refuses one. */
const connectMs = 3000;
/** continueMs is how long a request waits for "100 Continue", which not every proxy sends. */
const continueMs = 1000;
/** minCut is the size below which a failed write is not blamed on a proxy's limit. */
const minCut = 16 << 10;

/**
 * nodeFetch sends calls over node:http, which takes certificates and costs much less than Node's
 * fetch. It returns undefined outside Node. Connections are closed when the signal aborts.
 */
export function nodeFetch(
  certificates: Certificates | undefined,
  closed: AbortSignal,
  resolver = new Resolver(),
): Fetch | undefined {
  const http = builtins?.getBuiltinModule?.("node:http"),
    https = builtins?.getBuiltinModule?.("node:https");
  if (!http || !https) return undefined;
  const pool = { keepAlive: true, timeout: idleMs, lookup: resolver.lookup };
  const plain = new http.Agent(pool),
    secure = new https.Agent(pool),
    local = Object.assign(new http.Agent(pool), {
      createConnection: (o: { socketPath: string }) => connectSocket(o.socketPath),
    });
  const agents = [plain, secure, local];
  onAbort(closed, () => agents.forEach((agent) => agent.destroy()));

  const open = (url: string, { method, headers }: Call): ClientRequest => {
    const options = { method, headers },
      socket = socketPath(url);
    if (socket) {
      const at = socket.lastIndexOf("/fairlane.v1.");
      return http.request({
        ...options,
        agent: local,
        socketPath: socket.slice(0, at),
        path: socket.slice(at),
      });
    }
    return url.startsWith("https:")
      ? https.request(url, { ...options, agent: secure, ...certificates?.current() })
      : http.request(url, { ...options, agent: plain });
  };

  // Node discards a response, such as a proxy's 413, if the connection is closed during the upload.
  // Once that has happened, large requests wait for the server's consent before they send the body.
  let cutAt = Infinity;
  return (url, call) =>
    new Promise((resolve, reject) => {
      const { body, signal } = call;
      const request = open(url, call);
      // This costs less than Node's own option, which adds several listeners to the request.
      const abort = () => request.destroy(new Error("the request was aborted", { cause: signal.reason }));
      request.on("close", onAbort(signal, abort));
      let peer: Peer = {},
        connecting = false;
      request.on("socket", (socket) => {
        const connected = () => {
          connecting = false;
          peer = { remoteAddress: socket.remoteAddress, remotePort: socket.remotePort };
        };
        connecting = socket.connecting;
        if (connecting) limitConnect(socket.once("connect", connected), request.host);
        else connected();
      });
      request.on("error", (error: NodeJS.ErrnoException) => {
        const cut = error.syscall === "write";
        if (cut && body.length >= minCut) cutAt = Math.min(cutAt, body.length);
        if (peer.remoteAddress && (!signal.aborted || isTimeout(signal.reason))) {
          resolver.failed(peer.remoteAddress);
          closeIdle(agents, peer); // they are probably dead too, and each would cost an attempt
        }
        reject(Object.assign(error, { unsent: cut || connecting }));
      });
      request.on("response", (res) => {
        if (res.statusCode! >= 502 && resolver.failed(peer.remoteAddress ?? "")) {
          request.shouldKeepAlive = false;
          closeIdle(agents, peer);
        }
        resolve(reply(res));
      });
      if (body.length < cutAt) request.end(body);
      else uploadOnConsent(request, body);
    });
}

function limitConnect(socket: Socket, host: string): void {
  const start = () => {
    const timer = setTimeout(() => socket.destroy(timeout("the connection timed out")), connectMs);
    for (const end of ["connect", "close"]) socket.once(end, () => clearTimeout(timer));
  };
  if (builtins!.getBuiltinModule!("node:net").isIP(host)) start();
  else socket.once("lookup", start);
}

type Peer = Partial<Pick<Socket, "remoteAddress" | "remotePort">>;

function closeIdle(agents: Agent[], peer: Peer): void {
  for (const socket of agents.flatMap((agent) => Object.values(agent.freeSockets).flat())) {
    if (socket && socket.remoteAddress === peer.remoteAddress && socket.remotePort === peer.remotePort)
      socket.destroy();
  }
}

function uploadOnConsent(request: ClientRequest, body: Call["body"]): void {
  request.setHeader("expect", "100-continue").setHeader("content-length", Buffer.byteLength(body));
  const upload = () => void (request.writableEnded || request.end(body));
  const timer = setTimeout(upload, continueMs);
  request.on("continue", upload).on("close", () => clearTimeout(timer));
  // After a refusal the request is incomplete, so its connection cannot be used again.
  request.on("response", (res) => {
    clearTimeout(timer);
    if (!request.writableEnded) res.on("end", () => request.destroy());
  });
  request.flushHeaders();
}

/** readAll uses events, which cost much less than an async iterator. */
function readAll(res: IncomingMessage): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const parts: Buffer[] = [];
    let bytes = 0;
    const closed = () => res.readableEnded || reject(res.errored ?? new Error("the response is incomplete"));
    if (res.destroyed) closed();
    res.on("error", reject).on("close", closed);
    res.on("end", () => resolve(parts.length === 1 ? parts[0]! : Buffer.concat(parts)));
    res.on("data", (part: Buffer) => {
      parts.push(part);
      try {
        checkSize((bytes += part.length));
      } catch (error) {
        res.destroy(error as Error);
      }
    });
  });
}

function reply(res: IncomingMessage): Reply {
  const status = res.statusCode ?? 0;
  return {
    status,
    ok: status >= 200 && status < 300,
    headers: { get: (name) => (res.headers[name] as string | undefined) ?? null },
    bounded: true,
    bytes: () => readAll(res),
    text: () => readAll(res).then(String),
    get body() {
      const { Readable } = builtins!.getBuiltinModule!("node:stream");
      return Readable.toWeb(res) as ReadableStream<Uint8Array<ArrayBuffer>>;
    },
  };
}
