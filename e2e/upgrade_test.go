package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// The releases that tests of a particular feature need.
const (
	firstRelease   = "e439b8b"
	format7Release = "fc34218"
)

// releases maps each release whose data and nodes this version must work with to its newest format
// version.
var releases = map[string]uint32{firstRelease: 5, format7Release: 7, "246fb86": 8, "825fa3e3": 9}

// risenRules are those of this version.
const risenRules = 10

// batchRules is the format version that introduced dependencies and batches.
const batchRules = 8

// TestRollingUpgrade: a cluster of the former version is upgraded node by node under load, with a rollback of one node in between, and then lets in nobody without an
// API key. Nothing is lost, a schedule goes on, all nodes have one digest at every stage, and the rules rise when the last node is upgraded, not before.
func TestRollingUpgrade(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for commit := range releases {
		for _, store := range harness.LogStores {
			t.Run(commit+"/"+store, func(t *testing.T) { upgradeRolling(t, commit, store) })
		}
	}
}

func upgradeRolling(t *testing.T, commit, store string) {
	t.Parallel()
	former := buildFormer(t, commit)
	cluster := harness.Start(t, harness.Options{Keyless: "it turns authentication on after the upgrade", Binary: former, LogStore: store, Env: []string{harness.SnapshotEvery(200)}})
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute) // only ends a hang
	t.Cleanup(cancel)
	jobs := &upgradeLoad{cluster: cluster}
	stop := jobs.start(ctx, t)
	ticking := startTicking(ctx, t, cluster)
	kinds := startKinds(ctx, t, cluster)
	var pipelines *upgradePipelines
	var resumes *upgradeResumes
	switch {
	case releases[commit] >= resumeFormat:
		resumes = startUpgradeResumes(ctx, t, cluster)
	case releases[commit] >= batchRules:
		pipelines = startUpgradePipelines(ctx, t, cluster)
	}
	for _, step := range []struct {
		node  int
		to    string
		leads bool
	}{{2, "", true}, {2, former, true}, {2, "", false}, {0, "", false}, {1, "", false}} {
		node := cluster.Nodes[step.node]
		if err := node.Stop(15 * time.Second); err != nil {
			t.Fatal(err)
		}
		node.Binary = step.to
		if err := cluster.Restart(ctx, node); err != nil {
			t.Fatal(err)
		}
		if step.leads {
			leadAndSnapshot(ctx, t, cluster, node)
		}
		acknowledged := jobs.count.Load()
		await(ctx, t, "the cluster takes jobs", func() bool { return jobs.count.Load() >= acknowledged+50 })
		cluster.CheckDigests(t)
		checkVersionsShown(ctx, t, cluster)
		if pipelines != nil && step.node == 2 && step.to == "" { // once as the leader, and once as a follower
			pipelines.checkRefused(ctx, t, node)
		}
		if resumes != nil {
			resumes.advance(ctx, t)
		}
		// With the last node the rules may have risen already.
		if _, status, err := cluster.Leader(ctx); err != nil || step.node != 1 && status.GetClusterRules() > releases[commit] {
			t.Errorf("rules %d in a mixed cluster: %v", status.GetClusterRules(), err)
		}
	}
	raised := time.Now()
	for {
		if _, status, err := cluster.Leader(ctx); err == nil && status.GetClusterRules() >= risenRules {
			break
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			t.Fatal("the rules do not rise")
		}
	}
	t.Logf("%v after the last node was ready the rules had risen", time.Since(raised).Round(10*time.Millisecond))
	ticking(t)
	kinds(t)
	if pipelines != nil {
		pipelines.checkEndings(ctx, t)
	}
	if resumes != nil {
		resumes.checkEndings(ctx, t)
	}
	letInByKey(ctx, t, jobs, former)
	stop()
	jobs.check(ctx, t)
	cluster.CheckDigests(t)
}

