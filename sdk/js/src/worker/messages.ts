import type { Level } from "../log.js";
import type { Loaded } from "../node.js";
import type { Prerequisite, ResultsQuery } from "../prerequisites.js";
import type { Json } from "../wire.js";
import type { Devices } from "./devices.js";
import type { Thrown } from "./portable.js";
import type { Suspend } from "./resume/errors.js";
import type { StepCounts } from "./resume/grants.js";
import type { Call, Reply } from "./resume/remote.js";

// The messages between a worker's threads. The main thread runs handlers. The connection thread holds the
// session and the claims, so that leases are renewed while a handler blocks. Handler threads serve handleIn.

/** Config of the thread that holds the connection. */
export interface Config {
  endpoints: string[];
  key: string | undefined;
  keyFile: string | undefined;
  tls: Loaded | undefined;
  name: string;
  /** defaultName: the SDK chose the name, so it can add the API key's prefix. */
  defaultName: boolean;
  lanes: string;
  user: string;
  kinds: string[];
  /** memoryBytes, resources and warm are undefined unless they are used, because an older cluster rejects them. */
  memoryBytes: number | undefined;
  resources: Record<string, number> | undefined;
  warm: number | undefined;
  formerGone: boolean;
  graceMs: number;
  stopMs: number;
  exitWhenIdleMs: number | undefined;
  maxBlockedMs: number;
  runThroughOutages: boolean;
  singleCalls: boolean;
  /** observed: events are wanted. Each costs as much as handing over a job. */
  observed: boolean;
  /** turns counts the turns of the main thread's loop. */
  turns: Int32Array;
}

/**
 * Outcome of a run. `cost` is the actual cost, `sequence` is the number of the attempt's last save, `cause` is
 * the child that failed the job, and `limit` is paused for the snooze.
 */
export type Outcome = { cost?: number; sequence?: number; steps?: StepCounts } & (
  | { result: Uint8Array }
  | { error: string; discard?: boolean; retryAfterMs?: number; cause?: string }
  | { suspend: Suspend }
  | { snoozeMs: number; limit?: string }
  | { giveBackMs: number }
);

/** Stop is why a handler should stop. It sees TIMED_OUT as a TimedOut, whose reason is LOST_CLAIM. */
export type Stop = "LOST_CLAIM" | "TIMED_OUT" | "CANCELLED" | "DRAINING";

/** @internal Node's own types stay out of the declarations, which must compile without them. */
type MessagePort = import("node:worker_threads").MessagePort;

/** @internal ThreadData starts the connection thread. */
export interface ThreadData {
  config: Config;
  port: MessagePort;
}

/** ClaimedJob is the job of a claim: JSON from a unary RPC, or still encoded from the stream. */
export type ClaimedJob = Json | Uint8Array;

/** Assigned is a job to run. `timed` means that the attempt has a timeout. */
export interface Assigned {
  fence: string;
  job: ClaimedJob;
  lane: string;
  timed: boolean;
  leaseMs: number;
  maxRunMs?: number;
  /** ignoresMemory: the worker has no memory budget, and the lane no memory cap. */
  ignoresMemory?: boolean;
}

/** Status is what the cluster has told the main thread about a claim, or DRAINING to release it between steps. */
export type Status = "LOST" | "CANCELLED" | "DRAINING";

/** Relayed is a request of the main thread for the worker's stream. */
export interface Relayed {
  id: number;
  kind: "save" | "children";
  request: Json;
}

/** RelayedAnswer has no WorkAnswer if the stream could not carry the request, or ended before the response. */
export interface RelayedAnswer {
  id: number;
  answer: Json | undefined;
}

export type ToThread =
  | { t: "relay"; all: Relayed[] }
  | { t: "done"; all: { fence: string; outcome: Outcome }[] }
  | { t: "write"; fence: string; data: Uint8Array; intervalMs: number | undefined }
  | { t: "progress"; fence: string; fraction: number; message: string }
  | { t: "status"; fence: string; status: Status }
  /** remaining: this much is left of maxRunMs. */
  | { t: "remaining"; fence: string; ms: number }
  | { t: "drain" };

