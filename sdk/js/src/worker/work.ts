import { errorBody, newJob, onTimeouts, traceContext } from "../binary.js";
import { decode, entry, enumOf, Message } from "../protobuf.js";
import type { Json } from "../wire.js";
import type { ClaimedJob } from "./messages.js";

// The messages of WorkerService.Work, from proto/fairlane/v1. The stream is binary because encoding each
// job as JSON would double the leader's CPU time for it.

const statuses = enumOf("CLAIM_STATUS", "OK", "LOST", "CANCELLED");
const emptyReasons = enumOf("EMPTY_REASON", "NOTHING", "AT_CAPACITY", "DRAINING");

const newCheckpoint = new Message({
  type: [1, enumOf("CHECKPOINT_TYPE", "STEP", "CURSOR", "CHILD", "SIGNAL", "ERROR")],
  name: [2, "string"],
  value: [3, "bytes"],
  durationMs: [4, "int64"],
  after: [5, "uint64"],
  parent: [6, "string"],
  output: [7, "bytes"],
  idleMs: [8, "int64"],
});
const newWait = new Message({
  name: [1, "string"],
  timeoutMs: [2, "int64"],
  children: [3, "uint64", "list"],
  after: [4, "uint64"],
  parent: [5, "string"],
  idleMs: [6, "int64"],
});
const newChild = new Message({ name: [1, "string"], job: [2, newJob], hasPriority: [3, "bool"] });
/** A request with another field is a unary RPC. Those are rare, and one with busyMs can outlive the stream. */
export const resumeRequests = {
  save: new Message({
    session: [1, "uint64"],
    fence: [2, "uint64"],
    sequence: [3, "uint64"],
    checkpoints: [4, newCheckpoint, "list"],
    cost: [5, "int64"],
    startsStep: [6, "bool"],
    replay: [7, "bool"],
    waits: [8, newWait, "list"],
    steps: [13, new Message({ paid: [1, "int32"], running: [2, "int32"], waiting: [3, "int32"] })],
    awaitChildren: [14, "bool"],
  }),
  children: new Message({ session: [1, "uint64"], fence: [2, "uint64"], children: [3, newChild, "list"] }),
};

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
  save: [7, resumeRequests.save],
  children: [8, resumeRequests.children],
});
export const workRequest = new Message({
  session: [1, "uint64"],
  lowest: [2, "uint64"],
  calls: [3, workCall, "list"],
  settle: [4, "uint64", "list"],
  keepAlive: [5, "bool"],
});

const waitStatus = new Message({
  number: [1, "uint64"],
  order: [2, "uint64"],
  after: [3, "uint64"],
  remainingMs: [5, "int64"],
  holdMs: [6, "int64"],
});
const succeededChild = new Message({
  id: [1, "uint64"],
  kind: [2, "string"],
  queue: [3, "string"],
  state: [6, enumOf("JOB_STATE", "SCHEDULED", "PENDING", "RUNNING", "SUCCEEDED")],
  result: [20, "base64"],
  error: [21, "string"],
  labels: [22, entry("string"), "map"],
  redacted: [34, "bool"],
  origin: [44, "uint64"],
});
const saveResponse = new Message({
  cancelled: [1, "bool"],
  replay: [3, "bool"],
  orders: [4, "uint64", "list"],
  waits: [5, waitStatus, "list"],
  renewed: [6, "bool"],
  warning: [8, "string"],
  release: [9, "bool"],
  grant: [10, new Message({ revision: [1, "uint64"], steps: [2, "int32"], remainingRunMs: [3, "int64"] })],
  children: [11, succeededChild, "list"],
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
  save: [8, saveResponse],
  children: [
    9,
    new Message({ ids: [1, "uint64", "list"], error: [2, errorBody], unfinished: [3, "uint64"] }),
  ],
});
export const workResponse = new Message({
  leaderUrl: [1, "string"],
  answers: [2, workAnswer, "list"],
  heartbeatNow: [3, "bool"],
  resumeCalls: [4, "bool"],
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
  trace: [41, traceContext],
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

const identity = new Message({ id: [1, "uint64"], attempt: [10, "int32"] });

/** identityOf decodes only a job's ID and attempt, without a pass over its payload. */
export const identityOf = (claimed: ClaimedJob): Json =>
  ArrayBuffer.isView(claimed) ? decode(identity, claimed) : claimed;

export function jobOf(claimed: ClaimedJob): Json {
  if (!ArrayBuffer.isView(claimed)) return claimed;
  const decoded = decode(job, claimed);
  // The buffer also holds other jobs.
  if (decoded["data"]) decoded["data"] = (decoded["data"] as Uint8Array).slice();
  return decoded;
}
