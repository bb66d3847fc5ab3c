package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// earlyElections counts the elections that nodes started without waiting for Raft's timers.
func earlyElections(cluster *harness.Cluster) (count int) {
	for _, node := range cluster.Nodes {
		count += strings.Count(node.Log(), "found the leader's process gone: starting an election")
	}
	return count
}

// failOver makes a node the leader and kills it. It checks that the others accept writes and have
// kept a job, and returns the number of early elections that this took.
func failOver(ctx context.Context, t *testing.T, cluster *harness.Cluster, leader *harness.Node) int {
	t.Helper()
	if err := cluster.MakeLeader(ctx, leader); err != nil {
		t.Fatal(err)
	}
	kept := enqueueOnce(ctx, t, cluster, "before")
	cluster.CheckDigests(t) // Every follower now knows this leader.
	before := earlyElections(cluster)
	leader.Kill()
	if next := enqueueOnce(ctx, t, cluster, "after"); next <= kept {
		t.Errorf("job %d follows job %d", next, kept)
	}
	if _, err := cluster.Get(ctx, kept); err != nil {
		t.Errorf("the job from before the kill: %v", err)
	}
	return earlyElections(cluster) - before
}

func failoverContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// TestFailoverWithoutTimers: the followers' timeouts are longer than the test, so only the closed
// connections and the refused port can explain the new leader.
func TestFailoverWithoutTimers(t *testing.T) {
	t.Parallel()
	for _, useTLS := range []bool{false, true} {
		t.Run(fmt.Sprintf("TLS=%v", useTLS), func(t *testing.T) {
			cluster := harness.Start(t, harness.Options{TLS: useTLS, NodeEnv: func(node int) []string {
				if node == 0 { // It needs its timer for the first election.
					return nil
				}
				return []string{"FAIRLANE_RAFT_TIMEOUT=1h"}
			}})
			if early := failOver(failoverContext(t), t, cluster, cluster.Nodes[0]); early == 0 {
				t.Error("no node logged an early election")
			}
		})
	}
}

// TestFailoverBesideLastRelease: one of the two survivors cannot confirm that the leader is gone,
// so Raft's timers decide.
func TestFailoverBesideLastRelease(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Binary: buildFormer(t, format7Release), BinaryNodes: 1})
	if early := failOver(failoverContext(t), t, cluster, cluster.Nodes[1]); early != 0 {
		t.Errorf("%d early elections without a majority for them", early)
	}
}

// TestFailoverBehindProxy: a proxy still accepts connections for the dead leader, so Raft's timers
// decide.
func TestFailoverBehindProxy(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	// Gossip could still give a follower the node's previous address, which does refuse connections.
	cluster := harness.Start(t, harness.Options{NoGossip: true})
	ctx, node := failoverContext(t), cluster.Nodes[1]
	proxy := startTCPProxy(t, node.Raft)
	node.Kill()
	if err := cluster.Restart(ctx, node, "FAIRLANE_RAFT_ADVERTISE="+proxy); err != nil {
		t.Fatal(err)
	}
	await(ctx, t, "the cluster uses the proxy's address", func() bool {
		_, status, _ := cluster.Leader(ctx)
		for _, member := range status.GetMembers() {
			if member.GetRaftAddress() == proxy {
				return true
			}
		}
		return false
	})
	if early := failOver(ctx, t, cluster, node); early != 0 {
		t.Errorf("%d early elections although the leader's address accepts connections", early)
	}
}

// startTCPProxy returns an address that accepts every connection, and closes it if target does not.
func startTCPProxy(t *testing.T, target string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	pipe := func(to, from net.Conn) {
		defer context.AfterFunc(t.Context(), func() { _ = from.Close() })()
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	running.Go(func() {
		for {
			front, err := listener.Accept()
			if err != nil {
				return
			}
			back, err := net.Dial("tcp", target)
			if err != nil {
				_ = front.Close()
				continue
			}
			running.Go(func() { pipe(front, back) })
			running.Go(func() { pipe(back, front) })
		}
	})
	return listener.Addr().String()
}

// TestReturningVoterCompletesMajority: one follower returns and the other stops, as in a rolling
// restart. In the long form the first was away long enough for Raft's replication backoff to reach
// 10 s, and the next write must take less than a second.
func TestReturningVoterCompletesMajority(t *testing.T) {
	testenv.Long(t)
	away := 15 * time.Second
	if !*full {
		t.Parallel()
		away = 0
	}
	cluster := harness.Start(t, harness.Options{})
	ctx := failoverContext(t)
	followers, err := cluster.Followers(ctx)
	if err != nil {
		t.Fatal(err)
	}
	followers[0].Kill()
	missed := enqueueOnce(ctx, t, cluster, "missed")
	for begin := time.Now(); time.Since(begin) < away; { // The backoff grows only with writes.
		missed = enqueueOnce(ctx, t, cluster, fmt.Sprint("after ", missed))
	}
	if err := followers[0].Start(); err != nil {
		t.Fatal(err)
	}
	// Readiness and authenticated calls both wait for replication, so they would hide the stall.
	await(ctx, t, "the returning voter listens", func() bool {
		conn, err := net.Dial("tcp", followers[0].Raft)
		return err == nil && conn.Close() == nil
	})
	if err := sleep(ctx, min(away, time.Second)); err != nil {
		t.Fatal(err)
	}
	followers[1].Kill()
	begin := time.Now()
	next := enqueueOnce(ctx, t, cluster, "next")
	if took := time.Since(begin); next <= missed || took > target(time.Second) {
		t.Errorf("job %d follows job %d after %v", next, missed, took)
	}
	cluster.CheckDigests(t)
}
