package cluster

import (
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var (
	powerCount = flag.Int("power.count", 30, "how many runs it makes")
	powerLog   = flag.Bool("power.log", false, "show the log of raft")
)

// TestPower: nodes lose power, disks change their pace, links break, leadership and members change, all at random. No
// node applies another entry than the others, nothing acknowledged is lost, and when the faults end somebody leads.
func TestPower(t *testing.T) {
	beside(t)
	for _, seed := range testenv.Seeds(t, *powerCount) {
		w := inVirtualTime(t, seed, 3+int(seed%3), func(w *simulation) { w.play(4 * time.Second) })
		if len(w.failures) > 0 {
			t.Errorf("SEED=%d: %d failures, the first: %s", seed, len(w.failures), w.failures[0])
		}
	}
}

func inVirtualTime(t *testing.T, seed uint64, nodes int, play func(*simulation)) *simulation {
	log := hclog.NewNullLogger()
	if *powerLog {
		log = hclog.New(&hclog.LoggerOptions{Level: hclog.Debug, Output: os.Stderr})
	}
	w := newSimulation(rand.New(rand.NewPCG(seed, 0)), nodes, log)
	w.run(t, func() { play(w) })
	return w
}

// run starts the nodes, calls play and stops the nodes, all in virtual time.
func (w *simulation) run(t *testing.T, play func()) {
	defer func() { // The play is over, but a transfer of leadership can leave goroutines of raft that wait for ever.
		if cause := recover(); cause != nil && !strings.Contains(fmt.Sprint(cause), "blocked goroutines remain") {
			panic(cause)
		}
	}()
	synctest.Test(t, func(*testing.T) {
		for _, n := range w.nodes {
			n.start()
		}
		play()
		for _, n := range w.nodes {
			n.stop()
		}
		time.Sleep(10 * time.Second) // all that raft began ends
	})
}

// processes that run, and the leader of the newest term.
func (w *simulation) processes() (all []*simProcess, leader *simProcess) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range w.nodes {
		if p := n.process; p != nil {
			all = append(all, p)
			if p.raft.State() == raft.Leader && (leader == nil || p.raft.CurrentTerm() > leader.raft.CurrentTerm()) {
				leader = p
			}
		}
	}
	return all, leader
}

// propose a new value through one process.
func (w *simulation) propose(p *simProcess) (value uint64) {
	w.mu.Lock()
	w.proposed++
	value = w.proposed
	w.mu.Unlock()
	p.n.mu.Lock()
	p.own[value] = true
	p.n.mu.Unlock()
	p.raft.Apply(binary.BigEndian.AppendUint64(nil, value), 20*time.Millisecond)
	return value
}

func (w *simulation) pause(from, to time.Duration) {
	time.Sleep(from + time.Duration(w.Int64N(int64(to-from))))
}

// part a node from all others.
func (w *simulation) part(id int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.nodes {
		w.cut[[2]int{i, id}], w.cut[[2]int{id, i}] = true, true
	}
}

func (w *simulation) mend() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.cut)
}

func (n *simNode) setPace(pace time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pace, n.votePace = pace, 0
}

// setFsync is setPace for a disk on which a vote takes its four fsyncs too.
func (n *simNode) setFsync(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pace, n.votePace = d, 4*d
}

func (w *simulation) fault() {
	_, leader := w.processes()
	one := w.nodes[w.IntN(len(w.nodes))]
	switch kind := w.IntN(20); {
	case kind < 5:
		one.setFsync([]time.Duration{0, 200 * time.Microsecond, 2 * time.Millisecond, 20 * time.Millisecond, 150 * time.Millisecond}[w.IntN(5)])
	case kind < 8: // any of the nodes lose power
		for _, n := range w.nodes {
			if w.IntN(2) == 0 {
				n.stop()
			}
		}
	case kind < 11:
		w.part(one.id)
	case kind < 13: // one direction of a link
		w.mu.Lock()
		w.cut[[2]int{w.IntN(len(w.nodes)), one.id}] = true
		w.mu.Unlock()
	case kind < 15:
		w.mend()
	case leader == nil:
	case kind < 17: // the leader and another lose power while they write; the others are cut off
		other := w.nodes[(leader.n.id+1+w.IntN(len(w.nodes)-1))%len(w.nodes)]
		leader.n.setPace(150 * time.Millisecond)
		other.setPace(150 * time.Millisecond)
		w.pause(time.Millisecond, 120*time.Millisecond)
		leader.n.stop()
		other.stop()
		for _, n := range w.nodes {
			if n != leader.n && n != other {
				w.part(n.id)
			}
		}
	case kind < 18:
		leader.raft.LeadershipTransfer()
	case one == leader.n: // a leader doesn't change itself: it hands over first
	default:
		id, at := raft.ServerID(strconv.Itoa(one.id)), raft.ServerAddress(strconv.Itoa(one.id))
		switch w.IntN(4) {
		case 0:
			leader.raft.RemoveServer(id, 0, 20*time.Millisecond)
		case 1:
			leader.raft.DemoteVoter(id, 0, 20*time.Millisecond)
		default:
			leader.raft.AddVoter(id, at, 0, 20*time.Millisecond)
		}
	}
}

