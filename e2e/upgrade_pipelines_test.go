package e2e

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// upgradeTask does what its argument says: "hold" runs until the upgrade is complete, and "fail"
// fails unless it is a retry.
var upgradeTask = fairlane.Define[string, int]("pipeline").WithDefaults(fairlane.To("pipelines"), fairlane.Lease(time.Hour, time.Second))

// upgradePipelines are chains and batches that begin in format version 8 and end in the current one.
type upgradePipelines struct {
	cluster *harness.Cluster
	client  *fairlane.Client
	release func() // lets the held jobs finish
	stop    func()

	chain, batch *fairlane.Handle
	// A member's failure has cancelled broken, and a batch inside outer, while another member runs.
	broken, outer, failed *fairlane.Handle
}

func startUpgradePipelines(ctx context.Context, t *testing.T, cluster *harness.Cluster) *upgradePipelines {
	held := make(chan struct{})
	p := &upgradePipelines{cluster: cluster, client: quietClient(t, cluster, harness.RoleClient), release: sync.OnceFunc(func() { close(held) })}
	w := fairlane.NewWorker(quietClient(t, cluster, harness.RoleWorker), fairlane.WorkerName("pipelines"), fairlane.Lanes("pipelines:8"))
	upgradeTask.Handle(w, func(ctx context.Context, job *fairlane.Job[string]) (int, error) {
		switch {
		case job.Args == "hold":
			<-held
		case job.Args == "fail" && job.Origin == job.ID:
			return 0, fairlane.Discard(errors.New("as planned"))
		case job.Args == "refill":
			return refillTwice(ctx, p.client, job)
		}
		return 0, nil
	})
	life, end := context.WithCancel(ctx)
	var worker sync.WaitGroup
	worker.Go(func() { _ = w.Run(life) })
	p.stop = func() { p.release(); end(); worker.Wait() }
	t.Cleanup(p.stop)

	add := func(to fairlane.Enqueuer, what string, options ...fairlane.EnqueueOption) *fairlane.Handle {
		job := checked(upgradeTask.Enqueue(ctx, to, what, options...))(t).Handle
		await(ctx, t, "the job starts", func() bool { return what != "hold" || checked(job.Get(ctx))(t).GetState() == fairlane.StateRunning })
		return job
	}
	batch := func(option fairlane.EnqueueOption, fill func(*fairlane.Batch)) *fairlane.Handle {
		return checked(p.client.Batch(ctx, upgradeTask.New("", option), func(b *fairlane.Batch) error { fill(b); return nil }))(t)
	}
	broken := func(option fairlane.EnqueueOption) *fairlane.Handle {
		job := batch(option, func(b *fairlane.Batch) { add(b, "hold"); p.failed = add(b, "fail", fairlane.Delay(time.Hour)) })
		checked(p.failed.RunNow(ctx))(t) // after the seal
		checked(job.Wait(ctx))(t)
		return job
	}
	p.chain = add(p.client, "", fairlane.AfterJobs(add(p.client, "", fairlane.AfterJobs(add(p.client, "hold")))))
	p.batch = batch(nil, func(b *fairlane.Batch) { add(b, ""); add(b, "hold") })
	p.outer = batch(fairlane.When(fairlane.WhenEnded), func(b *fairlane.Batch) { add(b, "hold"); broken(b.Member()) })
	p.broken = broken(nil)

	// The old nodes have no ExportJobs, so the batch helper reads the members another way.
	refilled := checked(checked(upgradeTask.Enqueue(ctx, p.client, "refill"))(t).Wait(ctx))(t)
	wantEnding(ctx, t, p.client.Job(fairlane.JobID(refilled)), &fairlane.Prerequisites{Total: 2, Succeeded: 2, IsBatch: true})
	return p
}

// refillTwice adds one member in its first attempt, and that and another in the second.
func refillTwice(ctx context.Context, client *fairlane.Client, job *fairlane.Job[string]) (int, error) {
	batch, err := client.Batch(ctx, upgradeTask.New("", fairlane.IdempotencyKey("refill")), func(b *fairlane.Batch) error {
		if _, err := upgradeTask.Enqueue(ctx, b, "a"); err != nil || job.Attempt == 1 {
			return fairlane.RetryAfter(0, err)
		}
		_, err := upgradeTask.Enqueue(ctx, b, "b")
		return err
	})
	if err != nil {
		return 0, err
	}
	return int(batch.ID), nil
}

