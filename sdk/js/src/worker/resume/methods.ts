import { AsyncLocalStorage } from "node:async_hooks";
import { clearTimeout, setTimeout } from "node:timers"; // not the global ones, which Jest's fake timers stop
import { checkName, decodeValue, encodeBytes, type CheckpointType } from "../../checkpoints.js";
import { copyOptions, draft, validate, within, type Draft } from "../../enqueue.js";
import { invalid, reasonOf } from "../../errors.js";
import { idOf } from "../../ids.js";
import { describeLoss, encode } from "../../json.js";
import { checkNames } from "../../options.js";
import type { Prerequisite } from "../../prerequisites.js";
import type { AnyTask, EnqueueOptions } from "../../task.js";
import { isBytes, tagOf } from "../../values.js";
import type { Running } from "../run.js";
import { ChildFailed, markPermanent, misuse, SignalTimeout, Suspended } from "./errors.js";
import type { Operations } from "./state.js";
import { forbiddenOptions, type Child } from "./types.js";

/** NewChild is an argument of enqueueMany. */
export interface NewChild {
  name: string;
  task: AnyTask | string;
  args?: unknown;
  options?: EnqueueOptions;
}

const maxTimeoutMs = 30 * 24 * 3_600_000;
/** settleMs is how long a failure waits for the steps that are still running. */
const settleMs = 60_000;

/** enclosing is the step whose function is running. */
const enclosing = new AsyncLocalStorage<Step>();

interface Step {
  /** A fake cluster runs a child in the context of its parent, so the step can be another attempt's. */
  of: Methods;
  interrupted?: unknown;
}

/**
 * Methods implements a run's ResumeMethods in the handler's thread: it validates, encodes and decodes, and calls the
 * steps' functions. Everything else happens in ResumeState, on the main thread.
 */
export class Methods {
  private closed = false;
  private pending = 0;
  private idle: (() => void) | undefined;

  constructor(
    private readonly running: Running,
    private readonly state: Operations,
  ) {}

  step(name: string, f: () => unknown): Promise<unknown> {
    return this.operation(async () => {
      checkName(name, "step");
      if (typeof f !== "function")
        throw invalid(
          `the function of step ${name}`,
          `of type ${tagOf(f)}`,
          "pass a function, such as () => call()",
        );
      const saved = await this.state.beginStep(name);
      if (saved) return decodeValue("step", saved);
      let value: Uint8Array, durationMs: number;
      try {
        if (this.running.stopped) throw this.running.stopped;
        const own: Step = { of: this },
          began = performance.now();
        let returned: unknown;
        try {
          returned = await enclosing.run(own, f);
        } catch (error) {
          throw new OwnError(error);
        }
        // The function caught a suspension, so its value is not the one that the step should have.
        if (own.interrupted) throw own.interrupted;
        durationMs = Math.round(performance.now() - began);
        value = this.encode("step", name, returned);
      } catch (error) {
        await this.state.abandonStep(name);
        throw error;
      }
      await this.state.endStep(name, value, durationMs);
      return decodeValue("step", value);
    });
  }

  save(name: string, value: unknown): Promise<void> {
    return this.operation(async () => {
      checkName(name, "cursor");
      await this.state.save(name, this.encode("cursor", name, value));
    }, true);
  }

  load(name: string, fallback: unknown): Promise<unknown> {
    return this.operation(async () => {
      checkName(name, "cursor");
      const saved = await this.state.load(name);
      return saved ? decodeValue("cursor", saved) : fallback;
    }, true);
  }

  enqueueMany(children: readonly NewChild[]): Promise<Child[]> {
    return this.operation(async () => {
      if (tagOf(children) !== "Array")
        throw invalid("children", "not an array", "expected [{ name, task, args, options }]");
      // The arguments are encoded before the caller can change them. An error counts only for a new child.
      const all = Array.from(children, (child) => ({ ...identify(child), draft: this.draft(child) }));
      const ids = await this.state.reserveChildren(all.map(({ name, kind }) => ({ name, kind })));
      try {
        const added = [];
        for (const [i, { name, kind, draft }] of all.entries()) {
          if (ids[i]) continue;
          const { options, payload } = await this.validated(name, draft);
          added.push({ name, kind, options, payload });
        }
        const created = (added.length ? await this.state.enqueueChildren(added) : []).values();
        return all.map(({ name, result }, i) => ({
          id: ids[i] ?? created.next().value!,
          name,
          ...(result && { result }),
        }));
      } catch (error) {
        await this.state.releaseChildren(all.map(({ name }) => name));
        throw error;
      }
    });
  }

  waitFor(children: readonly Child[], options: { when?: string } = {}): Promise<unknown[]> {
    return this.operation(async () => {
      checkNames(options, ["when"]);
      const { when = "succeeded" } = options;
      if (when !== "succeeded" && when !== "ended")
        throw invalid("when", JSON.stringify(when), 'expected "succeeded" or "ended"');
      if (tagOf(children) !== "Array")
        throw invalid("children", "not an array", "expected run.waitFor([child])");
      const handles = Array.from(children, handleOf),
        outcomes: Prerequisite[] = await this.state.waitFor(handles, when === "ended");
      if (when === "ended") return outcomes;
      const at = outcomes.findIndex(({ state }) => state !== "succeeded"),
        failed = outcomes[at];
      if (failed) throw new ChildFailed(handles[at]!.name, failed.id, failed.state, failed.error);
      return outcomes.map(({ result }) => result);
    });
  }

