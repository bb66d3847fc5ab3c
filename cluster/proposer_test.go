package cluster

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Commands that queue while a batch is in flight share the next one.
func TestCallersShareBatches(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	before := n.raft.LastIndex()
	const callers, each = 64, 20
	together(callers, func(int) {
		for range each {
			if _, err := n.Propose(t.Context(), enqueue(1)); err != nil {
				t.Error(err)
			}
		}
	})
	entries := n.raft.LastIndex() - before
	if entries > callers*each/4 {
		t.Errorf("%d commands of %d callers took %d log entries", callers*each, callers, entries)
	}
}

// blocked is a leadership whose proposer does not run, so that its queues fill.
func blocked(t *testing.T) *leadership {
	t.Helper()
	w := newWorld(t, raftstore.WAL, 1, nil)
	l := &leadership{node: w.nodes[0], work: make(chan struct{}, 1), gathered: make(chan struct{}, 1), parking: newParking()}
	l.smallJobs = time.Now().Add(time.Hour) // so that packBytes applies
	l.rules.Store(fsm.Rules)
	l.ctx, l.cancel = context.WithCancel(t.Context())
	t.Cleanup(l.cancel)
	return l
}

func TestFullQueueSaysBusy(t *testing.T) {
	l := blocked(t)
	command := enqueue(1)
	var busy *BusyError
	for i := 0; ; i++ {
		err := l.submit(t.Context(), newPending(command))
		if errors.As(err, &busy) {
			if i != maxQueued || busy.RetryAfter <= 0 {
				t.Errorf("busy after %d commands, retry after %v", i, busy.RetryAfter)
			}
			break
		}
		if err != nil || i > maxQueued {
			t.Fatalf("command %d: %v", i, err)
		}
	}
	urgent := newPending(finish(1, 1))
	if err := l.submit(t.Context(), urgent); err != nil {
		t.Errorf("a finish was refused: %v", err)
	}
	b := l.pack()
	if len(b.pending) != packCommands || b.pending[0] != urgent {
		t.Errorf("the batch holds %d commands, the finish first: %v", len(b.pending), b.pending[0] == urgent)
	}
	l.close(ErrNotLeader)
	if a := l.abandon(urgent, context.Canceled); !errors.Is(a.err, ErrUnknownOutcome) {
		t.Errorf("a command in flight: %v", a.err)
	}
	if err := l.submit(t.Context(), newPending(command)); !errors.Is(err, ErrNotLeader) {
		t.Errorf("after the end: %v", err)
	}
}

func TestPackBoundsAndOrder(t *testing.T) {
	l := blocked(t)
	big := enqueue(1)
	big.GetEnqueue().Jobs[0].Payload = make([]byte, packBytes)
	for _, c := range []*logv1.Command{claim(1), enqueue(1000), enqueue(1000), big, finish(1, 1), enqueue(1)} {
		if err := l.submit(t.Context(), newPending(c)); err != nil {
			t.Fatal(err)
		}
	}
	l.queue.first().waits = false
	var got []string
	for range 4 {
		b := l.pack()
		var line []string
		for _, c := range b.entry.GetCommands() {
			name := strings.TrimPrefix(string(c.ProtoReflect().WhichOneof(c.ProtoReflect().Descriptor().Oneofs().ByName("op")).Name()), "*")
			line = append(line, name)
		}
		got = append(got, strings.Join(line, " "))
	}
	want := []string{"finish enqueue claim", "enqueue", "enqueue", "enqueue"}
	if strings.Join(got, "|") != strings.Join(want, "|") {
		t.Errorf("batches are %q, want %q", got, want)
	}
}

