// The worker of handlers.test.ts. It is a process, because the test runner has its own rule for stray errors.
import { Client, type Middleware } from "../src/index.js";
import { Worker } from "../src/worker/index.js";
import handlers, { tasks } from "./handlers.js";

const way = process.argv[2]!;
const print = (message: string, details?: object) => console.log(JSON.stringify({ message, ...details }));
const layer = (name: string): Middleware => ({
  async aroundHandler(run, next) {
    if (run.kind !== "aggregate") return await next();
    await next().catch((error: AggregateError & { status: number }) => {
      print(`${name} saw ${error.name} ${error.status} ${error.errors.length}`, { job: run.id });
      throw error;
    });
  },
});
const client = new Client({ logger: { debug() {}, info() {}, warn: print }, middleware: [layer("outer")] });
const worker = new Worker(client, { lanes: `${way}:1`, stopMs: 2000, middleware: [layer("inner")] });
for (const [kind, handler] of Object.entries(handlers)) {
  const task = tasks.find((one) => one.kind === kind) ?? kind;
  if (way === "handle") worker.handle(task as string, handler as () => unknown);
  else worker.handleIn(new URL("./handlers.js", import.meta.url), [task], { processes: way === "processes" });
}
await worker.run({ signal: new AbortController().signal });
