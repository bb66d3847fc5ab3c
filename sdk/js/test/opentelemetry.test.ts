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
import { setImmediate, setTimeout } from "node:timers/promises";
import { tracing } from "../src/opentelemetry.js";
import { FakeCluster } from "../src/testing.js";
import { Snooze } from "../src/worker/index.js";
import { useCluster, work } from "./setup.js";
import handlers from "./timeline-handlers.js";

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

for (const mode of ["handle", "handleIn"])
  test(`${mode}: each step that runs has a span, and a replayed one has none`, async (t) => {
    const client = connect(t, { middleware: [...middleware, { aroundHandler: (_, next) => next() }] });
    work(client, mode, (worker) =>
      mode === "handle"
        ? worker.handle("traced", handlers.traced)
        : worker.handleIn(new URL("./timeline-handlers.js", import.meta.url), ["traced"]),
    );
    const job = await client.enqueue("traced", 1, { queue: mode, maxAttempts: 1 });
    while (!(await job.get()).suspension) await setTimeout(10);
    await job.signal("go");
    assert.deepEqual(await job.wait(), [1, true]);
    const { traceId } = named(`send ${mode}`)[0]!.spanContext(),
      spans = exporter.getFinishedSpans().filter((span) => span.spanContext().traceId === traceId),
      nameOf = (id?: string) => spans.find((span) => span.spanContext().spanId === id)?.name,
      attempt = `process ${mode}`;
    const steps = spans.filter(({ kind }) => kind === SpanKind.INTERNAL);
    assert.deepEqual(
      steps.map((span) => [
        span.name,
        nameOf(span.parentSpanContext?.spanId),
        span.status.code,
        span.attributes,
      ]),
      [
        ["step inner", "step outer", SpanStatusCode.UNSET, { "fairlane.step.name": "inner" }],
        ["step outer", attempt, SpanStatusCode.UNSET, { "fairlane.step.name": "outer" }],
        ["step bad", attempt, SpanStatusCode.ERROR, { "fairlane.step.name": "bad", "error.type": "Own" }],
        [
          "step wait",
          attempt,
          SpanStatusCode.UNSET,
          { "fairlane.step.name": "wait", "fairlane.job.interrupted_by": "Suspended" },
        ],
        ["step wait", attempt, SpanStatusCode.UNSET, { "fairlane.step.name": "wait" }],
      ],
    );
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
