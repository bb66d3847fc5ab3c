import { decode, entry, enumOf, measure, Message, Writer, type Fields } from "./protobuf.js";
import type { Binary, Json } from "./wire.js";

// Enqueue requests as protobuf, which spares a large payload from being escaped into JSON.

/** minBytes is the size below which JSON is as fast. */
const minBytes = 8 << 10;

export const onTimeouts = enumOf("ON_TIMEOUT", "RETRY", "FAIL");
export const traceContext = new Message({ traceparent: [1, "string"], tracestate: [2, "string"] });
export const errorBody = new Message({
  code: [1, "string"],
  reason: [2, "string"],
  message: [3, "string"],
  metadata: [4, entry("string"), "map"],
});

/** firstFields are those of NewJob that every release knows. A node silently drops a field that it does not know. */
const firstFields: Fields = {
  kind: [1, "string"],
  queue: [2, "string"],
  user: [3, "string"],
  priority: [4, "int32"],
  json: [5, "string"],
  data: [6, "bytes"],
  memoryBytes: [7, "uint64"],
  delayMs: [8, "int64"],
  runAtMs: [9, "int64"],
  idempotencyKey: [10, "string"],
  limits: [
    11,
    new Message({
      leaseMs: [1, "int64"],
      heartbeatMs: [2, "int64"],
      maxAttempts: [3, "int32"],
      backoffFirstMs: [4, "int64"],
      backoffFactorPercent: [5, "int32"],
      backoffMostMs: [6, "int64"],
      onTimeout: [7, onTimeouts],
      maxRunMs: [8, "int64"],
      exclusionWindowMs: [9, "int64"],
    }),
  ],
  labels: [12, entry("string"), "map"],
  insertFront: [13, "bool"],
  coordinator: [14, "string"],
};

/** newJob has the fields of format version 9. A job with any other field is sent as JSON. */
export const newJob = new Message({
  ...firstFields,
  options: [
    15,
    new Message({
      needs: [1, entry("int32"), "map"],
      startWithinMs: [2, "int64"],
      limitedBy: [3, "string", "list"],
      cost: [4, "int64"],
      affinity: [5, "string"],
      unique: [6, "string"],
      uniqueUntil: [7, enumOf("UNIQUE_UNTIL", "CLAIMED", "ENDED")],
      debounceMs: [8, "int64"],
      maxDebounceMs: [9, "int64"],
      after: [10, "uint64", "list"],
      when: [11, enumOf("WHEN", "SUCCEEDED", "ENDED")],
      batch: [12, "uint64"],
      open: [13, "bool"],
      afterPositions: [14, "int32", "list"],
      callback: [15, "bool"],
    }),
  ],
  trace: [16, traceContext],
});

const repeat = new Message({ session: [1, "uint64"], number: [2, "uint64"], lowest: [3, "uint64"] });
const added: Fields = { id: [1, "uint64"], deduplicated: [2, "bool"], warning: [4, "string"] };

const methodsFor = (job: Message): Record<string, { request: Message; response: Message }> => ({
  "JobService/Enqueue": {
    request: new Message({ job: [1, job], repeat: [2, repeat] }),
    response: new Message(added),
  },
  "JobService/EnqueueMany": {
    request: new Message({ jobs: [1, job, "list"], allOrNothing: [2, "bool"], repeat: [3, repeat] }),
    response: new Message({ results: [1, new Message({ ...added, error: [3, errorBody] }), "list"] }),
  },
});
const methods = methodsFor(newJob),
  firstMethods = methodsFor(new Message(firstFields));

/**
 * toBinary encodes a request, or returns undefined if it should be JSON. It needs Node's Buffer. `hasFormat9` is
 * called only if the request depends on it.
 */
export function toBinary(method: string, request: Json, hasFormat9: () => boolean): Binary | undefined {
  const types = methods[method],
    jobs = request["jobs"] ?? [request["job"]];
  if (!types || !Array.isArray(jobs) || !jobs.some(isLarge)) return undefined;
  if (measure(types.request, request) === Infinity) return undefined;
  if (measure(firstMethods[method]!.request, request) === Infinity && !hasFormat9()) return undefined;
  const writer = new Writer(0);
  writer.add(types.request, request);
  return { bytes: writer.bytes as Binary["bytes"], decode: (bytes) => decode(types.response, bytes) };
}

const isLarge = (job: { json?: string; data?: string } | undefined): boolean =>
  ((job?.json ?? job?.data)?.length ?? 0) >= minBytes;
