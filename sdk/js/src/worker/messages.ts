import type { TLS } from "../node.js";
import type { Json } from "../wire.js";

// What the two threads of a worker tell each other. The main one runs handlers; the other one holds
// the connection and the claims, so that leases live on while a handler blocks.

/** Config of the thread that holds the connection. */
export interface Config {
  endpoints: string[];
  key: string | undefined;
  keyFile: string | undefined;
  tls: TLS | undefined;
  name: string;
  /** defaultName: the SDK chose the name, so it can add the API key's prefix. */
  defaultName: boolean;
  lanes: string;
  user: string;
  kinds: string[];
  /** memoryBytes and resources are undefined unless they are used, because an older cluster rejects them. */
  memoryBytes: number | undefined;
  resources: Record<string, number> | undefined;
  formerGone: boolean;
  graceMs: number;
  stopMs: number;
  maxBlockedMs: number;
  singleCalls: boolean;
  /** observed: events are wanted. Each costs as much as handing over a job. */
  observed: boolean;
  /** turns counts the turns of the main thread's loop. */
  turns: Int32Array;
}

/** Outcome of a run. */
export type Outcome =
  | { result: Uint8Array }
  | { error: string; discard?: boolean; retryAfterMs?: number }
  | { snoozeMs: number }
  | { giveBackMs: number };

export type Stop = "LOST_CLAIM" | "CANCELLED" | "DRAINING";

/** Done is a handler that has ended. */
export interface Done {
  fence: string;
  outcome: Outcome;
}

export type ToThread =
  | { t: "done"; all: Done[] }
  | { t: "write"; fence: string; data: Uint8Array }
  | { t: "progress"; fence: string; fraction: number; message: string }
  | { t: "drain" };

export type ToMain =
  | { t: "run"; fence: string; lane: string; job: Json }
  | { t: "stop"; fence: string; reason: Stop }
  /** taken: the cluster has that many bytes of the output. */
  | { t: "taken"; fence: string; bytes: number }
  | { t: "log"; level: "debug" | "info" | "warn"; message: string; details?: object }
  | { t: "event"; event: WorkerEvent }
  | { t: "end"; error?: { reason: string; message: string; code: string; metadata: Record<string, string> } };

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