func TestCallerWhoLeavesKnowsWhatHappened(t *testing.T) {
	l := blocked(t)
	p := newPending(enqueue(1))
	if err := l.submit(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	if a := l.abandon(p, context.Canceled); !errors.Is(a.err, context.Canceled) || errors.Is(a.err, ErrUnknownOutcome) {
		t.Errorf("a command that was never sent: %v", a.err)
	}
	l.nextTick = time.Now().Add(time.Hour)
	if b := l.pack(); b != nil {
		t.Errorf("an abandoned command was packed: %v", &b.entry)
	}
}

// A log entry that this version does not know ends the node, and the node does not go on after it.
func TestUnknownCommandEndsTheNode(t *testing.T) {
	var reasons atomic.Int32
	var reason atomic.Value
	w := newWorld(t, raftstore.WAL, 1, func(c *Config) {
		c.OnFatal = func(err error) {
			reasons.Add(1)
			reason.Store(err.Error())
		}
	})
	n := w.nodes[0]
	data, err := proto.Marshal(&logv1.Batch{Rules: fsm.Rules, Commands: []*logv1.Command{{}}})
	if err != nil {
		t.Fatal(err)
	}
	future := n.raft.Apply(data, 0)
	_ = await(w.limit(hangLimit), future)
	w.until("the end", func() bool { return reasons.Load() > 0 && n.raft.State() == raft.Shutdown })
	if text := reason.Load().(string); !strings.Contains(text, "cannot be applied by this version") || reasons.Load() != 1 {
		t.Errorf("told %d times: %s", reasons.Load(), text)
	}
	if n.Status().NotReady == "" {
		t.Error("a node that has stopped says that it is ready")
	}
}

func TestReadBarrier(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 3, nil)
	leader := w.leader()
	written := w.propose(leader, enqueue(1)).GetIndex()
	together(16, func(int) {
		index, err := leader.ReadBarrier(t.Context())
		if err != nil || index <= written {
			t.Errorf("a read after %d is at %d: %v", written, index, err)
		}
	})
	for _, n := range w.nodes {
		if _, err := n.ReadBarrier(t.Context()); n != leader && !errors.Is(err, ErrNotLeader) {
			t.Errorf("a follower's barrier: %v", err)
		}
	}
}

// Where callers never come back the proposer stops waiting for them, but for one time in vainProbe; it waits again once they do.
func TestGatherGivesUp(t *testing.T) {
	l := &leadership{ctx: t.Context(), gathered: make(chan struct{}, 1)}
	for range vainMost {
		l.gather(2, time.Millisecond)
	}
	for l.gathers%vainProbe != vainProbe-1 {
		l.gather(2, time.Hour) // returns at once
	}
	l.queue.push(&pending{})
	l.queue.push(&pending{})
	l.gather(2, time.Hour) // looks, and finds both
	if l.vain != 0 {
		t.Errorf("after callers came back, %d waits still count as vain", l.vain)
	}
}

// patient is a cluster of three whose leader makes no entry of its own, and waits for the callers whom it answered however slow the machine is.
func patient(t *testing.T) (w *world, leader *Node) {
	w = newWorld(t, raftstore.WAL, 3, nil)
	leader = w.leader()
	w.until("the cluster to be named", func() (done bool) { // else that takes an entry in the midst of a test
		leader.View(func(m *fsm.Machine) {
			id, _ := m.ClusterID()
			done = id != "" && len(m.Nodes()) == 3
		})
		return done
	})
	l := leader.leading.Load()
	l.idle.Store(int64(time.Hour))
	l.patience.Store(int64(idleLeader / 2)) // The watchdog ends a leader that waits longer than idleLeader.
	return w, leader
}

// A claim that waits takes its job in the very entry that enqueues it, and the finish takes one more: two entries for a job.
func TestParkedJobTakesTwoEntries(t *testing.T) {
	alone(t)
	w, leader := patient(t)
	session := w.worker(leader, "worker", 1)
	leader.leading.Load().patience.Store(0) // nobody comes back by himself here
	w.propose(leader, checkpoint())         // whatever was still to come has an entry now
	const jobs = 50
	before := leader.raft.LastIndex()
	for range jobs {
		waiting := w.claimLater(leader, session, time.Minute)
		w.parked(leader, 1)
		enqueued := w.propose(leader, enqueue(1))
		waiting.wait(t)
		if waiting.err != nil || waiting.result.GetIndex() != enqueued.GetIndex() {
			t.Fatalf("enqueued in entry %d, started in %d: %v", enqueued.GetIndex(), waiting.result.GetIndex(), waiting.err)
		}
		w.propose(leader, finish(session, waiting.result.GetClaim().GetFence()))
	}
	if entries := leader.raft.LastIndex() - before; entries > 2*jobs {
		t.Errorf("%d jobs took %d log entries", jobs, entries)
	}
}

