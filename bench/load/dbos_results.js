// Enqueue to result with DBOS. Workflows run directly in the caller's process, without a queue.
// @ts-check
import { DBOS } from "@dbos-inc/dbos-sdk";
import { correct, installed, inTurn, leaf, main, named, servers } from "./results.js";

const child = DBOS.registerWorkflow(() => leaf(), { name: "leaf" });

/** @type {Record<string, (args: any) => Promise<number>>} */
const workflows = {
  prompt: async (chat) => chat.length,
  steps: (count) => inTurn(count, (name) => DBOS.runStep(leaf, { name })),
  fanout: async (count) => correct(await Promise.all(named(count, () => child()))),
  turns: (count) => inTurn(count, () => child()),
};
for (const name in workflows) workflows[name] = DBOS.registerWorkflow(workflows[name], { name });

await main(installed("@dbos-inc/dbos-sdk"), async () => {
  DBOS.setConfig({ name: "load", applicationVersion: "1", systemDatabaseUrl: servers[0], logLevel: "error" });
  await DBOS.launch();
  return (kind, args) => workflows[kind].call(undefined, args); // DBOS treats `this` as a configured instance
});
