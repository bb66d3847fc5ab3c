// Package otelfairlane traces jobs with OpenTelemetry, in one trace from the enqueue to the handler:
//
//	client, err := fairlane.Open(fairlane.Config{Middleware: []fairlane.Middleware{otelfairlane.Tracing()}})
//
// Its spans and attributes are the same as those of the Python and TypeScript SDKs; see
// docs/features/middleware-and-tracing.md. It is a separate package so that only applications that import it link
// OpenTelemetry.
package otelfairlane

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// Option configures [Tracing].
type Option func(*tracing)

// WithTracerProvider sets the tracer provider. The default is the global one.
func WithTracerProvider(provider trace.TracerProvider) Option {
	return func(t *tracing) { t.tracer = provider.Tracer(scope) }
}

// Tracing returns middleware that creates a producer span for each enqueue call, a consumer span
// for each attempt, and a span for each step that runs. The context of a handler or a step carries its span.
func Tracing(options ...Option) fairlane.Middleware {
	t := &tracing{tracer: otel.Tracer(scope)}
	for _, option := range options {
		option(t)
	}
	return fairlane.Middleware{Enqueue: t.enqueue, Handler: t.handler}
}

const scope = "fairlane"

// propagator is not the global one, which would also store baggage in the job, where other users of
// the cluster might read it.
var propagator propagation.TraceContext

type tracing struct{ tracer trace.Tracer }

func (t *tracing) enqueue(ctx context.Context, jobs []*fairlane.OutgoingJob, next func(context.Context) error) error {
	ctx, span := t.start(ctx, "send", trace.SpanKindProducer,
		common(jobs, (*fairlane.OutgoingJob).Queue), common(jobs, func(j *fairlane.OutgoingJob) string { return j.Kind }))
	defer span.End()
	carrier := propagation.MapCarrier{}
	if propagator.Inject(ctx, carrier); len(carrier) > 0 {
		option := fairlane.Trace(fairlane.TraceContext{Traceparent: carrier["traceparent"], Tracestate: carrier["tracestate"]})
		for _, job := range jobs {
			job.Options = append(job.Options, option)
		}
	}
	if err := next(ctx); err != nil {
		record(span, err)
		return err
	}
	if len(jobs) != 1 {
		span.SetAttributes(attribute.Int("messaging.batch.message_count", len(jobs)))
	} else if jobs[0].ID != 0 {
		span.SetAttributes(messageID(jobs[0].ID))
	}
	for _, job := range jobs {
		if job.Err != nil {
			record(span, job.Err)
			break
		}
	}
	return nil
}

var errExited = errors.New("a middleware panicked, or the handler exited its goroutine")

func (t *tracing) handler(ctx context.Context, job fairlane.JobMeta, next func(context.Context) error) error {
	// The context of Worker.Run can have a span, which is no parent of a job.
	ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	ctx = propagator.Extract(ctx, propagation.MapCarrier{"traceparent": job.Trace.Traceparent, "tracestate": job.Trace.Tracestate})
	ctx, span := t.start(ctx, "process", trace.SpanKindConsumer, job.Queue, job.Kind,
		messageID(job.ID), attribute.Int("fairlane.job.attempt", job.Attempt))
	return within(fairlane.WithStepMiddleware(ctx, t.step), span, next)
}

func (t *tracing) step(ctx context.Context, name string, next func(context.Context) error) error {
	ctx, span := t.tracer.Start(ctx, "step "+name, trace.WithAttributes(attribute.String("fairlane.step.name", name)))
	return within(ctx, span, next)
}

// within runs next, and ends a span with its outcome.
func within(ctx context.Context, span trace.Span, next func(context.Context) error) error {
	err := errExited
	defer func() {
		if by := interruption(ctx, err); by != "" {
			span.SetAttributes(attribute.String("fairlane.job.interrupted_by", by))
		} else if err != nil {
			record(span, err)
		}
		span.End()
	}()
	err = next(ctx)
	return err
}

// interruption names what stopped a handler that did not fail, or returns "".
func interruption(ctx context.Context, err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, fairlane.ErrSuspended):
		return "Suspended"
	case errors.Is(err, fairlane.ErrRateLimited):
		return "RateLimited"
	case errors.Is(err, fairlane.ErrSnoozed):
		return "Snooze"
	case errors.Is(err, fairlane.ErrGivenBack):
		return "GiveBack"
	case errors.Is(context.Cause(ctx), fairlane.ErrCancelled):
		return "Cancelled"
	case errors.Is(context.Cause(ctx), fairlane.ErrDraining):
		return "Draining"
	}
	return ""
}

func (t *tracing) start(ctx context.Context, operation string, spanKind trace.SpanKind, queue, kind string, attributes ...attribute.KeyValue) (context.Context, trace.Span) {
	attributes = append(attributes, attribute.String("messaging.system", "fairlane"),
		attribute.String("messaging.operation.name", operation), attribute.String("messaging.operation.type", operation))
	if queue != "" {
		attributes = append(attributes, attribute.String("messaging.destination.name", queue))
	}
	if kind != "" {
		attributes = append(attributes, attribute.String("fairlane.job.kind", kind))
	}
	return t.tracer.Start(ctx, strings.TrimSpace(operation+" "+queue), trace.WithSpanKind(spanKind), trace.WithAttributes(attributes...))
}

// common returns the value that all jobs have, or "" if they differ.
func common(jobs []*fairlane.OutgoingJob, of func(*fairlane.OutgoingJob) string) string {
	value := of(jobs[0])
	for _, job := range jobs[1:] {
		if of(job) != value {
			return ""
		}
	}
	return value
}

func messageID(id fairlane.JobID) attribute.KeyValue {
	return attribute.String("messaging.message.id", strconv.FormatUint(uint64(id), 10))
}

func record(span trace.Span, err error) {
	if errors.Is(err, fairlane.ErrSuspended) { // a child has to wait for a quota
		return
	}
	span.RecordError(err)
	span.SetAttributes(attribute.String("error.type", fmt.Sprintf("%T", err)))
	span.SetStatus(codes.Error, err.Error())
}
