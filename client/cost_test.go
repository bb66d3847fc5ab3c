package fairlane

import (
	"context"
	"errors"
	"testing"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestCostIsSentWithEveryOutcome(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start("*:1", func(ctx context.Context, job *RawJob) ([]byte, error) {
			if job.Queue == "unreported" {
				return nil, nil
			}
			wantErr(t, job.SetCost(int64(job.ID)-1), nil)
			wantErr(t, job.SetCost(-1), ErrInvalidArgument)
			wantErr(t, job.SetCost(maxCost+1), ErrInvalidArgument)
			switch job.Queue {
			case "fails":
				return nil, Discard(errors.New("no"))
			case "limited":
				return nil, RateLimited("llm", time.Hour)
			case "cancelled":
				<-ctx.Done()
				return nil, ctx.Err()
			case "released":
				<-ctx.Done()
				return nil, GiveBack(0, ctx.Err())
			}
			return nil, nil
		}, WorkerWarm(2))
		for i, queue := range []string{"succeeds", "fails", "unreported", "limited", "cancelled", "released"} {
			id := w.enqueue(queue)
			if w.job(id).State == StateRunning {
				_, err := w.client.Cancel(t.Context(), id)
				wantErr(t, err, nil)
				advance(time.Minute)
			}
			sent := w.requests("Finish")
			if len(sent) != i+1 {
				t.Fatalf("%s: %d finishes, want %d", queue, len(sent), i+1)
			}
			req := sent[i].req.(*fairlanev1.FinishRequest)
			if (req.Cost == nil) != (queue == "unreported") || req.Cost != nil && req.GetCost() != int64(id)-1 {
				t.Errorf("%s: job %d sent %v", queue, id, req)
			}
			if s := req.GetSnooze(); queue == "limited" && (s.GetLimit() != "llm" || s.GetDelayMs() != 3_600_000) {
				t.Errorf("RateLimited sent %v", req)
			}
		}
		if warm := w.requests("Register")[0].req.(*fairlanev1.RegisterRequest).GetWarm(); warm != 2 {
			t.Errorf("registered with warm %d, want 2", warm)
		}
	})
}

func TestRateLimitedIsASnooze(t *testing.T) {
	err := RateLimited("llm", 0)
	wantErr(t, err, ErrRateLimited)
	if !(JobMeta{LastAttempt: true}).WillRetry(err) || err.Error() != "rate limited by llm for 1s" {
		t.Errorf("got %v, want a retry after 1s", err)
	}
	if errors.Is(Snooze(time.Second), ErrRateLimited) || errors.Is(RateLimited("", time.Second), ErrSnoozed) {
		t.Error("RateLimited and Snooze are confused")
	}
}
