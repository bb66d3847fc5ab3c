import { MessageChannel, receiveMessageOnPort, Worker as Thread } from "node:worker_threads";
import { FairlaneError } from "../errors.js";
import type { Config, ThreadData, ToMain, ToThread } from "./messages.js";
import { connection as program } from "./programs.js";

/** Connection is the main thread's handle to the thread that holds the worker's session and leases. */
export class Connection {
  /** ended settles when the worker has drained, or cannot continue. */
  readonly ended: Promise<void>;
  readonly exited: Promise<unknown>;
  readonly send: (m: ToThread) => void;

  constructor(config: Config, take: (m: Exclude<ToMain, { t: "end" }>) => void) {
    // A private channel, because preloaded modules and node --watch post messages to parentPort.
    const { port1: port, port2 } = new MessageChannel();
    const thread = new Thread(program, {
      eval: true,
      workerData: { config, port: port2 } satisfies ThreadData,
      transferList: [port2],
      execArgv: [],
      name: "fairlane",
    });
    this.send = (m) => port.postMessage(m);
    this.exited = new Promise((resolve) => thread.once("exit", resolve));
    this.ended = new Promise((resolve, reject) => {
      const receive = (m: ToMain): void => {
        if (m.t !== "end") take(m);
        else if (m.error) reject(new FairlaneError(m.error.reason, m.error.message, m.error));
        else resolve();
      };
      port.on("message", receive);
      thread.on("error", reject);
      thread.on("exit", () => {
        // The exit can overtake the thread's last messages.
        for (let last; (last = receiveMessageOnPort(port));) receive(last.message as ToMain);
        port.close();
        reject(new Error("the worker's connection thread exited unexpectedly"));
      });
    });
  }
}
