import { createHash } from "node:crypto";
import { decodeValue } from "../../checkpoints.js";
import { reasonOf } from "../../errors.js";
import { around } from "../../middleware.js";
import { misuse } from "./errors.js";
import type { Recorded } from "./records.js";
import type { Replay } from "./replay.js";
import type { StepStart } from "./running-steps.js";
import type { NewOutcome, Place } from "./saves.js";
import { mainThreadLayer, stepLayers } from "./step-middleware.js";
import { decodeThrown, encodeThrown, findCauses } from "./thrown.js";
import { bytesOf, textOf } from "./transcript.js";
import { encodeValue } from "./values.js";

/** maxOutputBytes of a step's output are kept in memory. Without a store, far less can be saved. */
const maxOutputBytes = 16 << 20;

/** Step is one call of a step. */
export interface Step {
  name: string;
  key: string;
  parent: Step | undefined;
  /** output is what the function has written, or undefined if that is too much. */
  output: string | undefined;
  /** blocked is the number of blocked waits and limited steps inside the function. */
  blocked: number;
  /** isCounted is true if the step counts against a grant. */
  isCounted?: boolean;
  /** isWrapped is true if the main thread has middleware for the step. */
  isWrapped?: boolean;
  /** interrupted is the error with which the end of the attempt reached the function. */
  interrupted?: unknown;
}

/** Limited is a step that waits for a named limit. `isDue` asks for a release instead. */
interface Limited {
  isDue: boolean;
  reject?: (error: unknown) => void;
}

/** lineage returns a step and the steps that enclose it. */
export function lineage(step: Step | undefined): Step[] {
  const all = [];
  for (; step; step = step.parent) all.push(step);
  return all;
}

/** recordOutput adds text to the output of a step, and of those that enclose it. */
export function recordOutput(innermost: Step | undefined, text: string): void {
  for (const step of lineage(innermost))
    if (step.output !== undefined)
      step.output = step.output.length > maxOutputBytes ? undefined : step.output + text;
}

/** OwnError carries what a step's function threw, which must reach the handler unchanged. */
export class OwnError {
  constructor(readonly thrown: unknown) {}
}

/** Steps runs, saves and replays the steps of one attempt. */
export class Steps {
  /** running has the steps whose function is running. */
  readonly running = new Set<Step>();
  /** postponed rejects the steps that did not start because the worker is shutting down. */
  readonly postponed: ((error: unknown) => void)[] = [];
  readonly limited = new Set<Limited>();
  hasReplayedError = false;
  /** reporting resolves when the cluster knows all echoed steps. */
  reporting: Promise<unknown> | undefined;
  /** used has the names that are running or have been completed. */
  private readonly used = new Set<string>();
  private readonly calls = new Map<string, number>();
  /** errors has the numbers of the records of each error that was delivered. */
  private readonly errors = new Map<unknown, number[]>();
  /** rejections has the errors of saves, which an enclosing step does not save as its own. */
  private readonly rejections = new Set<unknown>();
  private admitting: Promise<void> | undefined;
  private writing: Promise<void> = Promise.resolve();

  constructor(private readonly replay: Replay) {
    replay.running.transcript.onEcho = (names) => {
      const sent = replay.order.request(() => replay.state.reportEchoed(names));
      this.reporting = Promise.allSettled([this.reporting, sent]).then(() => {});
    };
  }

  /** areBlocked is true if every running step encloses a blocked wait or a limited step. */
  get areBlocked(): boolean {
    for (const step of this.running) if (!step.blocked) return false;
    return true;
  }

  async call(name: string, f: () => unknown, parent: Step | undefined): Promise<unknown> {
    if (this.used.has(name))
      throw misuse(
        `the step ${JSON.stringify(name)} is used twice in one attempt. Give each step its own name, for ` +
          "example with the index of a loop",
      );
    const { records, running } = this.replay,
      step: Step = { name, key: this.nextKey(name, parent), parent, output: "", blocked: 0 };
    this.used.add(name);
    running.transcript.hasCalledStep = true;
    try {
      const place = await this.replay.begin(parent),
        record = records.outcomeOf(step.key);
      for (const one of [record, records.get("error", step.key)]) if (one) one.called = true;
      return decodeValue("step", await (record ? this.recall(record, parent) : this.run(step, f, place)));
    } catch (error) {
      this.used.delete(name);
      throw error;
    }
  }

