import { FairlaneError } from "./errors.js";
import { fromBase64, toBase64, type Json } from "./wire.js";

type Bytes = Uint8Array<ArrayBuffer>; // as WebCrypto wants them

/**
 * Transforms payloads and results before they are sent to the cluster, and back. With a codec that
 * encrypts, someone with access to the cluster's data cannot read them. Producers and workers must
 * use the same codec, whether they are written in Go, Python or TypeScript.
 *
 * It does not cover the kind, queue, user, labels, trace context, errors, output or progress. Data that was stored
 * without a codec is returned unchanged, so you can add a codec while jobs are pending.
 */
export interface Codec {
  /**
   * Must be deterministic. The cluster compares the encoded bytes to recognize a duplicate job with
   * the same idempotency key, and an unchanged schedule.
   */
  encode(data: Bytes): Uint8Array | Promise<Uint8Array>;
  /**
   * Reverses `encode`, possibly for data encoded long ago. If it throws in a worker, the attempt
   * fails, so that a worker with the right key can retry the job.
   */
  decode(data: Bytes): Uint8Array | Promise<Uint8Array>;
}

/** mark begins what a codec made. A byte that says whether the data are JSON follows. */
const mark = [0, ...new TextEncoder().encode("flc")];
const codedBytes = 98, // b
  codedJSON = 106; // j

/** Payloads applies the codec of a client, if it has one, to messages of the API. */
export class Payloads {
  constructor(private readonly codec: Codec | undefined) {}

  /** sealJob changes the payload of a job that is about to be sent. */
  async sealJob(job: Json): Promise<Json> {
    const { json, data, ...rest } = job as { json?: string; data?: string };
    if (!this.codec || !(json ?? data)) return job;
    const bytes = json === undefined ? fromBase64(data!) : new TextEncoder().encode(json);
    return { ...rest, data: toBase64(await this.seal(bytes, json === undefined ? codedBytes : codedJSON)) };
  }

  /** openJob gives back the payload of a job that was read. */
  async openJob(job: Json): Promise<Json> {
    const { data, ...rest } = job as { data?: string };
    if (!this.codec || !data) return job;
    const { bytes, isJSON } = await this.open(fromBase64(data), "payload");
    return isJSON ? { ...rest, json: new TextDecoder().decode(bytes) } : { ...rest, data: toBase64(bytes) };
  }

  async sealResult(result: Uint8Array): Promise<Uint8Array> {
    return this.codec && result.length ? await this.seal(result as Bytes, codedBytes) : result;
  }

  async openResult(result: Bytes): Promise<Uint8Array> {
    return (await this.open(result, "result")).bytes;
  }

  private async seal(data: Bytes, kind: number): Promise<Uint8Array> {
    const coded = await this.codec!.encode(data);
    const out = new Uint8Array(mark.length + 1 + coded.length);
    out.set([...mark, kind]);
    out.set(coded, mark.length + 1);
    return out;
  }

  private async open(data: Bytes, what: string): Promise<{ bytes: Uint8Array; isJSON: boolean }> {
    const coded = data.length > mark.length && mark.every((byte, i) => data[i] === byte);
    if (!this.codec || !coded) return { bytes: data, isJSON: false };
    try {
      const bytes = await this.codec.decode(data.subarray(mark.length + 1));
      return { bytes, isJSON: data[mark.length] === codedJSON };
    } catch (error) {
      const why = error instanceof Error ? error.message || error.name : String(error);
      throw new FairlaneError("CODEC_FAILED", `the codec cannot decode the ${what}: ${why}`, {
        cause: error,
      });
    }
  }
}
