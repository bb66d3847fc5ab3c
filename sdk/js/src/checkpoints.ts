import type { Client } from "./client.js";
import { explainOldNode } from "./control.js";
import { FairlaneError, invalid } from "./errors.js";
import { restoreGetters } from "./getters.js";
import type { Cancel } from "./job.js";
import { describeLoss, utf8Length } from "./json.js";
import { defined } from "./options.js";
import { isReference } from "./payloads.js";
import { payloadBytes } from "./split.js";
import { payloadOf } from "./task.js";
import { resultOf } from "./types.js";
import { isBytes, tagOf } from "./values.js";
import { fromBase64, type Json } from "./wire.js";

// The names and values of checkpoints, and the client's access to them. See docs/features/resumable-jobs.md.

export type CheckpointType = "step" | "cursor" | "child" | "signal";

/** A step, cursor, child or signal of a job. */
export interface Checkpoint {
  type: CheckpointType;
  name: string;
  /** The decoded value, if you passed `values: true`. */
  value?: unknown;
  /** The size of the value in the cluster, after the codec and the store. */
  sizeBytes: number;
  savedAt: Date;
  /** The job and the attempt that saved it. The job differs from the listed one if that is a retry. */
  job: string;
  attempt: number;
  /** How long a step ran. */
  durationMs?: number;
  /** The first ID of a child, and its kind. */
  child?: string;
  kind?: string;
  /** The child was unsuccessful when its parent was retried, so the next `run.enqueue` retries it. */
  needsRetry: boolean;
  /** The signal did not arrive in time. */
  timedOut: boolean;
  /** Who sent a signal. */
  by?: string;
  /** What the attempt reported between its previous step and the save of this one, if anything. */
  cost?: number;
  /** The value was deleted when the job succeeded. A queue with `keepStepValues` keeps it. */
  valueDropped?: boolean;
}

/** Stored is a checkpoint as the API returns it. */
export interface Stored {
  type: string;
  name: string;
  value?: string;
  sizeBytes?: number;
  savedMs?: string;
  job?: string;
  attempt?: number;
  durationMs?: string;
  child?: string;
  kind?: string;
  needsRetry?: boolean;
  timedOut?: boolean;
  by?: string;
  number?: string | number;
  order?: string | number;
  after?: string | number;
  idleMs?: string | number;
  parent?: string;
  output?: string;
  echoed?: boolean;
  retried?: boolean;
  cost?: string;
  valueDropped?: boolean;
}

/** StoredType includes the records for replays, which only workers list. */
export type StoredType = CheckpointType | "error" | "wait";

export const wireType = (type: StoredType): string => "CHECKPOINT_TYPE_" + type.toUpperCase();
export const typeOf = ({ type }: Stored): CheckpointType =>
  type.replace("CHECKPOINT_TYPE_", "").toLowerCase() as CheckpointType;

const maxNameBytes = 128;
export const maxValueBytes = 256 << 10;
/** A checkpoint counts overheadBytes in addition to its name and value. */
export const overheadBytes = 64;
/** A larger value goes into the client's store, because all checkpoints of a job share 2 MiB. */
export const inlineBytes = 16 << 10;

export function checkName(name: unknown, type: CheckpointType | "sleep"): void {
  const field = `the name of a ${type}`;
  if (typeof name !== "string") throw invalid(field, `of type ${tagOf(name)}`, "expected a string");
  if (name && utf8Length(name) <= maxNameBytes && name.isWellFormed() && !name.includes("\0")) return;
  const want = `expected 1 to ${maxNameBytes} bytes of UTF-8 without NUL`;
  throw invalid(field, JSON.stringify(name.slice(0, 200)), want);
}

/** checkValueSize takes the size after the codec and the store. */
export function checkValueSize(what: string, size: number): void {
  if (size <= maxValueBytes) return;
  throw new FairlaneError(
    "TOO_LARGE",
    `the value of ${what} is ${size} bytes, and the limit is 256 KiB. Use a smaller value, or give the ` +
      "clients a store for large values: new Client({ store })",
    { code: "FL1502", metadata: { value: String(size), most: String(maxValueBytes) } },
  );
}

