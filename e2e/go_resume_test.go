package e2e

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestGoSDKResumes runs the Go SDK's steps, children and signals against a real node.
func TestGoSDKResumes(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Plain: true})
	for name, test := range map[string]func(*goResume){
		"LostResponses":    (*goResume).lostResponses,
		"Timeout":          (*goResume).timeoutDiffersFromNull,
		"CaughtSuspension": (*goResume).caughtSuspension,
		"Values":           (*goResume).valuesUseCodecAndStore,
		"Deploy":           (*goResume).deployChangesSteps,
		"OneSlot":          (*goResume).oneSlotAndLimitOfOne,
		"DeletedChild":     (*goResume).runNowAndDeletedChild,
		"Repair":           (*goResume).repairOfAChild,
		"FreshRetry":       (*goResume).freshRetry,
		"UnsavedStep":      (*goResume).keyOfAnUnsavedStep,
		"Cancel":           (*goResume).cancelDuringAStep,
		"Shutdown":         (*goResume).shutdownKeepsTheCost,
		"Quota":            (*goResume).childrenAtAQuota,
		"Many":             (*goResume).manyChildren,
	} {
		t.Run(name, func(t *testing.T) { test(newGoResume(t, c)) })
	}
}

func constantStep[T any](ctx context.Context, job *resumingJob, name string, value T) (T, error) {
	return fairlane.Step(ctx, job, name, func(context.Context) (T, error) { return value, nil })
}

// A lost response duplicates no child, and a delayed request reverts no cursor.
func (g *goResume) lostResponses() {
	var firstSave func() error
	g.wire.lose = func(method string, n int, resend func() error) bool {
		if method == "SaveCheckpoints" && n == 1 {
			firstSave = resend
		}
		return n == 1
	}
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		if job.Attempt == 1 {
			if err := errors.Join(fairlane.Save(ctx, job, "row", 1), fairlane.Save(ctx, job, "row", 2), firstSave()); err != nil {
				return nil, fairlane.Discard(err)
			}
		}
		child, err := g.echo().Child(ctx, job, "only", "result")
		if err != nil {
			return nil, err
		}
		results, err := fairlane.WaitFor(ctx, job, child)
		row, _, loadErr := fairlane.Load[int](ctx, job, "row")
		return []any{row, results}, errors.Join(err, loadErr)
	})
	job := g.enqueue(fairlane.MaxAttempts(1))
	g.wantEnd(job, fairlane.StateSucceeded, `[2,["result"]]`)
	if children, sent := g.children(job.ID), g.wire.count("EnqueueChildren"); len(children) != 1 || sent != 2 {
		g.Errorf("%d requests created %d children", sent, len(children))
	}
}

func (g *goResume) timeoutDiffersFromNull() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		_, never := fairlane.WaitForSignal[any](ctx, job, "never", time.Millisecond)
		empty, err := fairlane.WaitForSignal[*int](ctx, job, "empty", time.Hour)
		return []any{fairlane.ReasonOf(never), empty}, err
	})
	job := g.enqueue(fairlane.MaxAttempts(1))
	g.awaitSignalWait(job, "empty")
	if _, err := job.Signal(g.ctx, "never", 1); !errors.Is(err, fairlane.ErrWrongState) {
		g.Errorf("a signal after its timeout: %v", err)
	}
	g.signal(job, "empty", nil)
	g.wantEnd(job, fairlane.StateSucceeded, `["SIGNAL_TIMEOUT",null]`)
}

// The handler ignores the suspension.
func (g *goResume) caughtSuspension() {
	seen := make(chan error, 2)
	middleware := fairlane.Middleware{Handler: func(ctx context.Context, job fairlane.JobMeta, next func(context.Context) error) error {
		seen <- next(ctx)
		return nil
	}}
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		if job.Attempt > 1 {
			return constantStep(ctx, job, "slow", "ran again")
		}
		_, _ = constantStep(ctx, job, "slow", "saved")
		_, _ = fairlane.WaitForSignal[any](ctx, job, "first", time.Hour)
		_, _ = fairlane.WaitForSignal[any](ctx, job, "second", time.Hour)
		_, _ = constantStep(ctx, job, "later", 1)
		return nil, errors.New("ignored")
	}, fairlane.WorkerMiddleware(middleware))
	job := g.enqueue(fairlane.MaxAttempts(1))
	g.awaitSignalWait(job, "first")
	if got := g.checkpoints(job.ID); !maps.Equal(got, map[string]string{"slow": `"saved"`}) {
		g.Errorf("the suspended job has the checkpoints %v", got)
	}
	if err := <-seen; !errors.Is(err, fairlane.ErrSuspended) || !errors.Is(err, fairlane.ErrSnoozed) || g.logs.String() != "" {
		g.Errorf("the middleware got %v, and the log has %q", err, &g.logs)
	}
	g.signal(job, "first", true)
	g.wantEnd(job, fairlane.StateSucceeded, "saved")
}

