import type { Client } from "./client.js";
import { checkContext } from "./context.js";
import { draft, validate } from "./enqueue.js";
import type { Cancel } from "./job.js";
import { invalid } from "./errors.js";
import { Job } from "./job.js";
import type { Warn } from "./log.js";
import { scheduleOptions, type ScheduleOptions } from "./options.gen.js";
import { encodeOptions, millis, withoutNonFinite } from "./options.js";
import type { EnqueueOptions, Input, Task } from "./task.js";
import { tidy } from "./tidy.js";
import type { State } from "./types.js";
import type { Json } from "./wire.js";

/** Defines when a job is enqueued, like a cron entry. See docs/features/schedules.md. */
export interface Schedule extends ScheduleOptions {
  name: string;
  /**
   * A cron expression ("0 2 * * mon-fri"), "@daily", "@every 90s" or "@at
   * 2027-01-31T09:00:00+01:00".
   */
  spec: string;
}

export interface ScheduleStatus {
  /** The definition, with the API's field names. */
  schedule: Json & { name: string; spec: string };
  revision: string;
  paused?: boolean;
  /** The next fire time before jitter. Omitted if the schedule will not fire again. */
  nextMs?: number;
  instances?: number;
  waiting?: number;
  lastJob?: string;
  lastState?: State;
  /** The number of its jobs that failed or timed out since one last succeeded. */
  failedInARow?: number;
}

export interface PutOptions {
  /** Reports what would change without changing anything. */
  dryRun?: boolean;
  /** Fails with STALE_REVISION if the schedule has changed since this revision. */
  expectRevision?: string;
  /** Fails if a schedule with this name and a different definition exists. */
  createOnly?: boolean;
}

export interface PutResult {
  change: "created" | "updated" | "unchanged";
  /** The fields that would change. Set only with `dryRun`. */
  differences: { field: string; from?: string; to?: string }[];
  /** Possible problems, such as a queue that no worker serves. Set only with `dryRun`. */
  warnings: string[];
}

/** A time at which a schedule will fire. */
export interface FireTime {
  at: Date;
  /** The time in the schedule's time zone, with its offset. */
  local: string;
  /** Explains an adjustment, such as a shift caused by daylight saving time. */
  note?: string;
}

/** The outcome of one fire time, or of several consecutive ones. */
export interface Tick {
  number: string;
  result: "fired" | "missed" | "skipped" | "coalesced";
  /** A reason listed in docs/features/schedules.md. `text` explains it. */
  reason: string;
  text: string;
  firstFireMs: number;
  lastFireMs: number;
  count: number;
  job?: string;
}

export interface Coordinator {
  name: string;
  /** The job that holds the coordinator. Omitted if the coordinator is free. */
  busyJob?: string;
  headJob?: string;
  waiting?: number;
  members?: ScheduleStatus[];
}

/** Manages schedules, and inspects the coordinators that run jobs one at a time. */
export class Schedules {
  constructor(private readonly client: Client) {}

  /** Creates or updates a schedule. It is idempotent, so every replica can call it on startup. */
  async put<A, I = A>(
    schedule: Schedule,
    task: Task<A, unknown, I> | string,
    args: NoInfer<Input<A, I>>,
    o: EnqueueOptions & PutOptions & Cancel = {},
  ): Promise<PutResult> {
    const { dryRun, expectRevision, createOnly, ...options } = o;
    const job = draft(this.client.warn, task, args, options),
      definition = wire(this.client.warn, schedule);
    if (job.callback)
      throw invalid(
        "option onFinish",
        "not supported in a schedule",
        "omit it, also from the defaults of the task, or let the scheduled job enqueue a job that has it",
      );
    await validate(this.client.warn, job);
    const { trace: _trace, ...untraced } = job.message;
    const message = { ...definition, job: await this.client.payloads.sealJob(untraced, false) };
    const answer = await this.client.change<Partial<PutResult>>(
      "ScheduleService/PutSchedule",
      { schedule: message, dryRun, expectedRevision: expectRevision, createOnly },
      o,
    );
    return {
      change: answer.change!.replace("SCHEDULE_CHANGE_", "").toLowerCase() as "created",
      differences: answer.differences ?? [],
      warnings: answer.warnings ?? [],
    };
  }

