import { readCheckpoints, typeOf, wireType, type Stored } from "../../checkpoints.js";
import { FairlaneError } from "../../errors.js";
import type { Prerequisite } from "../../prerequisites.js";
import { orAbort } from "../../time.js";
import { fromBase64 } from "../../wire.js";
import type { Thrown } from "../portable.js";
import type { Running } from "../run.js";
import { ChildJobs, type ChildHandle, type ChildMessage } from "./children.js";
import { ClaimCalls, type Backend } from "./claim.js";
import { attemptOver, Suspended, type Suspend, type Wait } from "./errors.js";
import { recordOf, type Recorded, type RecordType } from "./records.js";
import type { StepStart } from "./running-steps.js";
import { Saves, type NewOutcome, type NewWait, type SaveResponse, type WaitStatus } from "./saves.js";
import { ThreadSteps } from "./step-middleware.js";
import { splitWaitName } from "./waits.js";

const maxEchoed = 1000;

export const operationNames = [
  "records",
  "openRecord",
  "beginStep",
  "enterStep",
  "awaitGrant",
  "leaveStep",
  "noteStep",
  "enterMiddleware",
  "leaveMiddleware",
  "saveOutcome",
  "reportEchoed",
  "forget",
  "checkPath",
  "save",
  "load",
  "reserveChildren",
  "enqueueChildren",
  "releaseChildren",
  "awaitChildren",
  "readChildren",
  "readSignal",
  "sendWaits",
  "suspend",
  "release",
  "close",
] as const;

/** Operations take and return only what can be passed between threads. */
export type Operations = {
  [K in (typeof operationNames)[number]]: (
    ...args: Parameters<ResumeState[K]>
  ) => ReturnType<ResumeState[K]> | Promise<Awaited<ReturnType<ResumeState[K]>>>;
};

/**
 * ResumeState has the checkpoints of one attempt, and its suspension. It lives on the main thread, which has the
 * client with its codec and store. It is created when the handler first needs it.
 */
export class ResumeState {
  /** wait and suspension are set once the attempt is suspended. The first is for people, the second for the cluster. */
  wait: Wait | undefined;
  suspension: Suspend | undefined;
  /** isReleased is true if a shutdown or a lack of space has stopped the handler between steps. */
  isReleased = false;
  readonly calls: ClaimCalls;
  readonly saves: Saves;
  readonly children: ChildJobs;
  private readonly stored: Record<RecordType | "cursor" | "signal", Map<string, Stored>> = {
    step: new Map(),
    error: new Map(),
    wait: new Map(),
    cursor: new Map(),
    signal: new Map(),
  };
  /** cursors has this attempt's committed saves. */
  private readonly cursors = new Map<string, { sequence: number; value: Uint8Array }>();
  /** unsaved has the saves that are in progress. */
  private readonly unsaved = new Set<Promise<unknown>>();
  private loading: Promise<void> | undefined;
  private threadSteps: ThreadSteps | undefined;
  private hasErrors = false;
  private closed = false;

  constructor(
    private readonly running: Running,
    readonly backend: Backend,
  ) {
    this.calls = new ClaimCalls(running, backend);
    this.saves = new Saves(running, backend, this.calls, (jobs) => this.children.finished.waitEnded(jobs));
    this.children = new ChildJobs(running, backend, this.calls, () => {
      this.suspend({}, {});
      return this.whyClosed();
    });
  }

  async records(): Promise<Recorded[]> {
    await this.loaded();
    const { step, error, wait } = this.stored;
    return [...step.values(), ...error.values(), ...wait.values()].map(recordOf);
  }

  async openRecord(
    type: RecordType,
    name: string,
    withValue = true,
  ): Promise<{ value: Uint8Array; output: Uint8Array }> {
    const { value, output } = this.stored[type].get(name)!;
    return { value: await this.open(withValue ? value : ""), output: await this.open(output) };
  }

  /** beginStep is called just before a step's function. `wrapped` says that this thread has middleware for it. */
  async beginStep(): Promise<{ draining: boolean; limited: boolean; wrapped: boolean }> {
    this.checkActive();
    if (!this.saves.isConfirmed) await this.saves.confirmClaim();
    const wrapped = this.running.middleware.some((one) => one.aroundStep !== undefined);
    return { draining: this.saves.isReleasing, limited: this.saves.grants.apply, wrapped };
  }

