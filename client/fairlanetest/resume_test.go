package fairlanetest_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
)

var draw = fairlane.Define[string, string]("draw").WithDefaults(fairlane.To("gpu"))

func handleBook(ctx context.Context, job *fairlane.Job[string]) (string, error) {
	title, err := fairlane.Step(ctx, job, "title", func(context.Context) (string, error) {
		return fmt.Sprintf("%s, from attempt %d", job.Args, job.Attempt), nil
	})
	if err != nil {
		return "", err
	}
	cover, err := draw.Child(ctx, job, "cover", title)
	if err != nil {
		return "", err
	}
	pictures, err := fairlane.WaitFor(ctx, job, cover)
	if err != nil {
		return "", fmt.Errorf("no cover: %w", err)
	}
	editor, err := fairlane.WaitForSignal[string](ctx, job, "approved", time.Hour)
	return title + ", " + pictures[0] + ", approved by " + editor, err
}

func ExampleResume() {
	var saved fairlanetest.Checkpoints
	ctx, job := context.Background(), fairlane.Job[string]{Args: "Foxes"}

	got := fairlanetest.Resume(ctx, &saved, handleBook, job)
	cover := saved.Children()[0]
	fmt.Println(got.Outcome, saved.Steps(), cover.GetChildName(), cover.GetQueue(), cover.GetJson())

	saved.FinishChild("cover", "fox.png")
	got = fairlanetest.Resume(ctx, &saved, handleBook, job)
	fmt.Println(got.Outcome, got.Signal, got.Delay)

	saved.Signal("approved", "Ana")
	got = fairlanetest.Resume(ctx, &saved, handleBook, job)
	fmt.Println(got.Outcome, got.Result)
	// Output:
	// suspended [title] cover gpu "Foxes, from attempt 1"
	// suspended approved 1h0m0s
	// succeeded Foxes, from attempt 1, fox.png, approved by Ana
}

func TestResumeWithUnsuccessfulWaits(t *testing.T) {
	var saved fairlanetest.Checkpoints
	saved.FailChild("cover", "no ink")
	got := fairlanetest.Resume(t.Context(), &saved, handleBook, fairlane.Job[string]{})
	child, ok := errors.AsType[*fairlane.ChildError](got.Err)
	if !ok || child.Name != "cover" || child.Message != "no ink" || got.Outcome != fairlanetest.Discarded || got.WillRetry {
		t.Errorf("after a failed child: %+v", got)
	}
	saved.FinishChild("cover", "fox.png")
	saved.TimeOutSignal("approved")
	saved.Signal("approved", "too late")
	got = fairlanetest.Resume(t.Context(), &saved, handleBook, fairlane.Job[string]{})
	if !errors.Is(got.Err, fairlane.ErrSignalTimeout) || got.Outcome != fairlanetest.Discarded {
		t.Errorf("after a timeout: %+v", got)
	}
}

type plainJob = fairlane.Job[any]

// resume runs one attempt of a handler without a result.
func resume(ctx context.Context, saved *fairlanetest.Checkpoints, handler func(context.Context, *plainJob) error) fairlanetest.Recording[any] {
	return fairlanetest.Resume(ctx, saved, func(ctx context.Context, job *plainJob) (any, error) { return nil, handler(ctx, job) }, plainJob{})
}

func step(ctx context.Context, job *plainJob, name string, value any) error {
	_, err := fairlane.Step(ctx, job, name, func(context.Context) (any, error) { return value, nil })
	return err
}

func TestResumeCountsAttemptsAndKeepsCursors(t *testing.T) {
	var saved fairlanetest.Checkpoints
	saved.SetCursor("row", 10)
	var seen []string
	for range 3 {
		resume(t.Context(), &saved, func(ctx context.Context, job *plainJob) error {
			before, _, err := fairlane.Load[int](ctx, job, "row")
			err = errors.Join(err, fairlane.Save(ctx, job, "row", before+1))
			after, found, loadErr := fairlane.Load[int](ctx, job, "row")
			seen = append(seen, fmt.Sprint(job.Attempt, job.Charged, after, found, errors.Join(err, loadErr)))
			if job.Attempt == 1 {
				return fairlane.Snooze(0)
			}
			return errors.New("no disk")
		})
	}
	var row int
	if want := []string{"1 0 11 true <nil>", "2 0 12 true <nil>", "3 1 13 true <nil>"}; !slices.Equal(seen, want) || !saved.Cursor("row", &row) || row != 13 {
		t.Errorf("got %q and the cursor %d, want %q", seen, row, want)
	}
}

