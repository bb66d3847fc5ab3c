package e2e

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// enqueueOnce enqueues a job under an idempotency key and returns its ID.
func enqueueOnce(ctx context.Context, t *testing.T, cluster *harness.Cluster, key string) (id uint64) {
	t.Helper()
	err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
		response, err := api.Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{Kind: "k", IdempotencyKey: key}})
		id = response.GetId()
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// TestJobIDsAreNeverReused follows one backup through repeated restores, a replacement cluster and
// the recovery of a node that missed the newest jobs. Every ID is higher than all before it.
func TestJobIDsAreNeverReused(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	file := filepath.Join(t.TempDir(), "backup")
	var last uint64
	next := func(cluster *harness.Cluster, when string) {
		t.Helper()
		id := enqueueOnce(ctx, t, cluster, when)
		if id <= last || id >= 1<<53 {
			t.Fatalf("%s: job %d follows job %d", when, id, last)
		}
		last = id
	}
	lost := harness.Start(t, harness.Options{Nodes: 1})
	waitNamed(ctx, t, lost.Nodes[0], file)
	var saved archiveHeader
	told(ctx, t, &saved, "snapshot", "inspect", file)
	next(lost, "after the backup")
	var result restoreResult
	for _, when := range []string{"after a restore", "after the same restore again"} {
		told(ctx, t, &result, "snapshot", "restore", file, "--yes", "-e", lost.Nodes[0].API)
		next(lost, when)
	}
	lost.Nodes[0].Kill()

	cluster := harness.Start(t, harness.Options{})
	survivor := cluster.Nodes[2]
	waitNamed(ctx, t, survivor, file+".unused")
	told(ctx, t, &result, "snapshot", "restore", file, "--yes", "--from-cluster", saved.ClusterID, "-e", survivor.API)
	next(cluster, "in the replacement cluster")

	status, err := survivor.Dial().Cluster.Status(ctx, &fairlanev1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	survivor.Kill()
	next(cluster, "without the survivor")
	cluster.Nodes[0].Kill()
	cluster.Nodes[1].Kill()
	told(ctx, t, &struct{}{}, "offline", "recover", filepath.Join(survivor.Dir, "data"), "--yes", status.GetNodeId())
	if err := cluster.Restart(ctx, survivor); err != nil {
		t.Fatal(err)
	}
	next(cluster, "after the recovery")
	if out, errs, _ := runBinary(ctx, t, "audit", "-e", survivor.API); !strings.Contains(out, "recover_cluster") || !strings.Contains(out, "restore_snapshot") {
		t.Errorf("the audit trail lacks the restore or the recovery:\n%s%s", out, errs)
	}
}

// TestRestoreThroughFollowerOfOldLeader: during a rolling upgrade, an upgraded follower forwards a
// restore from its admin socket to the leader of each release.
func TestRestoreThroughFollowerOfOldLeader(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for release := range releases {
		t.Run(release, func(t *testing.T) {
			options := harness.Options{Binary: buildFormer(t, release), BinaryNodes: 1}
			if release == firstRelease {
				options.Keyless = "this release has no API keys"
			}
			cluster := harness.Start(t, options)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			file, follower := filepath.Join(t.TempDir(), "backup"), cluster.Nodes[1]
			waitNamed(ctx, t, follower, file)
			var result restoreResult
			told(ctx, t, &result, "snapshot", "restore", file, "--yes", "-e", "unix:"+follower.AdminSocket())
			if !result.Equal || len(result.Nodes) != 3 {
				t.Errorf("restored %+v", result)
			}
		})
	}
}