export type ToMain =
  | { t: "run"; session: string; all: Assigned[]; canRelay: boolean }
  | { t: "relayed"; all: RelayedAnswer[] }
  | { t: "stop"; fence: string; reason: Stop }
  /** outage: the handler should stop because the lease may soon expire, but the claim is not lost. */
  | { t: "outage"; fence: string }
  /** taken: the cluster has at least this many bytes of the output. */
  | { t: "taken"; fence: string; bytes: number }
  /** rejected: the rest of the output cannot be stored. */
  | { t: "rejected"; fence: string; why: string }
  | { t: "log"; level: Level; message: string; details?: object }
  | { t: "event"; event: WorkerEvent }
  | { t: "end"; error?: { reason: string; message: string; code: string; metadata: Record<string, string> } };

/** @internal RoomData starts a handler thread. */
export interface RoomData {
  file: string;
  stopMs: number;
  control: MessagePort;
}

/** RoomSetup is what a host needs to start a handler thread. `program` is the text of room.ts. */
export interface RoomSetup {
  program: string;
  file: string;
  stopMs: number;
}

/** JobRequest is a job for a handler thread. `checked` replaces its arguments if its task has a schema. */
export interface JobRequest {
  fence: string;
  job: Json;
  devices: Devices;
  checked?: { args: unknown };
  result?: "bytes";
}

/** @internal `port` is the job's own channel. */
export type ToRoom = ({ t: "run"; port: MessagePort } & JobRequest) | { t: "exit" };

export type FromRoom =
  | ({ t: "busy" } & Busy)
  | { t: "loaded" }
  | { t: "broken"; error: Thrown }
  | { t: "stray"; job: string | undefined; error: Thrown }
  /** spawned: `fence` is the attempt that started the child process, if any. */
  | { t: "spawned"; pid: number; fence: string | undefined }
  | { t: "reaped"; pid: number }
  /** retire: code that a finished job left behind wants the thread to exit. */
  | { t: "retire" };

/** Busy says how long after its suspension a branch of an attempt continued. */
export interface Busy {
  job: string;
  fence: string;
  busyMs: number;
}

export type ToJob =
  | Reply
  | { t: "stop"; reason: Stop }
  | { t: "outage" }
  | { t: "has"; bytes: number }
  | { t: "failed"; error: Thrown }
  | { t: "result"; pass: number; next: IteratorResult<Prerequisite, void> }
  | { t: "result"; pass: number; error: Thrown };

export type FromJob =
  | Call
  | { t: "started" }
  /** observed: the handler may have noticed the stop for an outage, so no later save or result counts. */
  | { t: "observed" }
  | { t: "write"; data: Uint8Array; intervalMs: number | undefined }
  | { t: "progress"; fraction: number; message: string }
  | { t: "cost"; cost: number; method: "setCost" | "addCost" }
  | { t: "warn"; cause: string; message: string }
  /** result asks for the next prerequisite of one pass. The main thread has the client, the codec and the store. */
  | { t: "result"; pass: number; query: ResultsQuery }
  /** lingers: the attempt was stopped, so its outcome counts only after `quiet` or the thread's exit. */
  | { t: "lingers" }
  | { t: "quiet" }
  | { t: "returned"; result: Uint8Array }
  | { t: "threw"; error: Thrown }
  /** stuck: a stray error has kept the handler from returning, so the thread exits. */
  | { t: "stuck"; error: Thrown };

/** An event that a worker passes to its `observe` callback. */
export interface WorkerEvent {
  /**
   * registered and draining are about the worker. started and ended are about a handler. finished
   * and refused mean that the cluster accepted or rejected the outcome. released and lost mean that
   * the claim ended without an outcome.
   */
  kind: "registered" | "draining" | "started" | "ended" | "finished" | "refused" | "released" | "lost";
  job?: string;
  fence?: string;
  attempt?: number;
  /** The details of an ended, refused or lost event. */
  why?: string;
}