func TestMistakesFailPermanently(t *testing.T) {
	child := func(task fairlane.Task[string, string], options ...fairlane.EnqueueOption) func(context.Context, *plainJob) error {
		return func(ctx context.Context, job *plainJob) error {
			_, err := task.Child(ctx, job, "page", "", options...)
			return err
		}
	}
	for want, handler := range map[string]func(context.Context, *plainJob) error{
		"1 to 128 bytes": func(ctx context.Context, job *plainJob) error {
			_, err := fairlane.Step(ctx, job, "\xff", func(context.Context) (int, error) { panic("the step ran") })
			return err
		},
		`"new" is used by a second step`: func(ctx context.Context, job *plainJob) error {
			return errors.Join(step(ctx, job, "new", 1), step(ctx, job, "new", 2))
		},
		`"old" is used by a second step`: func(ctx context.Context, job *plainJob) error {
			return errors.Join(step(ctx, job, "old", 1), step(ctx, job, "old", 2))
		},
		"cannot encode": func(ctx context.Context, job *plainJob) error { return step(ctx, job, "nan", math.NaN()) },
		"cannot decode": func(ctx context.Context, job *plainJob) error {
			_, err := fairlane.Step(ctx, job, "old", func(context.Context) (int, error) { return 1, nil })
			return err
		},
		"256 KiB": func(ctx context.Context, job *plainJob) error {
			return fairlane.Save(ctx, job, "large", make(fairlane.Raw, 256<<10+1))
		},
		"FL1207": func(ctx context.Context, job *plainJob) (err error) {
			for i := 0; i < 9 && err == nil; i++ {
				err = fairlane.Save(ctx, job, fmt.Sprint(i), make(fairlane.Raw, 256<<10))
			}
			return err
		},
		"1ms to 30 days": func(ctx context.Context, job *plainJob) error {
			_, err := fairlane.WaitForSignal[any](ctx, job, "go", 0)
			return err
		},
		`without waiting for its child "page"`: child(draw),
		"Unique cannot be used":                child(draw, fairlane.Unique("u")),
		"OnFinish cannot be used":              child(draw, fairlane.OnFinish(draw.New(""))),
		"AsUser cannot be used":                child(draw, fairlane.AsUser("ben")),
		"the task's defaults":                  child(draw.WithDefaults(fairlane.IdempotencyKey("k"))),
		"second child": func(ctx context.Context, job *plainJob) error {
			return errors.Join(child(draw)(ctx, job), child(draw)(ctx, job))
		},
	} {
		var saved fairlanetest.Checkpoints
		saved.SetStep("old", "text")
		if got := resume(t.Context(), &saved, handler); got.Outcome != fairlanetest.Discarded || !strings.Contains(got.Err.Error(), want) {
			t.Errorf("%s: got %s: %v", want, got.Outcome, got.Err)
		}
	}

	var saved fairlanetest.Checkpoints
	resume(t.Context(), &saved, child(draw))
	got := resume(t.Context(), &saved, child(fairlane.Define[string, string]("print")))
	if got.Outcome != fairlanetest.Discarded || !strings.Contains(got.Err.Error(), `of the kind "draw"`) {
		t.Errorf("another kind: got %s: %v", got.Outcome, got.Err)
	}
}

func TestAFailedStepCanRunAgain(t *testing.T) {
	var saved fairlanetest.Checkpoints
	got := resume(t.Context(), &saved, func(ctx context.Context, job *plainJob) error {
		if _, err := fairlane.Step(ctx, job, "call", func(context.Context) (int, error) { return 1, errors.New("busy") }); err == nil {
			t.Error("the step's error was lost")
		}
		return step(ctx, job, "call", 2)
	})
	if value := 0; got.Outcome != fairlanetest.Succeeded || !saved.Step("call", &value) || value != 2 {
		t.Errorf("got %+v and the value %d", got, value)
	}
}

func TestAStoppedHandlerSavesButStartsNoStep(t *testing.T) {
	var saved fairlanetest.Checkpoints
	ctx, cancel := context.WithCancelCause(t.Context())
	got := resume(ctx, &saved, func(ctx context.Context, job *plainJob) error {
		_, err := fairlane.Step(ctx, job, "paid", func(context.Context) (int, error) {
			cancel(fairlane.ErrCancelled)
			return 1, nil
		})
		return errors.Join(err, step(context.WithoutCancel(ctx), job, "next", 2))
	})
	if !errors.Is(got.Err, fairlane.ErrCancelled) || !slices.Equal(saved.Steps(), []string{"paid"}) {
		t.Errorf("got %v and the steps %q", got.Err, saved.Steps())
	}
}

func TestAStepThatIgnoresASuspensionIsNotSaved(t *testing.T) {
	var saved fairlanetest.Checkpoints
	handler := func(ctx context.Context, job *plainJob) (string, error) {
		return fairlane.Step(ctx, job, "outer", func(ctx context.Context) (string, error) {
			by, _ := fairlane.Step(ctx, job, "inner", func(ctx context.Context) (string, error) {
				by, _ := fairlane.WaitForSignal[string](ctx, job, "approved", time.Hour)
				return by, nil
			})
			return "approved by " + by, nil
		})
	}
	if got := fairlanetest.Resume(t.Context(), &saved, handler, plainJob{}); got.Outcome != fairlanetest.Suspended || len(saved.Steps()) > 0 {
		t.Errorf("got %+v and the steps %q", got, saved.Steps())
	}
	saved.Signal("approved", "Ana")
	if got := fairlanetest.Resume(t.Context(), &saved, handler, plainJob{}); got.Result != "approved by Ana" {
		t.Errorf("got %+v", got)
	}
}

func TestOnlyAWaitSuspends(t *testing.T) {
	got := resume(t.Context(), &fairlanetest.Checkpoints{}, func(context.Context, *plainJob) error { return fairlane.ErrSuspended })
	if got.Outcome != fairlanetest.Failed || !strings.Contains(got.Err.Error(), "use Snooze") {
		t.Errorf("got %+v", got)
	}
}

func TestAJobBuiltByHandRunsItsSteps(t *testing.T) {
	job := &plainJob{JobMeta: fairlane.JobMeta{ID: 9, Origin: 7}}
	key, err := fairlane.Step(t.Context(), job, "call", func(context.Context) (string, error) { return job.StepKey("call"), nil })
	if key != "7:call" || err != nil {
		t.Errorf("got %q, %v", key, err)
	}
	if _, err := draw.Child(t.Context(), job, "page", ""); err == nil || !strings.Contains(err.Error(), "fairlanetest.Resume") {
		t.Errorf("a child: %v", err)
	}
}
