import { FairlaneError, isUnknownField, judge, proxyFailure, proxyLimit, type Verdict } from "./errors.js";
import type { Fetch, Reply } from "./node.js";
import { isError } from "./values.js";

// The Connect protocol with JSON, as far as Fairlane uses it: https://connectrpc.com/docs/protocol

export type Json = Record<string, unknown>;

/** Failure is why one attempt got no answer that counts, and what that says about the call. */
export class Failure extends Error {
  constructor(
    readonly error: FairlaneError,
    readonly verdict: Verdict,
    /** mismatch: what answers there cannot be talked to in this way, now or later. */
    readonly mismatch = false,
  ) {
    super(error.message);
  }
}

/** maxResponseBytes bounds one message from an endpoint, which may not be a node. */
const maxResponseBytes = 64 << 20;

export function checkSize(bytes: number): void {
  if (bytes > maxResponseBytes) throw new Error(`the response is larger than ${maxResponseBytes} bytes`);
}

/** timeout is the reason with which an attempt is aborted when its node does not respond. */
export function timeout(message = "the request timed out"): Error {
  return Object.assign(new Error(message), { code: "ETIMEDOUT" });
}

export function isTimeout(reason: unknown): boolean {
  return (reason as NodeError | undefined)?.code === "ETIMEDOUT";
}

/** Target is what an attempt needs to know. */
export interface Target {
  fetch: Fetch;
  url: string;
  key: string | undefined;
  signal: AbortSignal;
  /** leader is told the address of the leader when the node passed the call on. */
  leader?: (url: string) => void;
  /** mayBeMock: `fetch` is the application's. A mock need not know of sessions. */
  mayBeMock?: boolean;
}

export function headers(key: string | undefined, type: string): Record<string, string> {
  const out: Record<string, string> = { "content-type": type, "connect-protocol-version": "1" };
  if (key) out["authorization"] = `Bearer ${key}`;
  return out;
}

async function send(
  t: Target,
  method: string,
  type: string,
  body: string | Uint8Array<ArrayBuffer>,
): Promise<Reply> {
  let res: Reply;
  try {
    res = await t.fetch(`${t.url}/fairlane.v1.${method}`, {
      method: "POST",
      headers: headers(t.key, type),
      body,
      signal: t.signal,
      redirect: "manual", // a key goes only to the addresses that were named
    });
  } catch (error) {
    throw noAnswer(t.url, error);
  }
  if (res.status === 413) {
    // Nodes never use this status. A proxy often closes the connection before its page is complete.
    await bodyOf(res).catch(() => undefined);
    const bytes = typeof body === "string" ? utf8.encode(body).length : body.length;
    throw new Failure(proxyLimit(t.url, bytes), "final");
  }
  const leader = res.headers.get("fairlane-leader");
  if (leader) t.leader?.(leader);
  return res;
}

async function bodyOf(res: Reply): Promise<string> {
  if (res.bounded || !res.body?.getReader) return await res.text();
  const reader = res.body.getReader(),
    decoder = new TextDecoder();
  let out = "";
  try {
    for (let part; !(part = await reader.read()).done; checkSize(out.length))
      out += decoder.decode(part.value, { stream: true });
  } finally {
    reader.cancel().catch(() => undefined);
  }
  return out + decoder.decode();
}

function parseObject(json: string): Json | undefined {
  try {
    const value: unknown = JSON.parse(json);
    return typeof value === "object" && value && !Array.isArray(value) ? (value as Json) : undefined;
  } catch {
    return undefined;
  }
}

/** A node's response to these methods always has this field, unlike the JSON of another service. */
const required: Record<string, string> = {
  "JobService/OpenSession": "session",
  "JobService/Enqueue": "id",
  "JobService/EnqueueMany": "results",
  "JobService/Get": "job",
  "WorkerService/Register": "session",
};

/** Binary is a request in protobuf, with the decoder of its response. Errors are always JSON. */
export interface Binary {
  bytes: Uint8Array<ArrayBuffer>;
  decode: (response: Uint8Array) => Json;
}

