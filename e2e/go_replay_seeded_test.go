package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestGoSDKResumesGeneratedHandlers interrupts random handlers at every point, in three ways, and
// compares their results and output with an uninterrupted run.
func TestGoSDKResumesGeneratedHandlers(t *testing.T) { testGeneratedHandlers(t, 2) }

func TestGoSDKReplaysManyGeneratedHandlers(t *testing.T) { testGeneratedHandlers(t, 20) }

func testGeneratedHandlers(t *testing.T, seeds int) {
	testenv.Long(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Plain: true})
	for _, seed := range testenv.Seeds(t, seeds) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			g := newGoResume(t, c)
			reference := &generatedJob{g: g, seed: seed}
			want, err := reference.run()
			g.must(err)
			var group errgroup.Group
			group.SetLimit(12)
			runs := 0
			for point := range reference.points.Range {
				for _, way := range []string{"suspend", "release", "kill"} {
					runs++
					group.Go(func() error {
						if got, err := (&generatedJob{g: g, seed: seed, way: way, at: point.(string)}).run(); got != want || err != nil {
							t.Errorf("%s at %s: %v\n got %s\nwant %s", way, point, err, got, want)
						}
						return nil
					})
				}
			}
			g.must(group.Wait())
			t.Logf("%d interrupted runs", runs)
		})
	}
}

// generatedJob is one job with a generated handler, which is interrupted in one way at one point.
type generatedJob struct {
	g       *goResume
	seed    uint64
	way, at string

	points      sync.Map // that the handler has passed
	received    sync.Map // the calls of steps whose outcomes the handler has received
	interrupted atomic.Bool
}

func (j *generatedJob) kind() string { return fmt.Sprint(j.seed, "-", j.way, j.at) }

// run returns the job's result and output.
func (j *generatedJob) run() (string, error) {
	ctx, cancel := context.WithCancel(j.g.ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer cancel()
	workers.Go(func() {
		for ctx.Err() == nil {
			j.work(ctx)
		}
	})
	job, err := j.g.app.Enqueue(ctx, j.kind(), nil, fairlane.To(j.g.queue), fairlane.Backoff(time.Millisecond, 100, time.Millisecond))
	if err != nil {
		return "", err
	}
	output, err := readOutput(ctx, job)
	info, getErr := job.Get(ctx)
	return fmt.Sprintf("%s %q", info.GetResult(), output), errors.Join(err, getErr)
}

// work runs one worker until it is interrupted.
func (j *generatedJob) work(ctx context.Context) {
	client, err := fairlane.Open(fairlane.Config{Endpoints: j.g.cluster.Addresses(), APIKey: harness.Secret(harness.RoleAdmin), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		panic(err)
	}
	defer client.Close()
	ctx, shutDown := context.WithCancel(ctx)
	defer shutDown()
	draining := make(chan struct{})
	w := fairlane.NewWorker(client, fairlane.Lanes(j.g.queue+":2"), fairlane.WorkerName(j.kind()), fairlane.FormerGone(), closeWhenDraining(draining))
	w.HandleFunc(j.kind()+"-child", func(_ context.Context, job *fairlane.RawJob) ([]byte, error) { return job.Payload, nil })
	fairlane.Define[any, string](j.kind()).Handle(w, func(ctx context.Context, job *resumingJob) (string, error) {
		a := generatedAttempt{generatedJob: j, job: job, ctx: ctx, stop: func() {
			if j.way == "release" {
				shutDown()
				<-draining
				return
			}
			_ = client.Close() // as after a crash, the cluster hears nothing more
			<-ctx.Done()
		}}
		return a.block(ctx, "", j.seed, 8)
	})
	_ = w.Run(ctx) // it fails after a kill
}

type generatedAttempt struct {
	*generatedJob
	job  *resumingJob
	ctx  context.Context
	stop func()
}

func (a generatedAttempt) point(ctx context.Context, name string) error {
	switch a.points.Store(name, true); {
	case name != a.at:
	case a.way == "suspend":
		err := waitForGo(ctx, a.job, "resume")
		if errors.Is(err, fairlane.ErrSuspended) {
			a.signal("resume")
		}
		return err
	case !a.interrupted.Swap(true):
		a.stop()
	}
	return nil
}

func (a generatedAttempt) signal(name string) {
	if _, err := a.g.app.Signal(a.g.ctx, a.job.ID, name, nil); err != nil {
		a.g.Error(err)
	}
}

// step runs f, and catches the errors that the test has planned. call identifies this call of name.
func (a generatedAttempt) step(ctx context.Context, name, call string, f func(context.Context) (string, error)) (string, error) {
	value, err := fairlane.Step(ctx, a.job, name, func(ctx context.Context) (string, error) {
		if _, again := a.received.Load(call); again {
			return "RAN AGAIN", nil
		}
		return f(ctx)
	})
	if a.ctx.Err() == nil && (errors.Is(err, errOverloaded) || errors.Is(err, context.Canceled)) {
		value, err = err.Error(), nil
	}
	if err == nil {
		a.received.Store(call, true)
	}
	return value, err
}

// speak returns a step's function that writes around a point, and returns failure.
func (a generatedAttempt) speak(name string, failure error) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if err := errors.Join(a.job.Token("<"+name), a.point(ctx, name+"-inside")); err != nil {
			return "", err
		}
		return name, errors.Join(a.job.Token(">"), failure)
	}
}

