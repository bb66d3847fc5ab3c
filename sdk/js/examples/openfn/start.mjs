// Enqueues Ana's ordinary jobs and Ben's runaway ones together, and prints how each ends.
import { Client } from "@fairlane/client";

const greet = `async (state) => {
  await new Promise((resolve) => setTimeout(resolve, 3000));
  console.log("greeting", state.data.length, "people");
  return { data: state.data.map((name) => "Hello " + name) };
}`;
// The allocations are bounded, so that they cannot exhaust a machine whose worker enforces nothing.
const buffers = `async () => {
  const kept = Array.from({ length: 8 }, () => Buffer.alloc(2 ** 26, 1));
  await new Promise((resolve) => setTimeout(resolve, 30000));
  return { data: kept.length };
}`;
const heap = "() => ({ data: [1, 2, 3].map(() => new Array(3e7).fill(0.5)).length })";

const jobs = [
  { name: "webhook", user: "ana", queue: "fast_lane", operation: greet },
  { name: "report", user: "ana", queue: "manual", operation: greet },
  { name: "buffers", user: "ben", queue: "manual", operation: buffers },
  { name: "heap", user: "ben", queue: "manual", operation: heap, memoryBytes: 2 ** 30 },
  { name: "loop", user: "ben", queue: "cron", operation: "() => { for (;;); }", maxRunMs: 5000 },
];

const client = new Client();
const reports = jobs.map(async ({ name, operation, ...options }) => {
  const args = { expression: `export default [${operation}];`, state: { data: ["Eva", "Li"] } };
  const job = await client.enqueue("openfn.run", args, {
    memoryBytes: 256 * 2 ** 20,
    maxAttempts: 1,
    ...options,
  });
  const { state, error } = await job.ended();
  return `${options.user} ${name} ${state}: ${error || JSON.stringify(await job.wait())}`;
});
console.log((await Promise.all(reports)).join("\n"));
await client.close();
