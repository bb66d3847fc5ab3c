package otelfairlane

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestAcrossLanguages in e2e/scenarios covers the spans of successful jobs, on a real cluster.

func recorded() (fairlane.Middleware, *sdktrace.TracerProvider, *tracetest.SpanRecorder) {
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	return Tracing(WithTracerProvider(provider)), provider, recorder
}

func attributeOf(span sdktrace.ReadOnlySpan, key string) string {
	for _, a := range span.Attributes() {
		if string(a.Key) == key {
			return fmt.Sprint(a.Value.AsInterface())
		}
	}
	return ""
}

// TestOutcomes: only a failure is an error, and a job without a trace starts its own.
func TestOutcomes(t *testing.T) {
	for _, c := range []struct {
		err, cause  error
		status      codes.Code
		interrupted string
	}{
		{},
		{err: errors.New("failure"), status: codes.Error},
		{err: context.Canceled, cause: fairlane.ErrClaimLost, status: codes.Error},
		{err: fairlane.Snooze(0), interrupted: "Snooze"},
		{err: fairlane.ErrSuspended, interrupted: "Suspended"},
		{err: fairlane.GiveBack(0, nil), interrupted: "GiveBack"},
		{err: context.Canceled, cause: fairlane.ErrCancelled, interrupted: "Cancelled"},
		{err: context.Canceled, cause: fairlane.ErrDraining, interrupted: "Draining"},
	} {
		tracing, provider, recorder := recorded()
		ctx, _ := provider.Tracer("test").Start(t.Context(), "main")
		ctx, cancel := context.WithCancelCause(ctx)
		err := tracing.Handler(ctx, fairlane.JobMeta{Queue: "q"}, func(context.Context) error {
			if c.cause != nil {
				cancel(c.cause)
			}
			return c.err
		})
		cancel(nil)
		span := recorder.Ended()[0]
		if by := attributeOf(span, "fairlane.job.interrupted_by"); !errors.Is(err, c.err) || span.Status().Code != c.status || by != c.interrupted || span.Parent().IsValid() {
			t.Errorf("%+v: got %v, the status %v, the interruption %q and the parent %v", c, err, span.Status(), by, span.Parent())
		}
	}
}

// TestBatch: one span names what the jobs have in common and records a rejected job.
func TestBatch(t *testing.T) {
	tracing, _, recorder := recorded()
	jobs := []*fairlane.OutgoingJob{{NewJob: fairlane.NewJob{Kind: "k"}}, {NewJob: fairlane.NewJob{Kind: "k", Options: []fairlane.EnqueueOption{fairlane.To("q")}}}}
	tracing.Enqueue(t.Context(), jobs, func(context.Context) error {
		jobs[1].Err = fairlane.ErrQuotaExceeded
		return nil
	})
	span := recorder.Ended()[0]
	if span.Name() != "send" || attributeOf(span, "fairlane.job.kind") != "k" || attributeOf(span, "messaging.batch.message_count") != "2" || span.Status().Code != codes.Error {
		t.Errorf("the span %q has %v and %v", span.Name(), span.Attributes(), span.Status())
	}
	want := fmt.Sprintf("00-%s-%s-01", span.SpanContext().TraceID(), span.SpanContext().SpanID())
	for i := range jobs {
		sent := &fairlanev1.NewJob{}
		for _, option := range jobs[i].Options {
			option(sent)
		}
		if got := sent.GetTrace().GetTraceparent(); got != want {
			t.Errorf("job %d has the traceparent %q, want %q", i, got, want)
		}
	}
}

func TestEachStepHasASpan(t *testing.T) {
	tracing, _, recorder := recorded()
	job := fairlane.JobMeta{Queue: "q"}
	_ = tracing.Handler(t.Context(), job, func(ctx context.Context) error {
		_, err := fairlane.Step(ctx, job, "outer", func(ctx context.Context) (int, error) {
			_, _ = fairlane.Step(ctx, job, "inner", func(context.Context) (int, error) { return 0, errors.New("down") })
			return 1, nil
		})
		return err
	})
	spans := recorder.Ended()
	if len(spans) != 3 {
		t.Fatalf("got %d spans, want 3", len(spans))
	}
	for i, name := range []string{"inner", "outer"} {
		span := spans[i]
		if span.Name() != "step "+name || attributeOf(span, "fairlane.step.name") != name || (span.Status().Code == codes.Error) != (name == "inner") ||
			span.Parent().SpanID() != spans[i+1].SpanContext().SpanID() {
			t.Errorf("the span %q has %v, %v and the parent %v", span.Name(), span.Attributes(), span.Status(), span.Parent())
		}
	}
}
