package e2e

import (
	"bytes"
	"context"
	"errors"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	connectrpc "connectrpc.com/connect"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func foundIDs(ctx context.Context, client *fairlane.Client, filter fairlane.JobFilter) (ids []fairlane.JobID, err error) {
	for job, err := range client.Jobs(ctx, filter) {
		if err != nil {
			return nil, err
		}
		ids = append(ids, fairlane.JobID(job.GetId()))
	}
	return ids, nil
}

// checked returns the value of a call that must succeed: checked(f())(t).
func checked[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func TestJobControlInTheGoSDK(t *testing.T) {
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Nodes: 1})
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	client := startSDK(ctx, t, cluster, "default:1", "k", func(context.Context, *fairlane.RawJob) ([]byte, error) {
		return nil, fairlane.RetryAfter(time.Hour, errors.New("connection refused"))
	})
	delayed := checked(client.Enqueue(ctx, "k", nil, fairlane.Delay(time.Hour)))(t)
	due := time.Now().Add(2 * time.Hour)
	if got := checked(delayed.Update(ctx, fairlane.JobUpdate{Priority: new(int32(5)), RunAt: due}))(t); got.GetPriority() != 5 || got.GetDueMs() != due.UnixMilli() {
		t.Errorf("updated to %v", got)
	}
	job := checked(client.Enqueue(ctx, "k", nil, fairlane.IdempotencyKey("order"), fairlane.MaxAttempts(2)))(t)
	for info, err := range client.WatchQueue(ctx, "default") {
		if checked(info, err)(t).Queue.GetCounts().GetRetrying() == 1 {
			break
		}
	}
	all := fairlane.JobFilter{}.Queue("default")
	for i, filter := range []fairlane.JobFilter{all.IDs(job.ID), all.IdempotencyKey("order"), all.Worker("sdk"), all.ErrorContains("REFUSED"), all.Retrying()} {
		if ids := checked(foundIDs(ctx, client, filter))(t); !slices.Equal(ids, []fairlane.JobID{job.ID}) {
			t.Errorf("filter %d finds %v", i, ids)
		}
	}
	for i, filter := range []fairlane.JobFilter{{}, all.IDs(), all.User("").Kind("k"), all.EnqueuedBefore(time.Time{}), all.FinishedFrom(time.Time{}),
		all.FinishedBefore(time.Time{}), all.ErrorContains("\xff")} {
		if n, err := client.CancelMany(ctx, filter); !errors.Is(err, fairlane.ErrInvalidArgument) {
			t.Errorf("bad filter %d cancelled %d jobs: %v", i, n, err)
		}
	}
	checked(job.RunNow(ctx))(t)
	checked(job.Wait(ctx))(t)
	if list := checked(job.Attempts(ctx))(t); len(list) != 2 || list[0].GetError() != "connection refused" {
		t.Errorf("attempts %v", list)
	}
	if err := delayed.Delete(ctx); !errors.Is(err, fairlane.ErrWrongState) {
		t.Errorf("deleting a scheduled job: %v", err)
	}
}

func TestJobControlInBatches(t *testing.T) {
	t.Parallel()
	client := connect(t, harness.Start(t, harness.Options{Nodes: 1}), harness.RoleClient)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	checked(client.EnqueueMany(ctx, slices.Repeat([]fairlane.NewJob{{Kind: "k"}}, 1000)))(t)
	checked(client.Enqueue(ctx, "k", nil, fairlane.StartWithin(time.Hour)))(t)
	all := fairlane.JobFilter{}.Kind("k")
	if n, err := client.UpdateMany(ctx, all, fairlane.JobUpdate{Delay: 2 * time.Hour}); n != 1000 || !errors.Is(err, fairlane.ErrInvalidArgument) {
		t.Errorf("postponed %d jobs beside one with a deadline: %v", n, err)
	}
	for i, change := range []func(context.Context, fairlane.JobFilter) (int, error){client.CancelMany, client.RetryMany, client.DeleteMany} {
		if n, err := change(ctx, all); n != 1001 || err != nil {
			t.Errorf("change %d: %d jobs, %v", i, n, err)
		}
	}
	if ids := checked(foundIDs(ctx, client, fairlane.JobFilter{}))(t); len(ids) != 1001 {
		t.Errorf("%d jobs are left", len(ids))
	}
}

// markingCodec marks what it decodes, which proves that it was encoded.
type markingCodec struct{}

func (markingCodec) Encode(data []byte) ([]byte, error) { return data, nil }
func (markingCodec) Decode(data []byte) ([]byte, error) { return bytes.ToUpper(data), nil }

func TestJobControlEncodesANewPayload(t *testing.T) {
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Nodes: 1})
	client := checked(fairlane.Open(fairlane.Config{
		Endpoints: cluster.Addresses(), APIKey: harness.Secret(harness.RoleClient), Codec: markingCodec{}, Store: fairlane.DirectoryStore(t.TempDir()),
	}))(t)
	defer func() { _ = client.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	job := checked(client.Enqueue(ctx, "k", "old"))(t)
	checked(job.Cancel(ctx))(t)
	large := strings.Repeat("x", 2<<20)
	for args, want := range map[any]string{nil: "", "new": `"NEW"`, large: strconv.Quote(strings.ToUpper(large))} {
		edited := checked(job.RetryWith(ctx, args))(t)
		if got := checked(edited.Get(ctx))(t).GetJson(); got != want {
			t.Errorf("payload %.20s, want %.20s", got, want)
		}
	}
}

