import { checkName, decodeValue } from "../../checkpoints.js";
import { copyOptions, draft, validate, within, type Draft } from "../../enqueue.js";
import { invalid } from "../../errors.js";
import { idOf } from "../../ids.js";
import { checkNames } from "../../options.js";
import type { AnyTask, EnqueueOptions } from "../../task.js";
import { tagOf } from "../../values.js";
import type { Running } from "../run.js";
import { ChildFailed, misuse, SignalTimeout } from "./errors.js";
import type { Replay } from "./replay.js";
import type { Operations } from "./state.js";
import { forbiddenOptions, type Child } from "./types.js";
import { encodeValue } from "./values.js";
import { childrenWait } from "./waits.js";

/** NewChild is an argument of enqueueMany. */
export interface NewChild {
  name: string;
  task: AnyTask | string;
  args?: unknown;
  options?: EnqueueOptions;
}

const maxTimeoutMs = 30 * 24 * 3_600_000;

/**
 * Methods implements a run's methods for checkpoints in the handler's thread: it validates, encodes and decodes.
 * Replay schedules the operations, and ResumeState makes their requests on the main thread.
 */
export class Methods {
  private readonly running: Running;
  private readonly state: Operations;
  private readonly sleeps = new Set<string>();
  /** signals has the names, and children the IDs, that a wait has returned in this attempt. */
  private readonly signals = new Set<string>();
  private readonly children = new Set<string>();

  constructor(readonly replay: Replay) {
    this.running = replay.running;
    this.state = replay.state;
  }

  step(name: string, f: () => unknown): Promise<unknown> {
    return this.replay.operation(async (parent) => {
      checkName(name, "step");
      if (typeof f !== "function")
        throw invalid(
          `the function of step ${name}`,
          `of type ${tagOf(f)}`,
          "pass a function, such as () => call()",
        );
      return await this.replay.steps.call(name, f, parent);
    });
  }

  save(name: string, value: unknown): Promise<void> {
    return this.request(async () => {
      checkName(name, "cursor");
      await this.state.save(name, encodeValue(this.running, "cursor", name, value).value);
    }, true);
  }

  load(name: string, fallback: unknown): Promise<unknown> {
    return this.request(async () => {
      checkName(name, "cursor");
      const saved = await this.state.load(name),
        { records } = this.replay;
      if (saved?.order) await this.replay.loaded();
      records.cursorOrder = Math.max(records.cursorOrder, saved?.order ?? 0);
      return saved ? decodeValue("cursor", saved.value) : fallback;
    }, true);
  }

  enqueueMany(children: readonly NewChild[]): Promise<Child[]> {
    return this.request(async () => {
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
    return this.replay.operation(async (parent) => {
      checkNames(options, ["when"]);
      const { when = "succeeded" } = options;
      if (when !== "succeeded" && when !== "ended")
        throw invalid("when", JSON.stringify(when), 'expected "succeeded" or "ended"');
      if (tagOf(children) !== "Array")
        throw invalid("children", "not an array", "expected run.waitFor([child])");
      const handles = Array.from(children, handleOf),
        ids = handles.map(({ id }) => id),
        read = async (isResent = false) => await this.state.readChildren(handles, when === "ended", isResent),
        { order, waits } = this.replay;
      const [, known] = await Promise.all([
        this.state.awaitChildren(handles.map(({ name }) => name)),
        ids.every((id) => this.children.has(id))
          ? order.deliver(0, undefined, read)
          : waits.call(childrenWait(ids), parent, read),
      ]);
      const outcomes = known ?? (await waits.callAgain(childrenWait(ids), parent, () => read(true)))!;
      for (const id of ids) this.children.add(id);
      if (when === "ended") return outcomes;
      const at = outcomes.findIndex(({ state }) => state !== "succeeded"),
        failed = outcomes[at];
      if (failed) throw new ChildFailed(handles[at]!.name, failed.id, failed.state, failed.error);
      return outcomes.map(({ result }) => result);
    });
  }

  waitForSignal(name: string, options: { timeoutMs?: number } = {}): Promise<unknown> {
    return this.replay.operation(async (parent) => {
      checkName(name, "signal");
      checkNames(options, ["timeoutMs"]);
      const { timeoutMs } = options;
      if (typeof timeoutMs !== "number" || !(timeoutMs > 0 && timeoutMs <= maxTimeoutMs))
        throw invalid("timeoutMs", String(timeoutMs), `expected 1 to ${maxTimeoutMs} (30 days)`);
      const wait = { name: `signal:${name}`, timeoutMs: Math.ceil(timeoutMs) },
        value = await this.replay.waits.call(wait, parent, () =>
          this.replay.essential(this.readSignal(name)),
        );
      if (!value) throw new SignalTimeout(name);
      return decodeValue("signal", value);
    });
  }

  private async readSignal(name: string): Promise<Uint8Array | undefined> {
    const { records, order } = this.replay,
      value = await this.state.readSignal(name),
      signal = `the signal ${JSON.stringify(name)} of job ${this.running.run.id}`;
    if (!value) return undefined;
    if (records.hasRetried)
      await this.state.checkPath({ signal: name, skipped: records.skipped(), last: order.last });
    const { missing } = records;
    if (missing)
      this.warn(
        "path",
        `${signal} is delivered although the handler has not called ${JSON.stringify(missing.name)} as it did in an ` +
          "earlier attempt, so it may have taken another path. Make decisions inside steps",
      );
    if (this.signals.has(name))
      this.warn(
        "signal",
        `${signal} has satisfied a second wait with the same value. If each wait needs its own signal, number the names`,
      );
    this.signals.add(name);
    return value;
  }

  sleep(name: string, ms: number): Promise<void> {
    return this.replay.operation(async (parent) => {
      checkName(name, "sleep");
      if (typeof ms !== "number" || !(ms <= maxTimeoutMs))
        throw invalid(
          `the duration of sleep ${name}`,
          String(ms),
          `expected at most ${maxTimeoutMs} ms (30 days)`,
        );
      if (this.sleeps.has(name))
        throw misuse(
          `the sleep ${JSON.stringify(name)} is used twice in one attempt. Give each sleep its own name, for ` +
            "example with the index of a loop",
        );
      this.sleeps.add(name);
      const wait = { name: `sleep:${name}`, timeoutMs: Math.max(Math.ceil(ms), 1) };
      if (ms <= 0) await this.replay.loaded();
      // A sleep until a fixed time is negative in a replay, but it keeps its place in a race.
      if (ms > 0 || this.replay.records.get("wait", wait.name))
        await this.replay.waits.call(wait, parent, () => {});
    });
  }

  /** request runs an operation that has no place in the order of outcomes. */
  private request<T>(work: () => Promise<T>, isCursor = false): Promise<T> {
    return this.replay.operation(() => this.replay.order.request(work), isCursor);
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
