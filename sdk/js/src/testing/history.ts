import { decodeValue, encodeBytes, typeOf, wireType, type Stored } from "../checkpoints.js";
import { encode } from "../json.js";
import { jobOptions } from "../options.gen.js";
import { decodeOptions, defined } from "../options.js";
import { Payloads } from "../payloads.js";
import type { EnqueueOptions } from "../task.js";
import { argsOf, isFinal, stateOf, type State } from "../types.js";
import { isBytes } from "../values.js";
import { fromBase64, toBase64, type Json } from "../wire.js";
import type { Backend } from "../worker/resume/claim.js";
import type { Suspend } from "../worker/resume/errors.js";
import { extendHolds, FakeCheckpoints } from "./checkpoints.js";
import { checkJob } from "./limits.js";
import { FakeWaits } from "./waits.js";

/** What has happened to a job before an attempt of a FakeRun. */
export interface FakeProgress {
  /** The values of saved steps and of cursors, by name. */
  steps?: Record<string, unknown>;
  cursors?: Record<string, unknown>;
  /** The outcomes of children, by name. The state defaults to failed if there is an error, and else to succeeded. */
  children?: Record<string, { result?: unknown; error?: string; state?: State }>;
  /** The values of the signals that have arrived, by name. */
  signals?: Record<string, unknown>;
  /** The names of the signals that have timed out. */
  timedOut?: readonly string[];
}

/** A child that the handler of a FakeRun has enqueued. */
export interface FakeChild {
  id: string;
  name: string;
  kind: string;
  args: unknown;
  options: EnqueueOptions;
}

/** History is what the attempts of a FakeRun share. It stands in for the cluster. */
export class History {
  readonly checkpoints = new FakeCheckpoints();
  readonly children = new Map<string, FakeChild>();
  private readonly outcomes = new Map<string, Json>();
  private now = 0;

  add({ steps = {}, cursors = {}, children = {}, signals = {}, timedOut = [] }: FakeProgress): void {
    for (const [type, values] of [
      ["step", steps],
      ["cursor", cursors],
      ["signal", signals],
    ] as const) {
      for (const [name, given] of Object.entries(values)) {
        const value = encoded(isBytes(given) && type !== "signal" ? encodeBytes(given) : given);
        this.checkpoints.put({ type: wireType(type), name, value });
      }
    }
    for (const name of timedOut) this.checkpoints.put({ type: wireType("signal"), name, timedOut: true });
    for (const [name, { result, error, state = error ? "failed" : "succeeded" }] of Object.entries(children))
      this.outcomes.set(name, { state: "JOB_STATE_" + state.toUpperCase(), result: encoded(result), error });
  }

  /** resume prepares the next attempt. If nothing else has ended a suspension, its first sleep does. */
  resume(suspension: Suspend | undefined): void {
    if (!suspension) return this.checkpoints.forget();
    const waits = this.checkpoints.suspend(suspension);
    if (!this.waits().settle(waits) && !extendHolds(waits, suspension))
      this.now = waits.find(({ name }) => name.startsWith("sleep:"))?.deadline ?? this.now;
  }

  private waits(): FakeWaits {
    return new FakeWaits(this.checkpoints, this.now, (id) =>
      this.outcome(id).every(({ state }) => isFinal(stateOf(state))),
    );
  }

  values(type: "step" | "cursor"): Record<string, unknown> {
    const all = this.checkpoints.values().filter((one) => typeOf(one) === type);
    return Object.fromEntries(
      all.map(({ name, value = "" }) => [name, decodeValue(type, fromBase64(value))]),
    );
  }

  backend(by: Pick<Stored, "job" | "attempt">): Backend {
    const answer = (method: string, request: Json): Json => {
      if (method.endsWith("/ListCheckpoints")) return this.checkpoints.list(request);
      if (method.endsWith("/ListPrerequisites"))
        return { jobs: (request["childIds"] as string[]).flatMap((id) => this.outcome(id)) };
      if (method.endsWith("/EnqueueChildren"))
        return {
          ids: (request["children"] as { name: string; job: Json }[]).map((one) => this.enqueue(one)),
        };
      return { waits: this.waits().poll(request), ...this.checkpoints.save(request, by) };
    };
    return {
      session: "1",
      leaseMs: Infinity,
      payloads: new Payloads(),
      middleware: [],
      call: (method, request) => new Promise((resolve) => resolve(answer(method, request))),
      stop: () => {},
    };
  }

  private enqueue({ name, job }: { name: string; job: Json }): string {
    checkJob(job);
    const id = String(firstChildId + this.children.size),
      kind = job["kind"] as string;
    this.checkpoints.put({ type: wireType("child"), name, kind, child: id });
    this.children.set(id, { id, name, kind, args: argsOf(job), options: decodeOptions(jobOptions, job) });
    return id;
  }

  private outcome(id: string): Json[] {
    const child = this.children.get(id);
    if (!child) return [];
    const { name, kind, options } = child,
      { queue = "default", labels } = options;
    return [defined({ id, kind, queue, labels, state: "JOB_STATE_PENDING", ...this.outcomes.get(name) })];
  }
}

/** firstChildId leaves room for the default IDs of the job and its prerequisites. */
const firstChildId = 1001;

function encoded(value: unknown): string {
  if (value === undefined) return "";
  return toBase64(isBytes(value) ? value : new TextEncoder().encode(encode(value, "value")));
}