// TestJobControlDuringAnUpgrade checks that no node of the last release ignores a new filter,
// whether it gets the request directly or an upgraded follower would forward it.
func TestJobControlDuringAnUpgrade(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "python3", "install Python 3.10 or later")
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Binary: buildFormer(t, format7Release)})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	client := connect(t, cluster, harness.RoleClient)
	pending, cancelled := checked(client.Enqueue(ctx, "k", nil))(t), checked(client.Enqueue(ctx, "k", nil))(t)
	checked(cancelled.Cancel(ctx))(t)
	refuseNewFiltersInClients(ctx, t, cluster, client)
	export := commandAs(t, cluster, harness.RoleClient, "job", "list", "--export", "jsonl")
	if lines, err := export.Output(); err != nil || bytes.Count(lines, []byte(`"kind":"k"`)) != 2 {
		t.Errorf("an export from an old node: %v: %s %s", err, lines, export.Stderr)
	}

	upgraded := cluster.Nodes[0]
	if err := upgraded.Stop(15 * time.Second); err != nil {
		t.Fatal(err)
	}
	upgraded.Binary = ""
	if err := cluster.Restart(ctx, upgraded); err != nil {
		t.Fatal(err)
	}
	makeLeader(ctx, t, cluster, cluster.Nodes[1])
	as, hangUp := cluster.As(harness.Secret(harness.RoleClient))
	defer hangUp()
	for _, node := range cluster.Nodes {
		jobs := as.At(node).Jobs
		for _, filter := range []*fairlanev1.JobFilter{{Ids: []uint64{99}}, {IdempotencyKey: "x"}, {ErrorContains: "x"}, {Kind: "k", Retrying: true}} {
			// Only an upgraded leader, after an unplanned election, may accept these. Nothing matches.
			stopped, cancelErr := jobs.CancelMany(ctx, &fairlanev1.CancelManyRequest{Filter: filter})
			retried, retryErr := jobs.RetryMany(ctx, &fairlanev1.RetryManyRequest{Filter: filter})
			page, listErr := jobs.List(ctx, &fairlanev1.ListRequest{Filter: filter})
			if stopped.GetMatched()+retried.GetMatched() > 0 || len(page.GetJobs()) > 0 {
				t.Errorf("%s ignored %v", node.URL(), filter)
			}
			for _, err := range []error{cancelErr, retryErr, listErr} {
				if node != upgraded && connectrpc.CodeOf(err) != connectrpc.CodeInvalidArgument {
					t.Errorf("%v at an old node: %v", filter, err)
				}
			}
		}
	}
	if a, b := checked(pending.Get(ctx))(t), checked(cancelled.Get(ctx))(t); a.GetState() != fairlane.StatePending || b.GetRetriedAs() != 0 {
		t.Errorf("the jobs changed: %v, %v", a, b)
	}
}

func refuseNewFiltersInClients(ctx context.Context, t *testing.T, cluster *harness.Cluster, client *fairlane.Client) {
	t.Helper()
	filter := fairlane.JobFilter{}.ErrorContains("x")
	_, listErr := foundIDs(ctx, client, filter)
	_, cancelErr := client.CancelMany(ctx, filter)
	_, retryErr := client.RetryMany(ctx, filter)
	_, finishedErr := client.RetryMany(ctx, fairlane.JobFilter{}.Kind("k").FinishedBefore(time.UnixMilli(1)))
	for _, err := range []error{listErr, cancelErr, retryErr, finishedErr} {
		if !errors.Is(err, fairlane.ErrClusterTooOld) {
			t.Errorf("the Go SDK: %v", err)
		}
	}
	var commands []*exec.Cmd
	cli, secret := example{t, cluster, checked(harness.Binary())(t)}, harness.Secret(harness.RoleClient)
	for _, args := range []string{
		"list --retrying", "cancel --all-matching --id 99 --yes", "retry --all-matching --kind k --error x --yes", "retry 2 --payload 1",
		"run-now 1", "update --all-matching --kind k --priority 1 --yes", "delete 2 --yes", "delete --all-matching --kind k --yes", "attempts 1",
		"retry --all-matching --kind k --finished-until 1d --yes", "list --finished-since 1h --export jsonl",
	} {
		commands = append(commands, cli.command(ctx, secret, strings.Fields("job "+args)...))
	}
	for _, call := range []string{"list(fl.find_jobs(retrying=True))", "fl.cancel_jobs(ids=[99])", "fl.retry_jobs(error_contains='x')", "fl.job(2).delete()",
		"from datetime import *; fl.retry_jobs(kind='k', finished_before=datetime(2020, 1, 1, tzinfo=timezone.utc))"} {
		command := example{t, cluster, "python3"}.command(ctx, secret, "-Bc", "import fairlane; fl = fairlane.Client(); "+call)
		command.Dir = "../sdk/python"
		commands = append(commands, command)
	}
	for _, command := range commands {
		if out, err := command.CombinedOutput(); err == nil || !bytes.Contains(out, []byte("FL1109")) {
			t.Errorf("%v: %v: %s", command.Args[1:], err, out)
		}
	}
}
