import { isError } from "./values.js";

/** Identifies an error. docs/errors.md explains the reasons that the cluster returns. */
export type Reason =
  | "UNKNOWN_OUTCOME"
  | "NO_LEADER"
  | "BUSY"
  | "LOST_CLAIM"
  | "UNKNOWN_JOB"
  | "WRONG_STATE"
  | "KEY_REUSED"
  | "UNIQUE_CONFLICT"
  | "BATCH_CLOSED"
  | "CHECKPOINT_LIMIT"
  | "PATH_CHANGED"
  | "UNKNOWN_QUEUE"
  | "BAD_LANES"
  | "SESSION_REPLACED"
  | "STATE_FULL"
  | "QUOTA_EXCEEDED"
  | "CLUSTER_TOO_OLD"
  | "NOT_ALL"
  | "UNKNOWN_SCHEDULE"
  | "STALE_REVISION"
  | "BAD_SPEC"
  | "UNKNOWN_COORDINATOR"
  | "UNKNOWN_LIMIT"
  | "LIMIT_IN_USE"
  | "INVALID_ARGUMENT"
  | "TOO_LARGE"
  | "MALFORMED"
  | "NOT_PERMITTED"
  | "NO_KEY"
  | "BAD_KEY"
  | "KEY_ENDED"
  | "NOT_YOURS"
  | "OUTSIDE_KEY"
  | "TOO_MANY_CALLS"
  // Of this package's own:
  | "JOB_FAILED"
  | "JOB_TIMED_OUT"
  | "CANCELLED"
  | "DRAINING"
  | "NO_ANSWER"
  | "CLIENT_CLOSED"
  | "HANDLERS_LEFT"
  | "CODEC_FAILED"
  | "STORE"
  | "NOT_SENT"
  | "OUTPUT_DROPPED"
  | "RESULTS_MISSING"
  | "CHILD_FAILED"
  | "SIGNAL_TIMEOUT"
  | "SUSPENDED"
  | (string & {});

export interface ErrorParts {
  code?: string;
  metadata?: Record<string, string>;
  retryAfterMs?: number;
  cause?: unknown;
}

/** @internal */
export const brand = Symbol.for("fairlane.error");

/** A rejected request, or a request that received no response. Match on its `reason`. */
export class FairlaneError extends Error {
  /** @internal A handler thread has two copies of this class: its program's, and the one that the handler imports. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    if (this === FairlaneError) return typeof value === "object" && value !== null && brand in value;
    return super[Symbol.hasInstance](value);
  }

  /** @internal */
  get [brand](): true {
    return true;
  }

  override readonly name: string = "FairlaneError";
  readonly reason: Reason;
  /** A stable code such as FL1202. It is empty for most errors that originate in the SDK. */
  readonly code: string;
  readonly metadata: Record<string, string>;
  /** How long the cluster asks you to wait before retrying, or 0 if it did not specify a delay. */
  readonly retryAfterMs: number;

  constructor(reason: Reason, message: string, parts: ErrorParts = {}) {
    super(message, parts.cause === undefined ? undefined : { cause: parts.cause });
    this.reason = reason;
    this.code = parts.code ?? "";
    this.metadata = parts.metadata ?? {};
    this.retryAfterMs = parts.retryAfterMs ?? 0;
  }
}

/** A job finished without succeeding. The reason is JOB_FAILED, JOB_TIMED_OUT or CANCELLED. */
export class JobError extends FairlaneError {
  override readonly name = "JobError";
  readonly job: string;
  /** The job's final state: failed, timed_out or cancelled. */
  readonly state: string;
  /** The error from the last attempt, or an empty string. */
  readonly error: string;

  constructor(job: string, state: string, error: string) {
    const [reason, words] = ends[state] ?? ["JOB_FAILED", `is ${state}`];
    super(reason, `job ${job} ${words}${error && ": " + error}`);
    this.job = job;
    this.state = state;
    this.error = error;
  }
}