  private nextKey(name: string, parent: Step | undefined): string {
    const scope = parent ? "." + createHash("sha256").update(parent.key).digest("hex").slice(0, 8) : "",
      suffix = `${scope}:${name}`,
      call = (this.calls.get(suffix) ?? 0) + 1;
    this.calls.set(suffix, call);
    return call + suffix;
  }

  private async recall(record: Recorded, parent: Step | undefined): Promise<Uint8Array> {
    const { replay } = this,
      opening = replay.essential(replay.state.openRecord(record.type, record.name));
    opening.catch(() => {}); // thrown in the outcome's turn
    const { value, output } = await replay.order.deliver(record.order, record, async () => {
      await this.writeSkipped(record.order);
      return await opening;
    });
    this.writeAgain(record, output, parent);
    if (record.type === "step") return value;
    this.hasReplayedError = true;
    throw this.delivered(decodeThrown(value), record.number);
  }

  private async run(step: Step, f: () => unknown, place: Place): Promise<Uint8Array> {
    const { replay } = this,
      { transcript } = replay.running;
    await this.admit(step);
    transcript.release();
    transcript.hasRunStep = true;
    this.running.add(step);
    this.note(step, { name: step.name, ancestors: lineage(step.parent).map(({ key }) => key) });
    const began = performance.now();
    let ended: { value: unknown } | { error: unknown };
    try {
      ended = { value: await replay.within(step, this.withMiddleware(step, f)) };
    } catch (error) {
      ended = { error };
    }
    this.running.delete(step);
    this.note(step);
    this.leaveLimit(step);
    const fields = { ...place, durationMs: Math.round(performance.now() - began) };
    if ("error" in ended) {
      const { error } = ended;
      // An error after a stop for an outage releases the job instead of being saved.
      if (replay.isActive) replay.running.observeOutage();
      if (!replay.isActive) for (const outer of lineage(step.parent)) outer.interrupted ??= error;
      if (!replay.isActive || this.rejections.has(error)) throw new OwnError(error);
      const saving = this.save(step, {
        ...fields,
        type: "error",
        name: step.key,
        value: encodeThrown(error),
      });
      throw this.delivered(error, await replay.essential(saving));
    }
    replay.noteBusy();
    // The function caught the end of the attempt, so its value is not the one that the step should have.
    if (step.interrupted) throw step.interrupted;
    try {
      const value = await this.saveValue(step, ended.value, fields);
      if (step.output) transcript.ran({ name: step.name, text: step.output, echoed: false }, !step.parent);
      return value;
    } catch (error) {
      this.rejections.add(error);
      throw error;
    }
  }

  /** note is not a request of the sequencer, because a report must not delay outcomes or a suspension. */
  private note(step: Step, start?: StepStart): void {
    // This fails only if the attempt is over.
    Promise.resolve(this.replay.state.noteStep(step.key, start)).catch(() => {});
  }

  private withMiddleware(step: Step, f: () => unknown): () => unknown {
    const { running, state } = this.replay,
      layers = stepLayers(running, step.name);
    if (step.isWrapped && state !== running.state) layers.unshift(mainThreadLayer(state, step));
    if (!layers.length) return f;
    return async () => {
      let value: unknown;
      await around(layers, async () => void (value = await f()));
      return value;
    };
  }

  /** admit resolves when a step's function can start. */
  private async admit(step: Step): Promise<void> {
    const { replay } = this;
    await replay.order.caughtUp();
    replay.checkActive();
    const confirmed = replay.order.request(async () => {
      if (this.reporting) await this.reporting;
      await this.writeSkipped(Infinity);
      return await replay.essential(replay.state.beginStep());
    });
    // Functions start in the order of their calls.
    await (this.admitting = Promise.allSettled([this.admitting, confirmed]).then(() => {}));
    const { draining, limited, wrapped } = await confirmed;
    step.isWrapped = wrapped;
    replay.checkActive();
    if (draining && !step.parent) await new Promise((_, reject) => this.postponed.push(reject));
    if (!limited) return;
    step.isCounted = true;
    try {
      if (!(await replay.order.request(() => replay.state.enterStep(step.key, step.parent?.key ?? ""))))
        await this.awaitGrant(step);
      replay.checkActive();
    } catch (error) {
      this.leaveLimit(step);
      throw error;
    }
  }

