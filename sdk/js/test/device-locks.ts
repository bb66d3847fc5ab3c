// The handler of devices-soak.test.ts. As long as its process lives, it listens on one loopback port for each
// entry of CUDA_VISIBLE_DEVICES, so the kernel detects two processes that share a device.
import { appendFileSync } from "node:fs";
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { isMainThread } from "node:worker_threads";
import type { DurableRun } from "../src/worker/index.js";

export type Act = "return" | "throw" | "wait" | "deaf";

const record = (line: string) => appendFileSync(process.env["TRACE"]!, line + "\n"),
  visible = process.env["CUDA_VISIBLE_DEVICES"]!,
  ports = visible === "-1" ? [] : visible.split(",");

// The test preloads this file, because sockets of the handler's thread would close before the process has exited.
if (isMainThread && process.argv[2] === "fairlane-handler") {
  for (const port of ports) {
    const server = createServer().on("error", (error) => record(`shared ${port} ${error.message}`));
    await new Promise<void>((resolve) =>
      server.once("error", resolve).listen(Number(port), "127.0.0.1", resolve),
    );
  }
  record(`process ${visible}`);
}

export default {
  async act(act: Act, run: DurableRun) {
    const expected = run.devices["gpu"]!.map((i) => process.env["ALL_GPUS"]!.split(",")[i]).join();
    record(
      visible === expected && ports.length === run.needs["gpu"]
        ? `attempt ${act}`
        : `wrong ${visible} ${run.id}`,
    );
    if (act === "return") return;
    if (act === "throw") throw new Error("as planned");
    await run.write(`${process.pid}\n`);
    await sleep(120_000, undefined, { signal: act === "wait" ? run.signal : undefined });
  },
};
