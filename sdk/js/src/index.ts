export type { Batch } from "./batch.js";
export type { Checkpoint } from "./checkpoints.js";
export { Client, type ClientOptions, type EventFilter } from "./client.js";
export type { NewJob } from "./enqueue.js";
export type { Codec } from "./codec.js";
export type { AttemptInfo, JobUpdate, UpdatedJob } from "./control.js";
export { FairlaneError, JobError, reasonOf, type Reason } from "./errors.js";
export type { JobFilter } from "./filter.js";
export { type Cancel, type Chunk, Job } from "./job.js";
export type {
  LimitInfo,
  LimitNumbers,
  Limits,
  LimitSettings,
  LimitState,
  LimitTarget,
  Rate,
} from "./limits.js";
export type { Logger } from "./log.js";
export type { Middleware, OutgoingJob } from "./middleware.js";
export type { TLS } from "./node.js";
export type { JobRef } from "./options.gen.js";
export type { Prerequisite, ResultsOptions } from "./prerequisites.js";
export type { QueueCounts, QueueInfo, Queues, QueueSettings, UserShare } from "./queues.js";
export type { RepairPlan } from "./repair.js";
export type {
  Coordinator,
  FireTime,
  PutOptions,
  PutResult,
  Schedule,
  Schedules,
  ScheduleStatus,
  Tick,
} from "./schedules.js";
export { DirectoryStore, type Store } from "./store.js";
export { task, type Callback, type EnqueueOptions, type Schema, type Task } from "./task.js";
export type { TraceContext } from "./trace.js";
export {
  type ChildCounts,
  type Event,
  isFinal,
  type JobInfo,
  type Prerequisites,
  type Progress,
  type StartedStep,
  type State,
  type Why,
} from "./types.js";
export type { Users, UserSettings } from "./users.js";
