package e2e

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestResumableJobsBesideReleasedWorkers upgrades a cluster under two workers that never restart. The
// released one serves every kind, so it runs the children, and must not get their parents.
func TestResumableJobsBesideReleasedWorkers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	former := buildFormer(t, "246fb86")
	cluster := harness.Start(t, harness.Options{Keyless: "the released binary starts without keys", Binary: former})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	client := checked(fairlane.Open(fairlane.Config{Endpoints: cluster.Addresses()}))(t)
	t.Cleanup(func() { _ = client.Close() })

	released := exec.CommandContext(ctx, former, "work", "-e", strings.Join(cluster.Addresses(), ","), "--lanes", "default:8", "--", "printf", `"released"`)
	harness.KillWithParent(released)
	if err := released.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = released.Wait() })
	page := fairlane.Define[int, string]("page")
	w := fairlane.NewWorker(client, fairlane.Lanes("early:1 default:1"))
	resumingTask.Handle(w, func(ctx context.Context, job *resumingJob) (any, error) {
		title, err := fairlane.Step(ctx, job, "title", func(context.Context) (string, error) { return "paid for, ", nil })
		if errors.Is(err, fairlane.ErrClusterTooOld) {
			return "too old", nil
		}
		child, err := page.Child(ctx, job, "page", 1)
		if err != nil {
			return nil, err
		}
		pages, err := fairlane.WaitFor(ctx, job, child)
		return title + strings.Join(pages, ""), err
	})
	runUntilCleanup(ctx, t, w)

	for _, node := range cluster.Nodes {
		if got := checked(checked(resumingTask.Enqueue(ctx, client, nil, fairlane.To("early")))(t).Wait(ctx))(t); got != "too old" {
			t.Fatalf("a step before the upgrade of node %d: %v", node.Number, got)
		}
		if err := node.Stop(15 * time.Second); err != nil {
			t.Fatal(err)
		}
		node.Binary = ""
		if err := cluster.Restart(ctx, node); err != nil {
			t.Fatal(err)
		}
		makeLeader(ctx, t, cluster, node)
		checked(checked(page.Enqueue(ctx, client, 1))(t).Wait(ctx))(t)
		cluster.CheckDigests(t)
	}
	await(ctx, t, "the format version rises", func() bool {
		_, status, err := cluster.Leader(ctx)
		return err == nil && status.GetClusterRules() >= 9
	})
	var books []*fairlane.Handle
	for range 10 {
		book := checked(resumingTask.Enqueue(ctx, client, nil, fairlane.Delay(time.Hour)))(t).Handle
		checked(book.Signal(ctx, "approved", true))(t)
		checked(book.RunNow(ctx))(t)
		books = append(books, book)
	}
	for _, book := range books {
		if info := checked(book.Wait(ctx))(t); string(info.GetResult()) != `"paid for, released"` || info.GetCharged() != 0 {
			t.Errorf("a resumable job: %v", info)
		}
	}
	cluster.CheckDigests(t)
}
