import { spawn } from "node:child_process";
import { connect, createServer, type AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises"; // not the global, which a test can fake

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
    const port = await threePorts();
    const node = spawn(program, ["dev", "--port", String(port)], { stdio: ["ignore", "ignore", "pipe"] });
    let words = "",
      over = false;
    node.stderr.on("data", (part: Buffer) => (words += part.toString()));
    const kill = () => node.kill();
    process.once("exit", kill);
    const gone = new Promise<void>((resolve) => {
      const end = () => {
        process.off("exit", kill);
        over = true;
        resolve();
      };
      node.on("exit", end).on("error", (error) => {
        words += `${error.message}; install fairlane, or set FAIRLANE_BINARY to its path`;
        end();
      });
    });
    const endpoint = `http://127.0.0.1:${port}`;
    while (!over) {
      if (await isReady(port)) {
        const stop = async () => {
          kill();
          await gone;
        };
        return { endpoint, stop, [Symbol.asyncDispose]: stop };
      }
      await sleep(50);
    }
    if (tries === 5 || !words.includes("in use")) throw new Error(`${program} dev exited: ${words.trim()}`);
  }
}

/**
 * threePorts finds a free port below those that systems hand out. The nodes take the two after it
 * as well.
 */
async function threePorts(): Promise<number> {
  for (;;) {
    const port = 20_000 + Math.floor(Math.random() * 12_000);
    const free = await new Promise<boolean>((resolve) => {
      const server = createServer()
        .once("error", () => resolve(false))
        .listen(port, "127.0.0.1", () => {
          const { port: got } = server.address() as AddressInfo;
          server.close(() => resolve(got === port));
        });
    });
    if (free) return port;
  }
}

/** isReady uses a plain socket, because fetch and node:http can send a request to HTTP_PROXY. */
function isReady(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    let response = "";
    const socket = connect(port, "127.0.0.1");
    socket
      .setTimeout(5000, () => socket.destroy())
      .on("data", (part: Buffer) => (response += part.toString()))
      .on("error", () => resolve(false))
      .on("close", () => resolve(/^HTTP\/1\.\d 200 /.test(response)))
      .write(`GET /readyz HTTP/1.0\r\nHost: 127.0.0.1:${port}\r\n\r\n`);
  });
}
