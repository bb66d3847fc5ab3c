// Enqueue to result with a Restate service. Callers use node:http, which costs less CPU than the
// fetch in Restate's own client.
// @ts-check
import { once } from "node:events";
import { request } from "node:http";
import { createServer } from "node:http2";
import { text } from "node:stream/consumers";
import { correct, installed, inTurn, leaf, main, named, servers } from "./results.js";

if (parseInt(process.versions.node) < 22) throw new Error("Restate's SDK needs Node 22 or later");
process.env.RESTATE_LOGGING = "ERROR"; // read on import; the default logs every invocation
const { createEndpointHandler, RestatePromise, service } = await import("@restatedev/restate-sdk");

/** @typedef {import("@restatedev/restate-sdk").Context} Context */
/** @param {Context} ctx */
const child = (ctx) => /** @type {any} */ (ctx.serviceClient({ name: "load" })).leaf(0);

/** @type {Record<string, (ctx: Context, args: any) => Promise<unknown>>} */
const handlers = {
  leaf,
  prompt: async (_, chat) => chat.length,
  steps: (ctx, count) => inTurn(count, (name) => ctx.run(name, leaf)),
  fanout: async (ctx, count) => correct(await RestatePromise.all(named(count, () => child(ctx)))),
  turns: (ctx, count) => inTurn(count, () => child(ctx)),
};

/** @param {string} url @param {unknown} body */
async function post(url, body) {
  const sent = request(url, { method: "POST", headers: { "content-type": "application/json" } }).end(JSON.stringify(body));
  const [response] = await once(sent, "response");
  const json = await text(response);
  if (response.statusCode >= 300) throw new Error(`${url} returned ${response.statusCode}: ${json}`);
  return JSON.parse(json);
}

await main(installed("@restatedev/restate-sdk"), async () => {
  const [admin, ingress] = servers;
  const endpoint = createServer(createEndpointHandler({ services: [service({ name: "load", handlers })] }));
  await once(endpoint.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (endpoint.address());
  await post(`http://${admin}/deployments`, { uri: `http://127.0.0.1:${port}` });
  return (kind, args) => post(`http://${ingress}/load/${kind}`, args);
});