const binaryType = "application/proto";

/** unary makes one attempt of a call with one answer. It throws a Failure. */
export async function unary(t: Target, method: string, body: string | Binary): Promise<Json> {
  const isJSON = typeof body === "string",
    res = await send(t, method, isJSON ? "application/json" : binaryType, isJSON ? body : body.bytes);
  let text = "",
    answer: Json | undefined;
  try {
    if (!isJSON && res.ok && res.headers.get("content-type")?.startsWith(binaryType))
      answer = body.decode(await res.bytes!());
    else text = await bodyOf(res);
  } catch (error) {
    throw noAnswer(t.url, error);
  }
  if (res.ok) answer ??= parseObject(text);
  const field = t.mayBeMock && method === "JobService/OpenSession" ? undefined : required[method];
  if (answer && (!field || field in answer)) return answer;
  throw refusal(t.url, res, text);
}

/**
 * messages opens a stream that only the server writes, and gives its messages. It throws a Failure.
 */
export async function* messages(t: Target, method: string, request: Json): AsyncGenerator<Json, void, void> {
  const res = await send(t, method, "application/connect+json", envelope(request));
  if (!res.ok || !res.headers.get("content-type")?.startsWith("application/connect+json")) {
    throw refusal(t.url, res, await bodyOf(res).catch(() => ""));
  }
  const reader = (res.body as ReadableStream<Uint8Array<ArrayBuffer>>).getReader();
  const frames = new Frames();
  try {
    for (;;) {
      const part = await reader.read();
      if (part.done) return;
      for (const frame of frames.add(part.value)) {
        if (frame.end) {
          const error = (frame.message as { error?: ConnectError }).error;
          if (error) throw fromConnect(error);
          return;
        }
        yield frame.message;
      }
    }
  } catch (error) {
    throw error instanceof Failure ? error : noAnswer(t.url, error);
  } finally {
    reader.cancel().catch(() => undefined);
  }
}

const utf8 = new TextEncoder();
const text = new TextDecoder();

/** envelope is a message of a stream: a byte of flags, four of length, then JSON. */
export function envelope(message: Json): Uint8Array<ArrayBuffer> {
  const json = utf8.encode(JSON.stringify(message));
  const out = new Uint8Array(5 + json.length);
  new DataView(out.buffer).setUint32(1, json.length);
  out.set(json, 5);
  return out;
}

const parseJSON = (bytes: Uint8Array): Json => JSON.parse(text.decode(bytes)) as Json;

/** Frames takes a stream apart, however it was cut. */
export class Frames {
  private parts: Uint8Array[] = [];
  private bytes = 0;

  /** `parse` decodes a message. The one that ends the stream is always JSON. */
  constructor(private readonly parse = parseJSON) {}

  *add(part: Uint8Array): Generator<{ message: Json; end: boolean }> {
    this.parts.push(part);
    this.bytes += part.length;
    while (this.bytes >= 5) {
      if (this.parts[0]!.length < 5) this.join();
      const first = this.parts[0]!;
      const length = 5 + new DataView(first.buffer, first.byteOffset).getUint32(1);
      checkSize(length);
      if (this.bytes < length) return;
      if (first.length < length) this.join();
      const whole = this.parts[0]!;
      this.parts[0] = whole.subarray(length);
      this.bytes -= length;
      const end = (whole[0]! & 2) !== 0;
      yield { message: (end ? parseJSON : this.parse)(whole.subarray(5, length)), end };
    }
  }

  private join(): void {
    const all = new Uint8Array(this.bytes);
    let at = 0;
    for (const part of this.parts) {
      all.set(part, at);
      at += part.length;
    }
    this.parts = [all];
  }
}

export interface ConnectError {
  code?: string;
  message?: string;
  details?: { type?: string; value?: string }[];
}

const transient = new Set([
  "unavailable",
  "unknown",
  "deadline_exceeded",
  "canceled",
  "aborted",
  "internal",
  "resource_exhausted",
]);

/**
 * fromConnect reads the error of a call. One without a reason was written by something between us
 * and the cluster.
 */