// checkVersionsShown checks that cluster status tells the upgraded nodes from the others, whichever
// node it asks.
func checkVersionsShown(ctx context.Context, t *testing.T, cluster *harness.Cluster) {
	t.Helper()
	for _, asked := range cluster.Nodes {
		var report *fairlanev1.ListNodesResponse
		await(ctx, t, "every node reports its status", func() bool {
			var err error
			report, err = asked.Dial().Cluster.ListNodes(ctx, &fairlanev1.ListNodesRequest{})
			return err == nil && len(report.GetNodes()) == len(cluster.Nodes) &&
				!slices.ContainsFunc(report.GetNodes(), func(n *fairlanev1.NodeReport) bool { return n.GetStatus() == nil })
		})
		for _, n := range report.GetNodes() {
			s := n.GetStatus()
			versioned := s.GetRules() >= resumeFormat // earlier releases report one version, and no commit
			if (s.GetVersion() != "0.1.0-dev") != versioned || (s.GetRevision() != "") != versioned ||
				s.GetRules() == risenRules && s.GetVersion() != buildinfo.Version {
				t.Errorf("node %d reports version %q and commit %q for a node of format %d", asked.Number, s.GetVersion(), s.GetRevision(), s.GetRules())
			}
		}
	}
}

// makeLeader transfers the leadership to a node.
func makeLeader(ctx context.Context, t *testing.T, cluster *harness.Cluster, node *harness.Node) (status *fairlanev1.StatusResponse) {
	t.Helper()
	await(ctx, t, fmt.Sprintf("node %d leads", node.Number), func() bool {
		var err error
		if status, err = node.Dial().Cluster.Status(ctx, &fairlanev1.StatusRequest{}); err != nil {
			return false
		}
		if status.GetRole() != "leader" { // a transfer that fails is tried again
			_, _ = cluster.At(node).Cluster.TransferLeadership(ctx, &fairlanev1.TransferLeadershipRequest{NodeId: status.GetNodeId()})
		}
		return status.GetRole() == "leader"
	})
	return status
}

// leadAndSnapshot makes a node under load write every kind of file with its current binary: a vote
// and a term, log entries as the leader, a snapshot, and log entries after that snapshot.
func leadAndSnapshot(ctx context.Context, t *testing.T, cluster *harness.Cluster, node *harness.Node) {
	t.Helper()
	elected := makeLeader(ctx, t, cluster, node)
	await(ctx, t, fmt.Sprintf("node %d writes a snapshot", node.Number), func() bool {
		status, err := node.Dial().Cluster.Status(ctx, &fairlanev1.StatusRequest{})
		return err == nil && status.GetSnapshotIndex() > elected.GetLastIndex() && status.GetAppliedIndex() > status.GetSnapshotIndex()
	})
}

// TestRestoreDuringUpgrade: nodes of the last release load the state that an upgraded leader
// restores, agree with it, and continue its job IDs.
func TestRestoreDuringUpgrade(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Keyless: "it tests a restore that replaces the keys", Binary: buildFormer(t, format7Release)})
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	file, upgraded := filepath.Join(t.TempDir(), "backup"), cluster.Nodes[2]
	waitNamed(ctx, t, upgraded, file)
	upgraded.Kill()
	upgraded.Binary = ""
	if err := cluster.Restart(ctx, upgraded); err != nil {
		t.Fatal(err)
	}
	lost := enqueueOnce(ctx, t, cluster, "lost")
	makeLeader(ctx, t, cluster, upgraded)
	var result restoreResult
	told(ctx, t, &result, "snapshot", "restore", file, "--yes", "-e", upgraded.API) // fails if the digests differ
	status := makeLeader(ctx, t, cluster, cluster.Nodes[0])
	if id := enqueueOnce(ctx, t, cluster, "next"); id <= lost || status.GetClusterRules() > releases[format7Release] {
		t.Errorf("job %d follows job %d, under rules %d", id, lost, status.GetClusterRules())
	}
	cluster.CheckDigests(t)

	// An old leader cannot keep the keys, and the command says so before it asks.
	if _, errs, code := runBinary(ctx, t, "snapshot", "restore", file, "-e", upgraded.API); code != 2 || !strings.Contains(errs, "become valid again") {
		t.Errorf("confirmation with an old leader: exit code %d, %s", code, errs)
	}
	if _, errs, code := runBinary(ctx, t, "snapshot", "restore", file, "--yes", "--keys-from", "cluster", "-e", upgraded.API); code == 0 || !strings.Contains(errs, "Upgrade every node") {
		t.Errorf("--keys-from with an old leader: exit code %d, %s", code, errs)
	}
}

// buildFormer builds a former version from its commit.
func buildFormer(t *testing.T, commit string) string {
	t.Helper()
	path, err := harness.FormerBinary(commit)
	if err != nil {
		t.Fatal(err)
	}
	if path == "" {
		testenv.Missing(t, "commit "+commit, "use a full git clone, or set FAIRLANE_E2E_FORMER_"+commit+" to its binary")
	}
	return path
}

