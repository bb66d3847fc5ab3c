import { invalid } from "../errors.js";
import { defined, entries } from "../options.js";
import type { Prerequisite } from "../prerequisites.js";
import type { TraceContext } from "../trace.js";
import { isFinal } from "../types.js";
import type { Stop } from "../worker/messages.js";
import type { Suspend, Wait } from "../worker/resume/errors.js";
import type { DurableRun } from "../worker/resume/types.js";
import { Running } from "../worker/run.js";
import { History, type FakeChild, type FakeProgress } from "./history.js";

export interface FakeRunOptions extends FakeProgress {
  id?: string;
  /** Defaults to `id`. */
  origin?: string;
  kind?: string;
  queue?: string;
  user?: string;
  /** Defaults to 1. The earlier attempts count as failed. */
  attempt?: number;
  /** Defaults to 4, as in a new cluster. */
  maxAttempts?: number;
  /** Sets `run.lastAttempt`, which otherwise follows from `attempt` and `maxAttempts`. */
  lastAttempt?: boolean;
  labels?: Record<string, string>;
  trace?: TraceContext;
  memoryBytes?: number;
  needs?: Record<string, number>;
  limitedBy?: string | readonly string[];
  cost?: number;
  affinity?: string;
  batch?: string;
  /** The prerequisites, which also set the counts in `run.prerequisites`. Their state defaults to succeeded. */
  results?: readonly Partial<Prerequisite>[];
}

/**
 * A run for calling a handler directly in a test:
 *
 *     const fake = new FakeRun({ attempt: 2 });
 *     assert.deepEqual(await shrink({ url }, fake.run), { path });
 *     assert.match(fake.output, /done/);
 */
export class FakeRun {
  readonly run: DurableRun;
  /** The handler's progress reports. */
  readonly reports: { fraction: number; message: string }[] = [];
  private readonly running: Running;
  private readonly parts: Uint8Array[] = [];

  private readonly history: History;

  constructor(
    private readonly options: FakeRunOptions = {},
    /** @internal */ earlier?: { history: History; charged: number; suspension?: Suspend },
  ) {
    const { needs, limitedBy = [], cost, affinity, batch, results, lastAttempt, ...rest } = options,
      { steps, cursors, children, signals, timedOut, ...given } = rest;
    this.history = earlier?.history ?? new History();
    this.history.add({ steps, cursors, children, signals, timedOut });
    earlier?.history.resume(earlier.suspension);
    const attempt = given.attempt ?? (lastAttempt ? (given.maxAttempts ?? 1) : 1);
    const maxAttempts =
      given.maxAttempts ?? (lastAttempt ? attempt : Math.max(4, attempt + (lastAttempt === false ? 1 : 0)));
    if (lastAttempt !== undefined && lastAttempt !== attempt >= maxAttempts)
      throw invalid(
        "lastAttempt",
        String(lastAttempt),
        `that contradicts attempt ${attempt} of ${maxAttempts}`,
      );
    const job = { ...defined(given), attempt, maxAttempts, charged: earlier?.charged ?? attempt - 1 };
    const prerequisites = results?.map(prerequisite);
    let written = 0;
    this.running = new Running(
      "1",
      {
        id: "1",
        kind: "test",
        ...job,
        checkpoints: this.history.checkpoints.size,
        replayRecords: this.history.checkpoints.records,
        options: { needs, limitedBy: entries(limitedBy, "limitedBy"), cost, affinity, batch },
        prerequisites: prerequisites && countsOf(prerequisites),
      },
      {
        write: (data) => {
          this.parts.push(new Uint8Array(data));
          this.running.has((written += data.length));
        },
        isFake: true,
        backend: () => this.history.backend({ job: this.run.id, attempt }),
        results: () => prerequisites!.values(),
        progress: (fraction, message) => this.reports.push({ fraction, message }),
      },
    );
    this.run = this.running.run;
  }

  /** The bytes that the handler wrote. `output` is the same as a string. */
  get bytes(): Uint8Array {
    return Buffer.concat(this.parts);
  }

  get output(): string {
    return Buffer.from(this.bytes).toString();
  }

  /** The total that the handler reported with `setCost` and `addCost`. */
  get actualCost(): number | undefined {
    return this.running.cost;
  }

  /** The values of the job's saved steps, by name. They include those of earlier attempts. */
  get steps(): Record<string, unknown> {
    return this.history.values("step");
  }

  get cursors(): Record<string, unknown> {
    return this.history.values("cursor");
  }

  /** The job's children, in the order in which they were enqueued. */
  get children(): FakeChild[] {
    return [...this.history.children.values()];
  }

  /** Set if this attempt is suspended: for `signal`, for `sleep`, or else for its children. */
  get suspension(): Wait | undefined {
    return this.running.state?.wait;
  }

  /**
   * Calls a handler, and ends the attempt as a worker does: it lets running steps finish, throws Suspended even if
   * the handler caught it, and throws if the handler did not wait for a child.
   */
  async call<A, R>(handler: (args: A, run: DurableRun) => R, args: NoInfer<A>): Promise<Awaited<R>> {
    let result: Awaited<R>;
    try {
      result = await handler(args, this.run);
    } catch (error) {
      await this.running.settle({ error });
      throw error;
    }
    await this.running.settle();
    return result;
  }

  /**
   * Returns the job's next attempt, which has its checkpoints and whatever has happened meanwhile. If that ends no
   * wait, the earliest sleep ends.
   */
  next(meanwhile: FakeProgress = {}): FakeRun {
    const { steps: _s, cursors: _c, children: _ch, signals: _si, timedOut: _t, ...options } = this.options,
      { attempt, maxAttempts, charged } = this.run;
    return new FakeRun(
      { ...options, ...meanwhile, attempt: attempt + 1, maxAttempts, lastAttempt: undefined },
      {
        history: this.history,
        charged: charged + (this.suspension ? 0 : 1),
        suspension: this.running.state?.suspension,
      },
    );
  }

  /** Simulates telling the handler to stop, which aborts `run.signal`. */
  stop(reason: Stop = "CANCELLED"): void {
    this.running.stop(reason);
  }
}

function prerequisite(given: Partial<Prerequisite>, i: number): Prerequisite {
  const defaults = {
    id: String(i + 2),
    origin: given.id ?? String(i + 2),
    kind: "test",
    queue: "default",
    labels: {},
    result: undefined,
    error: "",
  };
  return { ...defaults, state: "succeeded", ...defined(given) };
}

function countsOf(all: Prerequisite[]): Record<string, number> {
  const counts: Record<string, number> = { total: all.length };
  for (const { state } of all) {
    const name = state === "timed_out" ? "timedOut" : isFinal(state) ? state : "unfinished";
    counts[name] = (counts[name] ?? 0) + 1;
  }
  return counts;
}