// block runs n different statements. Only the outermost block can contain another.
func (a generatedAttempt) block(ctx context.Context, prefix string, seed uint64, n int) (result string, _ error) {
	random := rand.New(rand.NewPCG(seed, 0))
	for i, kind := range random.Perm(9 - min(len(prefix), 1))[:n] {
		name := fmt.Sprint(prefix, "-", i)
		value, err := a.statement(ctx, kind, name, random.Uint64())
		if err == nil {
			err = errors.Join(a.job.Token(" "+name+" "), a.point(ctx, name))
		}
		if err != nil {
			return "", err
		}
		result += "(" + value + ")"
	}
	return result, nil
}

func (a generatedAttempt) statement(ctx context.Context, kind int, name string, choice uint64) (string, error) {
	switch kind {
	case 0:
		return a.step(ctx, name, name, a.speak(name, nil))
	case 1:
		return a.step(ctx, name, name, a.speak(name, errOverloaded))
	case 2:
		first, err := a.step(ctx, name, name, a.speak(name, errOverloaded))
		second, secondErr := a.step(ctx, name, name+"-retry", a.speak(name+"-retry", nil))
		return first + second, errors.Join(err, secondErr)
	case 3, 4:
		return a.raceSteps(ctx, name, int(choice%2), kind == 4)
	case 5:
		a.signal(fmt.Sprint(name, choice%2))
		winner, _, err := firstOfTwo(func(side int) error { return waitForGo(ctx, a.job, fmt.Sprint(name, side)) })
		if err == nil {
			a.signal(fmt.Sprint(name, 1-choice%2))
		}
		return fmt.Sprint(winner), err
	case 6:
		child, err := fairlane.Define[string, string](a.kind()+"-child").Child(ctx, a.job, name, name, fairlane.To(a.g.queue))
		if err := errors.Join(err, a.point(ctx, name+"-enqueued")); err != nil {
			return "", err
		}
		results, err := fairlane.WaitFor(ctx, a.job, child)
		return fmt.Sprint(results), err
	case 7:
		return "slept", fairlane.Sleep(ctx, a.job, name, time.Millisecond)
	}
	return a.step(ctx, name, name, func(ctx context.Context) (string, error) { return a.block(ctx, name, choice, 3) })
}

// raceSteps runs two steps. The slow one is cancelled, or ends after the decision.
func (a generatedAttempt) raceSteps(ctx context.Context, name string, fast int, cancels bool) (string, error) {
	racing, decide := context.WithCancel(ctx)
	defer decide()
	var values [2]string
	winner, other, err := firstOfTwo(func(side int) (err error) {
		name, stepCtx := fmt.Sprint(name, "-side", side), ctx
		if cancels {
			stepCtx = racing
		}
		values[side], err = a.step(stepCtx, name, name, func(ctx context.Context) (string, error) {
			if side == fast {
				return name, a.job.Token(name)
			}
			if <-racing.Done(); cancels {
				return "", context.Canceled
			}
			return a.speak(name, nil)(ctx)
		})
		return err
	})
	decide()
	err = errors.Join(err, other())
	return fmt.Sprint(winner, values), err
}