  enterStep(key: string, parent: string): boolean {
    return this.saves.grants.enter(key, parent);
  }

  /** awaitGrant is Grants.wait, and confirms the claim before the step starts. */
  async awaitGrant(key: string, orDue: boolean): Promise<boolean> {
    const isGranted = await this.saves.grants.wait(key, orDue);
    if (isGranted) await this.saves.confirmClaim();
    return isGranted;
  }

  leaveStep(key: string): void {
    this.saves.grants.leave(key);
  }

  noteStep(key: string, start?: StepStart): void {
    this.saves.runningSteps.note(key, start);
  }

  enterMiddleware(key: string, name: string, parent: string): Promise<void> {
    this.threadSteps ??= new ThreadSteps(this.running, this.calls.saveSignal);
    return this.threadSteps.enter(key, name, parent);
  }

  leaveMiddleware(key: string, thrown?: Thrown): Promise<boolean> {
    return this.threadSteps!.leave(key, thrown);
  }

  /** saveOutcome also polls these waits. `output` is undefined if it was too large to keep. */
  saveOutcome(outcome: NewOutcome, output: Uint8Array | undefined, waits: NewWait[]): Promise<SaveResponse> {
    return this.offer(() => this.storeOutcome(outcome, output, waits));
  }

  /** offer begins a save synchronously, unless its value may be partial. */
  private async offer(save: () => Promise<SaveResponse>): Promise<SaveResponse> {
    this.running.checkUnobserved();
    const saving = save();
    this.unsaved.add(saving);
    try {
      return await saving;
    } finally {
      this.unsaved.delete(saving);
    }
  }

  /** flush waits until the cluster has responded to the saves in progress, or the claim is lost. */
  async flush(): Promise<void> {
    if (this.unsaved.size)
      await orAbort(Promise.allSettled(this.unsaved), this.calls.saveSignal).catch(() => {});
  }

  private async storeOutcome(
    outcome: NewOutcome,
    output: Uint8Array | undefined,
    waits: NewWait[],
  ): Promise<SaveResponse> {
    const { type, name, value, durationMs } = outcome,
      { saves } = this;
    if (!saves.replays)
      return type === "step" ? await saves.store({ type, name, value, durationMs }) : { order: 0, waits: [] };
    this.hasErrors ||= type === "error";
    if (output?.length === 0) return await saves.store(outcome, waits);
    return await saves.store({ ...outcome, output: await saves.sealOutput(name, output) }, waits);
  }

  async reportEchoed(names: string[]): Promise<void> {
    for (let at = 0; this.saves.replays && at < names.length; at += maxEchoed)
      await this.saves.send({ echoed: names.slice(at, at + maxEchoed) });
  }

  /** forget never throws, because the handler's own error is the outcome. The next failure tries again. */
  async forget(raised: number[]): Promise<void> {
    if (!this.hasErrors) return;
    this.hasErrors = false;
    await this.saves.send({ forget: { raised } }).catch(() => {});
  }

  async checkPath(checkPath: { signal: string; skipped: number[]; last: number }): Promise<void> {
    await this.saves.send({ checkPath });
  }

  async save(name: string, value: Uint8Array): Promise<void> {
    const saving = this.offer(() => this.saves.store({ type: "cursor", name, value })),
      { sequence } = this.saves;
    await saving;
    if (sequence > (this.cursors.get(name)?.sequence ?? 0)) this.cursors.set(name, { sequence, value });
  }

