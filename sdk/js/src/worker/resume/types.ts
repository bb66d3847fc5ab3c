import type { Devices } from "../devices.js";
import type { Prerequisite } from "../../prerequisites.js";
import type { AnyTask, EnqueueOptions, Input, InputOf, Task } from "../../task.js";
import type { Run } from "../run.js";

/** The run that a worker passes to a handler. It adds to ResumableRun, which applications can implement themselves. */
export interface DurableRun extends ResumableRun {
  readonly devices: Devices;
  /**
   * Waits for `ms`, which is at most 30 days, without holding a slot: it suspends the job by throwing Suspended. A
   * later attempt keeps the deadline, and does not sleep again. It returns immediately if `ms` is 0 or less.
   */
  sleep(name: string, ms: number): Promise<void>;
  /** Adds to the cost of this attempt. Call it inside a step's function, so that a replay does not report it again. */
  addCost(cost: number): void;
}

/**
 * A `Run` with checkpoints. A handler that uses them runs again from
 * the top after a failure or a wait, and skips what it has saved. See docs/features/resumable-jobs.md.
 */
export interface ResumableRun extends Run, ResumeMethods {
  /** The ID of the first job in this place of a chain or batch. It differs from `id` only in a retry that took that place. */
  readonly origin: string;
  setOutputInterval(ms: number): void;
}

export interface ResumeMethods {
  /**
   * Returns the step's saved value, or calls `f` and saves what it returns. It resolves after the commit, with the
   * decoded value also in the first attempt. The getters of class instances are saved too, but not their methods.
   * A resumed handler gets the same errors and output, and concurrent steps complete in the same order. See
   * docs/features/replay.md for when a failed step runs again.
   */
  step<T>(name: string, f: () => T): Promise<Saved<Awaited<T>>>;
  /** Returns an idempotency key for a step's external calls. It is the same in every attempt that shares the step. */
  stepKey(name: string): string;
  /** Overwrites a cursor, and resolves after the commit. */
  save(name: string, value: unknown): Promise<void>;
  /** Returns the value of a cursor, or `fallback` if it has not been saved. */
  load<T = unknown>(name: string): Promise<T | undefined>;
  load<T>(name: string, fallback: T): Promise<T>;
  /**
   * Enqueues a child, or returns the one that an earlier attempt enqueued under this name. The handler must wait
   * for it before it returns. An API key needs the client role too.
   */
  enqueue<A, R, I = A>(
    name: string,
    task: Task<A, R, I>,
    args: NoInfer<Input<A, I>>,
    options?: ChildOptions,
  ): Promise<Child<R>>;
  enqueue(name: string, kind: string, args?: unknown, options?: ChildOptions): Promise<Child>;
  /** Enqueues any number of children in order. If one is rejected, it throws, and the earlier ones exist. */
  enqueueMany<T extends readonly (AnyTask | string)[]>(children: NewChildren<T>): Promise<Children<T>>;
  /**
   * Returns the children's results in the order given. If one is unfinished, it suspends the job by throwing
   * Suspended. If one did not succeed, it throws ChildFailed; with `when: "ended"`, it returns outcomes instead.
   */
  waitFor<const T extends readonly Child[]>(
    children: T,
    options?: { when?: "succeeded" },
  ): Promise<{ -readonly [K in keyof T]: ResultOf<T[K]> }>;
  waitFor<const T extends readonly Child[]>(
    children: T,
    options: { when: "ended" },
  ): Promise<{ -readonly [K in keyof T]: Prerequisite<ResultOf<T[K]>> }>;
  /**
   * Returns the value of a signal, which is null if the sender gave none. Until it arrives, it suspends the job by
   * throwing Suspended. After `timeoutMs`, which is at most 30 days, it throws SignalTimeout.
   */
  waitForSignal<T = unknown>(name: string, options: { timeoutMs: number }): Promise<T>;
}

/** Saved is the type of a value after it has been saved and read. For example, a Date becomes a string. */
export type Saved<T> = unknown extends T ? T : T extends Uint8Array ? Uint8Array : AsSaved<T>;

/** AsSaved is like AsJSON, but it expands arrays lazily, so that it also works for recursive types. */
type AsSaved<T> = T extends { toJSON(): infer J }
  ? J
  : T extends (infer E)[]
    ? E[] extends T
      ? AsSaved<E>[]
      : Fields<T>
    : T extends readonly (infer E)[]
      ? readonly E[] extends T
        ? readonly AsSaved<E>[]
        : Fields<T>
      : T extends object
        ? Fields<T>
        : T;
type Fields<T> = { [K in keyof T]: AsSaved<T[K]> };

/** A handle to a child, for `run.waitFor` and for a sibling's option `after`. */
export interface Child<R = unknown> {
  /** The child's first ID. It stays the same if the child is retried. */
  readonly id: string;
  readonly name: string;
  /** Copied from the child's task. */
  readonly result?: "bytes";
  /** Only for the type checker. */
  readonly _?: (args: never) => R;
}

/** A child's name identifies it, and its parent is its batch, so it cannot have these options. */
export const forbiddenOptions = [
  "idempotencyKey",
  "batch",
  "open",
  "unique",
  "uniqueUntil",
  "debounceMs",
  "maxDebounceMs",
  "onFinish",
] as const;

/** The options of a child. It belongs to its parent's user, and `after` can name only its siblings. */
export type ChildOptions = Omit<EnqueueOptions, (typeof forbiddenOptions)[number] | "user">;

type NewChildren<T> = {
  readonly [K in keyof T]: {
    name: string;
    task: T[K];
    args?: NoInfer<InputOf<T[K]>>;
    options?: ChildOptions;
  };
};
type Children<T> = { -readonly [K in keyof T]: Child<ResultOf<T[K]>> };
type ResultOf<T> = T extends { readonly _?: (args: never) => infer R } ? R : unknown;
