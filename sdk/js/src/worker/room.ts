import { workerData, type MessagePort } from "node:worker_threads";
import { current } from "./current.js";
import { execute, type Executed } from "./execute.js";
import { load, type HandlerFile } from "./load.js";
import type { FromJob, FromRoom, RoomData, ToJob, ToRoom } from "./messages.js";
import { pack, unpack } from "./portable.js";
import { Running } from "./run.js";
import { Discard } from "./steer.js";

// The program of a handler thread, which runs the handlers of one file, one job at a time. It does not
// use parentPort: loaders, watchers and the handlers themselves post their own messages there.

const data = workerData as Partial<RoomData>;
const { control, file } = data as RoomData;
delete data.control;
const tell = (m: FromRoom): void => control.postMessage(m);

/** active is the job that runs now. `stray` is the last error that may keep its handler from returning. */
let active:
  { running: Running; port: MessagePort; stray?: unknown; end: (how: Executed) => void } | undefined;

function stray(error: unknown): void {
  const owner = current.getStore();
  tell({ t: "stray", job: owner?.run.id, error: pack(error) });
  if (!active || (owner && owner !== active.running)) return;
  // If the thread now runs out of work, the error has taken the place of the handler's result.
  active.stray = error;
  active.port.unref();
  control.unref();
}
process.on("unhandledRejection", stray).on("uncaughtException", stray);
process.on("beforeExit", () => active?.end({ outcome: { error: "" }, error: active.stray }));

const exit = process.exit.bind(process);
process.exit = (code): never => {
  const owner = current.getStore();
  if (!owner || owner === active?.running) return exit(code);
  tell({ t: "retire" });
  throw new Error(
    "process.exit() was called after the handler had returned; the thread exits when it is idle",
  );
};

/** If the file is broken this never settles, and the main thread closes the room. */
const loaded = new Promise<HandlerFile>((resolve) => {
  load(file).then(resolve, (error: unknown) => tell({ t: "broken", error: pack(error) }));
});
void loaded.then(() => tell({ t: "loaded" }));

control.on("message", (m: ToRoom) => (m.t === "run" ? void begin(m) : exit(0)));

async function begin({ port, fence, job, checked, result }: Extract<ToRoom, { t: "run" }>): Promise<void> {
  const send = (m: FromJob): void => port.postMessage(m);
  const running = new Running(fence, job, {
    write: (data) => send({ t: "write", data }),
    progress: (fraction, message) => send({ t: "progress", fraction, message }),
    ambiguous: () => send({ t: "ambiguous" }),
  });
  let taken = 0;
  port.on("message", (m: ToJob) => {
    if (m.t === "stop") current.run(running, () => running.stop(m.reason));
    else if (m.t === "has") running.has((taken += m.bytes));
    else running.fail(unpack(m.error));
  });
  const { handlers, middleware } = await loaded;
  send({ t: "started" });
  const { kind } = running.run;
  const handler = (args: unknown): unknown => {
    const own = handlers[kind];
    if (typeof own !== "function")
      throw new Discard(`${file} has no handler for ${JSON.stringify(kind)} in its default export`);
    return own(checked ? checked.args : args, running.run);
  };
  const { outcome, error } = await new Promise<Executed>((end) => {
    active = { running, port, end };
    void current
      .run(running, execute, running, { task: { kind, result }, handler }, { middleware })
      .then(end);
  });
  active = undefined;
  control.ref();
  running.end();
  send("result" in outcome ? { t: "returned", result: outcome.result } : { t: "threw", error: pack(error) });
  port.close();
}