/** The reason of `run.signal` when the attempt has exceeded `maxRunMs`. Its `reason` is LOST_CLAIM. */
export class TimedOut extends FairlaneError {
  /** @internal This also matches the copy of a handler thread's error that middleware sees. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return reasonOf(value) === "LOST_CLAIM" && (value as Partial<TimedOut>).timedOut === true;
  }

  readonly timedOut = true;

  constructor() {
    super("LOST_CLAIM", "the attempt timed out: it exceeded maxRunMs, and this result will not be stored", {
      code: "FL1201",
    });
  }
}

const ends: Record<string, [Reason, string]> = {
  failed: ["JOB_FAILED", "has failed"],
  timed_out: ["JOB_TIMED_OUT", "has timed out"],
  cancelled: ["CANCELLED", "was cancelled"],
};

/** Returns the reason of an error from any copy of this package, or undefined for other errors. */
export function reasonOf(error: unknown): Reason | undefined {
  const reason = (error as { reason?: unknown } | undefined)?.reason;
  return isError(error) && typeof reason === "string" ? reason : undefined;
}

/** ErrorBody is an error inside an answer. */
export interface ErrorBody {
  code?: string;
  reason?: string;
  message?: string;
  metadata?: Record<string, string>;
}

export function fromBody(body: ErrorBody): FairlaneError {
  const metadata = body.metadata ?? {};
  return new FairlaneError(body.reason ?? "", body.message ?? "the request was rejected", {
    code: body.code,
    metadata,
    retryAfterMs: Number(metadata["retry_ms"] ?? 0) || 0,
  });
}

export function invalid(field: string, value: string, want: string): FairlaneError {
  return new FairlaneError("INVALID_ARGUMENT", `${field} is ${value}; ${want}. Nothing was changed.`, {
    code: "FL1501",
    metadata: { code: "FL1501", field },
  });
}

/** withoutKeys is a text in which every API key is hidden. */
export function withoutKeys(text: string): string {
  return text.replace(/flk_[0-9A-Za-z]+/g, "flk_xxxxx");
}

export function unknownOutcome(why: unknown): FairlaneError {
  const text = isError(why) ? why.message : String(why);
  return new FairlaneError("UNKNOWN_OUTCOME", `the request may or may not have been applied: ${text}`, {
    code: "FL1103",
    cause: why,
  });
}

/** proxyLimit is the error for HTTP status 413 from a proxy. Resending the request cannot help. */
export function proxyLimit(url: string, requestBytes: number): FairlaneError {
  return new FairlaneError(
    "TOO_LARGE",
    `a proxy in front of ${url} rejected a request of ${requestBytes} bytes with HTTP status 413: the ` +
      "proxy's limit on request bodies is lower than Fairlane's. Raise it to 4 MiB (in nginx: " +
      "client_max_body_size 4m), or keep large values out of requests with the client's store option",
    { code: "FL1502", metadata: { by: "proxy", value: String(requestBytes) } },
  );
}

/** proxyFailure describes an error status that a proxy sent in place of a node's response. */
export function proxyFailure(url: string, status: number): string {
  const what = `a proxy or load balancer responded with HTTP status ${status} at ${url}`;
  if (status === 504)
    return `${what}: it timed out waiting for a node. Check that the nodes are reachable, and raise the proxy's read timeout`;
  if (status === 502 || status === 503)
    return `${what}: it probably cannot reach a node. Check that the nodes are running, and the proxy's upstream addresses and TLS settings`;
  return what;
}

/** isProxyLimit reports whether a proxy, not the cluster, rejected the request as too large. */
export function isProxyLimit(error: unknown): boolean {
  return reasonOf(error) === "TOO_LARGE" && (error as FairlaneError).metadata["by"] === "proxy";
}

/** Verdict is what one failed attempt says about the call. */
export type Verdict =
  | "final" // an answer: send no more
  | "nothing" // this attempt did nothing: send again
  | "unknown"; // nobody can say what this attempt did: send again

const didNothing = new Set<string>([
  "NOT_LEADER",
  "NO_LEADER",
  "BUSY",
  "SHUTTING_DOWN",
  "TOO_MANY_OPEN",
  "SLOW_WATCHER",
  "CLUSTER_FORMING",
  "TOO_MANY_CALLS",
]);

export function judge(reason: Reason): Verdict {
  if (didNothing.has(reason)) return "nothing";
  return reason === "UNKNOWN_OUTCOME" || reason === "TIMED_OUT" ? "unknown" : "final";
}

/** isSessionEnd reports that the session is no more, for one reason or the other. */
export function isSessionEnd(error: unknown): boolean {
  const reason = reasonOf(error);
  return reason === "SESSION_ENDED" || reason === "SESSION_REPLACED";
}

/**
 * isKeyRefusal reports that the cluster takes nothing from this caller until it shows another key.
 */
export function isKeyRefusal(error: unknown): boolean {
  return ["NO_KEY", "BAD_KEY", "KEY_ENDED"].includes(reasonOf(error) ?? "");
}

/** isUnknownField reports that the node does not know a field of the request. */
export function isUnknownField({ reason, metadata }: Pick<FairlaneError, "reason" | "metadata">): boolean {
  return reason === "INVALID_ARGUMENT" && metadata["value"] === "not a field of this message";
}

/** workerEnd finds in an error that a worker can't go on with its session; undefined: it can. */
export function workerEnd(error: unknown): FairlaneError | undefined {
  for (let e = error; isError(e); e = e.cause) {
    if (isSessionEnd(e) || isKeyRefusal(e)) return e as FairlaneError;
  }
  return undefined;
}