type reversingCodec struct{}

func (reversingCodec) Encode(data []byte) ([]byte, error) {
	data = bytes.Clone(data)
	slices.Reverse(data)
	return data, nil
}

func (c reversingCodec) Decode(data []byte) ([]byte, error) { return c.Encode(data) }

// A step returns the decoded value in every attempt, and only after the cluster has it.
func (g *goResume) valuesUseCodecAndStore() {
	g.config = fairlane.Config{Codec: reversingCodec{}, Store: fairlane.DirectoryStore(g.TempDir())}
	withStore := &goResume{T: g.T, ctx: g.ctx, app: g.connect(fairlane.Config{Store: g.config.Store}, harness.Secret(harness.RoleAdmin))}
	large := strings.Repeat("x", 200<<10) // twenty of them exceed a job's limit without the store
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		number, err := constantStep[any](ctx, job, "secret", 12345)
		if stored := withStore.checkpoints(job.ID)["secret"]; number != 12345.0 || !strings.HasSuffix(stored, "54321") {
			return nil, fairlane.Discard(fmt.Errorf("got %T %v, and the cluster has %q: %w", number, number, stored, err))
		}
		for i := range 20 {
			if got, err := constantStep(ctx, job, fmt.Sprint(i), large); got != large {
				return nil, fairlane.Discard(fmt.Errorf("step %d has %d bytes: %w", i, len(got), err))
			}
		}
		plain, err := fairlane.WaitForSignal[string](ctx, job, "plain", time.Hour)
		coded, codedErr := fairlane.WaitForSignal[string](ctx, job, "coded", time.Hour)
		return []any{plain, coded == large+large}, errors.Join(err, codedErr)
	})
	job := g.enqueue()
	g.awaitSignalWait(job, "plain")
	g.signal(job, "plain", "from the dashboard")
	coded := &goResume{T: g.T, ctx: g.ctx, app: g.connect(g.config, harness.Secret(harness.RoleAdmin))}
	job = coded.app.Job(job.ID)
	if got := coded.checkpoints(job.ID); got["secret"] != "12345" || len(got["0"]) != len(large)+2 {
		g.Errorf("a client with the codec and the store reads %.20q and %d bytes", got["secret"], len(got["0"]))
	}
	g.signal(job, "coded", large+large)
	g.wantEnd(job, fairlane.StateSucceeded, `["from the dashboard",true]`)
}

// The new code reorders, adds and removes steps, and forgets a child.
func (g *goResume) deployChangesSteps() {
	steps := func(ctx context.Context, job *resumingJob, version string, names ...string) (values []string, err error) {
		for _, name := range names {
			value, stepErr := constantStep(ctx, job, name, version+name)
			values, err = append(values, value), errors.Join(err, stepErr)
		}
		return values, err
	}
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		if job.Attempt > 1 {
			return steps(ctx, job, "new ", "c", "added", "a")
		}
		_, err := steps(ctx, job, "old ", "a", "removed", "c")
		_, childErr := g.echo().Child(ctx, job, "forgotten", "", fairlane.Delay(time.Hour))
		return nil, errors.Join(err, childErr, errors.New("deploy"))
	})
	job := g.enqueue()
	dependent, err := g.echo().Enqueue(g.ctx, g.app, "dependent", fairlane.AfterJobs(job))
	g.must(err)
	g.wantEnd(job, fairlane.StateSucceeded, `["old c","new added","old a"]`)
	other, err := g.echo().Enqueue(g.ctx, g.app, "other") // the worker has one slot, so a pending dependent would run first
	g.must(err)
	g.wantEnd(other.Handle, fairlane.StateSucceeded, "other")
	if info, err := dependent.Get(g.ctx); info.GetState() != fairlane.StateScheduled {
		g.Errorf("before the forgotten child has ended, the dependent is %v: %v", info.GetState(), err)
	}
	_, err = g.app.RunNow(g.ctx, fairlane.JobID(g.children(job.ID)[0].GetId()))
	g.must(err)
	g.wantEnd(dependent.Handle, fairlane.StateSucceeded, "dependent")
}

