import * as fs from "node:fs";
import { workerData } from "node:worker_threads";
import { FairlaneError, reasonOf } from "../errors.js";
import { Link } from "../link.js";
import type { ThreadData, ToMain, ToThread } from "./messages.js";
import { Reachability } from "./reachability.js";
import { register } from "./register.js";
import { WorkerSession } from "./session.js";

// The thread of a worker that holds its connection. It registers, and again when the cluster has
// ended the session.

const { config, port } = workerData as ThreadData;
const tell = (m: ToMain) => {
  if (m.t !== "event" || config.observed) port.postMessage(m);
};
const warn = (message: string, details?: object) => tell({ t: "log", level: "warn", message, details });
const { endpoints, key, keyFile, tls } = config;
const link = new Link({ endpoints, key, keyFile, tls }, warn);
const reachability = new Reachability(warn);
const drain = new AbortController();
let session: WorkerSession | undefined;

port.on("message", (m: ToThread) => {
  if (m.t === "drain") drain.abort(new Error("the worker is draining"));
  else if (m.t === "done") {
    for (const one of m.all) session?.done(one.fence, one.outcome);
  } else if (m.t === "relay") {
    for (const one of m.all) void session?.relay(one);
  } else if (m.t === "write") session?.write(m.fence, m.data, m.intervalMs);
  else if (m.t === "status") session?.status(m.fence, m.status);
  else if (m.t === "remaining") session?.setRemaining(m.fence, m.ms);
  else session?.progress(m.fence, m.fraction, m.message);
});

/**
 * blocked reports that the main thread has not had a turn of its loop for so long that its leases
 * are left to end.
 */
const blocked = (() => {
  let turns = -1,
    since = performance.now(),
    told = false;
  return () => {
    const now = performance.now(),
      current = Atomics.load(config.turns, 0);
    if (current !== turns) {
      turns = current;
      since = now;
      told = false;
    }
    const over = now - since >= config.maxBlockedMs;
    if (over && !told) {
      told = true;
      // Written by this thread: the main one, which would log it, is blocked.
      fs.writeSync(
        2,
        `fairlane: the event loop has been blocked for ${config.maxBlockedMs} ms (maxBlockedMs); heartbeats have stopped, so this worker's leases will expire\n`,
      );
    }
    return over;
  };
})();

async function run(): Promise<void> {
  while (!drain.signal.aborted) {
    const key = await link.key.current();
    const answer = await register(link, config, drain.signal, warn, reachability);
    session = new WorkerSession(link, config, answer, tell, blocked, reachability);
    const why = await session.live(drain.signal);
    if (why === undefined) return;
    if (await link.key.renewed(why, key)) continue;
    // A key whose rights were changed ends its sessions too; the next registration says whether it is valid.
    if (!["SESSION_ENDED", "KEY_ENDED"].includes(reasonOf(why) ?? "")) throw why;
    if (!drain.signal.aborted) warn("session ended; registering again");
  }
}

const timer = setInterval(blocked, 250);
run()
  .then(
    () => tell({ t: "end" }),
    (error: unknown) => {
      if (drain.signal.aborted && error === drain.signal.reason) return tell({ t: "end" });
      const e =
        error instanceof FairlaneError
          ? error
          : new FairlaneError("INTERNAL", (error as Error).stack ?? String(error));
      tell({ t: "end", error: { reason: e.reason, message: e.message, code: e.code, metadata: e.metadata } });
    },
  )
  .finally(() => {
    clearInterval(timer);
    // The thread ends itself: Node.js can abort the process if a thread is terminated while it closes a socket.
    void link.close().finally(() => process.exit());
  });