  /** awaitGrant is not a request of the sequencer, because that would hold back the outcomes of other steps. */
  private async awaitGrant(step: Step): Promise<void> {
    const { replay } = this,
      waiter: Limited = { isDue: false };
    replay.checkActive();
    const interrupted = new Promise<never>((_, reject) => (waiter.reject = reject));
    this.limited.add(waiter);
    for (const outer of lineage(step.parent)) outer.blocked++;
    try {
      for (; ; waiter.isDue = true) {
        replay.order.wake();
        const granted = replay.essential(replay.state.awaitGrant(step.key, !waiter.isDue));
        if (await Promise.race([interrupted, granted])) return;
      }
    } finally {
      this.limited.delete(waiter);
      for (const outer of lineage(step.parent)) outer.blocked--;
      replay.order.touch();
    }
  }

  private leaveLimit(step: Step): void {
    // This fails only if the attempt is over.
    if (step.isCounted) Promise.resolve(this.replay.state.leaveStep(step.key)).catch(() => {});
  }

  private async saveValue(
    step: Step,
    returned: unknown,
    fields: Place & { durationMs: number },
  ): Promise<Uint8Array> {
    const { running } = this.replay,
      { name } = step,
      { value, plain } = encodeValue(running, "step", name, returned);
    try {
      await this.save(step, { ...fields, type: "step", name, value });
      return value;
    } catch (error) {
      if (!plain || !["TOO_LARGE", "CHECKPOINT_LIMIT"].includes(reasonOf(error) ?? "")) throw error;
    }
    await this.save(step, { ...fields, type: "step", name, value: plain });
    running.warn(
      "getters",
      `the value of step ${JSON.stringify(name)} is saved without its getters, because it is too large with them. ` +
        "Return only the fields that you need, or use a store for large values",
    );
    return plain;
  }

  /** save commits an outcome, and resolves with its order when it is the outcome's turn. */
  private async save(step: Step, outcome: NewOutcome): Promise<number> {
    const { order, state, waits } = this.replay,
      polled = waits.toPollWithSave(),
      output = step.output === undefined ? undefined : bytesOf(step.output);
    const response = await order.request(() => state.saveOutcome(outcome, output, polled));
    this.replay.accept(response, polled);
    await order.deliver(response.order, undefined);
    return response.order;
  }

  private delivered(error: unknown, number: number): OwnError {
    const numbers = this.errors.get(error) ?? [];
    if (number) numbers.push(number);
    this.errors.set(error, numbers);
    return new OwnError(error);
  }

  /** raisedBy returns the numbers of the saved errors that the handler's error is or wraps. */
  raisedBy(error: unknown): number[] {
    return findCauses(error, (one) => this.errors.has(one)).flatMap((one) => this.errors.get(one)!);
  }

  /** writeSkipped writes the output of the steps that a cursor has skipped, up to an order. */
  writeSkipped(order: number): Promise<void> {
    const { replay } = this;
    if (!replay.records.cursorOrder) return this.writing;
    return (this.writing = this.writing.then(async () => {
      for (let record; (record = replay.records.nextBehindCursor(order));) {
        const { output } = await replay.essential(replay.state.openRecord(record.type, record.name, false));
        this.writeAgain(record, output, undefined);
      }
    }));
  }

  private writeAgain(record: Recorded, output: Uint8Array, parent: Step | undefined): void {
    if (!record.hasOutput || !output.length) return;
    record.hasOutput = false;
    const { name, echoed, type } = record,
      text = textOf(output);
    recordOutput(parent, text);
    this.replay.running.transcript.replayed({ name, text, echoed }, type === "step" && !parent);
  }
}