/** bytesMark precedes bytes that would otherwise be read back as something else. */
const bytesMark = new TextEncoder().encode("\0flb");
const isMarked = (bytes: Uint8Array): boolean => bytesMark.every((byte, i) => bytes[i] === byte);

/** encodeBytes copies the binary value of a step or a cursor, which has no task to declare its type. */
export function encodeBytes(bytes: Uint8Array): Uint8Array {
  const mark = isMarked(bytes) || isReference(bytes) || !isBytes(resultOf(bytes)) ? bytesMark : [],
    out = new Uint8Array(mark.length + bytes.length);
  out.set(mark);
  out.set(bytes, mark.length);
  return out;
}

/** decodeValue decodes a value that has passed the store and the codec. */
export function decodeValue(type: CheckpointType, bytes: Uint8Array): unknown {
  if (type === "signal") return resultOf(bytes) ?? null;
  return isMarked(bytes) ? bytes.slice(bytesMark.length) : restoreGetters(resultOf(bytes), bytes);
}

/** readCheckpoints returns all pages of ListCheckpoints. */
export async function readCheckpoints(list: (page: Json) => Promise<Json>): Promise<Stored[]> {
  const all: Stored[] = [];
  let after: unknown;
  do {
    const page = await list({ after, limit: 1000 });
    all.push(...((page["checkpoints"] as Stored[] | undefined) ?? []));
    after = page["nextAfter"];
  } while (after);
  return all;
}

export async function listCheckpoints(
  client: Client,
  id: string,
  values: boolean,
  kept: boolean,
  o: Cancel,
): Promise<Checkpoint[]> {
  const stored = await readCheckpoints((page) =>
    client
      .readWith("ResumeService/ListCheckpoints", { id, values, ...page }, kept ? { kept } : {}, o)
      .catch(explainOldNode),
  );
  const all: Checkpoint[] = [];
  for (const one of stored) {
    const checkpoint = checkpointOf(one);
    if (values && checkpoint.type !== "child" && !checkpoint.timedOut && !checkpoint.valueDropped) {
      o.signal?.throwIfAborted();
      const bytes = await client.payloads.openResult(fromBase64(one.value ?? ""));
      checkpoint.value = decodeValue(checkpoint.type, bytes);
    }
    all.push(checkpoint);
  }
  return all;
}

function checkpointOf(m: Stored): Checkpoint {
  const type = typeOf(m);
  return defined({
    type,
    name: m.name,
    sizeBytes: m.sizeBytes ?? 0,
    savedAt: new Date(Number(m.savedMs ?? 0)),
    job: m.job ?? "0",
    attempt: m.attempt ?? 0,
    durationMs: type === "step" ? Number(m.durationMs ?? 0) : undefined,
    child: m.child,
    kind: m.kind,
    needsRetry: m.needsRetry === true,
    timedOut: m.timedOut === true,
    by: m.by,
    cost: m.cost === undefined ? undefined : Number(m.cost),
    valueDropped: m.valueDropped,
  });
}

/** sendSignal returns whether the signal was stored. */
export async function sendSignal(
  client: Client,
  id: string,
  name: string,
  value: unknown,
  o: Cancel,
): Promise<boolean> {
  checkName(name, "signal");
  const what = `signal ${JSON.stringify(name)}`,
    payload = payloadOf(value, (loss) => client.warn(...describeLoss("a signal", loss)), "value");
  const sealed = await client.unlessAborted(client.payloads.sealJob(payload, true, inlineBytes), o);
  checkValueSize(what, payloadBytes(sealed));
  const { stored, warning } = await client
    .change<{ stored?: boolean; warning?: string }>("ResumeService/SignalJob", { id, name, ...sealed }, o)
    .catch(explainOldNode);
  if (warning) client.logWarnings([warning]);
  return stored === true;
}
