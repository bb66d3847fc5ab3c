package fairlanetest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
)

func TestOutcomes(t *testing.T) {
	boom := errors.New("boom")
	returns := func(result any, err error) func() (any, error) { return func() (any, error) { return result, err } }
	for want, handler := range map[string]func() (any, error){
		"succeeded retry=false 0s float64": returns(1, nil), // the result has passed through JSON
		"succeeded retry=false 0s string":  returns("caf\xc3", nil),
		"failed retry=true 0s":             returns(1, boom),
		"retry_after retry=true 0s":        returns(nil, fairlane.RetryAfter(0, boom)),
		"retry_after retry=true 1m0s":      returns(nil, fmt.Errorf("wrapped: %w", fairlane.RetryAfter(time.Minute, boom))),
		"snoozed retry=true 1h0m0s":        returns(nil, fairlane.Snooze(time.Hour)),
		"snoozed retry=true 1s llm":        returns(nil, fairlane.RateLimited("llm", 0)),
		"given_back retry=true 0s":         returns(nil, fairlane.GiveBack(time.Hour, boom)),
		"panicked retry=true 0s":           func() (any, error) { panic(boom) },
		"discarded retry=false 0s #error":  returns(nil, fairlane.Discard(boom)),
		"discarded retry=false 0s #type":   returns(make(chan int), nil),
		"discarded retry=false 0s #size":   returns(strings.Repeat("x", 1<<20), nil),
	} {
		r := fairlanetest.Run(t.Context(), func(context.Context, *fairlane.Job[int]) (any, error) { return handler() }, fairlane.Job[int]{})
		got := strings.TrimSpace(fmt.Sprintf("%s retry=%t %v %s", r.Outcome, r.WillRetry, r.Delay, r.Limit))
		if r.Result != nil {
			got += fmt.Sprintf(" %T", r.Result)
		}
		if want, _, _ := strings.Cut(want, " #"); got != want || (r.Err == nil) != (r.Outcome == fairlanetest.Succeeded) || r.Cost != 1 {
			t.Errorf("got %q with the error %v and the cost %d, want %q", got, r.Err, r.Cost, want)
		}
	}
}

func TestAttempts(t *testing.T) {
	describe := func(_ context.Context, j *fairlane.Job[fairlane.Raw]) (string, error) {
		return fmt.Sprintf("%s %d %d %d %t %d", j.Args, j.Attempt, j.Charged, j.MaxAttempts, j.LastAttempt, j.Fence), nil
	}
	for want, meta := range map[string]fairlane.JobMeta{
		"raw 1 0 4 false 1": {},
		"raw 2 1 4 false 2": {Attempt: 2},
		"raw 2 1 2 true 2":  {Attempt: 2, MaxAttempts: 2},
		"raw 9 1 4 false 9": {Attempt: 9, Charged: 1},
		"raw 1 0 1 true 1":  {LastAttempt: true},
		"raw 3 2 3 true 3":  {LastAttempt: true, MaxAttempts: 3},
	} {
		if got := fairlanetest.Run(t.Context(), describe, fairlane.Job[fairlane.Raw]{JobMeta: meta, Args: fairlane.Raw("raw")}); got.Result != want {
			t.Errorf("got %q, want %q", got.Result, want)
		}
	}
}

func TestEveryReportIsRecordedUntilTheHandlerIsStopped(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	got := fairlanetest.Run(ctx, func(_ context.Context, job *fairlane.Job[int]) (int, error) {
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				job.Progress(0.5, "half")
				fmt.Fprint(job.Output(), "x")
			})
		}
		wg.Wait()
		job.Progress(1.005, "last")
		cancel(fairlane.ErrCancelled)
		job.Progress(0, "too late")
		return 0, errors.Join(job.SetCost(0), job.Token("too late"))
	}, fairlane.Job[int]{})
	if len(got.Progress) != 101 || got.Progress[100] != (fairlanetest.Progress{Fraction: 1, Message: "last"}) ||
		got.Output != strings.Repeat("x", 100) || got.Cost != 0 || !errors.Is(got.Err, fairlane.ErrCancelled) {
		t.Errorf("got %+v", got)
	}
}

func TestOutputEndsWithTheHandler(t *testing.T) {
	var output io.Writer
	fairlanetest.Run(t.Context(), func(_ context.Context, job *fairlane.Job[int]) (int, error) {
		output = job.Output()
		return 0, nil
	}, fairlane.Job[int]{})
	if _, err := output.Write([]byte("late")); err == nil {
		t.Error("a write after the handler had returned succeeded")
	}
}
