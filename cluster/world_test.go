package cluster

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	"github.com/fairlane-scheduler/fairlane/internal/testenv/campaign"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// boltLog opens the log of a node that has ended.
func boltLog(dir string) (*raftboltdb.BoltStore, error) {
	return raftboltdb.NewBoltStore(filepath.Join(dir, "log.db"))
}

// hangLimit bounds a wait, only so that a test that hangs ends.
const hangLimit = time.Minute

// everyStore lists the log stores that every test of the whole runs on.
var everyStore = []string{raftstore.WAL, raftstore.Bolt}

// logStores returns the log stores to run a test on, only the default one under -short, and lets
// the test run beside others.
func logStores(t testing.TB) []string {
	beside(t)
	return testenv.Size(everyStore[:1], everyStore)
}

// world is a cluster of this process: real raft, disks and sockets.
type world struct {
	t     testing.TB
	store string
	edit  func(*Config)
	nodes []*Node
}

// newWorld starts a cluster of n nodes and waits until all of them vote.
func newWorld(t testing.TB, store string, n int, edit func(*Config)) *world {
	t.Helper()
	beside(t)
	w := &world{t: t, store: store, edit: edit}
	for i := range n {
		w.nodes = append(w.nodes, w.open(t.TempDir(), i == 0))
		if i == 0 {
			w.leader()
			continue
		}
		w.join(w.nodes[i])
	}
	// Each has to know it: raft refuses its vote to a node that it doesn't know as a voter.
	w.until("all nodes vote", func() bool {
		return !slices.ContainsFunc(w.nodes, func(node *Node) bool {
			voters := 0
			for _, server := range node.raft.GetConfiguration().Configuration().Servers {
				if server.Suffrage == raft.Voter {
					voters++
				}
			}
			return voters != n
		})
	})
	return w
}

// placed are the tests that run either beside others or alone.
var placed sync.Map

// beside lets a test run beside others: most of them wait for elections and disks.
func beside(t testing.TB) {
	if t, ok := t.(*testing.T); ok {
		if _, before := placed.LoadOrStore(t, true); !before {
			t.Parallel()
		}
	}
}

// alone keeps others from running beside a test that measures, or that needs the first leader to stay.
func alone(t testing.TB) { placed.Store(t, true) }

func (w *world) config(dir string) Config {
	c := Config{
		DataDir: dir, LogStore: w.store, RaftListen: testenv.ReservedAddress(w.t), APIAdvertise: "api-of-" + dir,
		Logger:  hclog.New(&hclog.LoggerOptions{Level: hclog.Error, Output: w.t.Output()}),
		OnFatal: func(err error) { w.t.Error("node ended: ", err) },
		Timing: Timing{
			PromoteAfter: 300 * time.Millisecond, Heartbeat: campaign.Timeout, Election: campaign.Timeout, LeaderLease: campaign.Timeout,
		},
	}
	if w.edit != nil {
		w.edit(&c)
	}
	return c
}

func (w *world) open(dir string, bootstrap bool) *Node {
	w.t.Helper()
	c := w.config(dir)
	c.Bootstrap = bootstrap
	return w.start(c)
}

// reopen a closed node where it was: the others find it there.
func (w *world) reopen(closed *Node) *Node {
	w.t.Helper()
	c := w.config(closed.config.DataDir)
	c.RaftListen = string(closed.wire.LocalAddr())
	return w.start(c)
}

func (w *world) start(c Config) *Node {
	w.t.Helper()
	node, err := Open(c)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { w.close(node) })
	return node
}

func (w *world) close(node *Node) {
	w.t.Helper()
	if err := node.Shutdown(w.limit(hangLimit)); err != nil {
		w.t.Error(err)
	}
}

// limit is a context that ends on its own, also while the test cleans up.
func (w *world) limit(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	w.t.Cleanup(cancel)
	return ctx
}

