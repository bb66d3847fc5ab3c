import {
  checkValueSize,
  inlineBytes,
  maxValueBytes,
  overheadBytes,
  typeOf,
  wireType,
  type Stored,
} from "../../checkpoints.js";
import { FairlaneError, reasonOf } from "../../errors.js";
import { jitter, sleep } from "../../time.js";
import { toBase64, type Json } from "../../wire.js";
import type { Running } from "../run.js";
import { isQuota, type Backend, type ClaimCalls } from "./claim.js";
import { Grants, type StepCounts, type StepGrant } from "./grants.js";
import { RunningSteps, type RunningList } from "./running-steps.js";

/** quotaMs is how long a save is resent while a quota rejects it. */
const quotaMs = 60_000;
/** Once a job's checkpoints take crowdedBytes, every value that is larger than a reference goes to the store. */
const crowdedBytes = 128 << 10,
  referenceBytes = 110;

// These types follow the messages of resume.proto.

/** Place says when and where the handler called an operation. */
export interface Place {
  after: number;
  parent: string | undefined;
  idleMs: number;
}

interface NewCheckpoint extends Partial<Place> {
  type: "step" | "error" | "cursor";
  name: string;
  value: Uint8Array;
  durationMs?: number;
  output?: string;
}

export type NewOutcome = NewCheckpoint & Place;

export interface NewWait extends Partial<Place> {
  name: string;
  timeoutMs?: number;
  children?: string[];
}

export interface WaitStatus {
  isOver: boolean;
  number: number;
  order: number;
  after: number;
  remainingMs: number;
  holdMs?: number;
}

export interface SaveResponse {
  order: number;
  waits: WaitStatus[];
  renewed?: boolean;
}

/** Saves makes the SaveCheckpoints and AwaitSteps requests of one attempt. */
export class Saves {
  readonly grants: Grants;
  /** After a stop, the cluster keeps its list, so that it can name the step that was interrupted. */
  readonly runningSteps: RunningSteps = new RunningSteps(
    () => this.replays === true && !this.running.stopped,
    () => this.send({}),
  );
  /** mustRelease is true once the cluster has no space for another step. */
  private mustRelease = false;
  /** sequence is the number of the latest request. */
  sequence = 0;
  /** replays says whether the cluster records errors, order and waits. Once known, it is fixed for the attempt. */
  replays: boolean | undefined;
  private confirming: Promise<unknown> | undefined;
  /** confirmedAt is when the latest successful request was sent. */
  private confirmedAt = -Infinity;
  /** bytes estimates the size of the job's checkpoints. It is the sum of `sizes`. */
  private bytes = 0;
  private readonly sizes = new Map<string, number>();

  constructor(
    private readonly running: Running,
    private readonly backend: Backend,
    private readonly calls: ClaimCalls,
    private readonly waitEnded: (children: Json[]) => void,
  ) {
    if (running.job["replayRecords"]) this.replays = true;
    this.grants = new Grants(running, backend, this);
  }

  /** isReleasing is true if the job should be released instead of starting another step. */
  get isReleasing(): boolean {
    return this.mustRelease || (this.backend.drain?.aborted ?? false);
  }

  get isConfirmed(): boolean {
    return performance.now() - this.confirmedAt < this.backend.leaseMs / 3;
  }

  private numbered(): { sequence: number; steps: StepCounts | undefined } {
    return { sequence: ++this.sequence, steps: this.grants.report() };
  }

  private stamp(): { sequence: number; steps: StepCounts | undefined; running: RunningList | undefined } {
    return { ...this.numbered(), running: this.runningSteps.report() };
  }

  async awaitSteps(waitMs: number, signal: AbortSignal): Promise<void> {
    const { calls } = this,
      sent = performance.now(),
      request = { ...calls.claim, ...this.numbered(), cost: this.running.cost, waitMs },
      response = await calls.call("StepLimitService/AwaitSteps", request, signal);
    this.confirmedAt = Math.max(this.confirmedAt, sent);
    if (response["cancelled"]) await calls.stop("CANCELLED");
    this.grants.accept(response["grant"] as StepGrant | undefined);
  }

  /**
   * confirmClaim keeps a worker that was frozen from repeating a step that another attempt has saved. It checks a
   * second time, because the worker can also freeze during the request.
   */
  async confirmClaim(): Promise<void> {
    for (let tries = 0; tries < 2 && !this.isConfirmed; tries++)
      await (this.confirming ??= this.send({ startsStep: true }).finally(
        () => (this.confirming = undefined),
      ));
  }