// play with faults for so long, then without any until all is checked.
func (w *simulation) play(length time.Duration) {
	stop := make(chan struct{})
	var clients sync.WaitGroup
	for range 3 {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(time.Duration(1+rand.IntN(20)) * time.Millisecond):
				}
				if all, leader := w.processes(); leader != nil && rand.IntN(4) > 0 {
					w.propose(leader)
				} else if len(all) > 0 {
					w.propose(all[rand.IntN(len(all))]) // perhaps a leader that nobody follows any more
				}
			}
		})
	}
	for end := time.Now().Add(length); time.Now().Before(end); {
		w.pause(time.Millisecond, 150*time.Millisecond)
		w.fault()
		for _, n := range w.nodes {
			if n.process == nil && w.IntN(3) == 0 {
				n.start()
			}
		}
	}
	close(stop)
	clients.Wait()
	w.mend()
	for _, n := range w.nodes {
		n.setPace(0)
		if n.process == nil {
			n.start()
		}
	}
	w.check()
}

// settled is how long the nodes may take to find a leader that works once nothing is broken.
const settled = 30 * time.Second

// check that a leader takes entries, and that it has everything that was applied.
func (w *simulation) check() {
	dogs := make(map[*simProcess]*watchdog)
	for end := time.Now().Add(settled + w.grace); time.Now().Before(end); {
		time.Sleep(healthLook)
		all, leader := w.processes()
		for _, p := range all {
			w.watch(p, dogs)
		}
		if leader == nil {
			continue
		}
		value := w.propose(leader)
		time.Sleep(healthLook / 2)
		w.mu.Lock()
		_, done := w.acked[value]
		w.mu.Unlock()
		if done {
			w.compare(leader)
			return
		}
	}
	w.fail("nobody leads %v after the last fault", settled+w.grace)
}

// watch a leader as real nodes do: one that raft refuses everything ends, and starts again.
func (w *simulation) watch(p *simProcess, dogs map[*simProcess]*watchdog) {
	if dogs[p] == nil || p.raft.State() != raft.Leader {
		dogs[p] = &watchdog{}
	}
	if dogs[p].look(vitals{applied: p.raft.AppliedIndex(), inHandOff: atomic.LoadInt32(handOff(p.raft)) != 0}) != nil {
		p.n.stop()
		p.n.start()
	}
}

// handOff is the flag with which raft refuses everything during a transfer of leadership.
func handOff(r *raft.Raft) *int32 {
	flag := reflect.ValueOf(r).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
	return (*int32)(unsafe.Pointer(flag.UnsafeAddr()))
}

func (w *simulation) compare(leader *simProcess) {
	have := make(map[uint64]uint64)
	leader.n.mu.Lock()
	for _, e := range leader.state {
		have[e.Value] = e.Index
	}
	leader.n.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	for index, e := range w.applied {
		if have[e.Value] != index {
			w.failures = append(w.failures, "an entry that somebody applied is gone: "+strconv.FormatUint(index, 10))
		}
	}
	for value, index := range w.acked {
		if have[value] != index {
			w.failures = append(w.failures, "an acknowledged entry is lost: "+strconv.FormatUint(index, 10))
		}
	}
}

// TestFigure8 plays the case of figure 8 of the Raft paper. An entry of a former term lies on most disks. The first
// entry of the new term, which alone makes it committed, is not yet on the leader's when the power fails.
func TestFigure8(t *testing.T) {
	beside(t)
	played := 0
	for seed := range uint64(5) {
		w := inVirtualTime(t, seed, 3, func(w *simulation) {
			if w.figure8() {
				played++
			}
		})
		if len(w.failures) > 0 {
			t.Errorf("seed %d: %s", seed, w.failures[0])
		}
	}
	if played == 0 {
		t.Error("it never came to the case")
	}
}

