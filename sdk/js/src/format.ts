import type { Client } from "./client.js";
import { FairlaneError } from "./errors.js";
import type { Cancel } from "./job.js";
import { fallbackMs } from "./link.js";
import { orAbort, sleep } from "./time.js";

/** pipelineFormat is the format version that introduced repairs, chains, callbacks and checkpoints. */
export const pipelineFormat = 9;

// A cluster that has just started reports its format version only after its nodes have.
const formingTries = 25,
  formingPauseMs = 200;

/** Format keeps a request from a cluster that would reject it as invalid, or ignore a part of it. */
export class Format {
  private supported = false;
  private reading: Promise<boolean> | undefined;
  private checkedAt = -Infinity;

  constructor(private readonly client: Client) {}

  /** require throws CLUSTER_TOO_OLD unless the cluster has pipelineFormat. Only a success is remembered. */
  async require(feature: string, { signal }: Cancel): Promise<void> {
    this.client.options.fake?.reject(feature);
    if (this.supported) return;
    signal?.throwIfAborted();
    const reading = (this.reading ??= this.read().finally(() => (this.reading = undefined)));
    if (await (signal ? orAbort(reading, signal) : reading)) return;
    const text =
      `${feature} requires format version ${pipelineFormat}, but a node of the cluster runs an older release. ` +
      "Nothing was changed. Upgrade every node. fairlane cluster status shows the format version of each node.";
    throw new FairlaneError("CLUSTER_TOO_OLD", text, { code: "FL1109" });
  }

  /** isKnownToBeSupported does not wait. It finds out in the background, for later calls. */
  isKnownToBeSupported(): boolean {
    if (!this.supported && performance.now() - this.checkedAt >= fallbackMs) {
      this.checkedAt = performance.now();
      this.read(1).catch(() => {});
    }
    return this.supported;
  }

  private async read(maxTries = formingTries): Promise<boolean> {
    for (let tries = 1; ; tries++) {
      const { rules = 0, clusterRules = 0 } = await this.client.read<Record<string, number>>(
        "ClusterService/Status",
        {},
      );
      this.supported = clusterRules >= pipelineFormat;
      if (this.supported || rules < pipelineFormat || tries === maxTries) return this.supported;
      await sleep(formingPauseMs, this.client.link.closed);
    }
  }
}
