// Enqueue to result with BullMQ, which runs only prompts.
// @ts-check
import { Queue, QueueEvents, Worker } from "bullmq";
import { installed, main, servers, slots } from "./results.js";

await main(installed("bullmq"), async () => {
  const [host, port] = servers[0].split(":");
  const connection = { host, port: Number(port), maxRetriesPerRequest: null };
  const queue = new Queue("load", { connection }).setMaxListeners(0); // each wait adds a listener
  const events = new QueueEvents("load", { connection, lastEventId: "0" });
  new Worker("load", async (job) => job.data.length, { connection, concurrency: slots });
  return async (kind, chat) => (await queue.add(kind, chat)).waitUntilFinished(events);
});
