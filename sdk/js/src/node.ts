import { invalid } from "./errors.js";
import { builtins, readText, type Variables } from "./settings.js";

/** Reply is what is needed of a Response. */
export type Reply = Pick<Response, "ok" | "status" | "text" | "body"> & {
  readonly headers: Pick<Headers, "get">;
  /** bounded: text() rejects a body that is too large. */
  readonly bounded?: boolean;
  /** bytes is needed only for requests in protobuf. */
  bytes?(): Promise<Uint8Array>;
};
export interface Call {
  method: "POST";
  headers: Record<string, string>;
  body: string | Uint8Array<ArrayBuffer>;
  signal: AbortSignal;
  redirect: "manual";
}
export type Fetch = (url: string, call: Call) => Promise<Reply>;

/** TLS settings. Each value is the path of a PEM file, which is reloaded when it changes, or PEM text. */
export interface TLS {
  /** The cluster's certificate authority (CA). It replaces the system's trusted CAs. */
  ca?: string;
  /** The client certificate for mTLS, with its private key in `key`. Not needed with an API key. */
  cert?: string;
  key?: string;
}

type Name = keyof TLS;
const names = ["ca", "cert", "key"] as const;
/** retryMs is the pause before unchanged files that failed to load are read again. */
const retryMs = 1000;

/** Loaded is the state of Certificates, from which another thread can continue. */
export interface Loaded {
  /** texts are the last valid PEM texts. */
  texts: TLS;
  /** paths are absolute, and name only the files that can be read again, unlike a pipe. */
  paths: TLS;
}

/** Certificates reloads the CA and the key pair independently. Each keeps its last valid content. */
export class Certificates {
  readonly loaded: Loaded;
  private readonly stamps = new Map<Name, string>();
  private readonly failures = new Map<Name, { message: string; at: number }>();

  constructor(
    from: TLS | Loaded,
    private readonly warn: (message: string) => void = () => {},
  ) {
    this.loaded = (from as Partial<Loaded>).texts ? (from as Loaded) : load(from as TLS);
  }

  /** current returns the texts for tls.connect, as the files are now. */
  current(): TLS {
    this.reload("ca");
    this.reload("cert", "key");
    return withKey(this.loaded.texts);
  }

  private reload(...part: [Name, ...Name[]]): void {
    const { paths, texts } = this.loaded,
      files = part.filter((name) => paths[name]);
    if (!files.length) return;
    const stamp = files.map((name) => stampOf(paths[name]!)).join();
    const failure = this.failures.get(part[0]);
    // After a failure the files are read again, because its cause may be elsewhere, as with EMFILE.
    if (stamp === this.stamps.get(part[0]) && !(failure && performance.now() - failure.at >= retryMs)) return;
    this.stamps.set(part[0], stamp);
    try {
      const next = { ...texts };
      for (const name of files) {
        const text = (next[name] = pem(paths[name]!, `tls.${name}`));
        if (text !== texts[name] && isTruncated(text))
          throw invalid(
            `tls.${name}`,
            JSON.stringify(paths[name]),
            "it is incomplete: a PEM block has no END line",
          );
      }
      this.loaded.texts = checked(next);
      this.failures.delete(part[0]);
    } catch (error) {
      const { message } = error as Error;
      this.failures.set(part[0], { message, at: performance.now() });
      if (message !== failure?.message)
        this.warn(`cannot reload a TLS file; its previous content is still in use: ${message}`);
    }
  }
}

function load(tls: TLS): Loaded {
  const texts: TLS = {},
    paths: TLS = {};
  for (const name of names) {
    const given = tls[name];
    if (!given) continue;
    texts[name] = pem(given, `tls.${name}`);
    if (!given.includes(begin) && builtins!.getBuiltinModule!("node:fs").statSync(given).isFile())
      paths[name] = builtins!.getBuiltinModule!("node:path").resolve(given);
  }
  return { texts: checked(texts), paths };
}

/** stampOf changes whenever a file, or the target of a link to it, does. */
function stampOf(path: string): string {
  try {
    const { dev, ino, size, mtimeMs, ctimeMs } = builtins!.getBuiltinModule!("node:fs").statSync(path);
    return [dev, ino, size, mtimeMs, ctimeMs].join();
  } catch {
    return ""; // reading it reports the error
  }
}

/** isTruncated detects a half-written bundle, whose first certificates would load without an error. */
function isTruncated(text: string): boolean {
  return (
    text.split(begin).length > text.split(/-----END [^\n-]+-----/).length || /\n-{1,5}[BEGIN]*$/.test(text)
  );
}

/** withKey takes the key from the certificate's file if it has no file of its own. */
function withKey(texts: TLS): TLS {
  return !texts.key && texts.cert?.includes("PRIVATE KEY-----") ? { ...texts, key: texts.cert } : texts;
}

function checked(texts: TLS): TLS {
  const out = withKey(texts);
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
  return texts;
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