  /** load returns a cursor, with its order if an earlier attempt saved it. */
  async load(name: string): Promise<{ value: Uint8Array; order?: number } | undefined> {
    await this.loaded();
    const own = this.cursors.get(name),
      saved = this.stored.cursor.get(name);
    if (own) return { value: own.value.slice() };
    return saved && { value: await this.open(saved.value), order: Number(saved.order ?? 0) };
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

  awaitChildren(names: string[]): void {
    this.children.markAwaited(names);
  }

  readChildren(
    children: ChildHandle[],
    anyOutcome: boolean,
    isResent: boolean,
  ): Promise<Prerequisite[] | undefined> {
    return this.children.outcomes(children, anyOutcome, isResent);
  }

  /** readSignal returns the value for a wait that is over, or undefined after a timeout. */
  async readSignal(name: string): Promise<Uint8Array | undefined> {
    const signal = await this.findSignal(name);
    return !signal || signal.timedOut ? undefined : await this.open(signal.value);
  }

  private async findSignal(name: string): Promise<Stored | undefined> {
    // The signal may have arrived since the claim.
    if (!this.stored.signal.has(name)) await this.read({ type: wireType("signal"), name });
    return this.stored.signal.get(name);
  }

  /** sendWaits begins or polls waits. With `awaitChildren`, the leader can briefly wait for them to end. */
  async sendWaits(waits: NewWait[], awaitChildren = false): Promise<SaveResponse> {
    // The confirmation also marks the job as resumable, which a job with children already is.
    if (this.backend.cache?.replays && waits.some(({ children }) => children)) this.saves.replays ??= true;
    if (this.saves.replays === undefined) await this.saves.confirmClaim();
    if (this.saves.replays)
      return await this.saves.sendPatiently({
        waits,
        awaitChildren: (awaitChildren && !this.saves.isReleasing) || undefined,
      });
    return { order: 0, waits: await Promise.all(waits.map((wait) => this.evaluate(wait))) };
  }

  /** evaluate returns the status of a wait in a cluster that does not record waits. */
  private async evaluate({ name, children }: NewWait): Promise<WaitStatus> {
    const [type, own] = splitWaitName(name);
    if (type === "sleep")
      throw new FairlaneError(
        "CLUSTER_TOO_OLD",
        "run.sleep needs format version 10. Upgrade every node of the cluster",
      );
    const isOver = Boolean(await (children ? this.children.haveEnded(children) : this.findSignal(own)));
    return { isOver, number: 0, order: 0, after: 0, remainingMs: 0 };
  }

  /** suspend records the first suspension, unless the handler has already ended with another outcome. */
  suspend(wait: Wait, suspension: Suspend): void {
    if (this.closed || this.wait) return;
    this.wait = wait;
    this.suspension = suspension;
  }

  /** release stops the handler as at the end of a shutdown's grace period. */
  release(): Promise<void> {
    this.isReleased = true;
    return this.calls.stop("DRAINING");
  }

  /** close is called when the handler has ended, and reports whether the attempt is suspended. */
  close(busyMs?: number): boolean {
    this.closed = true;
    if (busyMs && this.suspension?.waits) this.suspension.busyMs = busyMs;
    return this.wait !== undefined;
  }

  /** whyClosed throws the error for a call after the handler has ended. */
  whyClosed(): never {
    if (this.wait) throw new Suspended(this.wait.signal, this.wait.sleep);
    throw attemptOver();
  }

  private checkActive(): void {
    if (this.wait || this.closed) this.whyClosed();
    if (this.running.stopped) throw this.running.stopped;
  }

  private loaded(): Promise<void> {
    const { checkpoints, replayRecords } = this.running.job;
    return (this.loading ??=
      checkpoints || replayRecords
        ? this.read(replayRecords ? { replay: true } : {}).catch((error: unknown) => {
            this.loading = undefined;
            throw error;
          })
        : Promise.resolve());
  }

  private async read(selection: { type?: string; name?: string; replay?: true }): Promise<void> {
    const { run, fence } = this.running,
      request = { id: run.id, fence, values: true, ...selection };
    const all = await readCheckpoints((page) =>
      this.calls.call("ResumeService/ListCheckpoints", { ...request, ...page }),
    );
    for (const one of all) {
      const type = typeOf(one);
      this.saves.count(one);
      this.hasErrors ||= one.type === wireType("error");
      if (type === "child") this.children.restore(one);
      else this.stored[type]?.set(one.name, one); // a newer cluster can have other types
    }
  }

  private async open(sealed: string | undefined): Promise<Uint8Array> {
    return sealed ? await this.backend.payloads.openResult(fromBase64(sealed)) : new Uint8Array();
  }
}