// One producer and one worker, each with one call in flight: by gathering, the finish of a job, the next enqueue and its claim share an entry.
func TestGatheredJobTakesAboutOneEntry(t *testing.T) {
	alone(t)
	w, leader := patient(t)
	session := w.worker(leader, "worker", 1)
	jobs := testenv.Size(100, 500)
	before := leader.raft.LastIndex()
	// The producer continues until the worker is done, or the proposer would wait for it in vain.
	working, done := context.WithCancel(t.Context())
	together(2, func(i int) {
		if i == 0 {
			produce(working, t, leader)
		} else {
			defer done()
			work(t, leader, session, jobs)
		}
	})
	entries := leader.raft.LastIndex() - before
	t.Logf("%.3f entries a job", float64(entries)/float64(jobs))
	if entries > uint64(jobs)*110/100 {
		t.Errorf("%d jobs took %d log entries", jobs, entries)
	}
}

// produce enqueues one job at a time until ctx ends.
func produce(ctx context.Context, t *testing.T, n *Node) {
	for ctx.Err() == nil {
		if _, err := n.Propose(ctx, enqueue(1)); err != nil && ctx.Err() == nil {
			t.Error(err)
			return
		}
	}
}

// work so many jobs, each finish with the claim of the next; what finds nothing waits.
func work(t *testing.T, n *Node, session uint64, jobs int) {
	var held *logv1.ClaimResult
	for done := 0; done < jobs; {
		if held.GetJob() == nil {
			result, _, err := n.Claim(t.Context(), claim(session), time.Minute)
			if err != nil {
				t.Error(err)
				return
			}
			held = result.GetClaim()
			continue
		}
		command := finish(session, held.GetFence())
		command.GetFinish().Next = &logv1.NextClaim{}
		result, err := n.Propose(t.Context(), command)
		if err != nil || result.GetFinish().GetRefusal() != nil {
			t.Error(result, err)
			return
		}
		held = result.GetFinish().GetNext()
		done++
	}
}

// What the proposer itself allocates for a command: from its caller to the bytes of the entry, and back.
func TestAllocationsOfTheProposer(t *testing.T) {
	testenv.WithoutRace(t) // it allocates too
	alone(t)
	l := blocked(t)
	l.nextTick = time.Now().Add(time.Hour)
	const commands = 256
	all := make([]*logv1.Command, commands)
	for i := range all {
		all[i] = enqueue(1)
	}
	results := make([]*logv1.Result, commands)
	for i := range results {
		results[i] = &logv1.Result{}
	}
	each := testing.AllocsPerRun(20, func() {
		callers := make([]*pending, commands)
		for i, c := range all {
			callers[i] = newPending(c)
			if err := l.submit(t.Context(), callers[i]); err != nil {
				t.Fatal(err)
			}
		}
		b := l.pack()
		if len(b.pending) != commands {
			t.Fatalf("the batch holds %d commands", len(b.pending))
		}
		if _, err := proto.Marshal(&b.entry); err != nil {
			t.Fatal(err)
		}
		l.settle(b, fsm.Outcome{Results: results})
		for _, p := range callers {
			<-p.answered
		}
	}) / commands
	t.Logf("%.2f allocations a command", each)
	if each > 2.5 { // the pending command and the channel of its answer, and a share of what a batch needs
		t.Errorf("%.2f allocations a command", each)
	}
}
