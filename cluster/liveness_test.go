package cluster

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var (
	livenessCount = flag.Int("liveness.count", 24, "number of consecutive seeds that TestLiveness runs")
	livenessLog   = flag.Bool("liveness.log", false, "print the nodes' logs for each failed seed of TestLiveness")
)

const (
	// commitWithin is how soon a write must commit once a majority can communicate. A request that
	// was in flight may first have to time out, which takes 5 s, and an election may follow.
	commitWithin = 10 * time.Second
	// undisturbedFor is how long a healthy leader is watched: several election timeouts, and longer
	// than a request's timeout.
	undisturbedFor = 6 * time.Second
	// resumeWithin is how soon a healthy leader must commit a write that needs a restarted follower.
	resumeWithin = time.Second
)

// TestLiveness runs real raft and the real transport over a simulated network, with production's
// timeouts. Each seed has four phases:
//
//  1. Random faults and membership changes (liveness_faults_test.go).
//  2. Only a majority is repaired. A write must commit within commitWithin.
//  3. All members are repaired. Each must catch up within the same time.
//  4. Removed nodes run and one link breaks, or followers fail one at a time. The leader must
//     stay the leader, and keep committing writes.
//
// Throughout, no term has two leaders, all nodes apply the same entries, and no acknowledged write
// is lost.
//
// A seed determines the faults, but not raft's random timeouts or the order of goroutines, so a
// replay may need several runs:
//
//	SEED=N go test ./cluster -run TestLiveness -liveness.count 1 -liveness.log -count 20 -failfast
func TestLiveness(t *testing.T) {
	beside(t)
	if *livenessCount < 1 {
		t.Fatal("-liveness.count must be at least 1")
	}
	var took []time.Duration
	for _, seed := range testenv.Seeds(t, *livenessCount) {
		w := newLiveness(seed)
		w.run(t, func() { took = append(took, w.play()) })
		if len(w.failures) > 0 {
			if *livenessLog {
				fmt.Fprint(os.Stderr, w.logged.String())
			}
			t.Errorf("SEED=%d: %s\n%s", w.seed, w.failures[0], strings.Join(w.history[max(0, len(w.history)-40):], "\n"))
		}
	}
	slices.Sort(took)
	t.Logf("time to the first commit: median %v, p99 %v, maximum %v", took[len(took)/2], took[len(took)*99/100], took[len(took)-1])
}

// liveness is a simulation with the real transport. Only the goroutine that plays it uses its fields.
type liveness struct {
	*simulation
	seed    uint64
	net     *simNetwork
	hosts   map[*simNode]int
	gone    map[*simNode]bool // its disk is lost
	pending []roster          // requested configurations, with the index of the one that each would replace
	history []string
	logged  strings.Builder
}