export function fromConnect(e: ConnectError): Failure {
  let reason = "",
    metadata: Record<string, string> = {},
    retryAfterMs = 0;
  for (const detail of e.details ?? []) {
    const fields = protobuf(fromBase64(detail.value ?? ""));
    if (detail.type === "google.rpc.ErrorInfo") {
      reason = text.decode(fields.find((f) => f.number === 1)?.bytes);
      const entries = fields.filter((f) => f.number === 3).map((f) => protobuf(f.bytes));
      metadata = Object.fromEntries(
        entries.map(
          (entry) =>
            [1, 2].map((n) => text.decode(entry.find((f) => f.number === n)?.bytes)) as [string, string],
        ),
      );
    } else if (detail.type === "google.rpc.RetryInfo") {
      const delay = protobuf(fields.find((f) => f.number === 1)?.bytes ?? new Uint8Array());
      const value = (n: number) => delay.find((f) => f.number === n)?.value ?? 0;
      retryAfterMs = value(1) * 1000 + value(2) / 1e6;
    }
  }
  const hint =
    isUnknownField({ reason, metadata }) || e.message?.includes('enum field mode: "QUEUE_MODE_SHARE"')
      ? " If the name is correct, the cluster is older than this SDK: upgrade it, or omit the option."
      : "";
  const error = new FairlaneError(reason, (e.message ?? e.code ?? "refused") + hint, {
    code: metadata["code"],
    metadata,
    retryAfterMs,
  });
  return new Failure(error, reason ? judge(reason) : transient.has(e.code ?? "") ? "unknown" : "final");
}

interface Field {
  number: number;
  value: number;
  bytes: Uint8Array<ArrayBufferLike>;
}

/** protobuf reads the fields of a message that has only numbers, texts and messages. */
function protobuf(data: Uint8Array): Field[] {
  const out: Field[] = [];
  let at = 0;
  const varint = () => {
    let value = 0;
    for (let scale = 1; at < data.length; scale *= 128) {
      const byte = data[at++]!;
      value += (byte & 127) * scale;
      if (byte < 128) break;
    }
    return value;
  };
  while (at < data.length) {
    const head = varint(),
      value = varint();
    const field: Field = { number: head >>> 3, value, bytes: new Uint8Array() };
    if ((head & 7) === 2) {
      field.bytes = data.subarray(at, at + value);
      at += value;
    }
    out.push(field);
  }
  return out;
}

const NodeBuffer = (globalThis as { Buffer?: typeof Buffer }).Buffer;

/** fromBase64 also takes text without padding, as Connect writes it. */
export function fromBase64(value: string): Uint8Array<ArrayBuffer> {
  // The copy is a plain Uint8Array that does not share Buffer's pool.
  if (NodeBuffer) return new Uint8Array(NodeBuffer.from(value, "base64"));
  const binary = atob(value);
  const out = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i++) out[i] = binary.charCodeAt(i);
  return out;
}

export function toBase64(data: Uint8Array): string {
  if (NodeBuffer) return NodeBuffer.from(data.buffer, data.byteOffset, data.length).toString("base64");
  let binary = "";
  for (let i = 0; i < data.length; i += 0x8000) {
    binary += String.fromCharCode(...data.subarray(i, i + 0x8000));
  }
  return btoa(binary);
}

const connectCodes = new Set([
  ...transient,
  "invalid_argument",
  "not_found",
  "already_exists",
  "permission_denied",
  "failed_precondition",
  "out_of_range",
  "unimplemented",
  "data_loss",
  "unauthenticated",
]);
/** Statuses below 500 with which a proxy asks for a retry. */
const retryStatuses = new Set([408, 409, 425, 429, 499]);