// checkRefused checks that a mixed cluster rejects the new requests, and changes nothing.
func (p *upgradePipelines) checkRefused(ctx context.Context, t *testing.T, upgraded *harness.Node) {
	t.Helper()
	job, filter := fairlane.NewJob{Kind: "refused"}, fairlane.JobFilter{}.Queue("pipelines")
	var calls sync.WaitGroup // an upgraded node makes each wait for the format version to rise
	for name, call := range map[string]func() (any, error){
		"Repair":     func() (any, error) { return p.broken.Repair(ctx) },
		"PlanRepair": func() (any, error) { return p.failed.PlanRepair(ctx) },
		"RepairMany": func() (any, error) { return p.client.RepairMany(ctx, filter) },
		"Chain":      func() (any, error) { return p.client.Chain(ctx, job, job) },
		"OnFinish":   func() (any, error) { return p.client.Enqueue(ctx, job.Kind, nil, fairlane.OnFinish(job)) },
	} {
		calls.Go(func() {
			if _, err := call(); !errors.Is(err, fairlane.ErrClusterTooOld) {
				t.Errorf("%s in a mixed cluster: %v", name, err)
			}
		})
	}
	calls.Wait()

	// A client that does not check the format version is protected by an upgraded node.
	api := upgraded.Dial()
	_, repair := api.Jobs.Retry(ctx, &fairlanev1.RetryRequest{Id: uint64(p.failed.ID), Repair: true})
	callback := &fairlanev1.JobOptions{AfterPositions: []uint32{0}, When: fairlane.WhenEnded.Enum(), Callback: new(true)}
	_, enqueue := api.Jobs.EnqueueMany(ctx, &fairlanev1.EnqueueManyRequest{AllOrNothing: true, Jobs: []*fairlanev1.NewJob{{Kind: job.Kind}, {Kind: job.Kind, Options: callback}}})
	if harness.Reason(repair) != "CLUSTER_TOO_OLD" || harness.Reason(enqueue) != "CLUSTER_TOO_OLD" {
		t.Errorf("an upgraded node responded to a repair with %v, and to a callback with %v", repair, enqueue)
	}
	_, plan := api.Jobs.Retry(ctx, &fairlanev1.RetryRequest{Id: uint64(p.failed.ID), Repair: true, DryRun: true})
	if harness.Reason(plan) != "CLUSTER_TOO_OLD" {
		t.Errorf("an upgraded node responded to a dry run with %v", plan)
	}
	p.cluster.CheckDigests(t)
	for _, f := range []fairlane.JobFilter{filter, fairlane.JobFilter{}.Kind(job.Kind)} {
		for found, err := range p.client.Jobs(ctx, f) {
			if err != nil || found.GetRetryOf() != 0 || found.GetKind() == job.Kind {
				t.Errorf("a rejected request created %v (%v)", found, err)
			}
		}
	}
}

// checkEndings runs once every node is upgraded.
func (p *upgradePipelines) checkEndings(ctx context.Context, t *testing.T) {
	t.Helper()
	defer p.stop()
	cleanup := checked(upgradeTask.Enqueue(ctx, p.client, "", fairlane.AfterJobs(p.broken), fairlane.When(fairlane.WhenEnded)))(t).Handle
	repaired := checked(p.broken.Repair(ctx))(t)
	checked(p.client.Wait(ctx, fairlane.JobID(checked(p.failed.Get(ctx))(t).GetRetriedAs())))(t)
	for _, job := range []*fairlane.Handle{p.chain, p.batch, p.outer, cleanup, repaired} {
		if got := checked(job.Get(ctx))(t); got.GetState() != fairlane.StateScheduled {
			t.Errorf("a job did not wait for a running one: %v", got)
		}
	}
	p.release()
	wantEnding(ctx, t, p.chain, &fairlane.Prerequisites{Total: 1, Succeeded: 1})
	wantEnding(ctx, t, p.batch, &fairlane.Prerequisites{Total: 2, Succeeded: 2, IsBatch: true})
	wantEnding(ctx, t, p.outer, &fairlane.Prerequisites{Total: 2, Succeeded: 1, Cancelled: 1, IsBatch: true})
	wantEnding(ctx, t, repaired, &fairlane.Prerequisites{Total: 2, Succeeded: 2, IsBatch: true})
	wantEnding(ctx, t, cleanup, &fairlane.Prerequisites{Total: 1, Succeeded: 1})
}

func wantEnding(ctx context.Context, t *testing.T, job *fairlane.Handle, counts *fairlane.Prerequisites) {
	t.Helper()
	if got := checked(job.Wait(ctx))(t); !succeeded(got) || !proto.Equal(got.GetPrerequisites(), counts) {
		t.Errorf("want a success with the counts %v, got %v", counts, got)
	}
}