func newLiveness(seed uint64) *liveness {
	r := rand.New(rand.NewPCG(seed, 0))
	w := &liveness{seed: seed, hosts: make(map[*simNode]int), gone: make(map[*simNode]bool)}
	log := hclog.NewNullLogger()
	if *livenessLog {
		log = hclog.New(&hclog.LoggerOptions{Level: hclog.Debug, Output: &w.logged, TimeFormat: "04:05.000", TimeFn: func() time.Time { return time.Now().UTC() }})
	}
	w.simulation = newSimulation(r, pick(r, 3, 3, 3, 4, 5, 5), log)
	w.net = &simNetwork{
		latency: pick(r, 100*time.Microsecond, time.Millisecond, 10*time.Millisecond),
		links:   make(map[[2]int]simLink), sockets: make(map[int]*simSocket),
	}
	w.connect, w.padding = w.connectTransport, pick(r, 200<<10, 200<<10, len(simPadding))
	w.timing = DefaultTiming()
	w.timing.SnapshotBatches, w.timing.TrailingLogs = 40, pick[uint64](r, 2, 10, 100)
	for i, n := range w.nodes {
		w.hosts[n] = i
		w.founders.Servers[i].Address = raft.ServerAddress(simAddress(i))
	}
	w.members = roster{1, w.founders.Servers}
	return w
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func (w *liveness) connectTransport(p *simProcess, c *raft.Config) raft.Transport {
	id := string(p.n.serverID())
	p.socket = w.net.listen(w.hosts[p.n])
	c.Logger = freezingLogger{c.Logger, p.socket}
	var err error
	p.wire, err = transport.Open(transport.Config{
		Listener: p.socket, Dial: p.socket.dial, Log: p.stores.Log, Fatal: p.fatal, Logger: w.log.Named(id),
		Self: &transport.Self{
			ID: id, ClusterID: func() string { return "simulated" }, Fresh: func() bool { return false },
			// A real node also refuses nodes that it knows were removed. Nothing may depend on
			// that, because a node that was away does not know.
			Receive: func(h transport.Hello) *transport.StrangerError {
				if h.To != "" && h.To != id {
					return &transport.StrangerError{Wanted: h.To, Found: id}
				}
				return nil
			},
		},
	})
	if err != nil {
		panic(err)
	}
	return p.wire
}

// freezingLogger stops raft's main goroutine in a frozen process. raft logs a warning before it
// acts on a timeout, so a frozen leader still believes that it leads when it resumes.
type freezingLogger struct {
	hclog.Logger
	socket *simSocket
}

func (l freezingLogger) Warn(message string, args ...any) {
	l.socket.awaitThaw()
	l.Logger.Warn(message, args...)
}

// note adds a line to the history.
func (w *liveness) note(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.history = append(w.history, time.Now().UTC().Format("04:05.000 ")+text)
	w.log.Info("=== " + text)
}

// play runs all phases, and returns how long the write of the second one took.
func (w *liveness) play() time.Duration {
	stop := make(chan struct{})
	var client sync.WaitGroup
	interval := pick(w.Rand, 100*time.Millisecond, 400*time.Millisecond, 5*time.Second)
	client.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(rand.N(interval)):
				w.write()
			}
		}
	})
	defer client.Wait()
	defer close(stop)

	w.note("%d voters, latency %v, snapshots of %d KiB", len(w.nodes), w.net.latency, w.padding>>10)
	w.awaitLeader()
	faults := w.chooseFaults()
	for step := range 1 + w.Uint64N(pick[uint64](w.Rand, 3, 10, 20)) {
		w.reseed(1 + step)
		w.pause(0, pick(w.Rand, 5*time.Millisecond, 100*time.Millisecond, time.Second, time.Second, 3*time.Second))
		pick(w.Rand, faults...)(w.victim())
	}
	w.reseed(100)
	w.pause(0, pick(w.Rand, 5*time.Millisecond, time.Second, 3*time.Second, 25*time.Second))
	w.repairMajority()
	began := time.Now()
	committed := w.expect("no write committed", commitWithin, w.commits(false))
	took := time.Since(began)
	if committed {
		w.reseed(101)
		w.repairMembers()
		if w.expect("not all members caught up", commitWithin, w.commits(true)) {
			w.disturb()
		}
	}
	return took
}

// reseed starts a new random sequence, so that a step's choices do not depend on how many numbers
// the previous steps drew, which varies with timing.
func (w *liveness) reseed(step uint64) { w.Rand = rand.New(rand.NewPCG(w.seed, step)) }

// write proposes a value to every running node that believes it is the leader.
func (w *liveness) write() {
	all, _ := w.processes()
	for _, p := range all {
		if p.raft.State() == raft.Leader && !p.socket.isFrozen() {
			w.propose(p)
		}
	}
}

// commits returns a condition that writes, and is true once a write proposed from now on has been
// acknowledged. With everywhere, every member must have applied it too.
func (w *liveness) commits(everywhere bool) func() bool {
	w.mu.Lock()
	before := w.proposed
	w.mu.Unlock()
	var index uint64
	return func() bool {
		w.mu.Lock()
		for value := before + 1; value <= w.proposed && index == 0; value++ {
			index = w.acked[value]
		}
		w.mu.Unlock()
		if index == 0 {
			w.write()
			return false
		}
		return !everywhere || !slices.ContainsFunc(w.committed().servers, func(s raft.Server) bool {
			n := w.node(s.ID)
			return !w.gone[n] && n.process.raft.AppliedIndex() < index
		})
	}
}

