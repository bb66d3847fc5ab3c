// What the client knows about the attempt that calls it. The client also runs where there is no
// AsyncLocalStorage, so it finds the worker's through a global; see worker/current.ts.

/** Attempt is the part of Running that batches use. */
export interface Attempt {
  readonly run: { readonly signal: AbortSignal };
  /** isRepeat: the job has had an earlier attempt, or is a manual retry. */
  readonly isRepeat: boolean;
  /** isDecided: the attempt's outcome is known, so the calling code has outlived its handler. */
  readonly isDecided: boolean;
  /** incomplete batches are cancelled unless the job runs again. */
  incomplete?: Incomplete;
}

/** Incomplete has the function that cancels each batch whose callback has failed, by ID. */
export type Incomplete = Map<string, () => Promise<void>>;

export const currentKey = Symbol.for("fairlane.current");

export function currentAttempt(): Attempt | undefined {
  const shared = (globalThis as Record<symbol, unknown>)[currentKey] as
    { storage: { getStore(): Partial<Attempt> | undefined } } | undefined;
  const attempt = shared?.storage.getStore();
  // The worker can be that of an earlier release.
  return attempt?.isDecided === false ? (attempt as Attempt) : undefined;
}