func (w *world) join(node *Node) {
	w.t.Helper()
	s := node.Status()
	var err error
	w.until("the leader to reach the node", func() bool { // On a stalled machine the attempt times out.
		err = w.leader().AddNode(w.limit(hangLimit), s.ID, s.RaftAddress, s.APIAddress, s.Rules)
		return err == nil || !strings.Contains(err.Error(), "i/o timeout") && !errors.Is(err, raft.ErrEnqueueTimeout)
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

// leader waits for a node that takes commands. If no node leads or is a candidate, it starts an
// election, for which raft would wait for campaign.Timeout.
func (w *world) leader() (found *Node) {
	w.t.Helper()
	started := false
	w.until("a leader", func() bool {
		for _, n := range w.nodes {
			if n.IsLeader() && !n.isClosing() {
				found = n
				return true
			}
		}
		// One look can miss a leadership that is just moving from one node to another.
		if n := w.bestFollower(); !started && n != nil && n == w.bestFollower() {
			started = campaign.Start(n.Calls().Addr().String()) == nil
		}
		return false
	})
	return found
}

// elect makes a follower stand for election now, and returns it.
func (w *world) elect(n *Node) *Node {
	w.t.Helper()
	if err := campaign.Start(n.Calls().Addr().String()); err != nil {
		w.t.Fatal(err)
	}
	return n
}

// bestFollower returns the voter with the longest log, or nil unless all open nodes are followers.
func (w *world) bestFollower() (best *Node) {
	for _, n := range w.nodes {
		switch {
		case n.isClosing():
		case n.raft.State() != raft.Follower:
			return nil
		case n.Status().Voter && (best == nil || n.raft.LastIndex() > best.raft.LastIndex()):
			best = n
		}
	}
	return best
}

func (w *world) until(what string, done func() bool) {
	w.t.Helper()
	look := time.NewTicker(2 * time.Millisecond)
	defer look.Stop()
	end := time.After(hangLimit)
	for !done() {
		select {
		case <-look.C:
		case <-end:
			w.t.Fatal("waited in vain for ", what)
		}
	}
}

func (w *world) propose(n *Node, c *logv1.Command) *logv1.Result {
	w.t.Helper()
	result, err := n.Propose(w.limit(hangLimit), c)
	if err != nil {
		w.t.Fatal(err)
	}
	if result.GetRefusal() != nil {
		w.t.Fatal("refused: ", result.GetRefusal())
	}
	return result
}

// worker registers one with a lane of so many slots over all queues.
func (w *world) worker(n *Node, name string, slots uint32) uint64 {
	w.t.Helper()
	return w.workerOf(n, name, slots, "*")
}

func enqueue(jobs int) *logv1.Command {
	e := &logv1.Enqueue{}
	for range jobs {
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "test", Queue: "default", User: "ana", Payload: []byte("x")})
	}
	return &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}}
}

func claim(session uint64) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}
}

func finish(session, fence uint64) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{
		Session: session, Fence: fence, Outcome: &logv1.Finish_Success{Success: &logv1.Success{}},
	}}}
}

func checkpoint() *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Checkpoint{Checkpoint: &logv1.Checkpoint{}}}
}

// parkedClaim is a claim that waits in a goroutine of its own.
type parkedClaim struct {
	result *logv1.Result
	parked time.Duration
	err    error
	done   chan struct{}
}

func (w *world) claimLater(n *Node, session uint64, wait time.Duration) *parkedClaim {
	return w.later(n, claim(session), wait)
}

func (w *world) parked(n *Node, count int) {
	w.t.Helper()
	w.until("claims to park", func() bool { return n.Status().Parked == count })
}

func (c *parkedClaim) wait(t testing.TB) {
	t.Helper()
	select {
	case <-c.done:
	case <-time.After(hangLimit):
		t.Fatal("a claim was never answered")
	}
}

// sameDigests takes a checkpoint and compares the digests of all nodes at it.
func (w *world) sameDigests() {
	w.t.Helper()
	index := w.propose(w.leader(), checkpoint()).GetIndex()
	var first [32]byte
	for i, n := range w.nodes {
		digest, err := n.Digest(w.limit(hangLimit), index)
		if err != nil {
			w.t.Fatal(err)
		}
		if i == 0 {
			first = digest
		} else if digest != first {
			w.t.Fatalf("node %d has digest %x at %d, node 0 %x", i, digest, index, first)
		}
	}
}

func (w *world) stateOf(n *Node, job uint64) (state logv1.State) {
	n.View(func(m *fsm.Machine) {
		if j, ok := m.Job(fsm.JobID(job)); ok {
			state = j.GetState()
		}
	})
	return state
}

// together runs f on so many goroutines and waits for them.
func together(n int, f func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i) })
	}
	all.Wait()
}

// lines of a log, for many goroutines.
type lines struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lines) logger() hclog.Logger { return hclog.New(&hclog.LoggerOptions{Output: l}) }

func (l *lines) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Split(strings.TrimSpace(l.text.String()), "\n")
}
