// A worker process for resume.test.ts. Its arguments are its queue, and "handle" or "handleIn".
import { Client } from "../src/index.js";
import { Worker } from "../src/worker/index.js";
import handlers from "./resume-handlers.js";

const [queue, mode] = process.argv.slice(2),
  logger = { debug() {}, info() {}, warn() {} },
  worker = new Worker(new Client({ logger }), { lanes: `${queue}:1` });
if (mode === "handle") worker.handle<never, void>("crash", (args, run) => handlers.crash(args, run));
else worker.handleIn(new URL("./resume-handlers.js", import.meta.url), ["crash"]);
await worker.run();
