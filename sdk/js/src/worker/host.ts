import type { FromJob, FromRoom, JobRequest, ToJob } from "./messages.js";

/** Host runs the program of room.ts: in a thread of the worker, or in a thread of a child process. */
export interface Host {
  /** noun names the host in messages. */
  readonly noun: "thread" | "process";
  /** pid is that of a process that could be started. */
  readonly pid?: number;
  /** exited resolves after the last message, when the work has ended, with the error for an unfinished job. */
  readonly exited: Promise<unknown>;
  /** run starts a job, and throws if the request cannot be cloned. Close the channel before the next job. */
  run(request: JobRequest, take: (m: FromJob) => void): Channel;
  /** exit asks an idle room to exit cleanly. */
  exit(): void;
  kill(): void;
}

/** Channel belongs to one job, so nothing else can answer for it. A closed one drops messages. */
export interface Channel {
  send(m: ToJob): void;
  close(): void;
}

/** Notice is a message of a room that its host does not handle itself. */
export type Notice = Exclude<FromRoom, { t: "spawned" | "reaped" }>;
