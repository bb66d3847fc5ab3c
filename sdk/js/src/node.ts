import { invalid } from "./errors.js";
import { builtins, readText, type Variables } from "./settings.js";

/** Reply is what is needed of a Response. */
export type Reply = Pick<Response, "ok" | "status" | "text" | "body"> & {
  readonly headers: Pick<Headers, "get">;
  /** bounded: text() rejects a body that is too large. */
  readonly bounded?: boolean;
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
    if (out.cert?.includes("PRIVATE KEY-----")) out.key ??= out.cert;
    if (!out.cert !== !out.key) {
      throw invalid(
        out.cert ? "tls.key" : "tls.cert",
        "missing",
        "tls.cert and tls.key must be set together (FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY)",
      );
    }
    // Node ignores a CA that it cannot parse, and reports a bad key only when it connects.
    if (out.ca && !/-----BEGIN (\w+ )?CERTIFICATE-----[^]*-----END /.test(out.ca))
      throw invalid("tls.ca", "PEM without a certificate", "use the cluster's ca.pem (FAIRLANE_TLS_CA)");
    try {
      if (out.cert) builtins?.getBuiltinModule?.("node:tls").createSecureContext(out);
    } catch (error) {
      const want = out.key?.includes("ENCRYPTED")
        ? "the key is encrypted: decrypt it with openssl pkey"
        : `expected a certificate and its private key, as fairlane tls add writes them (${(error as Error).message})`;
      throw invalid("tls.key", "not usable with tls.cert", want);
    }
    return out;
  }
}

/** @internal */
export function tlsOfEnvironment(env: Variables): TLS | undefined {
  const [ca, cert, key] = ["CA", "CERT", "KEY"].map((name) => env("FAIRLANE_TLS_" + name) || undefined);
  return ca || cert || key ? { ca, cert, key } : undefined;
}

const begin = "-----BEGIN ";

function pem(given: string, field: string): string {
  let text = given;
  if (!given.includes(begin)) {
    const bad = (why: string) => invalid(field, JSON.stringify(given), why);
    try {
      text = readText(given);
    } catch (error) {
      throw bad(`the file cannot be read: ${(error as Error).message}`);
    }
    if (!text.includes(begin)) {
      throw bad(
        "it is not a PEM file (text with a -----BEGIN line). Convert a binary (DER) file with " +
          "openssl x509 or openssl pkey and -inform der",
      );
    }
  }
  // Remove indentation, and separate blocks that cat has joined on one line.
  return text.replaceAll("-----" + begin, "-----\n" + begin).replace(/^[ \t]+|[ \t]+$/gm, "");
}
