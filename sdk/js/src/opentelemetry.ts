import {
  context,
  createTraceState,
  isSpanContextValid,
  ROOT_CONTEXT,
  SpanKind,
  SpanStatusCode,
  trace,
  type Attributes,
  type Context,
  type Span,
  type SpanOptions,
} from "@opentelemetry/api";
import { reasonOf } from "./errors.js";
import type { Middleware } from "./middleware.js";
import type { TraceContext } from "./trace.js";
import { isError } from "./values.js";

/**
 * Creates a span for each enqueue call, each attempt and each step that runs, in one trace. It
 * uses the global tracer provider, and requires the package `@opentelemetry/api`.
 *
 *     const client = new Client({ middleware: [tracing()] });
 */
export function tracing(): Middleware {
  return {
    aroundEnqueue(jobs, next) {
      const queue = only(jobs.map((job) => job.options.queue || "default")),
        kind = only(jobs.map((job) => job.kind));
      return inSpan("send", queue, { "fairlane.job.kind": kind }, context.active(), async (span) => {
        const own = inject(span);
        if (own) for (const job of jobs) job.options.trace = { ...own };
        await next();
        if (jobs.length !== 1) span.setAttribute("messaging.batch.message_count", jobs.length);
        else if (jobs[0]!.id) span.setAttribute("messaging.message.id", jobs[0]!.id);
        const error = jobs.find((job) => job.error)?.error;
        if (error) record(span, error);
      });
    },
    aroundHandler(run, next) {
      const attributes = {
        "fairlane.job.kind": run.kind,
        "messaging.message.id": run.id,
        "fairlane.job.attempt": run.attempt,
      };
      return inSpan("process", run.queue, attributes, extract(run.trace), next, run);
    },
    aroundStep(run, name, next) {
      const options = { kind: SpanKind.INTERNAL, attributes: { "fairlane.step.name": name } };
      return traced(`step ${name}`, options, context.active(), next, run);
    },
  };
}

const only = (values: string[]) => (values.every((value) => value === values[0]) ? (values[0] ?? "") : "");

async function inSpan(
  operation: "send" | "process",
  queue: string,
  own: Attributes,
  parent: Context,
  work: (span: Span) => Promise<void>,
  run?: { signal: AbortSignal },
): Promise<void> {
  const all = {
    "messaging.system": "fairlane",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": queue,
    ...own,
  };
  const options = {
    kind: operation === "send" ? SpanKind.PRODUCER : SpanKind.CONSUMER,
    attributes: Object.fromEntries(Object.entries(all).filter(([, value]) => value)),
  };
  await traced(`${operation} ${queue}`.trim(), options, parent, work, run);
}

async function traced(
  name: string,
  options: SpanOptions,
  parent: Context,
  work: (span: Span) => Promise<void>,
  run?: { signal: AbortSignal },
): Promise<void> {
  await trace.getTracer("fairlane").startActiveSpan(name, options, parent, async (span) => {
    try {
      await work(span);
    } catch (error) {
      const by = run && interruption(error, run.signal);
      if (by) span.setAttribute("fairlane.job.interrupted_by", by);
      else record(span, error);
      throw error;
    } finally {
      span.end();
    }
  });
}

/** interruption names an exception that is not a failure, as the other SDKs do. */
function interruption(error: unknown, signal: AbortSignal): string | undefined {
  if (!isError(error)) return undefined;
  if (["Snooze", "RateLimited", "GiveBack"].includes(error.name)) return error.name;
  if (reasonOf(error) === "SUSPENDED") return "Suspended";
  // Node's own functions wrap the signal's reason in an AbortError.
  if (!signal.aborted || (error !== signal.reason && error.cause !== signal.reason)) return undefined;
  const reason = reasonOf(signal.reason);
  return reason === "CANCELLED" ? "Cancelled" : reason === "DRAINING" ? "Draining" : undefined;
}

function record(span: Span, error: unknown): void {
  const { name, message } = isError(error)
    ? error
    : {
        name: "_OTHER",
        message: typeof error === "string" ? error : "a value that is not an Error was thrown",
      };
  span.recordException(isError(error) ? error : message);
  span.setAttribute("error.type", name);
  span.setStatus({ code: SpanStatusCode.ERROR, message: `${name}: ${message}` });
}

// The global propagator is not used: it might write another format, or store baggage in the job, where
// other users of the cluster could read it. The W3C propagator would be one more dependency.

function inject(span: Span): TraceContext | undefined {
  const own = span.spanContext();
  if (!isSpanContextValid(own)) return undefined;
  const flags = own.traceFlags.toString(16).padStart(2, "0");
  return { traceparent: `00-${own.traceId}-${own.spanId}-${flags}`, tracestate: own.traceState?.serialize() };
}

function extract(carrier: TraceContext | undefined): Context {
  const [, traceId, spanId, flags] =
    /^(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(?:-|$)/.exec(
      carrier?.traceparent ?? "",
    ) ?? [];
  if (!traceId || !spanId || !flags) return ROOT_CONTEXT;
  return trace.setSpanContext(ROOT_CONTEXT, {
    traceId,
    spanId,
    traceFlags: parseInt(flags, 16),
    isRemote: true,
    traceState: carrier?.tracestate ? createTraceState(carrier.tracestate) : undefined,
  });
}
