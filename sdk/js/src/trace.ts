import { FairlaneError, isUnknownField } from "./errors.js";
import type { Json } from "./wire.js";

/** A W3C Trace Context: the values of the headers `traceparent` and `tracestate`. */
export interface TraceContext {
  traceparent: string;
  tracestate?: string;
}

/** traceMessage returns what can be sent of a trace context. It never throws, and the cluster validates the rest. */
export function traceMessage(trace: Partial<TraceContext> | undefined): TraceContext | undefined {
  const ascii = (value: unknown) => (typeof value === "string" ? value.replace(/[^\t\n\r -~]/g, "\x7f") : "");
  const traceparent = ascii(trace?.traceparent),
    tracestate = ascii(trace?.tracestate);
  if (!traceparent) return undefined;
  return tracestate ? { traceparent, tracestate } : { traceparent };
}

/** isTraceRefusal reports that a node of an older release does not know the field. */
export function isTraceRefusal(error: unknown): boolean {
  return error instanceof FairlaneError && isUnknownField(error) && error.metadata["field"] === "trace";
}

/** withoutTraces removes the trace contexts from the jobs of a request. */
export function withoutTraces(request: object): object {
  const { job, jobs } = request as { job?: Json; jobs?: Json[] };
  const plain = ({ trace: _trace, ...rest }: Json) => rest;
  return { ...request, ...(job && { job: plain(job) }), ...(jobs && { jobs: jobs.map(plain) }) };
}
