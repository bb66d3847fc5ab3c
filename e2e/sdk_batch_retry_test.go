package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

var (
	errPlanned = errors.New("as planned")
	// fillerTask runs the function in fillers that its argument names.
	fillerTask = fairlane.Define[string, int]("filler").WithDefaults(fairlane.Backoff(time.Millisecond, 100, time.Millisecond), fairlane.ExclusionWindow(0))
)

// fillBook adds seven members, none with a key, and a nested batch with two. With fail, it stops
// inside the nested batch.
func fillBook(ctx context.Context, client *fairlane.Client, user string, fail func() error) error {
	_, err := client.Batch(ctx, idleTask.New(0, fairlane.AsUser(user), fairlane.IdempotencyKey("book")), func(b *fairlane.Batch) error {
		producer := fairlane.NewProducer(client)
		defer producer.Close(ctx)
		_, one := b.Enqueue(ctx, "idle", strings.Repeat("stored", 20), fairlane.To("idle"))
		_, many := b.EnqueueMany(ctx, []fairlane.NewJob{idleTask.New(1), idleTask.New(1)})
		_, chain := b.Chain(ctx, idleTask.New(2), idleTask.New(1))
		_, sent := producer.Send(ctx, idleTask.New(3, b.Member())).Wait(ctx)
		_, nested := client.Batch(ctx, idleTask.New(4, b.Member()), func(b *fairlane.Batch) error {
			if _, err := idleTask.Enqueue(ctx, b, 1); err != nil {
				return err
			}
			if fail != nil {
				return fail()
			}
			_, err := idleTask.Enqueue(ctx, b, 1)
			return err
		})
		if err := cmp.Or(one, many, chain, sent, nested); err != nil {
			return err
		}
		_, err := idleTask.Enqueue(ctx, b, 1)
		return err
	})
	return err
}

// batchFiller says how a handler's first attempt fails. Later attempts fill the whole batch.
type batchFiller struct {
	option fairlane.EnqueueOption
	fail   func(context.Context) error // inside the batch; nil returns errPlanned
	then   func(err error, again func() error) error
	// cancels is true if the job is not retried, so that its batches must be cancelled.
	cancels bool
}

var batchFillers = map[string]batchFiller{
	"error":                {},
	"panic":                {fail: func(context.Context) error { panic("as planned") }},
	"snooze":               {option: fairlane.MaxAttempts(1), fail: func(context.Context) error { return fairlane.Snooze(0) }},
	"release":              {option: fairlane.MaxAttempts(1), fail: func(context.Context) error { return fairlane.GiveBack(0, errPlanned) }},
	"timeout":              {option: fairlane.MaxRun(2 * time.Second), fail: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }},
	"loop":                 {option: fairlane.MaxAttempts(1), then: func(_ error, again func() error) error { return again() }},
	"crash after the seal": {then: func(_ error, again func() error) error { return cmp.Or(again(), errPlanned) }},
	"last attempt":         {option: fairlane.MaxAttempts(1), cancels: true},
	"discard":              {then: func(err error, _ func() error) error { return fairlane.Discard(err) }, cancels: true},
	"caught":               {then: func(error, func() error) error { return nil }, cancels: true},
}

func (f batchFiller) run(ctx context.Context, client *fairlane.Client, job *fairlane.Job[string]) error {
	whole := func() error { return fillBook(ctx, client, job.Args, nil) }
	if job.Attempt > 1 {
		return whole()
	}
	err := fillBook(ctx, client, job.Args, func() error {
		if f.fail == nil {
			return errPlanned
		}
		return f.fail(ctx)
	})
	if f.then == nil {
		return err
	}
	return f.then(err, whole)
}

func TestGoSDKRetriedBatchHelper(t *testing.T) {
	t.Parallel()
	ctx, s := startSDKWorld(t, func(s *sdkWorld, w *fairlane.Worker) {
		fillerTask.Handle(w, func(ctx context.Context, job *fairlane.Job[string]) (int, error) {
			return 0, batchFillers[job.Args].run(ctx, s.client, job)
		})
	})
	for name, filler := range batchFillers {
		t.Run(name, func(t *testing.T) {
			job := checked(checked(fillerTask.Enqueue(ctx, s.client, name, filler.option))(t).Handle.Wait(ctx))(t)
			jobs := s.list(ctx, t, fairlane.JobFilter{}.User(name))
			if !filler.cancels && (!succeeded(job) || len(jobs) != 11) {
				t.Fatalf("the handler created %d jobs, want 11, and ended as %v", len(jobs), job)
			}
			for _, job := range jobs {
				if filler.cancels {
					job = checked(s.client.Wait(ctx, fairlane.JobID(job.GetId())))(t)
				}
				if fairlane.Final(job.GetState()) != filler.cancels || job.GetPrerequisites().GetOpen() && !filler.cancels {
					t.Errorf("the handler left %v", job)
				}
			}
		})
	}
	t.Run("repeated", func(t *testing.T) { s.testRepeatedBatchHelper(ctx, t) })
}

func TestGoSDKRetriedHandlerSealsAnEmptyBatch(t *testing.T) {
	t.Parallel()
	ctx, s := startSDKWorld(t, func(s *sdkWorld, w *fairlane.Worker) {
		fillerTask.Handle(w, func(ctx context.Context, job *fairlane.Job[string]) (int, error) {
			_, err := s.client.Batch(ctx, idleTask.New(0, fairlane.AsUser("ana"), fairlane.IdempotencyKey("empty")), func(*fairlane.Batch) error {
				if job.Attempt == 1 {
					return errPlanned
				}
				return nil
			})
			return 0, err
		})
	})
	checked(checked(fillerTask.Enqueue(ctx, s.client, ""))(t).Handle.Wait(ctx))(t)
	if jobs := s.list(ctx, t, fairlane.JobFilter{}.User("ana")); len(jobs) != 1 || jobs[0].GetState() != fairlane.StatePending {
		t.Errorf("the handler left %v", jobs)
	}
}

func (s *sdkWorld) testRepeatedBatchHelper(ctx context.Context, t *testing.T) {
	fill := func(options ...fairlane.EnqueueOption) (*fairlane.Handle, error) {
		return s.client.Batch(ctx, idleTask.New(0, fairlane.IdempotencyKey("repeated")), func(b *fairlane.Batch) error {
			if len(options) == 0 {
				return nil
			}
			_, err := idleTask.Enqueue(ctx, b, 1, options...)
			return err
		})
	}
	keyed, bare := fairlane.IdempotencyKey("member"), fairlane.Priority(0)
	open := checked(s.client.OpenBatch(ctx, idleTask.New(0, fairlane.IdempotencyKey("repeated"))))(t)
	checked(idleTask.Enqueue(ctx, open, 1))(t)
	batch := checked(fill(bare))(t) // a second producer adds an equal member, and seals
	checked(fill(keyed))(t)
	checked(fill(keyed))(t)
	_, err := fill(bare)
	wantReason(t, err, fairlane.ErrBatchClosed)
	if members := s.list(ctx, t, fairlane.JobFilter{}.Batch(batch.ID)); len(members) != 3 {
		t.Errorf("want 3 members, got %v", members)
	}

	checked(batch.Cancel(ctx))(t)
	checked(fill())(t)
	if _, err := fill(keyed); !errors.Is(err, fairlane.ErrBatchClosed) || !strings.Contains(err.Error(), fmt.Sprint("job repair ", batch.ID)) {
		t.Errorf("filling a cancelled batch: %v", err)
	}
	checked(batch.Repair(ctx))(t)
	checked(fill(keyed))(t)
}
