package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TraceRules is the first format version in which a job can have a trace context.
const TraceRules = 8

// checkTrace checks only the lengths, so that the API can follow later versions of the standard.
func checkTrace(t *logv1.TraceContext) *logv1.Refusal {
	if t == nil {
		return nil
	}
	return firstOf(checkText("traceparent", t.GetTraceparent(), 1, MaxTraceBytes), checkText("tracestate", t.GetTracestate(), 0, MaxTraceBytes))
}

func hasTrace(n *logv1.NewJob) bool { return n.GetTrace() != nil }

// withoutTrace is the job as it is compared: an application that retries an enqueue does so in another span.
func withoutTrace(n *logv1.NewJob) *logv1.NewJob {
	if !hasTrace(n) {
		return n
	}
	plain := copyNewJob(n)
	plain.Trace = nil
	return plain
}

// WithoutTraces returns c if it enqueues no job with a trace context, and otherwise a shallow copy
// without the trace contexts. It does not change c.
func WithoutTraces(c *logv1.Command) *logv1.Command {
	e := c.GetEnqueue()
	if !slices.ContainsFunc(e.GetJobs(), hasTrace) {
		return c
	}
	plain := &logv1.Enqueue{Jobs: make([]*logv1.NewJob, len(e.GetJobs())), AllOrNothing: e.GetAllOrNothing()}
	for i, n := range e.GetJobs() {
		plain.Jobs[i] = withoutTrace(n)
	}
	return &logv1.Command{Repeat: c.GetRepeat(), By: c.GetBy(), Op: &logv1.Command_Enqueue{Enqueue: plain}}
}
