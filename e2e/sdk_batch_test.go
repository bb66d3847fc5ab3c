package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// xorCodec makes a result unreadable for a client that does not decode it.
type xorCodec struct{}

func (xorCodec) Encode(data []byte) ([]byte, error) {
	data = slices.Clone(data)
	for i := range data {
		data[i] ^= 0x80
	}
	return data, nil
}

func (c xorCodec) Decode(data []byte) ([]byte, error) { return c.Encode(data) }

var (
	squareTask = fairlane.Define[int, int]("square")
	sumTask    = fairlane.Define[int, string]("sum")
)

func sumResults(ctx context.Context, job *fairlane.Job[int]) (string, error) {
	sum := 0
	for member, err := range job.Results(ctx) {
		if err != nil {
			return "", fairlane.Discard(err)
		}
		n, _ := fairlane.ResultOf[int](member)
		sum += n
	}
	return fmt.Sprintf("%d from %d, %d failed", sum, job.Prerequisites.GetSucceeded(), job.Prerequisites.GetFailed()), nil
}

// TestGoSDKBatches uses one key with only the client role, and one with only the worker role.
func TestGoSDKBatches(t *testing.T) {
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Nodes: 1})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	open := func(role harness.Role) *fairlane.Client {
		client := checked(fairlane.Open(fairlane.Config{Endpoints: cluster.Addresses(), APIKey: harness.Secret(role), Codec: xorCodec{}}))(t)
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	client := open(harness.RoleClient)
	w := fairlane.NewWorker(open(harness.RoleWorker), fairlane.Lanes("default:2"))
	squareTask.Handle(w, func(ctx context.Context, job *fairlane.Job[int]) (int, error) {
		switch job.Args {
		case 0:
			return 0, fairlane.Discard(errors.New("zero"))
		case 3: // a running member adds another one
			batch, err := client.JoinBatch(ctx, job.Batch)
			if err == nil {
				_, err = squareTask.Enqueue(ctx, batch, 4)
			}
			return 9, err
		}
		return job.Args * job.Args, nil
	})
	sumTask.Handle(w, sumResults)
	stopped := make(chan error, 1)
	go func() { stopped <- w.Run(ctx) }()
	defer func() { cancel(); <-stopped }()

	t.Run("results", func(t *testing.T) { testBatchResults(ctx, t, client) })
	t.Run("abandoned", func(t *testing.T) { testAbandonedBatches(ctx, t, client) })
	t.Run("after", func(t *testing.T) { testAfterJobs(ctx, t, client) })
}

func wantReason(t *testing.T, err error, want fairlane.Reason) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got the error %v, want %v", err, want)
	}
}

func testBatchResults(ctx context.Context, t *testing.T, client *fairlane.Client) {
	var batch *fairlane.Batch
	job := checked(client.Batch(ctx, sumTask.New(0, fairlane.AsUser("ana"), fairlane.When(fairlane.WhenEnded)), func(b *fairlane.Batch) error {
		batch = b
		_, err := b.EnqueueMany(ctx, []fairlane.NewJob{squareTask.New(0), squareTask.New(2), squareTask.New(3)})
		return err
	}))(t)
	if got, err := fairlane.ResultOf[string](checked(job.Wait(ctx))(t)); got != "29 from 3, 1 failed" {
		t.Errorf("the completion job returned %q, %v", got, err)
	}
	members := 0
	for member, err := range client.Jobs(ctx, fairlane.JobFilter{}.Batch(job.ID)) {
		if members++; err != nil || member.GetUser() != "ana" {
			t.Errorf("member %v, %v", member, err)
		}
	}
	if again := checked(batch.Seal(ctx))(t); members != 4 || again.GetSealed() || again.GetState() != fairlane.StateSucceeded {
		t.Errorf("%d members; the second seal returned %v", members, again)
	}
	_, err := batch.EnqueueMany(ctx, []fairlane.NewJob{squareTask.New(1)})
	wantReason(t, err, fairlane.ErrBatchClosed)
	_, err = client.CancelMany(ctx, fairlane.JobFilter{}.Kind("square").Batch(0))
	wantReason(t, err, fairlane.ErrInvalidArgument)
}

func testAbandonedBatches(ctx context.Context, t *testing.T, client *fairlane.Client) {
	for name, fail := range map[string]func() error{"error": func() error { return context.Canceled }, "panic": func() error { panic("planned") }} {
		var jobs []*fairlane.Handle
		func() {
			defer func() { _ = recover() }()
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			_, err := client.Batch(ctx, sumTask.New(0), func(b *fairlane.Batch) error {
				jobs = append(jobs, b.Job, checked(b.Enqueue(ctx, "square", 1, fairlane.Delay(time.Hour)))(t))
				cancel()
				return fail()
			})
			if !errors.Is(err, context.Canceled) {
				t.Errorf("%s: Batch returned %v", name, err)
			}
		}()
		for _, job := range jobs {
			if state := checked(job.Wait(ctx))(t).GetState(); state != fairlane.StateCancelled {
				t.Errorf("%s: job %d is %v", name, job.ID, state)
			}
		}
	}

	shared := sumTask.New(0, fairlane.Unique("shared"))
	first := checked(client.OpenBatch(ctx, shared))(t)
	checked(client.Batch(ctx, shared, func(*fairlane.Batch) error { return nil }))(t)
	if _, err := client.Batch(ctx, shared, func(*fairlane.Batch) error { return context.Canceled }); err == nil || !checked(first.Seal(ctx))(t).GetSealed() {
		t.Errorf("a duplicate sealed or cancelled the batch that it did not create: %v", err)
	}
}

func testAfterJobs(ctx context.Context, t *testing.T, client *fairlane.Client) {
	a, b := checked(squareTask.Enqueue(ctx, client, 1))(t), checked(squareTask.Enqueue(ctx, client, 2))(t)
	sum := checked(sumTask.Enqueue(ctx, client, 0, fairlane.AfterJobs(a, b.ID)))(t)
	if got, err := sum.Wait(ctx); got != "5 from 2, 0 failed" {
		t.Errorf("the dependent job returned %q, %v", got, err)
	}
	if err := a.Delete(ctx); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, options := range [][]fairlane.ResultsOption{nil, {fairlane.AllowMissing()}} {
		for job, err := range sum.Results(ctx, options...) {
			got = append(got, string(job.GetResult())+string(fairlane.ReasonOf(err)))
		}
	}
	if !slices.Equal(got, []string{"RESULTS_MISSING", "4"}) {
		t.Errorf("after a deletion, Results yielded %q", got)
	}

	// The list exceeds the limit on prerequisites in one request, so the SDK must split it.
	wide := sumTask.New(0, fairlane.After(slices.Repeat([]uint64{uint64(b.ID)}, 100)...), fairlane.Delay(time.Hour))
	for _, one := range checked(client.EnqueueMany(ctx, slices.Repeat([]fairlane.NewJob{wide}, 51)))(t) {
		if one.Err != nil {
			t.Fatal(one.Err)
		}
	}

	checked(sumTask.Enqueue(ctx, client, 0, fairlane.Unique("k"), fairlane.Delay(time.Hour)))(t)
	_, err := client.OpenBatch(ctx, sumTask.New(0, fairlane.Unique("k")))
	wantReason(t, err, fairlane.ErrUniqueConflict)
	_, err = client.SealBatch(ctx, b.ID)
	wantReason(t, err, fairlane.ErrInvalidArgument)
}