func (g *goResume) oneSlotAndLimitOfOne() {
	_, err := g.connect(g.config, harness.Secret(harness.RoleAdmin)).SetLimit(g.ctx, "one", fairlane.LimitMaxRunning(1))
	g.must(err)
	g.config.Middleware = []fairlane.Middleware{{Enqueue: func(ctx context.Context, jobs []*fairlane.OutgoingJob, next func(context.Context) error) error {
		jobs[0].Options = append(jobs[0].Options, fairlane.Labels(map[string]string{"seen": jobs[0].User()}))
		return next(ctx)
	}}}
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		task := g.echo().WithDefaults(fairlane.AsUser("somebody else"), fairlane.LimitedBy("one"))
		first, err := task.Child(ctx, job, "first", "1")
		if err != nil {
			return nil, err
		}
		second, err := task.Child(ctx, job, "second", "2", fairlane.AfterJobs(first))
		if err != nil {
			return nil, err
		}
		return fairlane.WaitFor(ctx, job, second, first)
	})
	job := g.enqueue(fairlane.LimitedBy("one"), fairlane.MaxAttempts(1))
	g.wantEnd(job, fairlane.StateSucceeded, `["2","1"]`)
	if child := g.children(job.ID)[0]; child.GetChildName() != "second" || child.GetUser() != g.queue || child.GetLabels()["seen"] != g.queue {
		g.Errorf("the second child is %v", child)
	}
}

func (g *goResume) runNowAndDeletedChild() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		child, err := g.echo().Child(ctx, job, "page", "")
		if err != nil {
			return nil, err
		}
		if _, err := fairlane.WaitFor(ctx, job, child); err != nil {
			return nil, fmt.Errorf("%s: %w", string(fairlane.ReasonOf(err)), err)
		}
		return fairlane.WaitForSignal[any](ctx, job, "go", time.Hour)
	})
	job := g.enqueue()
	g.awaitSignalWait(job, "go")
	if _, err := job.RunNow(g.ctx); !errors.Is(err, fairlane.ErrWrongState) {
		g.Errorf("run-now of a suspended job: %v", err)
	}
	_, err := job.Cancel(g.ctx)
	g.must(err)
	g.must(g.app.Delete(g.ctx, fairlane.JobID(g.children(job.ID)[0].GetId())))
	again, err := job.Retry(g.ctx)
	g.must(err)
	if info := g.wantEnd(again, fairlane.StateFailed, "RESULTS_MISSING"); info.GetAttempt() != 1 || len(g.children(job.ID)) != 0 {
		g.Errorf("the retry took %d attempts, and the children are %v", info.GetAttempt(), g.children(job.ID))
	}
}

func (g *goResume) repairOfAChild() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		child, err := g.echo().Child(ctx, job, "page", "fail once")
		if err != nil {
			return nil, err
		}
		results, err := fairlane.WaitFor(ctx, job, child)
		if err != nil {
			return nil, fmt.Errorf("no page: %w", err)
		}
		return results, nil
	})
	job := g.enqueue()
	failed := g.wantEnd(job, fairlane.StateFailed, `child "page"`)
	_, err := g.app.Repair(g.ctx, fairlane.JobID(failed.GetFailedChild()))
	g.must(err)
	await(g.ctx, g.T, "the parent is retried", func() bool {
		failed, err = job.Get(g.ctx)
		return err == nil && failed.GetRetriedAs() != 0
	})
	g.wantEnd(g.app.Job(fairlane.JobID(failed.GetRetriedAs())), fairlane.StateSucceeded, "fail once")
}

// A step's key changes exactly when the step runs again.
func (g *goResume) freshRetry() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		saved, err := constantStep(ctx, job, "pay", job.StepKey("pay"))
		return nil, fairlane.Discard(errors.Join(fmt.Errorf("<%s %s>", saved, job.StepKey("pay")), err))
	})
	owners := map[string]fairlane.JobID{}
	want := func(job *fairlane.Handle, owner fairlane.JobID) {
		g.Helper()
		saved, key, _ := strings.Cut(strings.Trim(g.wantEnd(job, fairlane.StateFailed, ":pay>").GetError(), "<>"), " ")
		if owners[key] = cmp.Or(owners[key], job.ID); saved != key || owners[key] != owner {
			g.Errorf("job %d saved %s and has the key %s of job %d, want that of job %d", job.ID, saved, key, owners[key], owner)
		}
	}
	first := g.enqueue()
	want(first, first.ID)
	plain, err := first.Retry(g.ctx)
	g.must(err)
	want(plain, first.ID)
	fresh, err := plain.RetryFresh(g.ctx)
	g.must(err)
	want(fresh, fresh.ID)
	plain, err = fresh.Retry(g.ctx)
	g.must(err)
	want(plain, fresh.ID)
	_, err = g.app.RetryManyFresh(g.ctx, fairlane.JobFilter{}.Queue(g.queue))
	g.must(err)
	info, err := plain.Get(g.ctx)
	g.must(err)
	fresh = g.app.Job(fairlane.JobID(info.GetRetriedAs()))
	want(fresh, fresh.ID)
}