// expect fails the run unless done becomes true in time. A snapshot over a slow link extends the
// limit by two transfers: the one in progress, and a newer one.
func (w *liveness) expect(failure string, limit time.Duration, done func() bool) bool {
	if slices.Contains(slices.Collect(maps.Values(w.net.links)), linkSlow) {
		limit += 2 * time.Duration(w.padding) * time.Second / simSlowRate
	}
	const looksPerWatch = 5
	dogs := make(map[*simProcess]*watchdog)
	for look, end := 1, time.Now().Add(limit); !done(); look++ {
		if time.Now().After(end) {
			w.failWithState("%s within %v", failure, limit)
			return false
		}
		time.Sleep(healthLook / looksPerWatch)
		if all, _ := w.processes(); look%looksPerWatch == 0 {
			for _, p := range all {
				if !p.socket.isFrozen() {
					w.watch(p, dogs)
				}
			}
		}
	}
	return true
}

// disturb starts the removed nodes and causes a minor fault. Neither may cost the leader its term.
func (w *liveness) disturb() {
	time.Sleep(undisturbedFor) // A heartbeat that an earlier fault holds up can still cost an election.
	leader := w.awaitLeader()
	if leader == nil {
		w.failWithState("a healthy cluster has no leader")
		return
	}
	term := leader.raft.CurrentTerm()
	w.note("node %d leads in term %d", leader.n.id, term)
	for _, n := range w.present() {
		w.resume(n)
	}
	if w.IntN(3) == 0 {
		w.rotateFollowers(leader.n)
	} else {
		w.breakOneLink(leader.n)
	}
	committed := w.expect("the leader committed no write", resumeWithin, w.commits(false))
	if committed && (leader.raft.State() != raft.Leader || leader.raft.CurrentTerm() != term) {
		w.failWithState("a healthy leader was deposed")
	}
	for _, n := range w.nodes {
		n.stop() // so that nothing is applied during the comparison
	}
	w.compare(leader)
}

// breakOneLink breaks a link that the leader does not need, in one direction or both.
func (w *liveness) breakOneLink(leader *simNode) {
	a, b := pick(w.Rand, leader, w.anyNode()), w.anyNode()
	if b == leader {
		a, b = b, a
	}
	if a != leader || w.isQuorum(except(w.present(), b)) {
		state, directions := pick(w.Rand, linkDrops, linkBlocks, linkRejects), 1+w.IntN(3)
		if directions&1 != 0 {
			w.setLink(a, b, state)
		}
		if directions&2 != 0 {
			w.setLink(b, a, state)
		}
	}
	time.Sleep(undisturbedFor)
}

// rotateFollowers takes a follower away, and makes the leader depend on it once it is back, as a
// rolling restart does. After a silent fault, requests that were in flight get time to expire.
func (w *liveness) rotateFollowers(leader *simNode) {
	running := w.present()
	away := w.anyNode()
	if away == leader || !w.isQuorum(except(running, away)) {
		return
	}
	switch w.IntN(3) {
	case 0:
		w.note("node %d crashes", away.id)
		away.stop()
		w.pause(10*time.Second, 20*time.Second)
		w.resume(away)
		time.Sleep(time.Second)
	case 1:
		w.strand(away)
		time.Sleep(undisturbedFor + time.Second)
	default:
		w.takeAway(away)
		w.pause(0, 20*time.Second)
		w.repair(running)
		time.Sleep(undisturbedFor + time.Second)
	}
	for _, n := range w.present() {
		if n != leader && n != away && w.isQuorum(except(running, n)) {
			w.note("node %d crashes", n.id)
			n.stop()
			running = except(running, n)
		}
	}
	w.pause(0, 3*time.Second)
}

func except(nodes []*simNode, n *simNode) []*simNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(other *simNode) bool { return other == n })
}

func (w *liveness) failWithState(format string, args ...any) {
	w.fail(format, args...)
	w.note("committed configuration: %s", describeServers(w.committed().servers))
	all, _ := w.processes()
	for _, p := range all {
		_, leader := p.raft.LeaderWithID()
		w.note("node %d: %v, term %d, leader %q, last index %d, applied %d, frozen %t, configuration %s", p.n.id, p.raft.State(), p.raft.CurrentTerm(),
			leader, p.raft.LastIndex(), p.raft.AppliedIndex(), p.socket.isFrozen(), describeServers(p.raft.GetConfiguration().Configuration().Servers))
	}
}

// describeServers lists IDs, those of non-voters in parentheses.
func describeServers(servers []raft.Server) string {
	var ids []string
	for _, s := range servers {
		if isVoter(s) {
			ids = append(ids, string(s.ID))
		} else {
			ids = append(ids, "("+string(s.ID)+")")
		}
	}
	return "[" + strings.Join(ids, " ") + "]"
}
