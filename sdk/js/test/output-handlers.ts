// The handlers of output.test.ts.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import type { ResumableRun } from "../src/worker/index.js";

export default {
  held: async (_: unknown, run: ResumableRun): Promise<void> => {
    await run.write("sent.");
    await run.write("held");
    await sleep(500);
    run.progress(1);
    await once(run.signal, "abort");
  },
  everyToken: async (_: unknown, run: ResumableRun): Promise<void> => {
    await run.write("a");
    run.setOutputInterval(0);
    await run.write("b");
    await once(run.signal, "abort");
  },
};
