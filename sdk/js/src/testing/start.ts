import { spawn } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findBinary, howToInstall } from "./find-binary.js";

/**
 * Starts an empty local cluster, which is removed with its data on disposal or by `stop()`.
 * `program` is the path of the fairlane binary. It defaults to FAIRLANE_BINARY, then to the binary of the
 * project's `@fairlane/server` package, and then to the one on PATH.
 *
 *     await using cluster = await startCluster();
 *     const client = new Client({ endpoints: cluster.endpoint });
 */
export async function startCluster(
  program = findBinary(),
): Promise<AsyncDisposable & { endpoint: string; stop(): Promise<void> }> {
  for (let tries = 1; ; tries++) {
    // Below the ports that systems give to outgoing connections.
    const port = 20_000 + Math.floor(Math.random() * 12_000);
    const endpoint = `http://127.0.0.1:${port}`;
    // On Windows, kill() leaves the binary no time to remove a directory of its own.
    const data = process.platform === "win32" ? mkdtempSync(join(tmpdir(), "fairlane-dev-")) : undefined;
    const args = ["dev", "--port", String(port), ...(data ? ["--data", data] : [])];
    const node = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], windowsHide: true });
    let output = "",
      words = "";
    node.stderr.on("data", (part: Buffer) => (words += part.toString()));
    const kill = () => node.kill();
    process.once("exit", kill);
    const gone = new Promise<false>((resolve) => {
      const end = () => {
        process.off("exit", kill);
        // The nodes share stderr, so "close" comes after they have noticed that their parent is gone.
        const done = () => resolve(false);
        if (data) rm(data, { recursive: true, force: true, maxRetries: 10 }).then(done, done);
        else done();
      };
      node.on("close", end).on("error", (error) => {
        words += `${error.message}; ${howToInstall}`;
        end();
      });
    });
    // The program prints its endpoint once every node is ready. A request to the port could reach
    // the cluster of another test.
    const ready = new Promise<true>((resolve) => {
      node.stdout.on("data", (part: Buffer) => {
        output += part.toString();
        if (output.includes(endpoint)) resolve(true);
      });
    });
    if (await Promise.race([ready, gone])) {
      const stop = async () => {
        kill();
        await gone;
      };
      return { endpoint, stop, [Symbol.asyncDispose]: stop };
    }
    const isPortTaken = /in use|Only one usage/.test(words); // the latter on Windows
    if (tries === 5 || !isPortTaken) throw new Error(`${program} dev exited: ${words.trim()}`);
  }
}
