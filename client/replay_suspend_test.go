package fairlane

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// waitingCluster leaves every wait open.
type waitingCluster struct{ noCluster }

func (waitingCluster) SaveCheckpoints(_ context.Context, req *fairlanev1.SaveCheckpointsRequest) (*fairlanev1.SaveCheckpointsResponse, error) {
	res := &fairlanev1.SaveCheckpointsResponse{Replay: true}
	for _, wait := range req.GetWaits() {
		res.Waits = append(res.Waits, &fairlanev1.WaitStatus{Number: uint64(len(wait.GetName()))})
	}
	return res, nil
}

// A suspension that neither waits for a call nor reports it would leave the job waiting for the other branch.
func TestASuspensionMissesNoCall(t *testing.T) {
	for name, call := range map[string]func(context.Context, JobMeta){
		"Step":     func(ctx context.Context, job JobMeta) { _ = stepTaking(ctx, job, "ask", 0) },
		"Signal":   func(ctx context.Context, job JobMeta) { _, _ = WaitForSignal[any](ctx, job, "reject", time.Hour) },
		"Sleep":    func(ctx context.Context, job JobMeta) { _ = Sleep(ctx, job, "nap", time.Hour) },
		"Enqueue":  func(ctx context.Context, job JobMeta) { _ = job.resumption().enqueue(ctx, nil) },
		"Children": func(ctx context.Context, job JobMeta) { _, _ = WaitFor(ctx, job, Child[int]{ID: 2}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, job := t.Context(), JobMeta{resume: &resumeSlot{}}
				r := newResumption(ctx, offlineClient(), waitingCluster{}, &job)
				job.resume.state.Store(r)
				suspended := make(chan time.Time, 1)
				go func() {
					_, _ = WaitForSignal[any](ctx, job, "approve", time.Hour)
					suspended <- time.Now()
				}()
				synctest.Wait()

				// The call stalls just after it has found the attempt running.
				wantErr(t, r.loading.enter(ctx), nil)
				continues := time.Now().Add(2 * longGrace)
				time.AfterFunc(time.Until(continues), r.loading.leave)
				call(ctx, job)

				if (<-suspended).Before(continues) && r.suspended.request.GetBusyMs() == 0 {
					t.Error("the job was suspended during the call, and nothing resumes it")
				}
			})
		})
	}
}