  /** Returns the next fire times of a stored schedule, or of a definition that is not stored. */
  async next(schedule: string | Schedule, count = 5, o: Cancel = {}): Promise<FireTime[]> {
    const of =
      typeof schedule === "string" ? { name: schedule } : { schedule: wire(this.client.warn, schedule) };
    const answer = await this.client.read<{ ticks?: { fireMs: string; local: string; note?: string }[] }>(
      "ScheduleService/PreviewSchedule",
      { ...of, limit: count },
      o,
    );
    return (answer.ticks ?? []).map(({ fireMs, ...rest }) => ({ at: new Date(Number(fireMs)), ...rest }));
  }

  /** Returns the outcomes of the latest fire times, newest first. */
  async history(name: string, o: Cancel = {}): Promise<Tick[]> {
    const request = { name, limit: 1000 };
    const answer = await this.client.read<{ ticks?: Json[] }>("ScheduleService/ListTicks", request, o);
    return (answer.ticks ?? []).map((one) => tidy<Tick>(one));
  }

  /** Runs the fire times in an inclusive range, one at a time, and returns their number. */
  async backfill(name: string, from: Date, to: Date, o: Cancel & { dryRun?: boolean } = {}): Promise<number> {
    checkContext(this.client.warn, o, "write", ["dryRun"]);
    const request = { name, fromMs: millis(from, "from"), toMs: millis(to, "to"), dryRun: o.dryRun };
    const answer = await this.client.change<{ ticks?: string }>(
      "ScheduleService/BackfillSchedule",
      request,
      o,
    );
    return Number(answer.ticks ?? 0);
  }

  async get(name: string, o: Cancel = {}): Promise<ScheduleStatus> {
    return tidy(
      (await this.client.read<{ status: Json }>("ScheduleService/GetSchedule", { name }, o)).status,
    );
  }

  async list(o: Cancel & { prefix?: string; group?: string } = {}): Promise<ScheduleStatus[]> {
    checkContext(this.client.warn, o, "filter", ["prefix", "group"]);
    const { signal, prefix, group } = o,
      out: ScheduleStatus[] = [];
    for (let afterName = ""; ;) {
      const page = await this.client.read<{ schedules?: Json[]; nextAfterName?: string }>(
        "ScheduleService/ListSchedules",
        { prefix, group, afterName },
        { signal },
      );
      out.push(...(page.schedules ?? []).map((one) => tidy<ScheduleStatus>(one)));
      if (!page.nextAfterName) return out;
      afterName = page.nextAfterName;
    }
  }

  async delete(name: string, o: Cancel = {}): Promise<void> {
    checkContext(this.client.warn, o, "write");
    await this.client.change("ScheduleService/DeleteSchedule", { name }, o);
  }

  async pause(name: string, o: Cancel = {}): Promise<void> {
    checkContext(this.client.warn, o, "write");
    await this.client.change("ScheduleService/PauseSchedule", { name }, o);
  }

  /** Resumes a paused schedule at its next fire time. */
  async resume(name: string, o: Cancel = {}): Promise<void> {
    checkContext(this.client.warn, o, "write");
    await this.client.change("ScheduleService/ResumeSchedule", { name }, o);
  }

  /** Runs a schedule immediately, even if it is paused. */
  async trigger(name: string, o: Cancel = {}): Promise<Job> {
    checkContext(this.client.warn, o, "write");
    return new Job(
      this.client,
      (await this.client.change<{ job: string }>("ScheduleService/TriggerSchedule", { name }, o)).job,
    );
  }

  async coordinators(o: Cancel = {}): Promise<Coordinator[]> {
    const answer = await this.client.read<{ coordinators?: Json[] }>(
      "ScheduleService/ListCoordinators",
      { limit: 1000 },
      o,
    );
    return (answer.coordinators ?? []).map((one) => tidy<Coordinator>(one));
  }

  async coordinator(name: string, o: Cancel = {}): Promise<Coordinator> {
    return tidy(
      (await this.client.read<{ coordinator: Json }>("ScheduleService/GetCoordinator", { name }, o))
        .coordinator,
    );
  }
}

/** wire is a schedule as the API has it, without its job. */
function wire(warn: Warn, schedule: Schedule): Json {
  const numbers = ["jitterMs", "misfireGraceMs", "maxInstances", "minIntervalMs"];
  return encodeOptions(
    scheduleOptions,
    withoutNonFinite(warn, `schedule ${schedule.name}`, schedule, numbers),
  );
}
