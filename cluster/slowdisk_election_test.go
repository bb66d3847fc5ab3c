package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// statedFsyncs is what docs/guarantees.md adds to commitWithin on slow disks.
const statedFsyncs = 30

// onRealTransport plays with a cluster that has production's transport and timeouts, and a leader.
func onRealTransport(t *testing.T, name string, seed uint64, play func(w *liveness, leader *simNode)) {
	t.Helper()
	w := newLiveness(seed)
	w.run(t, func() {
		if w.expect("no first write", commitWithin, w.commits(true)) {
			time.Sleep(time.Second)
			play(w, w.awaitLeader().n)
		}
	})
	if len(w.failures) > 0 {
		t.Errorf("%s: SEED=%d: %s\n%s", name, seed, w.failures[0], w.logged.String())
	}
}

func TestElectionsOnSlowDisks(t *testing.T) {
	beside(t)
	for name, fault := range map[string]func(*liveness, *simNode){
		"killed leader": func(_ *liveness, leader *simNode) { leader.stop() },
		"silent leader": func(_ *liveness, leader *simNode) { leader.process.socket.powerOff(); leader.stop() },
		"restart of all": func(w *liveness, _ *simNode) {
			for _, n := range w.nodes {
				n.stop()
			}
			for _, n := range w.nodes {
				n.start()
				w.pause(0, 100*time.Millisecond)
			}
		},
	} {
		for _, fsync := range []time.Duration{50 * time.Millisecond, 200 * time.Millisecond, time.Second, 2 * time.Second} {
			var longest, sum time.Duration
			name, seeds := fmt.Sprint(name, ", ", fsync), testenv.Seeds(t, max(1, *livenessCount/6))
			for _, seed := range seeds {
				onRealTransport(t, name, seed, func(w *liveness, leader *simNode) {
					for _, n := range w.nodes {
						n.setFsync(pick(w.Rand, fsync, fsync, fsync, fsync/2, time.Millisecond))
					}
					w.write() // The logs may differ.
					w.pause(0, 2*fsync)
					fault(w, leader)
					began := time.Now()
					w.expect("no write committed", commitWithin+statedFsyncs*fsync, w.commits(false))
					longest, sum = max(longest, time.Since(began)), sum+time.Since(began)
				})
			}
			t.Logf("%s: mean %v, maximum %v", name, sum/time.Duration(len(seeds)), longest)
		}
	}
}

// A follower loses an acknowledged entry while only a bare majority runs.
func TestDiscardedWriteBesideItsLeader(t *testing.T) {
	beside(t)
	for _, seed := range testenv.Seeds(t, 6) {
		onRealTransport(t, "discarded", seed, func(w *liveness, leader *simNode) {
			followers := except(w.nodes, leader)
			damaged := followers[0]
			for _, n := range followers[len(w.nodes)/2:] {
				n.stop()
			}
			w.expect("no write committed", commitWithin, w.commits(false))
			damaged.stop()
			damaged.discard(1)
			time.Sleep(3 * time.Second) // The leader steps down.
			restarted := seed%2 == 1
			if restarted { // It may have lost writes too.
				leader.stop()
				leader.start()
			}
			damaged.start()
			if committed := w.commitsWithin(commitWithin); committed == restarted {
				w.fail("a write committed: %v; the leader had restarted: %v", committed, restarted)
			}
			if w.expect("no write committed", statedOutage, w.commits(false)) {
				w.compare(w.awaitLeader())
			}
		})
	}
}

// The others commit without a slow follower, until they need it.
func TestSlowFollowerKeepsUp(t *testing.T) {
	beside(t)
	onRealTransport(t, "under load", testenv.Seed(t), func(w *liveness, leader *simNode) {
		for _, n := range w.nodes {
			c := n.process.raft.ReloadableConfig()
			c.TrailingLogs = DefaultTiming().TrailingLogs
			if err := n.process.raft.ReloadConfig(c); err != nil {
				w.fail("%v", err)
			}
		}
		followers := except(w.nodes, leader)
		followers[0].setFsync(time.Second)
		for range 1500 {
			w.write()
			time.Sleep(5 * time.Millisecond)
		}
		for _, n := range append(followers[len(w.nodes)/2+1:], leader) {
			n.stop()
		}
		w.expect("no write committed", commitWithin+statedFsyncs*time.Second, w.commits(false))
	})
}
