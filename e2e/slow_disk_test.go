package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var slowStore = flag.String("slow.store", harness.LogStores[0], "log store of TestSlowDisksRecover")

func needSlowDisks(t *testing.T) {
	testenv.Long(t)
	testenv.Linux(t, "strace")
	testenv.Program(t, "strace", "install the package strace")
}

// slowCluster starts three nodes, and returns them with the leader last.
func slowCluster(t *testing.T, store string) (context.Context, *harness.Cluster, []*harness.Node) {
	cluster := harness.Start(t, harness.Options{LogStore: store, Patience: time.Minute})
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	leader, _ := currentLeader(ctx, t, cluster)
	return ctx, cluster, append(slices.DeleteFunc(slices.Clone(cluster.Nodes), func(n *harness.Node) bool { return n == leader }), leader)
}

func currentLeader(ctx context.Context, t *testing.T, cluster *harness.Cluster) (*harness.Node, *fairlanev1.StatusResponse) {
	t.Helper()
	leader, status, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return leader, status
}

func slowDisks(t *testing.T, delay time.Duration, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		if err := n.SlowDisk(delay); err != nil {
			t.Fatal(err)
		}
	}
}

// slowDiskAlerts returns the IDs of the nodes that have the alert.
func slowDiskAlerts(ctx context.Context, t *testing.T, cluster *harness.Cluster) (ids []string) {
	t.Helper()
	err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
		response, err := api.Cluster.ListAlerts(ctx, &fairlanev1.ListAlertsRequest{})
		for _, alert := range response.GetAlerts() {
			if alert.GetKind() == "disk_slow" {
				ids = append(ids, alert.GetNodeId())
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return ids
}

// TestSlowDisksRecover measures the time to the next write after a leader kill and after a restart of
// all nodes. The followers are the first to be slow. The long form checks the bounds of docs/guarantees.md.
func TestSlowDisksRecover(t *testing.T) {
	needSlowDisks(t)
	delays, counts := []time.Duration{50, 200, 500, 1000}, []int{1, 2, 3}
	if !*full {
		t.Parallel()
		delays, counts = []time.Duration{300}, []int{2}
	}
	for _, delay := range delays {
		delay *= time.Millisecond
		for _, count := range counts {
			t.Run(fmt.Sprintf("%v on %d", delay, count), func(t *testing.T) {
				t.Parallel()
				ctx, cluster, nodes := slowCluster(t, *slowStore)
				slowDisks(t, delay, nodes[:count]...)
				kept := enqueueOnce(ctx, t, cluster, "before")
				for i, began := 0, time.Now(); time.Since(began) < 5*time.Second; i++ { // One slow follower may fall behind.
					enqueueOnce(ctx, t, cluster, fmt.Sprint(i))
				}
				measure := func(fault string, fsyncs time.Duration) {
					began := time.Now()
					enqueueOnce(ctx, t, cluster, fault)
					t.Logf("%v on %d, %s: %.1f s", delay, count, fault, time.Since(began).Seconds())
					if bound := 10*time.Second + fsyncs*delay; *full && time.Since(began) > bound {
						t.Errorf("the bound is %v", bound)
					}
				}
				nodes[2].Kill()
				measure("leader kill", 30)
				for _, n := range nodes {
					n.Kill()
				}
				for _, n := range nodes {
					if err := n.Start(); err != nil {
						t.Fatal(err)
					}
				}
				measure("restart of all", 50)
				if again := enqueueOnce(ctx, t, cluster, "before"); again != kept {
					t.Errorf("job %d was lost", kept)
				}
				for _, n := range nodes {
					if err := n.WaitReady(ctx); err != nil {
						t.Fatal(err)
					}
				}
				slowDisks(t, 0, nodes...)
				cluster.CheckDigests(t)
			})
		}
	}
}

// After one write, the cluster is idle.
func TestSlowDiskLeaderHandsOver(t *testing.T) {
	needSlowDisks(t)
	t.Parallel()
	ctx, cluster, _ := slowCluster(t, "")
	slow, status := currentLeader(ctx, t, cluster)
	slowDisks(t, time.Second, slow)
	began := time.Now()
	enqueueOnce(ctx, t, cluster, "slow")
	await(ctx, t, "another node leads", func() bool { leader, _ := currentLeader(ctx, t, cluster); return leader != slow })
	if t.Logf("handed over after %v", time.Since(began)); *full && time.Since(began) > 20*time.Second {
		t.Error("the bound is 20 s")
	}
	await(ctx, t, "an alert names the node", func() bool { return slices.Contains(slowDiskAlerts(ctx, t, cluster), status.GetNodeId()) })
	slowDisks(t, 0, slow)
	await(ctx, t, "the alert clears", func() bool { return len(slowDiskAlerts(ctx, t, cluster)) == 0 })
}

// The nodes keep their leader, start a new log segment, and obey an operator's transfer.
func TestSlowDisksEverywhere(t *testing.T) {
	needSlowDisks(t)
	t.Parallel()
	ctx, cluster, nodes := slowCluster(t, "")
	for mib := range 70 {
		if mib == 56 {
			slowDisks(t, time.Second, nodes...)
		}
		err := cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
			_, err := api.Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{Kind: "k", Payload: &fairlanev1.NewJob_Data{Data: make([]byte, 1<<20)}}})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	await(ctx, t, "every node has an alert", func() bool { return len(slowDiskAlerts(ctx, t, cluster)) == 3 })
	leader, status := currentLeader(ctx, t, cluster)
	moved, err := leader.Dial().Cluster.TransferLeadership(ctx, &fairlanev1.TransferLeadershipRequest{})
	if *full && (err != nil || moved.GetLeaderId() == status.GetNodeId()) { // Raft's limit of 500 ms needs a quiet machine.
		t.Errorf("the transfer: %v, %v", moved, err)
	}
	enqueueOnce(ctx, t, cluster, "after")
	for _, n := range nodes {
		if handedOver := strings.Contains(n.Log(), "have faster disks"); handedOver || !n.Running() {
			t.Errorf("node %d handed over: %v; it runs: %v", n.Number, handedOver, n.Running())
		}
	}
	slowDisks(t, 0, nodes...)
}

// TestSlowDiskChaos is TestChaos with slow disks, and with crashes while votes are being written.
func TestSlowDiskChaos(t *testing.T) {
	needSlowDisks(t)
	t.Parallel()
	for _, store := range harness.LogStores {
		t.Run(store, func(t *testing.T) {
			plan := chaosPlan{Store: store, Seed: testenv.Seed(t), Jobs: 100, PerSecond: 20, SlowKills: 1, Limit: 10 * time.Minute}
			if *full {
				t.Parallel()
				plan.Jobs, plan.SlowKills = 1000, 12
			}
			runChaos(t, plan)
		})
	}
}

// killOnSlowDisks kills the leader while some disks are slow, and often restarts a follower during
// the election.
func (c *chaos) killOnSlowDisks(ctx context.Context, rng *rand.Rand, leader *harness.Node) (err error) {
	nodes, delay := append(c.others(rng, leader), leader), time.Duration(50+rng.IntN(300))*time.Millisecond
	for _, n := range nodes[:1+rng.IntN(len(nodes))] {
		if err := n.SlowDisk(delay); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, n.SlowDisk(0), n.WaitReady(ctx)) }()
	}
	if err := sleep(ctx, time.Second); err != nil {
		return err
	}
	if rng.IntN(2) == 0 {
		leader.Kill()
		_ = sleep(ctx, time.Duration(rng.IntN(6))*delay)
		nodes[0].Kill()
		if err := nodes[0].Start(); err != nil {
			return err
		}
	}
	return c.kill(ctx, rng, leader)
}