  /** count adds a listed checkpoint to the job's size, and notes the step around it. */
  count(one: Stored): void {
    this.grants.replaying.add(one.parent);
    this.resize(`${typeOf(one)} ${one.name}`, (one.sizeBytes ?? 0) + (one.output?.length ?? 0));
  }

  private resize(key: string, valueBytes: number): void {
    const size = overheadBytes + key.length + valueBytes;
    this.bytes += size - (this.sizes.get(key) ?? 0);
    this.sizes.set(key, size);
  }

  private seal(key: string, value: Uint8Array): Promise<Uint8Array> {
    this.resize(key, value.length > inlineBytes ? referenceBytes : value.length);
    return this.backend.payloads.sealResult(value, this.bytes > crowdedBytes ? referenceBytes : inlineBytes);
  }

  /** sealOutput never throws, because a step's value is worth more than its output. */
  async sealOutput(name: string, output: Uint8Array | undefined): Promise<string | undefined> {
    let why = "the maximum is 256 KiB, or 16 MiB with a store for large values";
    try {
      const sealed = output && (await this.seal(`output ${name}`, output));
      if (sealed && sealed.length <= maxValueBytes) return toBase64(sealed);
    } catch (error) {
      why = (error as Error).message;
    }
    this.running.warn(
      "step output",
      `the output of step ${JSON.stringify(name)} is not saved, so a later attempt will not show it: ${why}`,
    );
    return undefined;
  }

  async store(checkpoint: NewCheckpoint, waits?: NewWait[]): Promise<SaveResponse> {
    const stamp = this.stamp(), // before the codec and the store, which can reorder saves
      { type, name, value } = checkpoint,
      sealed = this.backend.payloads.keeps(value) ? value : await this.seal(`${type} ${name}`, value);
    checkValueSize(`${type} ${JSON.stringify(name)}`, sealed.length);
    const checkpoints = [{ ...checkpoint, type: wireType(type), value: toBase64(sealed) }];
    // The outage can be the cause of an error, which the next attempt should not replay.
    const signal = type === "error" ? this.calls.signal : this.calls.saveSignal;
    try {
      return await this.sendPatiently({ checkpoints, waits }, stamp, signal);
    } catch (error) {
      throw error === this.running.stopped ? error : notSaved(type, name, error);
    }
  }

  /** sendPatiently resends a request while a quota rejects it. */
  async sendPatiently(
    fields: object,
    stamp = this.stamp(),
    signal = this.calls.signal,
  ): Promise<SaveResponse> {
    let until: number | undefined;
    for (let pause = 100; ; pause = Math.min(2 * pause, 5000)) {
      try {
        return await this.send(fields, stamp, signal);
      } catch (error) {
        until ??= performance.now() + quotaMs;
        if (!isQuota(error) || performance.now() >= until) throw error;
        await sleep(jitter(pause), signal);
      }
    }
  }

  async send(fields: object, stamp = this.stamp(), signal = this.calls.signal): Promise<SaveResponse> {
    const { running, calls } = this,
      sent = performance.now(),
      request = {
        ...calls.claim,
        ...fields,
        ...stamp,
        cost: running.cost,
        replay: this.replays || undefined,
      };
    const response = await calls.call("ResumeService/SaveCheckpoints", request, signal),
      { orders, waits = [], warning } = response as { orders?: string[]; waits?: Json[]; warning?: string },
      renewed = response["renewed"] === true;
    this.confirmedAt = Math.max(this.confirmedAt, sent);
    this.replays ??= response["replay"] === true;
    if (this.replays && this.backend.cache) this.backend.cache.replays = true;
    if (waits.some((wait) => wait["order"])) this.waitEnded((response["children"] ?? []) as Json[]);
    this.mustRelease ||= response["release"] === true;
    if (renewed) running.renew();
    if (warning) running.warn(warning, warning);
    if (response["cancelled"]) await calls.stop("CANCELLED");
    this.grants.accept(response["grant"] as StepGrant | undefined);
    return {
      order: Number(orders?.[0] ?? 0),
      waits: waits.map(statusOf),
      renewed,
    };
  }
}

function statusOf(status: Json): WaitStatus {
  const field = (name: string) => Number(status[name] ?? 0),
    order = field("order");
  return {
    isOver: order > 0,
    order,
    number: field("number"),
    after: field("after"),
    remainingMs: field("remainingMs"),
    holdMs: field("holdMs"),
  };
}

function notSaved(type: string, name: string, error: unknown): unknown {
  if (!reasonOf(error)) return error;
  const { reason, message, code, metadata } = error as FairlaneError;
  return new FairlaneError(reason, `${type} ${JSON.stringify(name)} was not saved: ${message}`, {
    code,
    metadata,
  });
}
