import { spawn } from "node:child_process";
import { createServer, type AddressInfo } from "node:net";
import { isDeepStrictEqual } from "node:util";
import { Client } from "./client.js";
import { decode, encode } from "./json.js";
import type { TraceContext } from "./trace.js";
import { needsOf } from "./types.js";
import { envelope, toBase64, type Json } from "./wire.js";
import type { Stop } from "./worker/messages.js";
import { Running, type Run } from "./worker/run.js";
import { outcomeOf } from "./worker/steer.js";

// What tests of your own code need: a run for a handler, a client without a cluster, and a cluster.

/**
 * A run for calling a handler directly in a test:
 *
 *     const fake = new FakeRun({ attempt: 2 });
 *     assert.deepEqual(await shrink({ url }, fake.run), { path });
 *     assert.match(fake.output, /done/);
 */
export class FakeRun {
  readonly run: Run;
  /** The handler's progress reports. */
  readonly reports: { fraction: number; message: string }[] = [];
  private readonly running: Running;
  private readonly parts: Uint8Array[] = [];

  constructor({
    needs,
    ...job
  }: {
    id?: string;
    kind?: string;
    user?: string;
    attempt?: number;
    labels?: Record<string, string>;
    trace?: TraceContext;
    memoryBytes?: number;
    needs?: Record<string, number>;
  } = {}) {
    this.running = new Running(
      "1",
      { id: "1", kind: "test", attempt: 1, ...job, options: { needs } },
      {
        write: (data) => {
          this.parts.push(data);
          this.running.has(this.bytes.length);
        },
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

  /** Simulates telling the handler to stop, which aborts `run.signal`. */
  stop(reason: Stop = "CANCELLED"): void {
    this.running.stop(reason);
  }
}

export interface FakeJob {
  id: string;
  kind: string;
  queue: string;
  user: string;
  /** The arguments as JSON. Undefined if they were bytes or absent. */
  json?: string;
  memoryBytes?: number;
  needs?: Record<string, number>;
  trace?: TraceContext;
  state: "PENDING" | "SUCCEEDED" | "FAILED" | "CANCELLED";
  attempt: number;
  result?: string;
  error?: string;
  output: string;
}

/**
 * An in-memory cluster for tests. A job whose kind has a handler runs immediately and is retried
 * without backoff. Other jobs stay pending until they are cancelled. There are no workers, so any
 * `memoryBytes` and `needs` fit. Queues, delays, start deadlines, events and schedules are not
 * supported; use `startCluster` for those.
 *
 *     const fake = new FakeCluster({ "image.resize": () => ({ path: "x" }) });
 *     await myRoute(fake.client);
 *     assert.equal(fake.jobs[0].user, "ana");
 */
export class FakeCluster {
  readonly jobs: FakeJob[] = [];
  readonly client: Client;
  private readonly ended = new Map<string, () => void>();
  private readonly keys = new Map<string, { id: string; job: Json }>();

  constructor(private readonly handlers: Record<string, (args: never, run: Run) => unknown> = {}) {
    this.client = new Client({
      endpoints: "http://fake",
      key: undefined,
      fetch: (url, init) => this.answer(url as string, init!),
    });
  }

  private async answer(url: string, init: RequestInit): Promise<Response> {
    const method = url.slice(url.lastIndexOf("/") + 1),
      body = init.body as string | Uint8Array;
    const request = JSON.parse(
      typeof body === "string" ? body : Buffer.from(body.subarray(5)).toString(),
    ) as Json;
    const job = this.jobs.find((one) => one.id === request["id"]);
    const json = (value: object) => Response.json(value);
    switch (method) {
      case "OpenSession":
        return json({ session: "1" });
      case "Deregister":
        return json({});
      case "Enqueue": {
        const added = this.add(request["job"] as Json),
          error = added["error"] as { reason: string; message: string } | undefined;
        if (!error) return json(added);
        return Response.json(refusal("already_exists", error.reason, error.message), { status: 409 });
      }
      case "EnqueueMany":
        return json({ results: (request["jobs"] as Json[]).map((one) => this.add(one)) });
    }
    if (!["Get", "Cancel", "Retry", "WatchJob", "StreamOutput"].includes(method)) {
      return Response.json(
        { code: "unimplemented", message: `${method} is not supported by FakeCluster; use startCluster()` },
        { status: 501 },
      );
    }
    if (!job) {
      const error = refusal("not_found", "UNKNOWN_JOB", "the job does not exist");
      return method === "WatchJob" || method === "StreamOutput"
        ? stream({ error }, true)
        : Response.json(error, { status: 404 });
    }
    if (method === "Get") return json({ job: wire(job) });
    if (method === "Retry") return json(this.add(wire(job)));
    if (method === "Cancel") {
      const waited = job.state === "PENDING";
      if (waited) this.end(job, { state: "CANCELLED" });
      return json({ cancelled: waited, state: "JOB_STATE_" + job.state });
    }
    if (job.state === "PENDING") {
      await new Promise<void>((resolve, reject) => {
        const before = this.ended.get(job.id);
        this.ended.set(job.id, () => {
          before?.();
          resolve();
        });
        init.signal?.addEventListener("abort", () => reject(init.signal!.reason as Error));
      });
    }
    if (method === "WatchJob") return stream({ job: wire(job) });
    const data = toBase64(Buffer.from(job.output));
    return stream({ attempt: job.attempt, data, last: true, state: "JOB_STATE_" + job.state });
  }

  private add(job: Json): Json {
    const text = (name: string) => job[name] as string | undefined;
    const key = text("idempotencyKey") && `${text("user") ?? ""}\0${text("idempotencyKey")}`,
      known = key && this.keys.get(key);
    if (known) {
      if (isDeepStrictEqual(meaning(known.job), meaning(job))) return { id: known.id, deduplicated: true };
      const message = `idempotency key ${text("idempotencyKey")} was already used for a different job`;
      return { error: { reason: "KEY_REUSED", code: "FL1216", message } };
    }
    const id = String(this.jobs.length + 1);
    const added: FakeJob = {
      id,
      kind: text("kind")!,
      queue: text("queue") ?? "default",
      user: text("user") ?? "",
      json: text("json"),
      state: "PENDING",
      attempt: 0,
      output: "",
    };
    if (Number(job["memoryBytes"])) added.memoryBytes = Number(job["memoryBytes"]);
    if (needsOf(job)) added.needs = needsOf(job);
    if (job["trace"]) added.trace = job["trace"] as TraceContext;
    this.jobs.push(added);
    if (key) this.keys.set(key, { id, job });
    const most = (job["limits"] as { maxAttempts?: number } | undefined)?.maxAttempts ?? 4;
    if (this.handlers[added.kind]) void this.run(added, most);
    return { id };
  }

  private async run(job: FakeJob, most: number): Promise<void> {
    const handler = this.handlers[job.kind]!;
    while (job.state === "PENDING") {
      const fake = new FakeRun({ ...job, attempt: ++job.attempt });
      let end: Partial<FakeJob>;
      try {
        const result = await handler(decode(job.json ?? "null") as never, fake.run);
        end = { state: "SUCCEEDED", result: result === undefined ? "" : encode(result, "result") };
      } catch (error) {
        const outcome = outcomeOf(error);
        end =
          "error" in outcome
            ? { error: outcome.error, state: outcome.discard || job.attempt >= most ? "FAILED" : "PENDING" }
            : {};
      }
      job.output = fake.output;
      if (job.state === "PENDING") this.end(job, end);
      await new Promise((resolve) => setImmediate(resolve)); // others have a turn between attempts
    }
  }

  private end(job: FakeJob, end: Partial<FakeJob>): void {
    Object.assign(job, end);
    if (job.state !== "PENDING") this.ended.get(job.id)?.();
  }
}

/** meaning drops the trace context and the fields that have their default, as the cluster does before it compares two jobs. */
function meaning({ trace: _trace, ...job }: Json): Json {
  const defaults: Json = { queue: "default", delayMs: "0", memoryBytes: "0", labels: {} };
  return Object.fromEntries(
    Object.entries(job).filter(([name, value]) => value && !isDeepStrictEqual(value, defaults[name])),
  );
}

/** refusal is the error of a call, with its reason in a google.rpc.ErrorInfo. */
function refusal(code: string, reason: string, message: string): Json {
  const value = Buffer.concat([Buffer.from([10, reason.length]), Buffer.from(reason)]).toString("base64");
  return { code, message, details: [{ type: "google.rpc.ErrorInfo", value }] };
}

function wire({ state, result, needs, ...job }: FakeJob): Json {
  return {
    ...job,
    options: needs && { needs },
    state: "JOB_STATE_" + state,
    result: toBase64(Buffer.from(result ?? "")),
  };
}

function stream(message: Json, end = false): Response {
  const last = envelope(end ? message : {});
  last[0] = 2;
  return new Response(Buffer.concat(end ? [last] : [envelope(message), last]), {
    headers: { "content-type": "application/connect+json" },
  });
}

/**
 * Starts an empty local cluster, which is removed with its data on disposal. `program` is the path
 * of the fairlane binary. It defaults to FAIRLANE_BINARY, or to the binary on PATH.
 *
 *     await using cluster = await startCluster();
 *     const client = new Client({ endpoints: cluster.endpoint });
 */
export async function startCluster(
  program = process.env["FAIRLANE_BINARY"] ?? "fairlane",
): Promise<AsyncDisposable & { endpoint: string }> {
  for (let tries = 1; ; tries++) {
    const port = await threePorts();
    const node = spawn(program, ["dev", "--port", String(port)], { stdio: ["ignore", "ignore", "pipe"] });
    let words = "",
      over = false;
    node.stderr.on("data", (part: Buffer) => (words += part.toString()));
    const kill = () => node.kill();
    process.once("exit", kill);
    const gone = new Promise<void>((resolve) => {
      const end = () => {
        process.off("exit", kill);
        over = true;
        resolve();
      };
      node.on("exit", end).on("error", (error) => {
        words += error.message;
        end();
      });
    });
    const endpoint = `http://127.0.0.1:${port}`;
    while (!over) {
      const ready = await fetch(endpoint + "/readyz").then(
        (res) => res.ok,
        () => false,
      );
      if (ready) {
        return {
          endpoint,
          [Symbol.asyncDispose]: async () => {
            kill();
            await gone;
          },
        };
      }
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
    if (tries === 5 || !words.includes("in use")) throw new Error(`${program} dev exited: ${words.trim()}`);
  }
}

/**
 * threePorts finds a free port below those that systems hand out. The nodes take the two after it
 * as well.
 */
async function threePorts(): Promise<number> {
  for (;;) {
    const port = 20_000 + Math.floor(Math.random() * 12_000);
    const free = await new Promise<boolean>((resolve) => {
      const server = createServer()
        .once("error", () => resolve(false))
        .listen(port, "127.0.0.1", () => {
          const { port: got } = server.address() as AddressInfo;
          server.close(() => resolve(got === port));
        });
    });
    if (free) return port;
  }
}