  waitForSignal(name: string, options: { timeoutMs?: number } = {}): Promise<unknown> {
    return this.operation(async () => {
      checkName(name, "signal");
      checkNames(options, ["timeoutMs"]);
      const { timeoutMs } = options;
      if (typeof timeoutMs !== "number" || !(timeoutMs > 0 && timeoutMs <= maxTimeoutMs))
        throw invalid("timeoutMs", String(timeoutMs), `expected 1 to ${maxTimeoutMs} (30 days)`);
      const value = await this.state.waitForSignal(name, Math.ceil(timeoutMs));
      if (!value) throw new SignalTimeout(name);
      return decodeValue("signal", value);
    });
  }

  /** close is called when the handler has ended. With `wait`, it lets the running steps finish and save. */
  async close(wait: boolean): Promise<void> {
    this.closed = true;
    const suspended = await this.state.close();
    if (!this.pending || !(wait || suspended) || this.running.isLost) return;
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve) => {
      this.idle = resolve;
      if (!suspended) timer = setTimeout(resolve, settleMs);
    });
    clearTimeout(timer);
  }

  /** lose ends the wait of `close`, because nothing more can be saved. */
  lose(): void {
    this.idle?.();
  }

  /** operation runs one method. A step that outlives the handler can still use cursors. */
  private async operation<T>(work: () => Promise<T>, isCursor = false): Promise<T> {
    const store = enclosing.getStore(),
      step = store?.of === this ? store : undefined;
    this.pending++;
    try {
      if (this.closed && !(isCursor && step)) throw await this.state.whyClosed();
      return await work();
    } catch (error) {
      const isOwn = error instanceof OwnError,
        thrown = isOwn ? error.thrown : error;
      if (step && thrown instanceof Suspended) step.interrupted = thrown;
      if (isOwn) throw thrown;
      // An error from the main thread is a copy, but a handler compares it with the signal's reason.
      const { stopped } = this.running;
      throw stopped && reasonOf(error) === stopped.reason ? stopped : markPermanent(error);
    } finally {
      if (--this.pending === 0) this.idle?.();
    }
  }

  private encode(type: CheckpointType, name: string, value: unknown): Uint8Array {
    if (isBytes(value)) return encodeBytes(value);
    if (value === undefined) return new Uint8Array();
    const { running } = this;
    try {
      const text = encode(value, "result", (loss) => running.warn(...describeLoss(running.run.kind, loss)));
      return new TextEncoder().encode(text);
    } catch (error) {
      throw misuse(
        `the value of ${type} ${JSON.stringify(name)} cannot be saved: ${(error as Error).message}`,
      );
    }
  }

  private readonly warn = (cause: string, message: string): void => this.running.warn(cause, message);

  private draft({ task, args, options = {} }: NewChild): Draft | { error: unknown } {
    try {
      checkChildOptions(task, options, this.running.run.user);
      const job = draft(this.warn, task, args, options);
      return { ...job, options: copyOptions(job.options) };
    } catch (error) {
      return { error };
    }
  }

  private async validated(name: string, job: Draft | { error: unknown }): Promise<Draft> {
    try {
      if ("error" in job) throw job.error;
      await validate(this.warn, job);
      return job;
    } catch (error) {
      throw within(`child ${JSON.stringify(name)}`, error);
    }
  }
}

/** OwnError carries what a step's function threw, which must reach the handler unchanged. */
class OwnError {
  constructor(readonly thrown: unknown) {}
}

function identify(child: NewChild): { name: string; kind: string; result?: "bytes" } {
  if (typeof child !== "object" || !child)
    throw invalid("a child", "not an object", "expected { name, task, args, options }");
  checkNames(child, ["name", "task", "args", "options"]);
  const { name, task } = child;
  checkName(name, "child");
  if (typeof task === "string") return { name, kind: task };
  if (typeof task?.kind === "string") return { name, kind: task.kind, result: task.result };
  throw invalid(`the task of child ${name}`, "not a task", "expected run.enqueue(name, task, args, options)");
}

function checkChildOptions(task: AnyTask | string, given: EnqueueOptions, user: string): void {
  const defaults = typeof task === "string" ? {} : task.options;
  for (const name of [...forbiddenOptions, "user"] as const) {
    const own = given?.[name] ?? undefined,
      value = own ?? defaults?.[name];
    if (!value || (name === "user" && value === user)) continue;
    const why = name === "user" ? "a child belongs to its parent's user" : "a child cannot have it";
    throw own === undefined
      ? invalid("option " + name, "a default of the task", `${why}, so define a task without it`)
      : invalid("option " + name, "set", `${why}, so omit it, or use client.enqueue for an independent job`);
  }
}

function handleOf(child: Child, i: number): { id: string; name: string; bytes: boolean } {
  const field = `children[${i}]`,
    id = idOf(child, field);
  if (typeof child.name !== "string")
    throw invalid(field, "not a child", "expected what run.enqueue returns");
  return { id, name: child.name, bytes: child.result === "bytes" };
}
