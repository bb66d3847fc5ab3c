import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as pause } from "node:timers/promises";
import { owned, reservedPorts } from "../../sdk/js/test/cluster.js";

/** Dev is a running "fairlane dev" process. */
export interface Dev {
  url: string;
  stop(): Promise<void>;
}

/** startDev runs fairlane with args, which start with "dev", and waits until all three nodes are ready. */
export async function startDev(args: string[]): Promise<Dev> {
  const binary = process.env["FAIRLANE_BINARY"];
  assert(binary, "set FAIRLANE_BINARY to the fairlane binary");
  const { value: port } = await reservedPorts(1, 2, 100, 101, 102).next(); // three API and three Raft ports
  const child = owned(
    spawn(binary, [...args, "--port", String(port)], { stdio: ["ignore", "ignore", "inherit"] }),
  );
  const exited = once(child, "exit");
  const isReady = (node: number): Promise<boolean> =>
    fetch(`http://127.0.0.1:${port + node}/readyz`).then(
      (response) => response.ok,
      () => false,
    );
  while (child.exitCode === null && child.signalCode === null) {
    if ((await Promise.all([0, 1, 2].map(isReady))).every(Boolean))
      return {
        url: `http://127.0.0.1:${port}/`,
        stop: async () => {
          child.kill("SIGTERM");
          await exited;
        },
      };
    await pause(100);
  }
  throw new Error("fairlane dev did not start");
}
