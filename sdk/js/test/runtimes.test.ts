// The client in imitations of runtimes whose `process` is not Node's.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { Client } from "../src/index.js";
import { Worker } from "../src/worker/index.js";
import { Cluster } from "./cluster.js";

let cluster: Cluster, client: Client, worker: Worker;
before(async () => {
  cluster = await Cluster.start({ nodes: 1 });
  client = new Client({ endpoints: cluster.endpoints });
  worker = new Worker(client, { lanes: "default:1" }).handle("echo", (text: string, run) =>
    run.write(text).then(() => text),
  );
  void worker.run({ signal: new AbortController().signal });
});
after(async () => {
  await worker?.stop();
  await client?.close();
  await cluster?.stop();
});

/** Each sets up a runtime. `forbidden` is a call that the runtime reports even if its error is caught. */
const runtimes = {
  "the edge runtime of Next.js": `globalThis.EdgeRuntime = "edge-runtime"; process.getBuiltinModule = forbidden;`,
  "Cloudflare Workers": `
    Object.defineProperty(globalThis, "navigator", { value: { userAgent: "Cloudflare-Workers" } });
    process.getBuiltinModule = forbidden;`,
  "a runtime whose getBuiltinModule throws": `process.getBuiltinModule = deny;`,
  "a runtime whose getBuiltinModule finds nothing": `process.getBuiltinModule = () => undefined;`,
  "Deno without --allow-env": `
    options.endpoints = process.env.FAIRLANE_ENDPOINTS;
    process.getBuiltinModule = undefined;
    process.env = new Proxy(process.env, { get: (env, name) => (/^FAIRLANE/.test(name) ? deny() : env[name]) });`,
};

for (const [name, setUp] of Object.entries(runtimes)) {
  test(`the client works in ${name}`, async () => {
    const program = `
      const options = {}, deny = () => { throw new Error("not supported"); };
      const forbidden = () => (console.log("forbidden"), deny());
      ${setUp}
      const { Client, DirectoryStore } = await import(${JSON.stringify(new URL("../src/index.js", import.meta.url))});
      const client = new Client(options), job = await client.enqueue("echo", "ä");
      console.log(await job.wait());
      for await (const { text } of job.stream()) console.log(text);
      try { new DirectoryStore("/mnt"); } catch (error) { console.log(error.message); }
      await client.close();`;
    const env = { ...process.env, FAIRLANE_ENDPOINTS: cluster.endpoints.join() };
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], {
      env,
    });
    assert.match(stdout, /^ä\nä\n.*this runtime has no file system.*\n$/);
  });
}