// figure8 tells whether it came to the case.
func (w *simulation) figure8() bool {
	leads := func(not *simNode) *simNode {
		for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Microsecond) { // before it can send anything
			if _, p := w.processes(); p != nil && p.n != not {
				return p.n
			}
		}
		return nil
	}
	one := leads(nil)
	time.Sleep(300 * time.Millisecond)
	w.part(one.id)
	w.propose(one.process) // lies on this disk alone
	time.Sleep(20 * time.Millisecond)
	one.stop()
	for _, n := range w.nodes {
		n.setPace(40 * time.Millisecond)
	}
	three := leads(one)
	if three == nil {
		return false
	}
	w.part(three.id) // its first entry lies on its disk alone
	time.Sleep(60 * time.Millisecond)
	three.stop()
	two := w.nodes[3-one.id-three.id]
	w.mend()
	two.setPace(time.Millisecond)
	one.setPace(2 * time.Second)
	one.start()
	if leads(three) != one {
		return false
	}
	time.Sleep(150 * time.Millisecond) // two has all that it was sent, and knows what was committed
	one.mu.Lock()
	one.writing = nil // nothing of the write that goes on is kept
	one.mu.Unlock()
	one.stop()
	two.stop()
	one.setPace(time.Millisecond)
	three.setPace(time.Millisecond)
	one.start()
	three.start()
	if leads(nil) == nil {
		return false
	}
	time.Sleep(300 * time.Millisecond)
	two.start()
	w.check()
	return true
}

// TestRestoreDuringWrites: a leader whose disk still writes entries gets the state of an archive. All nodes lose power soon
// after, and nothing is lost that was acknowledged since.
func TestRestoreDuringWrites(t *testing.T) {
	beside(t)
	for seed := range uint64(4) {
		w := inVirtualTime(t, seed, 3, func(w *simulation) {
			w.check()
			_, leader := w.processes()
			for _, n := range w.nodes {
				n.setPace(5 * time.Millisecond)
			}
			leader.n.setPace(50 * time.Millisecond)
			for range 5 {
				w.propose(leader)
				w.pause(time.Millisecond, 30*time.Millisecond)
			}
			state := "[]"
			if err := leader.raft.Restore(&raft.SnapshotMeta{Version: 1, Size: int64(len(state))}, strings.NewReader(state), time.Second); err != nil {
				w.fail("restore: %v", err)
			}
			time.Sleep(200 * time.Millisecond) // the last node has the new state too
			w.mu.Lock()
			clear(w.applied)
			clear(w.acked)
			w.mu.Unlock()
			for range 5 {
				w.propose(leader)
				w.pause(time.Millisecond, 60*time.Millisecond)
			}
			for _, n := range w.nodes {
				n.stop()
			}
			for _, n := range w.nodes {
				n.start()
			}
			w.check()
			if len(w.acked) < 3 {
				w.fail("%d entries were acknowledged", len(w.acked))
			}
		})
		if len(w.failures) > 0 {
			t.Errorf("seed %d: %s", seed, w.failures[0])
		}
	}
}

// TestOneWriteInTheWay: a commit waits for one write and one round trip, since the disks of leader and followers write
// at the same time. But nobody applies an entry before the leader's own disk has it.
func TestOneWriteInTheWay(t *testing.T) {
	beside(t)
	inVirtualTime(t, 1, 3, func(w *simulation) {
		w.check()
		_, leader := w.processes()
		commit := func(limit time.Duration) (took time.Duration) {
			began, value := time.Now(), w.propose(leader)
			for time.Since(began) < limit {
				time.Sleep(100 * time.Microsecond)
				w.mu.Lock()
				_, done := w.acked[value]
				w.mu.Unlock()
				if done {
					break
				}
			}
			return time.Since(began)
		}
		for _, pace := range []time.Duration{time.Millisecond, 2 * time.Millisecond, 10 * time.Millisecond} {
			for _, n := range w.nodes {
				n.setPace(pace)
			}
			took := commit(time.Second)
			if t.Logf("a write takes %v, a commit %v", pace, took); took < pace || took > pace+900*time.Microsecond {
				t.Error("a commit takes one write and one round trip, which is 0.2 to 0.7 ms here")
			}
			time.Sleep(100 * time.Millisecond)
		}
		for _, n := range w.nodes {
			n.setPace(0)
		}
		leader.n.setPace(3 * time.Second)
		last := leader.raft.LastIndex()
		if took := commit(2900 * time.Millisecond); took < 2900*time.Millisecond {
			t.Errorf("an entry was applied after %v, and the leader's disk has it after 3 s", took)
		}
		for _, n := range w.nodes {
			if n != leader.n && (n.process.raft.LastIndex() <= last || n.process.raft.AppliedIndex() > last) {
				t.Errorf("node %d has the log up to %d and applied %d; before there were %d entries", n.id, n.process.raft.LastIndex(), n.process.raft.AppliedIndex(), last)
			}
		}
	})
}
