import type { Channel } from "./host.js";
import { deserialize, serialize, type FromProcess, type ToProcess } from "./ipc.js";
import { pack } from "./portable.js";
import { killTree } from "./process-tree.js";
import { ThreadHost } from "./thread-host.js";

// The main thread of a handler process. It relays between the worker and an ordinary handler thread. No
// handler can block it, so it always delivers a stop, and notices when the worker has died.

const ignore = (): void => {};
const tell = (m: FromProcess): void => void process.send!(serialize(m), undefined, undefined, ignore);

// A service manager signals every process of the service, and the worker decides when its jobs stop.
process.on("SIGTERM", ignore).on("SIGINT", ignore);
// A dead worker's pipes must not end this process before it has killed its subprocesses.
for (const stream of [process.stdout, process.stderr]) stream.on("error", ignore);

const die = (): void => void killTree(process.pid);
process.on("disconnect", die);
if (!process.connected) die();

let host: ThreadHost, channel: Channel | undefined;

process.on("message", (data) => {
  const m = deserialize<ToProcess>(data);
  if (m?.t === "start") {
    host = new ThreadHost(m, (notice) => tell({ t: "notice", m: notice }));
    void host.exited.then(reportEnd);
  } else if (m?.t === "run") {
    const { fence } = m.request;
    tell({ t: "accepted", fence });
    channel = host.run(m.request, (message) => tell({ t: "job", fence, m: message }));
  } else if (m?.t === "job") channel?.send(m.m);
  else if (m?.t === "close") channel?.close();
  else if (m?.t === "exit") host.exit();
});

async function reportEnd(error: unknown): Promise<void> {
  await new Promise(setImmediate); // the thread's last output is still on its way to the streams
  for (const stream of [process.stdout, process.stderr])
    await new Promise((flushed) => stream.write("", flushed));
  tell({ t: "ended", status: host.status, error: pack(error) });
}
