package cluster

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var sweepFaults = flag.Int("sweep.faults", 150, "faults of TestClusterCorruptionSweep for each log store")

// crashed is what a crash leaves of a node.
type crashed struct {
	config Config
	files  savedFiles
}

// Two of three nodes acknowledge jobs and crash, and one of them then has a fault in a file. It and
// the lagging node start first and hold elections. When the intact node returns, every job exists.
func TestClusterCorruptionSweep(t *testing.T) {
	for _, store := range logStores(t) {
		t.Run(store, func(t *testing.T) {
			beside(t)
			rng, counts := rand.New(rand.NewPCG(testenv.Seed(t), 4)), make(map[string]int)
			const faultsPerCrash = 25
			for done := 0; done < *sweepFaults; done += faultsPerCrash {
				w, nodes, jobs := crashAfterJobs(t, store, rng)
				for round := range min(faultsPerCrash, *sweepFaults-done) {
					damaged, intact := nodes[round%2], nodes[1-round%2] // the leader or the follower
					name, how := damaged.corrupt(rng, round)
					outcome, found := w.restartWith(damaged, nodes[2], intact)
					if counts[outcome]++; found != jobs {
						t.Errorf("%s: %s: %s, and %d of %d jobs remain", name, how, outcome, found, jobs)
					}
				}
			}
			if counts["waited"] == 0 || counts["refused to start"] == 0 {
				t.Error("too few faults had an effect")
			}
			t.Logf("%d faults: %v", *sweepFaults, counts)
		})
	}
}

// crashAfterJobs returns the leader, a follower, and a follower that lacks the last jobs.
func crashAfterJobs(t *testing.T, store string, rng *rand.Rand) (w *world, nodes []crashed, jobs int64) {
	w = newWorld(t, store, 3, func(c *Config) { c.Disk.Reserve, c.Logger = 4096, hclog.NewNullLogger() })
	leader := w.leader()
	order := append([]*Node{leader}, slices.DeleteFunc(slices.Clone(w.nodes), func(n *Node) bool { return n == leader })...)
	enqueueSome := func() {
		for range 1 + rng.IntN(3) {
			count := 1 + rng.IntN(20)
			w.propose(leader, enqueue(count))
			jobs += int64(count)
		}
	}
	enqueueSome()
	w.sameDigests()
	for _, n := range order {
		if err := await(w.limit(hangLimit), n.raft.Snapshot()); err != nil {
			t.Fatal(err)
		}
	}
	enqueueSome()
	w.sameDigests()
	w.close(order[2])
	// The crash comes before the nodes record that they have applied the last jobs.
	var stable [2]savedFile
	for i, n := range order[:2] {
		if err := n.stores.NoteApplied(n.machine.applied()); err != nil {
			t.Fatal(err)
		}
		stable[i] = savedAt(t, filepath.Join(n.config.DataDir, "stable.db"))
	}
	enqueueSome()
	for i, n := range slices.Backward(order) {
		if i == 0 {
			n.raft.Shutdown() // no transfer of leadership
		}
		w.close(n)
		c := crashed{n.config, dataOf(t, n.config.DataDir)}
		if i < len(stable) {
			c.files["stable.db"] = stable[i]
		}
		c.config.Bootstrap = false
		c.config.Timing.Heartbeat, c.config.Timing.Election, c.config.Timing.LeaderLease = sweepTimeout, sweepTimeout, sweepTimeout
		nodes = slices.Insert(nodes, 0, c)
	}
	return w, nodes, jobs
}

const sweepTimeout = 100 * time.Millisecond

// savedAt reads a file until two reads agree, because its node may be writing to it.
func savedAt(t *testing.T, path string) savedFile {
	for before := []byte(nil); ; {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if bytes.Equal(content, before) {
			return savedFile{content, int64(len(content))}
		}
		before = content
	}
}

// corrupt applies one fault. Every other pair of rounds aims at what locates the last write.
func (c *crashed) corrupt(rng *rand.Rand, round int) (name, how string) {
	names := slices.Sorted(maps.Keys(c.files))
	aimed := round/2%2 == 0
	if aimed {
		names = slices.DeleteFunc(names, func(name string) bool { return name != "log.db" && !strings.HasSuffix(name, ".wal") })
	}
	name = names[rng.IntN(len(names))]
	file := savedFile{bytes.Clone(c.files[name].content), c.files[name].length}
	at := rng.IntN(len(file.content))
	if aimed && name == "log.db" {
		at = rng.IntN(2)*os.Getpagesize() + 16 + rng.IntN(64) // a meta page
	} else if aimed {
		at = len(file.content) - 1 - rng.IntN(100)
	}
	switch rng.IntN(5) {
	case 0:
		file, how = savedFile{file.content[:at], int64(at)}, fmt.Sprint("truncated at ", at)
	case 1, 2:
		size := []int{512, 4096}[rng.IntN(2)]
		at -= at % size
		clear(file.content[at:min(at+size, len(file.content))])
		how = fmt.Sprint(size, " bytes zeroed at ", at)
	default:
		bit := rng.IntN(8)
		file.content[at] ^= 1 << bit
		how = fmt.Sprint("bit ", bit, " flipped at ", at)
	}
	c.config.OnFatal = func(error) {} // raft-boltdb reports a corrupt entry this way too, before Open fails.
	c.files = maps.Clone(c.files)
	c.files[name] = file
	return name, how
}

// restartWith starts the first two nodes, lets each try to get elected, and then starts the third.
// It returns what the damaged node did, and how many jobs the final leader has.
func (w *world) restartWith(damaged, lagging, intact crashed) (outcome string, jobs int64) {
	w.nodes = nil
	defer func() {
		for _, n := range w.nodes {
			w.close(n)
		}
	}()
	start := func(c crashed) error {
		if err := os.RemoveAll(c.config.DataDir); err != nil {
			w.t.Fatal(err)
		}
		c.files.write(w.t.(*testing.T), c.config.DataDir)
		n, err := Open(c.config)
		if err == nil {
			w.nodes = append(w.nodes, n)
		} else if !errors.As(err, new(*fault.DataError)) && !errors.As(err, new(*fault.SettingsError)) {
			w.t.Fatal(err)
		}
		return err
	}
	leads := func() bool { return slices.ContainsFunc(w.nodes, (*Node).IsLeader) }
	outcome = "refused to start"
	if start(lagging) != nil {
		w.t.Fatal("the lagging node does not start")
	}
	if start(damaged) == nil {
		var refusals atomic.Int32 // of the damaged node's requests, which follow each other by an election timeout
		w.nodes[0].raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			if _, ok := o.Data.(raft.RequestPreVoteRequest); ok {
				refusals.Add(1)
			}
			return false
		}))
		w.until("an election, or three attempts", func() bool { return leads() || refusals.Load() >= 3 })
		if outcome = "waited"; w.nodes[1].wire.VoteRestriction() == "" {
			outcome = "unaffected"
		}
	}
	if start(intact) != nil {
		w.t.Fatal("the intact node does not start")
	}
	w.until("a leader", func() bool {
		at := slices.IndexFunc(w.nodes, (*Node).IsLeader)
		if at >= 0 {
			jobs, _ = jobsOf(w.nodes[at])
		}
		return at >= 0
	})
	return outcome, jobs
}