func (g *goResume) keyOfAnUnsavedStep() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		return fairlane.Step(ctx, job, "pay", func(context.Context) (any, error) {
			return nil, fairlane.Discard(fmt.Errorf("<%s>", job.StepKey("pay")))
		})
	})
	first := g.enqueue()
	key := g.wantEnd(first, fairlane.StateFailed, ":pay>").GetError()
	retry, err := first.Retry(g.ctx)
	g.must(err)
	g.wantEnd(retry, fairlane.StateFailed, key)
}

func (g *goResume) cancelDuringAStep() {
	after := make(chan error, 1)
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		_, err := fairlane.Step(ctx, job, "paid", func(context.Context) (bool, error) { return g.app.Cancel(g.ctx, job.ID) })
		if err == nil {
			_, err = constantStep(ctx, job, "next", 1)
		}
		after <- err
		return nil, err
	})
	job := g.enqueue()
	if err := <-after; !errors.Is(err, fairlane.ErrCancelled) || !maps.Equal(g.checkpoints(job.ID), map[string]string{"paid": "true"}) {
		g.Errorf("got %v and the checkpoints %v", err, g.checkpoints(job.ID))
	}
}

func (g *goResume) shutdownKeepsTheCost() {
	started := make(chan struct{})
	stop := g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		_, err := fairlane.Step(ctx, job, "paid", func(ctx context.Context) (int, error) {
			close(started)
			<-ctx.Done()
			return 1, job.SetCost(5)
		})
		return nil, errors.Join(err, job.SetCost(8), ctx.Err())
	})
	job := g.enqueue()
	<-started
	stop()
	attempts, err := job.Attempts(g.ctx)
	g.must(err)
	if attempts[0].GetOutcome() != "released" || attempts[0].GetCost() != 8 || g.checkpoints(job.ID)["paid"] != "1" {
		g.Errorf("the attempts are %v, and the checkpoints %v", attempts, g.checkpoints(job.ID))
	}
}

func (g *goResume) fanOut(count int) {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		wanted := make([]fairlane.NewChild[string], count)
		for i := range wanted {
			wanted[i] = fairlane.NewChild[string]{Name: fmt.Sprint("page:", i), Args: fmt.Sprint(i)}
		}
		children, err := g.echo().Children(ctx, job, wanted)
		if err != nil {
			return nil, err
		}
		results, err := fairlane.WaitFor(ctx, job, children...)
		for i, result := range results {
			if result != fmt.Sprint(i) {
				return nil, fmt.Errorf("child %d has the result %s", i, result)
			}
		}
		return len(results), err
	}, fairlane.Lanes(g.queue+":64"))
	job := g.enqueue(fairlane.MaxAttempts(1))
	if info := g.wantEnd(job, fairlane.StateSucceeded, fmt.Sprint(count)); info.GetChildren().GetTotal() != uint64(count) {
		g.Errorf("the children are %v", info.GetChildren())
	}
}

func (g *goResume) childrenAtAQuota() {
	g.must(g.cluster.SetQueue(g.ctx, g.queue, &fairlanev1.QueueSettings{MaxJobs: new(int64(4))}))
	g.fanOut(10)
}

func (g *goResume) manyChildren() {
	g.fanOut(1001)
	for method, want := range map[string]int{"EnqueueChildren": 2, "ListCheckpoints": 2, "ListPrerequisites": 4} {
		if got := g.wire.count(method); got > want {
			g.Errorf("%d requests of %s, want at most %d", got, method, want)
		}
	}
}

// TestGoSDKStepOnAnOldCluster: the step fails before its function is paid for.
func TestGoSDKStepOnAnOldCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	binary := buildFormer(t, "246fb86")
	g := newGoResume(t, harness.Start(t, harness.Options{Nodes: 1, Binary: binary}))
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		_, err := fairlane.Step(ctx, job, "paid", func(context.Context) (int, error) { return 0, errors.New("the step ran") })
		return fairlane.ReasonOf(err), nil
	})
	job := g.enqueue()
	g.wantEnd(job, fairlane.StateSucceeded, "CLUSTER_TOO_OLD")
	_, signalErr := job.Signal(g.ctx, "go", nil)
	_, retryErr := job.RetryFresh(g.ctx)
	_, filterErr := g.app.CancelMany(g.ctx, fairlane.JobFilter{}.Parent(job.ID))
	for _, err := range []error{signalErr, retryErr, filterErr} {
		if !errors.Is(err, fairlane.ErrClusterTooOld) {
			t.Errorf("got %v, want CLUSTER_TOO_OLD", err)
		}
	}
}
