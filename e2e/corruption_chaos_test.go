package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Under load, disks are corrupted while nodes run and after they crash, leaders are killed, and nodes
// stay away until they are removed. With the Helm chart's settings and a supervisor that only
// restarts processes, every node votes again after each round, and no acknowledged job is lost.
func TestCorruptionChaos(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for i, store := range harness.LogStores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			seed, rounds := testenv.Seed(t), 7
			if *full {
				rounds = 42
			}
			c := &corruptionChaos{rng: rand.New(rand.NewPCG(seed, uint64(i))), repairRun: startRepairRun(t, harness.Options{
				Nodes: 3 + 2*int((seed+uint64(i))%2), LogStore: store,
				Env: []string{repairAuto, autoShrink, "FAIRLANE_DEAD_AFTER=4s"},
				// Some nodes find corruption only when they need the data.
				NodeEnv: func(node int) []string { return []string{"FAIRLANE_SCRUB_PAUSE=" + []string{"1h", "200ms"}[node%2]} },
			})}
			var cancel context.CancelFunc
			// This only ends a hang. With the race detector on a busy machine, a round can take a minute.
			c.ctx, cancel = context.WithTimeout(t.Context(), time.Duration(rounds)*4*time.Minute)
			defer cancel()
			c.play(rounds)
		})
	}
}

type corruptionChaos struct {
	*repairRun
	rng     *rand.Rand
	markers int
}

func (c *corruptionChaos) play(rounds int) {
	for _, n := range c.Nodes {
		n.Enter = append(n.JoinAll(), "--rejoin")
	}
	faults := []struct {
		name  string
		cause func(leader, other *harness.Node)
	}{
		{"an old entry of the leader is corrupt, and a follower needs a repair", func(leader, other *harness.Node) {
			c.corruptEntry(leader, 48)
			c.kill(other)
			c.truncateVote(other)
		}},
		{"an old entry of a follower is corrupt, and the leader is killed", func(leader, other *harness.Node) {
			c.corruptEntry(other, 1)
			leader.Kill()
		}},
		{"the leader is killed, and its last write is corrupt", func(leader, other *harness.Node) {
			other.Kill()
			c.must(other.Start())
			c.kill(leader)
			c.corruptLastWrite(leader)
		}},
		{"all nodes crash, and the last write of one is corrupt", func(_, other *harness.Node) {
			c.awaitRecord(other)
			for _, n := range c.Nodes {
				n.Kill()
			}
			c.corruptLastWrite(other)
		}},
		{"the leader is killed, and restarts with an old entry corrupt", func(leader, _ *harness.Node) {
			c.awaitRecord(leader)
			c.corruptEntry(leader, 1)
			leader.Kill()
		}},
		{"the leader is killed during a repair", func(leader, other *harness.Node) {
			c.kill(other)
			c.truncateVote(other)
			c.must(other.Start())
			c.must(sleep(c.ctx, time.Duration(c.rng.Int64N(int64(time.Second)))))
			leader.Kill()
		}},
		{"a corrupt node stays away until the cluster shrinks", func(_, other *harness.Node) {
			id := c.nodeID(other)
			c.kill(other)
			c.truncateVote(other)
			c.until("the removal", func() bool {
				c.supervise(other)
				all, _ := memberIDs(c.ctx, c.t, c.Cluster)
				return !slices.Contains(all, id) || len(all) <= 3
			})
		}},
	}
	stop := c.load()
	defer stop()
	for round := range rounds {
		if round%len(faults) == 0 {
			c.rng.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
		}
		leader, _, err := c.Leader(c.ctx)
		c.must(err)
		other := c.Nodes[(leader.Number+1+c.rng.IntN(len(c.Nodes)-1))%len(c.Nodes)]
		fault := faults[round%len(faults)]
		c.t.Logf("round %d, leader %d, follower %d of %d nodes: %s", round, leader.Number, other.Number, len(c.Nodes), fault.name)
		fault.cause(leader, other)
		c.settle()
		// The next round must not add a second corrupt disk. A restart finds what is left.
		for _, n := range []*harness.Node{leader, other} {
			c.kill(n)
			c.settle()
		}
	}
	stop()
	c.checkJobs()
}

// supervise restarts the nodes that have exited, except one. Only a removed node may exit with the
// status that asks for an operator.
func (c *corruptionChaos) supervise(except *harness.Node) {
	for _, n := range c.Nodes {
		if n == except || n.Running() {
			continue
		}
		status, err := n.WaitExit(c.ctx)
		c.must(err)
		log := n.Log()
		if log = log[strings.LastIndex(log, "--- start"):]; status != 137 && status != 75 && (status != exitRemoved || !strings.Contains(log, "was removed")) {
			c.t.Fatalf("node %d exited with status %d:\n%s", n.Number, status, log)
		}
		c.must(n.Start())
	}
}

// settle waits until all nodes vote and have the same state, and deletes the copies of corrupt data.
func (c *corruptionChaos) settle() {
	c.until("all nodes to vote", func() bool {
		c.supervise(nil)
		ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
		defer cancel()
		for _, n := range c.Nodes {
			status, err := n.Dial().Cluster.Status(ctx, &fairlanev1.StatusRequest{})
			if _, repairing := os.Stat(repairData(n, "repair")); err != nil || repairing == nil || !status.GetVoter() ||
				status.GetNotReady() != "" || status.GetNotLeading() != "" || len(status.GetMembers()) != len(c.Nodes) {
				return false
			}
		}
		_, err := c.Digests(ctx)
		return err == nil
	})
	for _, n := range c.Nodes {
		for _, name := range c.copies(n) {
			c.must(os.RemoveAll(repairData(n, name)))
		}
	}
}

// corruptEntry flips a bit in an entry that a number of large entries follow. 48 push it out of the cache.
func (c *corruptionChaos) corruptEntry(n *harness.Node, following int) {
	c.markers++
	c.must(c.enqueue(0, fmt.Sprint("marker-", c.markers), repairMarker))
	for i := range following {
		c.must(c.enqueue(i, fmt.Sprint("large-", c.markers, "-", i), strings.Repeat("x", 60_000)))
	}
	_, err := c.Digests(c.ctx)
	c.must(err)
	c.flipBit(n)
}

// corruptLastWrite flips a bit in the last bytes of raft-wal, or in the newer meta page of raft-boltdb.
func (c *corruptionChaos) corruptLastWrite(n *harness.Node) {
	paths, err := filepath.Glob(repairData(n, "wal", "*.wal"))
	c.must(err)
	path := slices.Max(append(paths, repairData(n, "log.db")))
	data, err := os.ReadFile(path)
	c.must(err)
	at := max(0, len(bytes.TrimRight(data, "\x00"))-1-c.rng.IntN(40))
	if len(paths) == 0 {
		const txID = 64 // its offset in a meta page
		if at = txID; binary.NativeEndian.Uint64(data[txID:]) < binary.NativeEndian.Uint64(data[os.Getpagesize()+txID:]) {
			at += os.Getpagesize()
		}
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	c.must(err)
	_, err = file.WriteAt([]byte{data[at] ^ 1<<c.rng.IntN(8)}, int64(at))
	c.must(errors.Join(err, file.Close()))
}
