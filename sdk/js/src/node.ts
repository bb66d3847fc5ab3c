import { invalid } from "./errors.js";
import { onAbort } from "./time.js";

// What only Node has, without an import: so bundles for browsers and edge runtimes need none of it.

/** @internal */
export const builtins = (globalThis as { process?: Partial<typeof process> }).process;

/** Reply is what is needed of a Response. */
export type Reply = Pick<Response, "ok" | "status" | "text" | "body"> & {
  readonly headers: Pick<Headers, "get">;
};
export interface Call {
  method: "POST";
  headers: Record<string, string>;
  body: string | Uint8Array<ArrayBuffer>;
  signal: AbortSignal;
  redirect: "manual";
}
export type Fetch = (url: string, call: Call) => Promise<Reply>;

/** TLS settings. Each value is the path of a PEM file, or PEM text. */
export interface TLS {
  /** The cluster's certificate authority (CA). It replaces the system's trusted CAs. */
  ca?: string;
  /** The client certificate for mTLS, with its private key in `key`. Not needed with an API key. */
  cert?: string;
  key?: string;
}

/** readMs is how old the content of the files may be: a renewed certificate is in use soon after. */
const readMs = 60_000;

/** Certificates are the files of a TLS, read now and then. */
export class Certificates {
  private now: TLS;
  private readAt = performance.now();

  constructor(readonly tls: TLS) {
    if (!tls.cert !== !tls.key)
      throw invalid(
        tls.cert ? "tls.key" : "tls.cert",
        "missing",
        "tls.cert and tls.key must be set together",
      );
    this.now = this.read();
  }

  /** current gives the texts, for tls.connect. */
  current(): TLS {
    if (performance.now() - this.readAt >= readMs) {
      this.readAt = performance.now();
      try {
        this.now = this.read();
      } catch {
        // The former ones are kept: the files may be written just now.
      }
    }
    return this.now;
  }

  private read(): TLS {
    const out: TLS = {};
    for (const name of ["ca", "cert", "key"] as const) {
      const text = this.tls[name];
      if (text) out[name] = pem(text, `tls.${name}`);
    }
    return out;
  }
}

function pem(given: string, field: string): string {
  if (given.includes("-----BEGIN ")) return given;
  const fs = builtins?.getBuiltinModule?.("node:fs");
  if (!fs)
    throw invalid(
      field,
      "given",
      "TLS options are supported only in Node, and other runtimes use their own trust store",
    );
  let text: string;
  try {
    text = fs.readFileSync(given, "utf8");
  } catch (error) {
    throw invalid(field, JSON.stringify(given), `the file cannot be read: ${(error as Error).message}`);
  }
  if (text.includes("-----BEGIN ")) return text;
  throw invalid(field, JSON.stringify(given), "the file is not in PEM format");
}

/** continueMs is how long a request waits for "100 Continue", which not every proxy sends. */
const continueMs = 1000;
/** minCut is the size below which a failed write is not blamed on a proxy's limit. */
const minCut = 16 << 10;

/**
 * nodeFetch sends calls over node:http, which takes certificates and costs much less than Node's
 * fetch; undefined: this is not Node. Idle connections are closed when the signal aborts.
 */
export function nodeFetch(certificates: Certificates | undefined, closed: AbortSignal): Fetch | undefined {
  const http = builtins?.getBuiltinModule?.("node:http"),
    https = builtins?.getBuiltinModule?.("node:https"),
    stream = builtins?.getBuiltinModule?.("node:stream");
  if (!http || !https || !stream) return undefined;
  const plain = new http.Agent({ keepAlive: true }),
    secure = new https.Agent({ keepAlive: true });
  onAbort(closed, () => {
    plain.destroy();
    secure.destroy();
  });
  // Node discards a response, such as a proxy's 413, if the connection is closed during the upload.
  // Once that has happened, large requests wait for the server's consent before they send the body.
  let cutAt = Infinity;
  return (url, { method, headers, body, signal }) =>
    new Promise((resolve, reject) => {
      const options = { method, headers, signal };
      const request = url.startsWith("https:")
        ? https.request(url, { ...options, agent: secure, ...certificates?.current() })
        : http.request(url, { ...options, agent: plain });
      request.on("error", (error: NodeJS.ErrnoException) => {
        const unsent = error.syscall === "write";
        if (unsent) cutAt = Math.min(cutAt, Math.max(body.length, minCut));
        reject(Object.assign(error, { unsent }));
      });
      request.on("response", (res) => {
        const status = res.statusCode ?? 0;
        resolve({
          status,
          ok: status >= 200 && status < 300,
          headers: { get: (name) => (res.headers[name] as string | undefined) ?? null },
          text: async () => {
            const parts: Buffer[] = [];
            for await (const part of res) parts.push(part as Buffer);
            return Buffer.concat(parts).toString();
          },
          get body() {
            return stream.Readable.toWeb(res) as ReadableStream<Uint8Array<ArrayBuffer>>;
          },
        });
      });
      if (body.length < cutAt) return void request.end(body);
      request.setHeader("expect", "100-continue").setHeader("content-length", Buffer.byteLength(body));
      const upload = () => void (request.writableEnded || request.end(body));
      const timer = setTimeout(upload, continueMs);
      request.on("continue", upload).on("close", () => clearTimeout(timer));
      request.flushHeaders();
    });
}
