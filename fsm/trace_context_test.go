package fsm_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func enqueueTraced(key string, trace *logv1.TraceContext) *logv1.Command {
	// A label keeps the command from being hashed by hand.
	job := &logv1.NewJob{Kind: "k", IdempotencyKey: key, Trace: trace, Labels: []*logv1.Label{{Key: "a"}}}
	return &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}
}

func TestTraceContextIsCountedAndKept(t *testing.T) {
	s, plain := &still{m: fsm.New(), wall: 1_000_000}, &still{m: fsm.New(), wall: 1_000_000}
	trace := &logv1.TraceContext{Traceparent: "parent", Tracestate: "state"}
	command := enqueueTraced("", trace)
	command.GetEnqueue().GetJobs()[0].Labels = nil
	s.apply(command)
	plain.apply(fsm.WithoutTraces(command))
	if more := s.m.Totals().Bytes - plain.m.Totals().Bytes; more != int64(len("parentstate")) {
		t.Errorf("the trace context counts %d bytes", more)
	}
	s.apply(&logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: 1}}})
	s.apply(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: 1}}})
	s.apply(enqueueTraced("", nil))
	m, err := restored(s.m)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.CheckInvariants(); err != nil {
		t.Error(err)
	}
	for id, want := range map[fsm.JobID]*logv1.TraceContext{1: trace, 2: trace, 3: nil} {
		if job, ok := m.Job(id); !ok || !proto.Equal(job.GetTrace(), want) {
			t.Errorf("job %d has the trace context %v, want %v", id, job.GetTrace(), want)
		}
	}
}

func TestTraceContextCountsInQuotas(t *testing.T) {
	s := &still{m: fsm.New(), wall: 1_000_000}
	s.apply(&logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{MaxBytesPerUser: proto.Int64(1500)}}}})
	trace := &logv1.TraceContext{Traceparent: strings.Repeat("p", 300)}
	for i, step := range []struct {
		trace *logv1.TraceContext
		added bool
	}{{trace, true}, {trace, false}, {nil, true}} {
		outcome := s.apply(enqueueTraced("", step.trace)).Results[0].GetEnqueue().GetOutcomes()[0]
		if (outcome.GetJob() != 0) != step.added {
			t.Errorf("job %d: %v", i, outcome)
		}
	}
}

func TestTraceContextIsNeverCompared(t *testing.T) {
	s := &still{m: fsm.New(), wall: 1_000_000}
	opened := s.apply(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Nonce: 1}}})
	repeat := &logv1.Repeat{Session: opened.Results[0].GetSession().GetSession(), Number: 1, Lowest: 1}
	for _, trace := range []*logv1.TraceContext{{Traceparent: "first"}, {Traceparent: "second"}, nil} {
		numbered := enqueueTraced("", trace)
		numbered.Repeat = repeat
		for i, result := range s.apply(enqueueTraced("key", trace), numbered).Results {
			if outcomes := result.GetEnqueue().GetOutcomes(); len(outcomes) != 1 || outcomes[0].GetJob() != uint64(i+1) {
				t.Errorf("command %d with %v: %v", i, trace, result)
			}
		}
	}
}

func TestTraceContextBounds(t *testing.T) {
	s := &still{m: fsm.New(), wall: 1_000_000}
	long := strings.Repeat("x", fsm.MaxTraceBytes+1)
	for _, trace := range []*logv1.TraceContext{{}, {Traceparent: long}, {Traceparent: "p", Tracestate: long}} {
		command := enqueueTraced("", trace)
		if s.apply(command).Results[0].GetEnqueue().GetOutcomes()[0].GetRefusal() == nil {
			t.Errorf("%v was accepted", trace)
		}
		if with, without := fsm.Needs(command), fsm.Needs(fsm.WithoutTraces(command)); with != fsm.TraceRules || without != 2 {
			t.Errorf("the command needs format version %d, and %d without its trace context", with, without)
		}
	}
}
