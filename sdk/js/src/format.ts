import type { Client } from "./client.js";
import { FairlaneError } from "./errors.js";
import type { Cancel } from "./job.js";
import { fallbackMs } from "./link.js";
import { orAbort, sleep } from "./time.js";
import type { Json } from "./wire.js";

/** pipelineFormat is the format version that introduced repairs, chains, callbacks and checkpoints. */
export const pipelineFormat = 9;
/** timelineFormat introduced retries from a step, and the filters for suspended and retried jobs. */
export const timelineFormat = 10;

/** newFilters has the API's name, the SDK's name and the format version of each filter that an older node can ignore. */
const newFilters = [
  ["suspended", "suspended", timelineFormat],
  ["signal", "awaitedSignal", timelineFormat],
  ["notRetried", "notRetried", timelineFormat],
  ["parent", "parent", pipelineFormat],
] as const;

// A cluster that has just started reports its format version only after its nodes have.
const formingTries = 25,
  formingPauseMs = 200;

/** Format keeps a request from a cluster that would reject it as invalid, or ignore a part of it. */
export class Format {
  private version = 0;
  /** readings has the reads in progress, by the version that they wait for. */
  private readonly readings = new Map<number, Promise<boolean>>();
  private checkedAt = -Infinity;

  constructor(private readonly client: Client) {}

  /** require throws CLUSTER_TOO_OLD unless the cluster has a format version. Only a success is remembered. */
  async require(feature: string, { signal }: Cancel, needed: number = pipelineFormat): Promise<void> {
    this.client.options.fake?.reject(feature);
    if (this.version >= needed) return;
    signal?.throwIfAborted();
    const reading =
      this.readings.get(needed) ?? this.read(needed).finally(() => this.readings.delete(needed));
    this.readings.set(needed, reading);
    if (await (signal ? orAbort(reading, signal) : reading)) return;
    const text =
      `${feature} requires format version ${needed}, but a node of the cluster runs an older release. ` +
      "Nothing was changed. Upgrade every node. fairlane cluster status shows the format version of each node.";
    throw new FairlaneError("CLUSTER_TOO_OLD", text, { code: "FL1109" });
  }

  /** requireFilter is `require` for the fields of a filter message. */
  async requireFilter(filter: Json, o: Cancel): Promise<void> {
    for (const [field, name, needed] of newFilters)
      if (filter[field]) await this.require(`the filter ${name}`, o, needed);
  }

  /** isKnownToBeSupported does not wait. It finds out in the background, for later calls. */
  isKnownToBeSupported(): boolean {
    if (this.version < pipelineFormat && performance.now() - this.checkedAt >= fallbackMs) {
      this.checkedAt = performance.now();
      this.read(pipelineFormat, 1).catch(() => {});
    }
    return this.version >= pipelineFormat;
  }

  private async read(needed: number, maxTries = formingTries): Promise<boolean> {
    for (let tries = 1; ; tries++) {
      const { rules = 0, clusterRules = 0 } = await this.client.read<Record<string, number>>(
        "ClusterService/Status",
        {},
      );
      this.version = Math.max(this.version, clusterRules);
      if (this.version >= needed || rules < needed || tries === maxTries) return this.version >= needed;
      await sleep(formingPauseMs, this.client.link.closed);
    }
  }
}
