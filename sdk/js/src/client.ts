import { Batch, type Added } from "./batch.js";
import { Payloads, type Codec } from "./codec.js";
import { FairlaneError, fromBody, invalid, type ErrorBody } from "./errors.js";
import { checkBulkFilter, wireFilter, wireStates, type JobFilter } from "./filter.js";
import { Job, type Cancel } from "./job.js";
import { Link, type Logger } from "./link.js";
import type { TLS } from "./node.js";
import { Queues } from "./queues.js";
import { Schedules } from "./schedules.js";
import { Session } from "./session.js";
import { currentNames } from "./options.js";
import { newJob, type EnqueueOptions, type Input, type Task } from "./task.js";
import { span } from "./time.js";
import { eventOf, isAfter, jobInfo, type Event, type JobInfo, type State } from "./types.js";
import type { Json } from "./wire.js";

export interface ClientOptions {
  /**
   * The cluster's nodes. Any one is enough; list several so that the client can fail over. Defaults
   * to FAIRLANE_ENDPOINTS, or to the node on this machine.
   */
  endpoints?: string[] | string;
  /** The API key. Defaults to FAIRLANE_API_KEY, or to the file named by FAIRLANE_API_KEY_FILE. */
  key?: string;
  /** A file that contains the API key. It is reloaded every minute and when the key is rejected. */
  keyFile?: string;
  /** The name under which operators see this client. */
  name?: string;
  /**
   * The timeout for a request, including its retries. Defaults to 30,000. It does not apply to
   * waiting for a job or to streams.
   */
  timeoutMs?: number;
  /** How long to keep trying if no node has ever responded. Defaults to 1,500. */
  firstContactMs?: number;
  /**
   * A private certificate authority (CA) and, for mTLS, a client certificate. Node only. Defaults
   * to the files named by FAIRLANE_TLS_CA, FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY.
   */
  tls?: TLS;
  /** Transforms payloads and results, for example to encrypt them. */
  codec?: Codec;
  /** Sends the requests. Defaults to node:http in Node, and to the global fetch elsewhere. */
  fetch?: typeof fetch;
  /** Receives log messages from the client and its workers. By default, warnings go to the console. */
  logger?: Logger;
}

const optionNames = [
  "endpoints",
  "key",
  "keyFile",
  "name",
  "timeoutMs",
  "firstContactMs",
  "tls",
  "codec",
  "fetch",
  "logger",
];

export interface NewJob<A = unknown> {
  task: Task<A, unknown> | string;
  args?: NoInfer<A>;
  options?: EnqueueOptions;
}

export interface EventFilter {
  /**
   * The ID of the last event that you processed. Omit it to start from now, or pass "0" to start
   * from the oldest retained event.
   */
  after?: string;
  job?: string;
  queue?: string;
  user?: string;
  states?: State[];
  schedule?: string;
}

/**
 * A client that enqueues and monitors jobs in any runtime with `fetch`. Create one per process. It
 * does not connect until its first request.
 *
 * Requests are retried across failovers and deduplicated by the cluster, so each takes effect at
 * most once. A write that times out or is aborted after it was sent throws UNKNOWN_OUTCOME.
 */
export class Client implements AsyncDisposable {
  /** @internal */ readonly link: Link;
  /** @internal */ readonly options: ClientOptions;
  /** @internal */ readonly logger: Logger;
  /** @internal */ readonly payloads: Payloads;
  readonly queues: Queues;
  readonly schedules: Schedules;
  private readonly session: Session;
  private readonly batch = new Batch(
    (job, signal) => this.session.call<Added>("JobService/Enqueue", { job }, signal, isKeyed(job)),
    async (jobs) => {
      const limit = this.limit({});
      try {
        const request = { jobs },
          keyed = jobs.every(isKeyed);
        return (
          await this.session.call<{ results: Added[] }>(
            "JobService/EnqueueMany",
            request,
            limit.signal,
            keyed,
          )
        ).results;
      } finally {
        limit.end();
      }
    },
  );
  private readonly timeoutMs: number;
  private closing: Promise<void> | undefined;

