import {
  checkValueSize,
  inlineBytes,
  readCheckpoints,
  typeOf,
  wireType,
  type Stored,
} from "../../checkpoints.js";
import { FairlaneError, reasonOf } from "../../errors.js";
import type { Prerequisite } from "../../prerequisites.js";
import { jitter, sleep } from "../../time.js";
import { fromBase64, toBase64 } from "../../wire.js";
import type { Running } from "../run.js";
import { ChildJobs, type ChildHandle, type ChildMessage } from "./children.js";
import { ClaimCalls, isQuota, type Backend } from "./claim.js";
import { attemptOver, misuse, Suspended, type Wait } from "./errors.js";

/** quotaMs is how long a save is resent while a quota rejects it. */
const quotaMs = 60_000;

export const operationNames = [
  "beginStep",
  "endStep",
  "abandonStep",
  "save",
  "load",
  "reserveChildren",
  "enqueueChildren",
  "releaseChildren",
  "waitFor",
  "waitForSignal",
  "close",
  "whyClosed",
] as const;

/** Operations take and return only what can be passed between threads. */
export type Operations = {
  [K in (typeof operationNames)[number]]: (
    ...args: Parameters<ResumeState[K]>
  ) => ReturnType<ResumeState[K]> | Promise<Awaited<ReturnType<ResumeState[K]>>>;
};

type Valued = "step" | "cursor" | "signal";

/**
 * ResumeState has the checkpoints of one attempt, and its suspension. It lives on the main thread, which has the
 * client with its codec and store. It is created when the handler first needs it.
 */
export class ResumeState {
  /** wait is set once the attempt is suspended. */
  wait: Wait | undefined;
  /** sequence is the number of the latest save. */
  sequence = 0;
  readonly calls: ClaimCalls;
  readonly children: ChildJobs;
  private readonly stored: Record<Valued, Map<string, Stored>> = {
    step: new Map(),
    cursor: new Map(),
    signal: new Map(),
  };
  /** cursors has this attempt's committed saves. */
  private readonly cursors = new Map<string, { sequence: number; value: Uint8Array }>();
  /** steps has the names that are running or have been completed in this attempt. */
  private readonly steps = new Set<string>();
  private loading: Promise<void> | undefined;
  private confirming: Promise<void> | undefined;
  /** confirmedAt is when the latest successful save was sent. */
  private confirmedAt = -Infinity;
  private closed = false;

  constructor(
    private readonly running: Running,
    private readonly backend: Backend,
  ) {
    this.calls = new ClaimCalls(running, backend);
    this.children = new ChildJobs(running, backend, this.calls, () => this.suspend({}));
  }

  /** beginStep returns the saved value. Otherwise the caller must run the step, and end or abandon it. */
  async beginStep(name: string): Promise<Uint8Array | undefined> {
    this.checkActive();
    if (this.steps.has(name))
      throw misuse(
        `the step ${JSON.stringify(name)} is used twice in one attempt. Give each step its own name, for ` +
          "example with the index of a loop",
      );
    this.steps.add(name);
    try {
      await this.loaded();
      const saved = this.stored.step.get(name);
      if (saved) return await this.open(saved);
      await this.confirmClaim();
      return undefined;
    } catch (error) {
      this.abandonStep(name);
      throw error;
    }
  }

  async endStep(name: string, value: Uint8Array, durationMs: number): Promise<void> {
    try {
      await this.store("step", name, value, ++this.sequence, durationMs);
    } catch (error) {
      this.abandonStep(name);
      throw error;
    }
  }

  abandonStep(name: string): void {
    this.steps.delete(name);
  }

  async save(name: string, value: Uint8Array): Promise<void> {
    const sequence = ++this.sequence; // before the codec and the store, which can reorder saves
    await this.store("cursor", name, value, sequence);
    if (sequence > (this.cursors.get(name)?.sequence ?? 0)) this.cursors.set(name, { sequence, value });
  }

  async load(name: string): Promise<Uint8Array | undefined> {
    await this.loaded();
    const saved = this.stored.cursor.get(name);
    return this.cursors.get(name)?.value.slice() ?? (saved && (await this.open(saved)));
  }

  /** reserveChildren returns the ID of each child that need not be sent. */
  async reserveChildren(children: { name: string; kind: string }[]): Promise<(string | undefined)[]> {
    this.checkActive();
    await this.loaded();
    return this.children.reserve(children);
  }

  enqueueChildren(children: ChildMessage[]): Promise<string[]> {
    return this.children.enqueue(children);
  }