/** refusal explains a response that is not the expected one. */
function refusal(url: string, { ok, status, headers }: Reply, body: string): Failure {
  const json: ConnectError | undefined = parseObject(body);
  if (!ok && json && connectCodes.has(json.code ?? "")) {
    try {
      return fromConnect(json);
    } catch {
      // A proxy's error, in a format of its own.
    }
  }
  if (body.includes("HTTP request to an HTTPS server")) {
    return mismatch(
      url,
      "requires TLS, but the client does not use it: use https:// in the address, and set " +
        "the tls option or FAIRLANE_TLS_CA to the cluster's ca.pem",
    );
  }
  if (status === 0 || (status >= 300 && status < 400)) {
    return mismatch(url, "redirects to another address: use that address if it is a node of the cluster");
  }
  const unknown = (words: string) => new Failure(new FairlaneError("NO_ANSWER", words), "unknown");
  if (status >= 500 || retryStatuses.has(status)) return unknown(proxyFailure(url, status));
  if (!json && headers.get("content-type")?.startsWith("application/json"))
    return unknown(`the response from ${url} is truncated or is not a JSON object`);
  const words = `is not a Fairlane node: a web server or proxy responded with status ${status}. Check the address`;
  // With a status of success, a proxy may have replaced the response of a node.
  return new Failure(mismatch(url, words).error, ok ? "unknown" : "nothing", true);
}

function mismatch(url: string, words: string, cause?: unknown): Failure {
  return new Failure(new FairlaneError("NO_ANSWER", `${url} ${words}`, { cause }), "nothing", true);
}

const noConnection = new Set([
  "ECONNREFUSED",
  "ENOENT",
  "ENOTFOUND",
  "EAI_AGAIN",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "UND_ERR_CONNECT_TIMEOUT",
]);
const untrusted = /CERT|SELF_SIGNED|UNABLE_TO_VERIFY|ISSUER/;

/**
 * noAnswer explains an error that no server wrote. What only Node tells is used where it is there.
 */
export function noAnswer(url: string, error: unknown): Failure {
  let code = "",
    unsent = false,
    words = isError(error) ? error.message : String(error);
  const seen = new Set<unknown>();
  for (let e = error as NodeError | undefined; e && !seen.has(e); e = e.cause) {
    seen.add(e);
    code = String(e.errors?.[0]?.code ?? e.code ?? code); // a DOMException has a number
    unsent ||= e.unsent === true;
    // The AggregateError for a name with several addresses has no message of its own.
    words = e.errors?.map((one) => one.message).join("; ") || e.message || words;
  }
  if (code === "ERR_TLS_CERT_ALTNAME_INVALID") {
    return mismatch(url, `presented a certificate that is not valid for this host name: ${words}`, error);
  }
  if (code === "CERT_HAS_EXPIRED")
    return mismatch(
      url,
      "presented a certificate that has expired, or whose certificate authority (CA) has: renew it",
      error,
    );
  if (code.includes("_ALERT_") && untrusted.test(code))
    return mismatch(
      url,
      `rejected the client's certificate (${code}): check tls.cert or FAIRLANE_TLS_CERT`,
      error,
    );
  if (untrusted.test(code)) {
    return mismatch(
      url,
      "presented a certificate from an untrusted certificate authority (CA): set the tls option " +
        "or FAIRLANE_TLS_CA to the cluster's ca.pem",
      error,
    );
  }
  if (
    code === "ERR_SSL_WRONG_VERSION_NUMBER" ||
    code === "EPROTO" ||
    code === "ERR_SSL_PACKET_LENGTH_TOO_LONG"
  ) {
    return mismatch(
      url,
      "does not use TLS, but the client does: use http:// instead of https:// in the address",
      error,
    );
  }
  const nothing = noConnection.has(code);
  const hint =
    nothing || (unsent && code === "ETIMEDOUT")
      ? ". Is the node running, and is the address correct (endpoints, FAIRLANE_ENDPOINTS)?"
      : "";
  return new Failure(
    new FairlaneError("NO_ANSWER", `no response from ${url}: ${words}${hint}`, { cause: error }),
    nothing || unsent ? "nothing" : "unknown",
  );
}

interface NodeError extends Error {
  code?: string;
  /** The request was not sent completely, so it had no effect. */
  unsent?: boolean;
  cause?: NodeError;
  errors?: NodeError[];
}
