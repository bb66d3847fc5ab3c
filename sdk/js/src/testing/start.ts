import { spawn } from "node:child_process";

/**
 * Starts an empty local cluster, which is removed with its data on disposal or by `stop()`.
 * `program` is the path of the fairlane binary. It defaults to FAIRLANE_BINARY, or to the one on PATH.
 *
 *     await using cluster = await startCluster();
 *     const client = new Client({ endpoints: cluster.endpoint });
 */
export async function startCluster(
  program = process.env["FAIRLANE_BINARY"] || "fairlane",
): Promise<AsyncDisposable & { endpoint: string; stop(): Promise<void> }> {
  for (let tries = 1; ; tries++) {
    // Below the ports that systems give to outgoing connections.
    const port = 20_000 + Math.floor(Math.random() * 12_000);
    const endpoint = `http://127.0.0.1:${port}`;
    const node = spawn(program, ["dev", "--port", String(port)], { stdio: ["ignore", "pipe", "pipe"] });
    let output = "",
      words = "";
    node.stderr.on("data", (part: Buffer) => (words += part.toString()));
    const kill = () => node.kill();
    process.once("exit", kill);
    const gone = new Promise<false>((resolve) => {
      const end = () => {
        process.off("exit", kill);
        resolve(false);
      };
      node.on("close", end).on("error", (error) => {
        words += `${error.message}; install fairlane, or set FAIRLANE_BINARY to its path`;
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
    if (tries === 5 || !words.includes("in use")) throw new Error(`${program} dev exited: ${words.trim()}`);
  }
}
