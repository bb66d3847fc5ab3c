import { context, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace-base";
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { tracing } from "../src/opentelemetry.js";
import { FakeCluster } from "../src/testing.js";
import { Snooze } from "../src/worker/index.js";
import { useCluster, work } from "./setup.js";

const exporter = new InMemorySpanExporter();
trace.setGlobalTracerProvider(
  new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }),
);
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
const tracer = trace.getTracer("test"),
  connect = useCluster(),
  middleware = [tracing()];
const named = (name: string) => exporter.getFinishedSpans().filter((span) => span.name === name);

test("one trace leads from the request through each attempt to the handler's spans", async (t) => {
  const client = connect(t, { middleware });
  work(client, "mail", (worker) =>
    worker.handle("welcome", (_, run) => {
      if (run.attempt === 1) throw new Snooze(0);
      if (run.attempt === 2) throw new RangeError("no");
      tracer.startSpan("inner").end();
    }),
  );
  const request = tracer.startSpan("request");
  const job = await context.with(trace.setSpan(context.active(), request), () =>
    client.enqueue("welcome", 1, { queue: "mail", backoffFirstMs: 1 }),
  );
  await job.wait();
  const send = named("send mail")[0]!,
    attempts = named("process mail");
  const attributes = (operation: string) => ({
    "messaging.system": "fairlane",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": "mail",
    "messaging.message.id": job.id,
    "fairlane.job.kind": "welcome",
  });
  assert.deepEqual(
    [send.kind, send.attributes, send.parentSpanContext],
    [SpanKind.PRODUCER, attributes("send"), request.spanContext()],
  );
  assert.deepEqual(
    attempts.map((span) => [span.attributes, span.status.code, span.events.length]),
    [
      [
        { ...attributes("process"), "fairlane.job.attempt": 1, "fairlane.job.interrupted_by": "Snooze" },
        SpanStatusCode.UNSET,
        0,
      ],
      [
        { ...attributes("process"), "fairlane.job.attempt": 2, "error.type": "RangeError" },
        SpanStatusCode.ERROR,
        1,
      ],
      [{ ...attributes("process"), "fairlane.job.attempt": 3 }, SpanStatusCode.UNSET, 0],
    ],
  );
  for (const span of attempts) {
    assert.deepEqual(
      [span.kind, span.spanContext().traceId, span.parentSpanContext?.spanId],
      [SpanKind.CONSUMER, request.spanContext().traceId, send.spanContext().spanId],
    );
  }
  assert.equal(named("inner")[0]?.parentSpanContext?.spanId, attempts[2]!.spanContext().spanId);
});

test("a batch is one span, which records a rejected job", async () => {
  const { client } = new FakeCluster({}, { middleware });
  await client.enqueueMany(
    ["a", "b"].map((queue) => ({ task: queue, options: { queue, idempotencyKey: "k" } })),
  );
  const { attributes, status } = named("send")[0]!;
  assert.deepEqual(
    [attributes["messaging.batch.message_count"], attributes["fairlane.job.kind"]],
    [2, undefined],
  );
  assert.match(status.message!, /already used/);
});

test("a cancelled attempt is not an error", async () => {
  const fake = new FakeCluster({}, { middleware }).handle("wait", (_, { signal }) =>
    once(new EventTarget(), "never", { signal }),
  );
  await (await fake.client.enqueue("wait", 1, { queue: "cancel" })).cancel();
  while (named("process cancel").length === 0) await setImmediate();
  const { attributes, status } = named("process cancel")[0]!;
  assert.deepEqual(
    [attributes["fairlane.job.interrupted_by"], status.code],
    ["Cancelled", SpanStatusCode.UNSET],
  );
});
