// The worker's child processes load this file.
import { format } from "node:util";
import { Discard } from "@fairlane/client/worker";
import { createMockLogger } from "@openfn/logger";
import execute from "@openfn/runtime";

export default {
  /**
   * Runs a compiled OpenFn expression, and returns its final state. Its console becomes the job's output.
   *
   * @param {{ expression: string, state: object }} args
   * @param {import("@fairlane/client/worker").Run} run
   */
  async "openfn.run"({ expression, state }, run) {
    /** @param {unknown[]} values */
    const log = (...values) => void run.write(format(...values) + "\n").catch(() => {}); // the job was stopped
    const jobLogger = { log, debug: log, info: log, warn: log, error: log };
    const final = await execute(expression, state, { logger: createMockLogger(), jobLogger });
    // The runtime returns a step's error instead of throwing it.
    const [error] = Object.values(final?.errors ?? {});
    if (error) throw new Discard(`${error.name}: ${error.message}`);
    return final;
  },
};
