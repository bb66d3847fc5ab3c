import { existsSync, writeFileSync } from "node:fs";
import type { Run } from "../src/worker/index.js";

const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

export default {
  /** meet creates one file, and blocks its thread until the other one exists. */
  meet: async ([own, other]: [string, string], run: Run) => {
    writeFileSync(own, "");
    while (!existsSync(other)) block(10);
    await run.write("met");
  },
  deaf: () => {
    for (;;);
  },
};
