package fairlane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// savingCluster records how many checkpoints each save had.
type savingCluster struct {
	noCluster
	saves  []int
	answer func(*fairlanev1.SaveCheckpointsRequest) error
}

func (c *savingCluster) SaveCheckpoints(_ context.Context, req *fairlanev1.SaveCheckpointsRequest) (*fairlanev1.SaveCheckpointsResponse, error) {
	c.saves = append(c.saves, len(req.GetCheckpoints()))
	if c.answer != nil {
		return nil, c.answer(req)
	}
	return nil, nil
}

func (c *savingCluster) job(ctx context.Context) JobMeta {
	job := JobMeta{resume: &resumeSlot{}}
	r := newResumption(ctx, offlineClient(), c, &job)
	r.lease = 30 * time.Second
	job.resume.state.Store(r)
	return job
}

func stepTaking(ctx context.Context, job JobMeta, name string, d time.Duration) error {
	_, err := Step(ctx, job, name, func(context.Context) (int, error) {
		time.Sleep(d)
		return 1, nil
	})
	return err
}

func TestAStepConfirmsItsClaimOnlyAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &savingCluster{}
		job := cluster.job(t.Context())
		for i, pause := range []time.Duration{0, 0, 9 * time.Second, 10 * time.Second} {
			time.Sleep(pause)
			wantErr(t, stepTaking(t.Context(), job, fmt.Sprint(i), time.Minute), nil)
		}
		if want := []int{0, 1, 1, 1, 0, 1}; !slices.Equal(cluster.saves, want) {
			t.Errorf("the saves had %v checkpoints, want %v", cluster.saves, want)
		}
	})
}

func TestAFreezeDuringTheConfirmationStartsNoStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &savingCluster{answer: func(req *fairlanev1.SaveCheckpointsRequest) error {
			if req.GetSequence() > 1 {
				return ErrClaimLost
			}
			time.Sleep(time.Minute) // the response waits in the socket
			return nil
		}}
		_, err := Step(t.Context(), cluster.job(t.Context()), "paid", func(context.Context) (int, error) { return 0, errors.New("the step ran") })
		wantErr(t, err, ErrClaimLost)
	})
}

func TestASaveAtAQuotaIsResentForAMinute(t *testing.T) {
	for full, want := range map[time.Duration]error{50 * time.Second: nil, time.Hour: ErrQuotaExceeded} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			cluster := &savingCluster{answer: func(*fairlanev1.SaveCheckpointsRequest) error {
				if time.Since(began) < full {
					return ErrQuotaExceeded
				}
				return nil
			}}
			err := Save(t.Context(), cluster.job(t.Context()), "row", 1)
			if !errors.Is(err, want) || errors.Is(err, ErrDiscarded) || time.Since(began) > 62*time.Second {
				t.Errorf("full for %v: got %v after %v", full, err, time.Since(began))
			}
		})
	}
}

func TestAFailureWaitsAMinuteForRunningSteps(t *testing.T) {
	for takes, want := range map[time.Duration]time.Duration{time.Second: time.Second, time.Hour: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			job, done := (&savingCluster{}).job(t.Context()), make(chan error)
			go func() { done <- stepTaking(t.Context(), job, "paid", takes) }()
			synctest.Wait()
			began := time.Now()
			wantErr(t, job.resume.close(ErrFailed), ErrFailed)
			if waited := time.Since(began); waited != want {
				t.Errorf("a step of %v delayed the failure by %v, want %v", takes, waited, want)
			}
			wantErr(t, stepTaking(t.Context(), job, "late", 0), errHandlerReturned)
			<-done
		})
	}
}
