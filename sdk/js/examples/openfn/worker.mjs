// Runs OpenFn jobs, each in a child process, so that a runaway job fails alone.
//
//   node --experimental-vm-modules --max-old-space-size=128 worker.mjs
import { Client } from "@fairlane/client";
import { Worker } from "@fairlane/client/worker";

const worker = new Worker(new Client(), {
  lanes: "fast_lane:1 manual>*:4",
  memoryBytes: 2 * 2 ** 30,
  enforceMemory: true,
  stopMs: 1000, // the runtime takes no abort signal, so waiting longer rarely helps
});
worker.handleIn(new URL("handlers.mjs", import.meta.url), ["openfn.run"], { processes: true });
await worker.run();
