// The TypeScript side of TestAcrossLanguages in e2e/scenarios, which describes what this program does.
import { createHash } from "node:crypto";
import { text } from "node:stream/consumers";
import { context, SpanKind, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { BasicTracerProvider, type ReadableSpan } from "@opentelemetry/sdk-trace-base";
import { Client, DirectoryStore, task } from "../src/index.js";
import { tracing } from "../src/opentelemetry.js";
import { Worker } from "../src/worker/index.js";

const tell = (fields: object) => console.log(JSON.stringify(fields));
const printer = {
  onStart: () => undefined,
  onEnd: (span: ReadableSpan) =>
    tell({
      name: span.name,
      kind: SpanKind[span.kind].toLowerCase(),
      trace: span.spanContext().traceId,
      span: span.spanContext().spanId,
      parent: span.parentSpanContext?.spanId,
      attributes: span.attributes,
    }),
  forceFlush: () => Promise.resolve(),
  shutdown: () => Promise.resolve(),
};
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
trace.setGlobalTracerProvider(new BasicTracerProvider({ spanProcessors: [printer] }));
const tracer = trace.getTracer("test");

interface Value {
  ids: bigint[];
  text: string;
}
const across = task<Value, Value>("across");
const reversed = (data: Uint8Array) => Uint8Array.from(data).reverse();

const [directory, ...queues] = process.argv.slice(2);
const client = new Client({
  store: new DirectoryStore(directory!),
  codec: { encode: reversed, decode: reversed },
  middleware: [tracing()],
});
const stop = new AbortController();
const running = new Worker(client, { lanes: "js:1" })
  .handle(across, ({ ids, text }) => {
    tracer.startSpan("handler in js").end();
    return { ids, text: `${text} js ${ids[0]}` };
  })
  .run({ signal: stop.signal });

await tracer.startActiveSpan("request in js", async (span) => {
  for (const queue of queues)
    for (const repeat of [1, 400_000]) {
      const value = { ids: [1305412393043492864n, 1n - 2n ** 63n], text: "é✓".repeat(repeat) };
      const result = await (await client.enqueue(across, value, { queue })).wait();
      const digest = createHash("sha256").update(result.text).digest("hex");
      tell({ result: `${queue} ${result.ids.join(" ")} ${digest}` });
    }
  span.end();
});
await text(process.stdin);
stop.abort();
await running;
await client.close();
