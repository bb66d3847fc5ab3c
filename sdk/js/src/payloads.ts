import { decodeWith, encodeWith, type Codec } from "./codec.js";
import { FairlaneError, invalid } from "./errors.js";
import { utf8Length } from "./json.js";
import { isStoreKey, type Store } from "./store.js";
import { isBytes, isError } from "./values.js";
import { fromBase64, toBase64, type Json } from "./wire.js";

// Arguments and results on their way to the cluster and back: first the codec, then the store.
// docs/features/large-values.md specifies the reference that replaces a stored value.

/** Bytes is a Uint8Array as WebCrypto accepts it. */
export type Bytes = Uint8Array<ArrayBuffer>;

export interface Value {
  bytes: Bytes;
  type: "json" | "bytes";
}

/** Payload is the arguments of a job. `data` is base64 only in the API, so that stored values avoid it. */
export interface Payload {
  json?: string;
  data?: string | Uint8Array;
}

/** maxPayloadBytes is the cluster's limit on a job's arguments, and on its result. */
export const maxPayloadBytes = 1 << 20;
const maxReferenceBytes = 1024;
const mark = "\0fls";
const utf8 = new TextEncoder();
const referenceStart = utf8.encode(mark + "{");
export const strictUTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Payloads applies a client's codec and store to the messages of the API. */
export class Payloads {
  /** Without a codec or a store, the methods change nothing, but they still reject references. */
  readonly active: boolean;
  private readonly threshold: number;
  private readonly maxSize: number;

  constructor(
    private readonly codec?: Codec,
    readonly store?: Store,
  ) {
    if (codec && (typeof codec.encode !== "function" || typeof codec.decode !== "function"))
      throw invalid("codec", "not a codec", "expected an object with the methods encode and decode");
    if (store !== undefined && (typeof store?.put !== "function" || typeof store.get !== "function"))
      throw invalid("store", "not a store", 'expected put and get, as in new DirectoryStore("/mnt/jobs")');
    this.active = Boolean(codec ?? store);
    this.threshold = size(store?.threshold ?? 256 << 10, "threshold", maxPayloadBytes);
    this.maxSize = size(store?.maxSize ?? 256 << 20, "maxSize", Number.MAX_SAFE_INTEGER);
  }

  /** sealJob returns a job as it is sent. A schedule outlives stored objects, so it passes `mayStore` false. */
  async sealJob(job: Json, mayStore = true, maxInline = Infinity): Promise<Json> {
    const store = mayStore ? this.store : undefined,
      threshold = Math.min(this.threshold, maxInline),
      { json, data } = job as Payload;
    const small = json !== undefined && (!store || utf8Length(json) <= threshold);
    if ((json ?? data) === undefined || (small && !this.codec)) return job;
    let value: Value =
      json === undefined
        ? { bytes: bytesOf(data!), type: "bytes" }
        : { bytes: utf8.encode(json), type: "json" };
    if (this.codec && value.bytes.length)
      value = { bytes: await encodeWith(this.codec, value), type: "bytes" };
    return { ...withoutPayload(job), data: toBase64(await this.put(store, value, "args", threshold)) };
  }

  /** plainJob is sealJob for a client that is not `active`. It does not yield, which keeps calls in order. */
  plainJob(job: Json): Json {
    const { data } = job as Payload;
    if (data === undefined) return job;
    const bytes = bytesOf(data);
    if (isReference(bytes)) throw lookalike("args");
    return { ...job, data: toBase64(bytes) };
  }

  /** openJob restores the arguments of a job that was read. */
  async openJob(job: Json): Promise<Json> {
    const { data } = job as Payload;
    if (!data) return job;
    const { bytes, type } = await this.open(bytesOf(data), "args");
    if (type === "bytes") return { ...job, data: bytes };
    try {
      return { ...withoutPayload(job), json: strictUTF8.decode(bytes) };
    } catch (cause) {
      throw new FairlaneError(this.codec ? "CODEC_FAILED" : "STORE", "args: the JSON is not UTF-8", {
        cause,
      });
    }
  }

  /** keeps reports that sealResult and openResult would return a value as it is. */
  keeps(value: Uint8Array): boolean {
    return !this.active && value[0] !== referenceStart[0];
  }

  /** `maxInline` lowers the store's threshold. */
  async sealResult(result: Uint8Array, maxInline = Infinity): Promise<Uint8Array> {
    // A copy, because the handler could change its array between the checksum and the write.
    const value: Value = { bytes: this.active ? new Uint8Array(result) : (result as Bytes), type: "bytes" };
    if (this.codec && result.length) value.bytes = await encodeWith(this.codec, value);
    return await this.put(this.store, value, "result", Math.min(this.threshold, maxInline));
  }

