import { Deserializer, Serializer } from "node:v8";
import type { Notice } from "./host.js";
import type { FromJob, JobRequest, RoomSetup, ToJob } from "./messages.js";
import type { Thrown } from "./portable.js";

// The messages between a worker and a handler process. They wrap those of the thread in that process.

export type ToProcess =
  | ({ t: "start" } & RoomSetup)
  | { t: "run"; request: JobRequest }
  | { t: "job"; m: ToJob }
  | { t: "close" }
  | { t: "exit" };

export type FromProcess =
  | { t: "notice"; m: Notice }
  /** accepted precedes the handler, whose own messages a crash can overtake. */
  | { t: "accepted"; fence: string }
  | { t: "job"; fence: string; m: FromJob }
  /** ended: the thread has exited. The process waits to be killed, so that its descendants can still be found. */
  | { t: "ended"; status: number | undefined; error: Thrown };

/** serialize clones as a MessagePort does. Node's own IPC would deliver bytes as views of a larger buffer. */
export function serialize(m: ToProcess | FromProcess): Uint8Array {
  const serializer = new Serializer();
  serializer.writeHeader();
  serializer.writeValue(m);
  return serializer.releaseBuffer();
}

/** deserialize returns undefined for other messages on the channel, such as those of node --watch. */
export function deserialize<M extends ToProcess | FromProcess>(data: unknown): M | undefined {
  if (!ArrayBuffer.isView(data)) return undefined;
  const deserializer = new Deserializer(data as Uint8Array);
  deserializer.readHeader();
  return deserializer.readValue() as M;
}