// upgradeLoad enqueues jobs and works on them while nodes come and go.
type upgradeLoad struct {
	cluster *harness.Cluster
	ids     []uint64
	count   atomic.Int64 // of ids, for other goroutines
	calls   sync.RWMutex // read-locked during each call
}

// useKey returns when no call without the key is in flight, so authentication can be turned on.
func (l *upgradeLoad) useKey(secret string) {
	l.calls.Lock()
	defer l.calls.Unlock()
	l.cluster.UseKey(secret)
}

func (l *upgradeLoad) start(ctx context.Context, t *testing.T) (stop func()) {
	t.Helper()
	worker, err := l.cluster.Register(ctx, "w", "default>ticks:16")
	if err != nil {
		t.Fatal(err)
	}
	session, err := l.cluster.OpenSession(ctx, 11)
	if err != nil {
		t.Fatal(err)
	}
	life, end := context.WithCancel(ctx)
	var parties, hands sync.WaitGroup
	for range 6 {
		hands.Go(func() {
			for idle := 0; idle < 3; {
				l.calls.RLock()
				answer, err := worker.Claim(ctx, 0, time.Second)
				switch {
				case err == nil && answer.GetClaim() != nil:
					_, err = worker.Succeed(ctx, answer.GetClaim().GetFence(), "")
				case life.Err() != nil:
					idle++
				}
				l.calls.RUnlock()
				if err != nil {
					t.Errorf("worker: %v", err)
					return
				}
			}
		})
	}
	parties.Go(func() {
		for i := 0; life.Err() == nil; i++ {
			// Old nodes cannot store a trace context, which must neither fail the enqueue nor reach the log.
			trace := &fairlanev1.TraceContext{Traceparent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}
			l.calls.RLock()
			answer, err := l.cluster.Enqueue(ctx, session, &fairlanev1.NewJob{Kind: "k", User: fmt.Sprintf("u%d", i%3), Trace: trace})
			l.calls.RUnlock()
			if err != nil {
				t.Errorf("enqueue %d: %v", i, err)
				return
			}
			l.ids = append(l.ids, answer.GetId())
			l.count.Add(1)
			_ = sleep(ctx, 4*time.Millisecond)
		}
	})
	return func() { end(); parties.Wait(); hands.Wait() }
}

func (l *upgradeLoad) check(ctx context.Context, t *testing.T) {
	t.Helper()
	seen := map[uint64]bool{}
	for _, id := range l.ids {
		job, err := l.cluster.Get(ctx, id)
		if err != nil || job.GetState() != fairlanev1.JobState_JOB_STATE_SUCCEEDED || job.GetAttempt() != 1 || seen[id] {
			t.Errorf("job %d: %v, attempt %d, %v", id, job.GetState(), job.GetAttempt(), err)
		}
		seen[id] = true
	}
	t.Logf("%d jobs through the upgrade, each succeeded in its first attempt", len(l.ids))
}

// startTicking puts a schedule of one second. The function given back checks that no second of it is unaccounted for.
func startTicking(ctx context.Context, t *testing.T, cluster *harness.Cluster) func(*testing.T) {
	t.Helper()
	began := time.Now()
	err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
		_, err := api.Schedules.PutSchedule(ctx, &fairlanev1.PutScheduleRequest{Schedule: &fairlanev1.Schedule{
			Name: "tick", Spec: "@every 1s", CatchUp: fairlanev1.CatchUp_CATCH_UP_ALL, MaxInstances: 1000, Job: &fairlanev1.NewJob{Kind: "tick", Queue: "ticks"}}})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return func(t *testing.T) {
		t.Helper()
		var fired uint64
		err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
			answer, err := api.Schedules.GetSchedule(ctx, &fairlanev1.GetScheduleRequest{Name: "tick"})
			fired = answer.GetStatus().GetTotals().GetFired()
			return err
		})
		seconds := time.Since(began).Seconds()
		if err == nil { // it would keep the workers busy for ever
			err = cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
				_, err := api.Schedules.PauseSchedule(ctx, &fairlanev1.PauseScheduleRequest{Name: "tick"})
				return err
			})
		}
		if err != nil || float64(fired) < seconds-5 || float64(fired) > seconds+1 {
			t.Errorf("%d of the times fired in %.1f s: %v", fired, seconds, err)
		}
		t.Logf("a schedule of one second fired %d times in %.1f s", fired, seconds)
	}
}
