import { FairlaneError } from "./errors.js";
import type { Bytes, Value } from "./payloads.js";
import { isBytes, isError, tagOf } from "./values.js";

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

export async function encodeWith(codec: Codec, { bytes, type }: Value): Promise<Bytes> {
  const coded = await codec.encode(bytes);
  if (!isBytes(coded))
    throw new FairlaneError("CODEC_FAILED", "the codec's encode did not return a Uint8Array");
  const out = new Uint8Array(mark.length + 1 + coded.length);
  out.set([...mark, type === "json" ? codedJSON : codedBytes]);
  out.set(coded, mark.length + 1);
  return out;
}

/** decodeWith returns data that no codec wrote unchanged. */
export async function decodeWith(codec: Codec, data: Bytes, what: string): Promise<Value> {
  const coded = data.length > mark.length && mark.every((byte, i) => data[i] === byte);
  if (!coded) return { bytes: data, type: "bytes" };
  try {
    const decoded = await codec.decode(data.subarray(mark.length + 1));
    // WebCrypto returns an ArrayBuffer.
    if (!isBytes(decoded) && tagOf(decoded) !== "ArrayBuffer")
      throw new Error("decode did not return a Uint8Array");
    const bytes = new Uint8Array(decoded);
    return { bytes, type: data[mark.length] === codedJSON ? "json" : "bytes" };
  } catch (error) {
    const why = isError(error) ? error.message || error.name : String(error);
    throw new FairlaneError("CODEC_FAILED", `the codec cannot decode the ${what}: ${why}`, { cause: error });
  }
}
