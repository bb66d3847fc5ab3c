package fairlanetest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
)

func TestResumeReplaysErrorsOutputAndRaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handler := func(ctx context.Context, job *plainJob) (string, error) {
			_, failure := fairlane.Step(ctx, job, "call", func(context.Context) (any, error) {
				fmt.Fprint(job.Output(), "attempt ", job.Attempt)
				return nil, io.EOF
			})
			winner := make(chan string, 2)
			for _, name := range []string{"approve", "reject"} {
				go func() {
					_, _ = fairlane.WaitForSignal[any](ctx, job, name, time.Hour)
					winner <- name
				}()
			}
			return fmt.Sprint(<-winner, " ", errors.Is(failure, io.EOF)), fairlane.Sleep(ctx, job, "nap", time.Minute)
		}
		var saved fairlanetest.Checkpoints
		fairlanetest.Resume(t.Context(), &saved, handler, plainJob{})
		saved.Signal("reject", nil)
		saved.Signal("approve", nil)
		if got := fairlanetest.Resume(t.Context(), &saved, handler, plainJob{}); got.Outcome != fairlanetest.Suspended || got.Delay != time.Minute {
			t.Errorf("at the sleep: %+v", got)
		}
		if got := fairlanetest.Resume(t.Context(), &saved, handler, plainJob{}); got.Result != "reject true" || got.Output != "attempt 1" {
			t.Errorf("after the sleep: %+v", got)
		}
	})
}

// The loser of a race starts after the winner has ended, and before it in the replay.
func TestALateLoserStillLoses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var saved fairlanetest.Checkpoints
		for _, names := range [][]string{{"winner", "loser"}, {"loser", "winner"}} {
			ended := make(chan string, 2)
			resume(t.Context(), &saved, func(ctx context.Context, job *plainJob) error {
				for _, name := range names {
					go func() {
						_ = step(ctx, job, name, 1)
						ended <- name
					}()
					time.Sleep(time.Millisecond)
				}
				if first, _ := <-ended, <-ended; first != "winner" {
					t.Errorf("the loser won attempt %d", job.Attempt)
				}
				return nil
			})
		}
	})
}

// In the replay, other handlers keep the winner from the CPU for much longer than the SDK's pause.
func TestAWinnerThatWaitsForTheCPUStillWins(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var saved fairlanetest.Checkpoints
	for _, competitors := range []int{0, 25} {
		resume(t.Context(), &saved, func(ctx context.Context, job *plainJob) error {
			racing, decide := context.WithCancel(ctx)
			ended, started := make(chan string, 2), make(chan struct{})
			go func() {
				close(started)
				_, _ = fairlane.Step(ctx, job, "loser", func(context.Context) (any, error) { return <-racing.Done(), nil })
				ended <- "loser"
			}()
			go func() {
				<-started
				_ = step(ctx, job, "winner", 1)
				for range competitors {
					go spin(racing)
				}
				for range 3 {
					runtime.Gosched()
				}
				ended <- "winner"
			}()
			if <-ended != "winner" {
				t.Errorf("the loser won attempt %d", job.Attempt)
			}
			decide()
			<-ended
			return nil
		})
	}
}

// spin uses the CPU until ctx is done.
func spin(ctx context.Context) {
	for {
		if ctx.Err() != nil {
			return
		}
	}
}

func TestADeployThatReversesOrRemovesStepsIsNotSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var saved fairlanetest.Checkpoints
		for _, number := range []func(int) int{func(i int) int { return i }, func(i int) int { return 999 - i }, func(i int) int { return 2 * i }} {
			began := time.Now()
			got := resume(t.Context(), &saved, func(ctx context.Context, job *plainJob) (err error) {
				for i := range 1000 {
					err = errors.Join(err, step(ctx, job, fmt.Sprint(number(i)), 1))
				}
				return err
			})
			if took := time.Since(began); got.Err != nil || took > 2*time.Second {
				t.Errorf("got %v after %v", got.Err, took)
			}
		}
	})
}

func TestSleepChecksItsArguments(t *testing.T) {
	for want, second := range map[string]time.Duration{"second sleep": 0, "at most 30 days": 31 * 24 * time.Hour} {
		got := resume(t.Context(), &fairlanetest.Checkpoints{}, func(ctx context.Context, job *plainJob) error {
			return errors.Join(fairlane.Sleep(ctx, job, "nap", -time.Hour), fairlane.Sleep(ctx, job, "nap", second))
		})
		if got.Outcome != fairlanetest.Discarded || !strings.Contains(got.Err.Error(), want) {
			t.Errorf("%s: got %+v", want, got)
		}
	}
}

// A deadline that passes during a suspension does not take back a signal that arrived in time.
func TestAReceivedSignalIgnoresTheContext(t *testing.T) {
	var saved fairlanetest.Checkpoints
	saved.Signal("approved", nil)
	for _, left := range []time.Duration{time.Hour, 0} {
		got := resume(t.Context(), &saved, func(ctx context.Context, job *plainJob) error {
			ctx, cancel := context.WithTimeout(ctx, left)
			defer cancel()
			_, err := fairlane.WaitForSignal[any](ctx, job, "approved", time.Hour)
			return errors.Join(err, step(ctx, job, "execute", 1))
		})
		if got.Err != nil {
			t.Errorf("with %v left: %v", left, got.Err)
		}
	}
}

func TestATimerBeatsSeveralStepsInAReplayToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var saved fairlanetest.Checkpoints
		for range 2 {
			resume(t.Context(), &saved, func(ctx context.Context, job *plainJob) (err error) {
				done := make(chan struct{})
				go func() {
					defer close(done)
					for i := range 5 {
						_, _ = fairlane.Step(ctx, job, fmt.Sprint(i), func(context.Context) (any, error) { return <-time.After(2 * time.Second), nil })
					}
				}()
				select {
				case <-done:
					t.Errorf("the steps won attempt %d", job.Attempt)
				case <-time.After(7 * time.Second):
					err = step(ctx, job, "fallback", 1)
				}
				<-done
				return err
			})
		}
	})
}