  async openResult(result: Uint8Array): Promise<Uint8Array> {
    return (await this.open(result as Bytes, "result")).bytes;
  }

  /** renew writes the object again if the value is a reference, so that its age starts over. */
  async renew(value: Bytes): Promise<void> {
    if (isReference(value)) await this.put(this.store, await this.get(value, "renewal"), "renewal", -1);
  }

  private async open(bytes: Bytes, what: string): Promise<Value> {
    const value: Value = isReference(bytes) ? await this.get(bytes, what) : { bytes, type: "bytes" };
    if (!this.codec || value.type === "json") return value;
    return await decodeWith(this.codec, value.bytes, what === "args" ? "payload" : what);
  }

  /** put returns a value itself, or stores it and returns its reference. */
  private async put(
    store: Store | undefined,
    { bytes, type }: Value,
    what: string,
    threshold: number,
  ): Promise<Bytes> {
    // Bytes that only look like a reference, such as a user's upload, must not be followed by the reader.
    if (!isReference(bytes) && (!store || bytes.length <= threshold)) return bytes;
    if (!store) throw lookalike(what);
    if (bytes.length > this.maxSize)
      throw invalid(
        what,
        `${bytes.length} bytes`,
        `send less, or raise the store's maxSize of ${this.maxSize}`,
      );
    const sha256 = await checksum(bytes);
    try {
      await store.put(sha256, bytes);
    } catch (error) {
      throw failure(what, `cannot write ${bytes.length} bytes to the store`, error);
    }
    return utf8.encode(mark + JSON.stringify({ sha256, size: bytes.length, type }));
  }

  /** get loads a value. The reference can come from an untrusted producer, so only a valid key reaches the store. */
  private async get(reference: Bytes, what: string): Promise<Value> {
    if (!this.store)
      throw failure(
        what,
        "the value is in a store, but this client has none; pass it to new Client({ store })",
      );
    const { sha256, size, type } = fieldsOf(reference);
    const sized = typeof size === "number" && Number.isSafeInteger(size) && size >= 0;
    if (!isStoreKey(sha256) || !sized || (type !== "json" && type !== "bytes"))
      throw failure(what, "the reference to a stored value is malformed; see docs/features/large-values.md");
    if (size > this.maxSize)
      throw failure(what, `the value has ${size} bytes; raise the store's maxSize, which is ${this.maxSize}`);
    let data: unknown;
    try {
      data = await this.store.get(sha256, size);
    } catch (error) {
      throw failure(what, `cannot read ${sha256} from the store`, error);
    }
    if (!isBytes(data)) throw failure(what, `the store's get did not return a Uint8Array for ${sha256}`);
    const bytes = new Uint8Array(data); // a handler must not change what a store has cached
    if (bytes.length !== size || (await checksum(bytes)) !== sha256)
      throw failure(
        what,
        `the object ${sha256} in the store is corrupt; enqueue the job again to rewrite it`,
      );
    return { bytes, type };
  }
}

function size(value: number, name: string, max: number): number {
  if (Number.isInteger(value) && value >= 0 && value <= max) return value;
  throw invalid(`the store's ${name}`, String(value), `expected 0 to ${max} bytes`);
}

export const bytesOf = (data: string | Uint8Array): Bytes =>
  typeof data === "string" ? fromBase64(data) : (data as Bytes);

const withoutPayload = ({ json: _json, data: _data, ...rest }: Json): Json => rest;

export const isReference = (bytes: Uint8Array): boolean =>
  referenceStart.every((byte, i) => bytes[i] === byte);

function fieldsOf(reference: Bytes): Json {
  if (reference.length > maxReferenceBytes) return {};
  try {
    return JSON.parse(strictUTF8.decode(reference.subarray(mark.length))) as Json;
  } catch {
    return {};
  }
}

export async function checksum(bytes: Bytes): Promise<string> {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
  return Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

function lookalike(what: string): FairlaneError {
  const is = 'binary data that starts with "\\0fls{", which marks a stored value';
  return invalid(what, is, "send it as base64, or outside a schedule use new Client({ store })");
}

function failure(what: string, problem: string, cause?: unknown): FairlaneError {
  const why = isError(cause)
    ? `: ${cause.message || cause.name}`
    : typeof cause === "string"
      ? `: ${cause}`
      : "";
  return new FairlaneError("STORE", `${what}: ${problem}${why}`, { cause });
}