  releaseChildren(names: string[]): void {
    this.children.release(names);
  }

  async waitFor(children: ChildHandle[], anyOutcome: boolean): Promise<Prerequisite[]> {
    this.checkActive();
    return await this.children.waitFor(children, anyOutcome);
  }

  /** waitForSignal returns undefined after a timeout. */
  async waitForSignal(name: string, timeoutMs: number): Promise<Uint8Array | undefined> {
    this.checkActive();
    await this.loaded();
    // The signal may have arrived since the claim.
    if (!this.stored.signal.has(name)) await this.read({ type: wireType("signal"), name });
    const signal = this.stored.signal.get(name) ?? this.suspend({ signal: name, timeoutMs });
    return signal.timedOut ? undefined : await this.open(signal);
  }

  /** close is called when the handler has ended, and reports whether the attempt is suspended. */
  close(): boolean {
    this.closed = true;
    return this.wait !== undefined;
  }

  /** whyClosed throws the error for a call after the handler has ended. */
  whyClosed(): never {
    if (this.wait) throw new Suspended(this.wait.signal);
    throw attemptOver();
  }

  private checkActive(): void {
    if (this.wait || this.closed) this.whyClosed();
    if (this.running.stopped) throw this.running.stopped;
  }

  /** suspend records the first wait, unless the handler has already ended with another outcome. */
  private suspend(wait: Wait): never {
    if (!this.closed) this.wait ??= wait;
    this.whyClosed();
  }

  private loaded(): Promise<void> {
    return (this.loading ??= this.running.job["checkpoints"]
      ? this.read({}).catch((error: unknown) => {
          this.loading = undefined;
          throw error;
        })
      : Promise.resolve());
  }

  private async read(selection: { type?: string; name?: string }): Promise<void> {
    const { run, fence } = this.running,
      request = { id: run.id, fence, values: true, ...selection };
    const all = await readCheckpoints((page) =>
      this.calls.call("ResumeService/ListCheckpoints", { ...request, ...page }),
    );
    for (const one of all) {
      const type = typeOf(one);
      if (type === "child") this.children.stored.set(one.name, one);
      else this.stored[type]?.set(one.name, one); // a newer cluster can have other types
    }
  }

  private open({ value = "" }: Stored): Promise<Uint8Array> {
    return this.backend.payloads.openResult(fromBase64(value));
  }

  /**
   * confirmClaim keeps a worker that was frozen from repeating a step that another attempt has saved. It checks a
   * second time, because the worker can also freeze during the request.
   */
  private async confirmClaim(): Promise<void> {
    const isRecent = () => performance.now() - this.confirmedAt < this.backend.leaseMs / 3;
    for (let tries = 0; tries < 2 && !isRecent(); tries++)
      await (this.confirming ??= this.send({ startsStep: true }, ++this.sequence).finally(
        () => (this.confirming = undefined),
      ));
  }

  private async store(
    type: Valued,
    name: string,
    value: Uint8Array,
    sequence: number,
    durationMs?: number,
  ): Promise<void> {
    const sealed = await this.backend.payloads.sealResult(value, inlineBytes);
    checkValueSize(`${type} ${JSON.stringify(name)}`, sealed.length);
    const checkpoint = { type: wireType(type), name, value: toBase64(sealed), durationMs };
    const until = performance.now() + quotaMs;
    for (let pause = 100; ; pause = Math.min(2 * pause, 5000)) {
      try {
        return await this.send({ checkpoints: [checkpoint] }, sequence);
      } catch (error) {
        if (isQuota(error) && performance.now() < until) await sleep(jitter(pause), this.calls.signal);
        else throw error === this.running.stopped ? error : notSaved(type, name, error);
      }
    }
  }

  private async send(fields: object, sequence: number): Promise<void> {
    const sent = performance.now(),
      request = { ...this.calls.claim, ...fields, sequence, cost: this.running.cost };
    const { cancelled } = await this.calls.call("ResumeService/SaveCheckpoints", request);
    this.confirmedAt = Math.max(this.confirmedAt, sent);
    if (cancelled) await this.calls.stop("CANCELLED");
  }
}

function notSaved(type: string, name: string, error: unknown): unknown {
  if (!reasonOf(error)) return error;
  const { reason, message, code, metadata } = error as FairlaneError;
  return new FairlaneError(reason, `${type} ${JSON.stringify(name)} was not saved: ${message}`, {
    code,
    metadata,
  });
}