  constructor(options: ClientOptions = {}) {
    for (const name of Object.keys(options)) {
      if (!optionNames.includes(name))
        throw invalid("option " + name, "unknown", `expected one of ${optionNames.join(", ")}`);
    }
    this.options = options;
    this.link = new Link(options);
    this.payloads = new Payloads(options.codec);
    this.logger = options.logger ?? {
      debug: () => {},
      info: () => {},
      warn: (...line) => console.warn(...line),
    };
    const { key, nodes } = this.link;
    const open = nodes.urls.find(
      (url) => url.startsWith("http:") && !/\/\/(localhost|127\.|\[::1\])/.test(url),
    );
    if (open && (key.value ?? key.file)) {
      this.logger.warn(
        `fairlane: the API key is sent to ${open} unencrypted, so anyone who can read the traffic can use it; enable TLS on the nodes`,
      );
    }
    this.session = new Session(this.link, options.name ?? "js");
    this.timeoutMs = options.timeoutMs ?? 30_000;
    this.queues = new Queues(this);
    this.schedules = new Schedules(this);
  }

  /** Enqueues a job. When this resolves, the job is stored on disk on a majority of nodes. */
  async enqueue<A, R, I = A>(
    task: Task<A, R, I>,
    args: NoInfer<Input<A, I>>,
    options?: EnqueueOptions & Cancel,
  ): Promise<Job<R>>;
  async enqueue(kind: string, args?: unknown, options?: EnqueueOptions & Cancel): Promise<Job>;
  async enqueue(task: Named | string, args?: unknown, o: EnqueueOptions & Cancel = {}): Promise<Job> {
    const limit = this.limit(o);
    try {
      const job = await this.payloads.sealJob(message({ task, args, options: o }));
      const added = await this.batch.add(job, limit.signal);
      return new Job(this, added.id!, added.deduplicated);
    } finally {
      limit.end();
    }
  }

  /**
   * Enqueues up to 1,000 jobs in one request. Returns one entry per job, in order: its handle, or
   * the error that rejected it. With `allOrNothing`, no job is added if any is rejected.
   */
  async enqueueMany<T extends readonly unknown[]>(
    jobs: { readonly [K in keyof T]: NewJob<T[K]> },
    o: Cancel & { allOrNothing?: boolean } = {},
  ): Promise<(Job | FairlaneError)[]> {
    if (jobs.length === 0) return [];
    if (jobs.length > 1000)
      throw invalid("jobs", `an array of ${jobs.length} jobs`, "the maximum per request is 1,000");
    const messages = await Promise.all(jobs.map((job) => this.payloads.sealJob(message(job))));
    const request = { jobs: messages, allOrNothing: o.allOrNothing === true };
    const answer = await this.change<{ results: Added[] }>(
      "JobService/EnqueueMany",
      request,
      o,
      messages.every(isKeyed),
    );
    return answer.results.map((one) =>
      one.error ? fromBody(one.error) : new Job(this, one.id!, one.deduplicated),
    );
  }

  /** Returns a handle for an existing job ID. Pass the task to type its result. */
  job<R = unknown>(id: string | bigint, _task?: Returns<R>): Job<R> {
    const text = String(id);
    if (!/^[1-9]\d{0,19}$/.test(text))
      throw invalid("id", JSON.stringify(text), "expected a job ID as a decimal string or bigint");
    return new Job<R>(this, text);
  }

  /** Lists the matching jobs, newest first, without their arguments and results. */
  async *jobs(filter: JobFilter & Cancel = {}): AsyncGenerator<JobInfo, void, void> {
    for (let beforeId = "0"; ;) {
      const request = { filter: wireFilter(filter), beforeId, limit: 1000 };
      const page = await this.read<{ jobs?: Json[]; nextBeforeId?: string }>(
        "JobService/List",
        request,
        filter,
      );
      yield* (page.jobs ?? []).map(jobInfo);
      if (!page.nextBeforeId) return;
      beforeId = page.nextBeforeId;
    }
  }

  /** Cancels the matching jobs and returns their number. It rejects empty values and unknown options. */
  async cancelMany(filter: JobFilter & Cancel): Promise<number> {
    return await this.many("JobService/CancelMany", filter);
  }

  /** Retries the matching failed, timed-out and cancelled jobs and returns their number. */
  async retryMany(filter: JobFilter & Cancel): Promise<number> {
    return await this.many("JobService/RetryMany", filter);
  }

