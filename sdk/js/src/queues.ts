import type { Client } from "./client.js";
import { checkContext } from "./context.js";
import { FairlaneError, isUnknownField } from "./errors.js";
import type { Cancel } from "./job.js";
import { counts } from "./limits.js";
import { jobOptions, queueOptions, type QueueOptions } from "./options.gen.js";
import { currentNames, decodeOptions, encodeOptions, withoutNonFinite } from "./options.js";
import { tidy } from "./tidy.js";
import type { Json } from "./wire.js";

/** A queue's settings. Omitted fields stay unchanged, and unset ones are inherited from the cluster. */
export interface QueueSettings extends QueueOptions {
  /**
   * Retry and timeout defaults for the queue's jobs, named as in EnqueueOptions: `{ maxAttempts: 2,
   * onTimeout: "fail" }`. See docs/options.md#jobs. When you read a queue, they have the API's
   * names and values, so `maxBackoffMs` is returned as `backoffMostMs`.
   */
  limits?: Record<string, unknown>;
}

/** The number of jobs in each state. States with no jobs are omitted. */
export interface QueueCounts {
  scheduled?: number;
  pending?: number;
  running?: number;
  succeeded?: number;
  failed?: number;
  timedOut?: number;
  cancelled?: number;
  /** The scheduled jobs that have a failed attempt. They are included in `scheduled`. */
  retrying?: number;
}

export interface QueueInfo {
  name: string;
  paused?: boolean;
  counts?: QueueCounts;
  /** The counts of the caller's own jobs, for an API key that cannot see every job. */
  own?: QueueCounts;
  settings?: QueueSettings;
  users?: number;
  oldestWaitMs?: number;
  /** The slots that the queue can use: its running jobs, plus those that would start on added workers. Set only by `get` and `list`. */
  demand?: number;
  /** Whether a lane could claim a job from this queue now. Set only by `watch`. */
  hasWork?: boolean;
}

/** A user's fraction of a queue's recent slot time, and the fraction that their weight entitles them to. */
export interface UserShare {
  user: string;
  weight: number;
  entitled: number;
  actual: number;
  pending: number;
  running: number;
  /** The API key cannot see this user's name. */
  redacted: boolean;
}

/** Inspects and configures queues. */
export class Queues {
  constructor(private readonly client: Client) {}

  async list(o: Cancel = {}): Promise<QueueInfo[]> {
    const out: QueueInfo[] = [];
    for (let afterName = ""; ;) {
      const page = await this.client.read<{ queues?: Json[]; nextAfterName?: string }>(
        "QueueService/ListQueues",
        { afterName },
        o,
      );
      out.push(...(page.queues ?? []).map(queue));
      if (!page.nextAfterName) return out;
      afterName = page.nextAfterName;
    }
  }

  async get(name: string, o: Cancel = {}): Promise<QueueInfo> {
    return queue((await this.client.read<{ queue: Json }>("QueueService/GetQueue", { name }, o)).queue);
  }

  /** Yields the queue's current state, and then again each time its counts change. */
  async *watch(name: string, o: Cancel = {}): AsyncGenerator<QueueInfo, void, void> {
    yield* this.client.link.follow(
      "QueueService/WatchQueue",
      () => ({ name }),
      (m) => ({ out: [{ ...queue(m["queue"] as Json), hasWork: m["hasWork"] === true }] }),
      { signal: o.signal, confirm: () => this.get(name, o) },
    );
  }

  /**
   * Changes the given settings, creating the queue if necessary. Requires the operator role. `unset` names
   * settings to remove, such as `["retentionMs"]`, so that the cluster's value or the default applies again.
   */
  async set(
    name: string,
    settings: QueueSettings,
    o: Cancel & { unset?: readonly string[] } = {},
  ): Promise<QueueInfo> {
    checkContext(this.client.warn, o, "write", ["unset"]);
    const finite = <T extends object>(values: T, names: string[]): T =>
      withoutNonFinite(this.client.warn, `queue ${name}`, values, names);
    // Not the retention: ignoring an infinite one would delete jobs that were meant to stay.
    const given = finite(settings, ["maxRunning", "maxRunningPerUser"]),
      request = {
        name,
        settings: encodeOptions(queueOptions, given),
        unset: o.unset?.length ? o.unset : undefined,
      };
    // The cluster cannot tell an empty list from none.
    if (settings.limitedBy?.length === 0) (request.settings["options"] as Json)["limitedBy"] = [""];
    if (settings.limits)
      request.settings["limits"] = encodeLimits(finite(settings.limits, Object.keys(settings.limits)));
    try {
      return queue((await this.client.change<{ queue: Json }>("QueueService/SetQueue", request, o)).queue);
    } catch (cause) {
      const unknown = cause instanceof FairlaneError && isUnknownField(cause) ? cause.metadata["field"] : "";
      const setting = ["coldStartMs", "keepStepValues", "unset"].find((one) => unknown?.includes(one));
      if (!setting) throw cause;
      const text = `the cluster does not support ${setting}; upgrade every node`;
      throw new FairlaneError("CLUSTER_TOO_OLD", text, { code: "FL1109", cause });
    }
  }

  /**
   * Returns the shares of up to 1,000 users of a queue, or of "*". It is empty unless the mode is "share". A
   * queue that follows the cluster's mode has the shares of "*" while only lanes that serve "*" have slot time.
   */
  async shares(name: string, o: Cancel = {}): Promise<UserShare[]> {
    const request = { line: name, limit: 1000 };
    const { shares = [] } = await this.client.administer("UserService/ListShares", request, o, {
      harmless: true,
    });
    return (shares as Json[]).map((one) => ({
      user: (one["user"] as string | undefined) ?? "",
      ...counts(one, "weight", "entitled", "actual", "pending", "running"),
      redacted: one["redacted"] === true,
    }));
  }

  /** Stops dispatching the queue's jobs. Running jobs continue. */
  async pause(name: string, o: Cancel = {}): Promise<void> {
    checkContext(this.client.warn, o, "write");
    await this.client.read("QueueService/PauseQueue", { name }, o); // twice is once
  }

  async resume(name: string, o: Cancel = {}): Promise<void> {
    checkContext(this.client.warn, o, "write");
    await this.client.read("QueueService/ResumeQueue", { name }, o);
  }
}

/** encodeLimits also takes the API's own names and values, which is what get returns. */
function encodeLimits(limits: Json): Json {
  const out: Json = {};
  for (const [name, value] of Object.entries(currentNames(limits))) {
    if (value === undefined) continue;
    const short = name === "onTimeout" && (value === "retry" || value === "fail");
    const option = jobOptions.get(name);
    out[option?.parent ? option.json : name] = short ? "ON_TIMEOUT_" + value.toUpperCase() : value;
  }
  return out;
}

function queue(m: Json): QueueInfo {
  const out = tidy<QueueInfo>(m);
  if (out.settings) {
    const { options: _options, ...settings } = out.settings as Json;
    out.settings = { ...settings, ...decodeOptions(queueOptions, m["settings"] as Json) };
  }
  return out;
}
