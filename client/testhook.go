package fairlane

import (
	"context"
	"fmt"

	"github.com/fairlane-scheduler/fairlane/client/internal/goroutine"
	"github.com/fairlane-scheduler/fairlane/client/internal/testhook"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func init() { testhook.Run = runRecorded }

func runRecorded(ctx context.Context, attempt testhook.Attempt) (*fairlanev1.FinishRequest, error) {
	job := &RawJob{JobMeta: attempt.Meta.(JobMeta)}
	job.recorder, job.actual = attempt.Recorder, new(actualCost)
	running := &attemptContext{Context: ctx, repeated: job.Attempt > 1}
	job.resume = &resumeSlot{recorder: attempt.Recorder, stored: true, goroutine: goroutine.ID()}
	resumed := newResumption(ctx, offlineClient(), attempt.Checkpoints, &job.JobMeta)
	resumed.unread = true
	job.resume.state.Store(resumed)
	result, err := callRecorded(running, attempt, job)
	err = job.resume.close(err)
	if err := running.end(job.WillRetry(err)); err != nil {
		defaultLogger.Warn("a batch that the handler failed to fill is still open", "err", err)
	}
	report := &fairlanev1.FinishRequest{Cost: job.actual.Load()}
	setOutcome(report, result, err)
	return report, err
}

func callRecorded(ctx context.Context, attempt testhook.Attempt, job *RawJob) (_ []byte, err error) {
	defer catchPanic(&err)
	m, err := NewJob{Kind: job.Kind, Args: attempt.Args}.message()
	if err != nil {
		return nil, Discard(err)
	}
	if job.Payload, job.JSON = m.GetData(), m.GetJson() != ""; job.JSON {
		job.Payload = []byte(m.GetJson())
	}
	w := &Worker{unnamed: defaultLogger, handlers: map[string]RawHandler{}}
	attempt.Register.(func(*Worker))(w)
	result, err := w.handler(job.Kind)(ctx, job)
	probeError(err)
	if err = job.resume.outcome(err); err != nil {
		return nil, err
	}
	if err := checkSize("result", len(result)); err != nil {
		return nil, Discard(fmt.Errorf("result rejected: %w", err))
	}
	return result, nil
}