  private async many(method: string, filter: JobFilter & Cancel): Promise<number> {
    checkBulkFilter(filter);
    let changed = 0;
    for (let beforeId = "0"; ;) {
      const request = { filter: wireFilter(filter), beforeId };
      // Sent again it skips what it has changed, so it needs no number.
      const step = await this.read<{ changed?: string; nextBeforeId?: string; refused?: ErrorBody }>(
        method,
        request,
        filter,
      );
      changed += Number(step.changed ?? 0);
      if (step.refused) throw fromBody(step.refused);
      if (!step.nextBeforeId) return changed;
      beforeId = step.nextBeforeId;
    }
  }

  /**
   * Streams cluster events in order and without duplicates, across failovers. To resume in another
   * process, pass the last event's ID as `after`.
   */
  async *events(o: EventFilter & Cancel = {}): AsyncGenerator<Event, void, void> {
    let after = o.after ?? "";
    const filter = {
      job: o.job,
      queue: o.queue,
      user: o.user,
      schedule: o.schedule,
      states: wireStates(o.states),
    };
    yield* this.link.follow(
      "EventService/WatchEvents",
      () => ({ ...filter, after }),
      (m) => {
        const events = ((m["events"] as Json[] | undefined) ?? []).map(eventOf),
          out: Event[] = [];
        const until = (m["eventId"] as string | undefined) ?? "";
        if (m["reset"]) {
          after = ""; // what comes now may lie before what was seen
          out.push({ id: events.length ? "" : until, kind: "reset", reason: m["reason"] as string });
        }
        for (const event of events) {
          if (!isAfter(event.id, after)) continue; // known from another connection
          after = event.id;
          out.push(event);
        }
        if (isAfter(until, after)) after = until;
        return { out };
      },
      { signal: o.signal },
    );
  }

  /**
   * Aborts in-flight requests and ends the client's session, waiting at most a second. Stop the
   * client's workers first. It is safe to call more than once.
   */
  async close(): Promise<void> {
    await (this.closing ??= this.link.close(this.session.id));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Returns only the endpoints, so that logging a client or a job does not reveal the API key. */
  toJSON(): object {
    return { endpoints: this.link.nodes.urls };
  }
  [Symbol.for("nodejs.util.inspect.custom")](): object {
    return this.toJSON();
  }

  /** Calls any read-only method of the HTTP API (docs/http-api.md) with its JSON request. */
  async read<T = Json>(method: string, request: object, o: Cancel = {}): Promise<T> {
    const limit = this.limit(o);
    try {
      return await this.link.call<T>(method, () => request, { signal: limit.signal, harmless: true });
    } finally {
      limit.end();
    }
  }

  /** Calls an API method that has a `repeat` field, so that retries take effect at most once. */
  async change<T = Json>(method: string, request: object, o: Cancel = {}, keyed = false): Promise<T> {
    const limit = this.limit(o);
    try {
      return await this.session.call<T>(method, request, limit.signal, keyed);
    } finally {
      limit.end();
    }
  }

  /** @internal opened is what is known about a job that was read. */
  async opened(job: Json): Promise<JobInfo> {
    const info = jobInfo(await this.payloads.openJob(job));
    return { ...info, result: await this.payloads.openResult(info.result as Uint8Array<ArrayBuffer>) };
  }

  private limit(o: Cancel) {
    return span(
      [o.signal, this.link.closed],
      this.timeoutMs,
      () => new FairlaneError("NO_ANSWER", `no response within ${this.timeoutMs} ms (timeoutMs)`),
    );
  }
}

/** Named and Returns are what is needed of a task of any type. */
type Named = Pick<Task<unknown, unknown>, "kind" | "options">;
interface Returns<R> {
  readonly kind: string;
  readonly _?: (args: never) => R;
}

/** isKeyed reports that a job protects itself, so that it may be sent again in another session. */
const isKeyed = (job: Json) => job["idempotencyKey"] !== undefined;

function message({
  task,
  args,
  options = {},
}: {
  task: Named | string;
  args?: unknown;
  options?: EnqueueOptions;
}): Json {
  return typeof task === "string"
    ? newJob(task, args, options)
    : newJob(task.kind, args, { ...currentNames(task.options), ...currentNames(options) });
}
