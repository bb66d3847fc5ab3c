// Enqueue to result with Fairlane's TypeScript SDK. LOAD_SDK is the directory of the version to measure.
// @ts-check
import { pathToFileURL } from "node:url";
import { correct, inTurn, leaf, main, named, servers, slots } from "./results.js";

const dist = pathToFileURL(`${process.env.LOAD_SDK}/dist`).href;
/** @type {typeof import("../../sdk/js/dist/index.js")} */
const { Client, task } = await import(`${dist}/index.js`);
/** @type {typeof import("../../sdk/js/dist/worker/index.js")} */
const { Worker } = await import(`${dist}/worker/index.js`);

/** @type {Record<string, import("../../sdk/js/dist/index.js").Task<any, unknown>>} */
const tasks = Object.fromEntries(["leaf", "prompt", "steps", "fanout", "turns"].map((kind) => [kind, task(kind)]));

await main("Fairlane for TypeScript", async () => {
  const client = new Client({ endpoints: servers });
  void new Worker(client, { lanes: `default:${slots}` })
    .handle(tasks.leaf, leaf)
    .handle(tasks.prompt, async (chat) => chat.length)
    .handle(tasks.steps, (count, run) => inTurn(count, (name) => run.step(name, leaf)))
    .handle(tasks.fanout, async (count, run) => {
      const children = await Promise.all(named(count, (name) => run.enqueue(name, tasks.leaf, 0)));
      return correct(await run.waitFor(children));
    })
    .handle(tasks.turns, (count, run) => inTurn(count, async (name) => (await run.waitFor([await run.enqueue(name, tasks.leaf, 0)]))[0]))
    .run();
  return async (kind, args) => (await client.enqueue(tasks[kind], args)).wait();
});
