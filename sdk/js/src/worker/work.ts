import type { Json } from "../wire.js";
import type { ClaimedJob } from "./messages.js";
import { decode, Message, type Type } from "./protobuf.js";

// The messages of WorkerService.Work, from proto/fairlane/v1. The stream is binary because encoding each
// job as JSON would double the leader's CPU time for it.

const entry = (value: Type): Message => new Message({ key: [1, "string"], value: [2, value] });
const statuses = ["UNSPECIFIED", "OK", "LOST", "CANCELLED"].map((name) => "CLAIM_STATUS_" + name);
const onTimeouts = ["UNSPECIFIED", "RETRY", "FAIL"].map((name) => "ON_TIMEOUT_" + name);
const emptyReasons = ["UNSPECIFIED", "NOTHING", "AT_CAPACITY", "DRAINING"].map(
  (name) => "EMPTY_REASON_" + name,
);

const finishRequest = new Message({
  fence: [2, "uint64"],
  number: [3, "uint64"],
  success: [5, new Message({ result: [1, "bytes"] })],
  failure: [
    6,
    new Message({
      error: [1, "string"],
      discard: [2, "bool"],
      retryAfterMs: [3, "int64"],
      cause: [4, "uint64"],
    }),
  ],
  snooze: [7, new Message({ delayMs: [1, "int64"], limit: [2, "string"] })],
  next: [8, new Message({ lane: [1, "int32"] })],
  rest: [9, new Message({ offset: [1, "uint64"], data: [2, "bytes"] })],
  cost: [10, "int64"],
  suspend: [
    11,
    new Message({
      signal: [1, "string"],
      timeoutMs: [2, "int64"],
      waits: [3, "uint64", "list"],
      skipped: [4, "uint64", "list"],
      busyMs: [5, "int64"],
    }),
  ],
});
const outputPart = new Message({
  fence: [1, "uint64"],
  offset: [2, "uint64"],
  data: [3, "bytes"],
  progress: [4, new Message({ fraction: [1, "double"], message: [2, "string"] })],
});
const workCall = new Message({
  id: [1, "uint64"],
  claim: [2, new Message({ lane: [2, "int32"], waitMs: [3, "int64"], number: [4, "uint64"] })],
  finish: [3, finishRequest],
  release: [4, new Message({ fences: [2, "uint64", "list"], number: [3, "uint64"] })],
  heartbeat: [5, new Message({ fences: [2, "uint64", "list"], resumable: [3, "bool"] })],
  output: [6, new Message({ parts: [2, outputPart, "list"] })],
});
export const workRequest = new Message({
  session: [1, "uint64"],
  lowest: [2, "uint64"],
  calls: [3, workCall, "list"],
  settle: [4, "uint64", "list"],
  keepAlive: [5, "bool"],
});

const errorBody = new Message({
  code: [1, "string"],
  reason: [2, "string"],
  message: [3, "string"],
  metadata: [4, entry("string"), "map"],
});
const claim = new Message({
  fence: [1, "uint64"],
  job: [2, "bytes"], // the main thread decodes it with jobOf
  leaseMs: [3, "int64"],
  heartbeatMs: [4, "int64"],
  maxRunMs: [5, "int64"],
});
const claimResponse = new Message({ claim: [1, claim], reason: [2, emptyReasons], parkedMs: [3, "int64"] });
const outputStatus = new Message({ status: [1, statuses], end: [2, "uint64"], error: [3, errorBody] });
const workAnswer = new Message({
  id: [1, "uint64"],
  claim: [2, claimResponse],
  finish: [3, new Message({ error: [1, errorBody], cancelled: [3, "bool"], next: [4, claimResponse] })],
  heartbeat: [
    5,
    new Message({ statuses: [1, statuses, "list"], unlisted: [2, "uint64", "list"], draining: [3, "bool"] }),
  ],
  output: [6, new Message({ statuses: [1, outputStatus, "list"] })],
  error: [7, errorBody],
});
export const workResponse = new Message({
  leaderUrl: [1, "string"],
  answers: [2, workAnswer, "list"],
  heartbeatNow: [3, "bool"],
});

/** job has the fields that a Run or the log shows. */
const job = new Message({
  id: [1, "uint64"],
  kind: [2, "string"],
  queue: [3, "string"],
  user: [4, "string"],
  priority: [5, "int32"],
  json: [7, "string"],
  data: [8, "bytes"],
  memoryBytes: [9, "uint64"],
  attempt: [10, "int32"],
  charged: [11, "int32"],
  maxAttempts: [12, "int32"],
  labels: [22, entry("string"), "map"],
  retryOf: [23, "uint64"],
  coordinator: [28, "string"],
  schedule: [29, "string"],
  fireMs: [30, "int64"],
  fireCause: [31, "string"],
  limits: [37, new Message({ onTimeout: [7, onTimeouts] })],
  options: [
    38,
    new Message({
      needs: [1, entry("int32"), "map"],
      limitedBy: [3, "string", "list"],
      cost: [4, "int64"],
      affinity: [5, "string"],
      batch: [12, "uint64"],
    }),
  ],
  trace: [41, new Message({ traceparent: [1, "string"], tracestate: [2, "string"] })],
  prerequisites: [
    43,
    new Message({
      total: [1, "uint64"],
      unfinished: [2, "uint64"],
      succeeded: [3, "uint64"],
      failed: [4, "uint64"],
      timedOut: [5, "uint64"],
      cancelled: [6, "uint64"],
      isBatch: [7, "bool"],
      open: [8, "bool"],
      cause: [11, "uint64"],
      source: [12, "uint64"],
    }),
  ],
  origin: [44, "uint64"],
  checkpoints: [48, "int32"],
  checkpointOwner: [49, "uint64"],
  children: [50, new Message({ unfinished: [2, "uint64"] })],
  replayRecords: [55, "int32"],
});

export function jobOf(claimed: ClaimedJob): Json {
  if (!ArrayBuffer.isView(claimed)) return claimed;
  const decoded = decode(job, claimed);
  // The buffer also holds other jobs.
  if (decoded["data"]) decoded["data"] = (decoded["data"] as Uint8Array).slice();
  return decoded;
}
