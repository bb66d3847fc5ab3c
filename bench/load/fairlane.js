// Fairlane's package for TypeScript, as its README shows it.
// @ts-check
import { pathToFileURL } from "node:url";
import { main, servers, started } from "./load.js";

// LOAD_SDK is the directory of the version to measure.
const dist = pathToFileURL(`${process.env.LOAD_SDK ?? "../../sdk/js"}/dist`).href;
/** @type {typeof import("../../sdk/js/dist/index.js")} */
const { Client, task } = await import(`${dist}/index.js`);
/** @type {typeof import("../../sdk/js/dist/worker/index.js")} */
const { Worker } = await import(`${dist}/worker/index.js`);

const client = new Client({ endpoints: servers ? servers.split(" ") : undefined });
const queue = process.env.LOAD_QUEUE ?? "default";
/** @type {import("../../sdk/js/dist/index.js").Task<string, void>} */
const job = task("job", { queue });

await main({
  version: "Fairlane for TypeScript",
  add: (text) => client.enqueue(job, text),
  addMany: (texts) => client.enqueueMany(texts.map((args) => ({ task: job, args }))),
  work: (slots) => new Worker(client, { lanes: `${queue}:${slots}` }).handle(job, started).run(),
});
