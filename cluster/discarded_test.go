package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// The times that docs/storage.md and docs/guarantees.md state.
const (
	statedWait   = 30 * time.Second
	statedOutage = statedWait + commitWithin
)

// discard does to a stopped node's disk what its start does when it finds its last writes invalid.
// With 0 entries, the write was torn.
func (n *simNode) discard(entries int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for ; entries > 0 && len(n.log) > 0; entries-- {
		last := n.log[len(n.log)-1]
		if last.Type == raft.LogConfiguration || slices.ContainsFunc(n.snapshots, func(s *simSnapshot) bool { return s.Index >= last.Index }) {
			break
		}
		n.log = n.log[:len(n.log)-1]
	}
	n.stable["DiscardedIn"] = n.stable["CurrentTerm"]
	if n.stable["DiscardedIn"] == nil {
		delete(n.stable, "DiscardedIn")
	}
}

// TestPower with one disk that loses acknowledged entries at every loss of power.
func TestPowerWithAFailingDisk(t *testing.T) {
	beside(t)
	for _, seed := range testenv.Seeds(t, *powerCount) {
		w := inVirtualTime(t, seed, 3+int(seed%3), func(w *simulation) {
			w.grace = statedWait // The disk's node may wait for a voter that it does not know was removed.
			w.nodes[0].stopped = func(p *simProcess) {
				servers := slices.Clone(p.raft.GetConfiguration().Configuration().Servers)
				if len(slices.DeleteFunc(servers, isNonvoter)) >= minVoters {
					p.n.discard(w.IntN(30))
				}
			}
			w.play(4 * time.Second)
		})
		if len(w.failures) > 0 {
			t.Errorf("SEED=%d: %d failures, the first: %s", seed, len(w.failures), w.failures[0])
		}
	}
}

// commitsWithin reports whether a write commits in time.
func (w *simulation) commitsWithin(limit time.Duration) bool {
	for end := time.Now().Add(limit); time.Now().Before(end); {
		var value uint64
		if _, leader := w.processes(); leader != nil {
			value = w.propose(leader)
		}
		time.Sleep(50 * time.Millisecond)
		w.mu.Lock()
		_, done := w.acked[value]
		w.mu.Unlock()
		if done {
			return true
		}
	}
	return false
}

// Only a bare majority has the last entry when all nodes stop, and one of them then loses it.
func TestDiscardedWrite(t *testing.T) {
	beside(t)
	start := func(nodes ...*simNode) {
		for _, n := range nodes {
			n.start()
		}
	}
	// holders still have the entry, and lagging never had it.
	for name, play := range map[string]func(w *simulation, damaged *simNode, holders, lagging []*simNode){
		"the holders return in time": func(w *simulation, damaged *simNode, holders, lagging []*simNode) {
			damaged.start()
			time.Sleep(2 * statedWait) // Time alone does not count.
			damaged.stop()
			start(append(lagging, damaged)...)
			if w.commitsWithin(statedWait - time.Second) {
				w.fail("a write committed without the holders")
			}
			start(holders...)
			w.check()
		},
		"the holders are gone": func(w *simulation, damaged *simNode, _, lagging []*simNode) {
			start(append(lagging, damaged)...)
			if !w.commitsWithin(statedOutage) {
				w.fail("no write committed")
			}
		},
		"every node has a torn write": func(w *simulation, _ *simNode, _, _ []*simNode) {
			for _, n := range w.nodes {
				n.discard(0)
				n.start()
			}
			if !w.commitsWithin(commitWithin) {
				w.fail("the nodes waited although all had reported")
			}
			w.check()
		},
		"a second failure after catching up": func(w *simulation, damaged *simNode, holders, lagging []*simNode) {
			start(slices.Concat(holders, lagging)...)
			w.check()
			for range 2 { // from a new leader, and from the one that it had
				damaged.start()
				time.Sleep(time.Second)
				if why := damaged.process.wire.VoteRestriction(); why != "" {
					w.fail("%s", why)
				}
				w.check()
				damaged.stop()
				damaged.discard(1)
			}
			damaged.start()
			time.Sleep(time.Second)
			for _, n := range w.nodes {
				n.stop()
			}
			if start(append(lagging, damaged)...); !w.commitsWithin(commitWithin) {
				w.fail("the node waited again")
			}
			w.check()
		},
	} {
		for _, seed := range testenv.Seeds(t, 4) {
			w := inVirtualTime(t, seed, 3+2*int(seed%2), func(w *simulation) {
				w.check()
				_, leader := w.processes()
				nodes := append([]*simNode{leader.n}, except(w.nodes, leader.n)...)
				majority, lagging := nodes[:len(nodes)/2+1], slices.Clip(nodes[len(nodes)/2+1:])
				for _, n := range lagging {
					n.stop()
				}
				w.check()
				for _, n := range majority {
					n.stop()
				}
				damaged := majority[seed/2%2] // the leader or a follower
				damaged.discard(1)
				play(w, damaged, except(majority, damaged), lagging)
			})
			if len(w.failures) > 0 {
				t.Errorf("%s: SEED=%d: %s", name, seed, w.failures[0])
			}
		}
	}
}
