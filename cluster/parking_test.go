package cluster

import (
	"errors"
	"flag"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// quiet stops the batches that go out by themselves while a session exists, so that the log can be counted.
func (w *world) quiet(n *Node) (last uint64) {
	w.t.Helper()
	l := n.leading.Load()
	l.idle.Store(int64(time.Hour))
	index, err := n.ReadBarrier(w.limit(hangLimit))
	if err != nil {
		w.t.Fatal(err)
	}
	return index
}

// A claim for which nothing is there costs no log entry; the enqueue that it waits for hands out the job in the same one.
func TestParkedClaimWakesInTheBatchOfTheEnqueue(t *testing.T) {
	for _, store := range logStores(t) {
		t.Run(store, func(t *testing.T) {
			w := newWorld(t, store, 1, nil)
			n := w.nodes[0]
			first, second := w.worker(n, "first", 1), w.worker(n, "second", 1)
			before, began := w.quiet(n), time.Now()
			older := w.claimLater(n, first, 20*time.Second)
			w.parked(n, 1)
			younger := w.claimLater(n, second, 20*time.Second)
			w.parked(n, 2)
			if got := n.raft.LastIndex(); got != before {
				t.Fatalf("two parked claims wrote %d log entries", got-before)
			}
			for i, c := range []*parkedClaim{older, younger} {
				job := w.propose(n, enqueue(1))
				c.wait(t)
				if c.err != nil {
					t.Fatal(c.err)
				}
				if got, want := c.result.GetClaim().GetJob().GetId(), job.GetEnqueue().GetOutcomes()[0].GetJob(); got != want {
					t.Errorf("claim %d got job %d, want %d", i, got, want)
				}
				if c.result.GetIndex() != job.GetIndex() || c.result.GetPlace() <= job.GetPlace() {
					t.Errorf("claim %d was answered at %d.%d, the enqueue at %d.%d", i, c.result.GetIndex(), c.result.GetPlace(), job.GetIndex(), job.GetPlace())
				}
				// A worker adds the parked time to its lease, so it must never be too high.
				if took := time.Since(began); c.parked <= 0 || c.parked > took {
					t.Errorf("claim %d says that it was parked for %v of %v", i, c.parked, took)
				}
			}
			if got := n.raft.LastIndex(); got != before+2 {
				t.Errorf("two jobs for two parked claims wrote %d log entries, want 2", got-before)
			}
		})
	}
}

// Several parked claims and one enqueue of fewer jobs: exactly so many get one, the oldest first, the others stay.
func TestParkedClaimsGetOneJobEach(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	var claims []*parkedClaim
	for i := range 5 {
		claims = append(claims, w.claimLater(n, w.worker(n, string(rune('a'+i)), 1), 20*time.Second))
		w.parked(n, i+1)
	}
	w.propose(n, enqueue(3))
	for i, c := range claims[:3] {
		c.wait(t)
		if c.err != nil || c.result.GetClaim().GetJob() == nil {
			t.Errorf("claim %d: %v %v", i, c.result, c.err)
		}
	}
	w.parked(n, 2)
	w.propose(n, enqueue(2))
	for _, c := range claims[3:] {
		c.wait(t)
		if c.err != nil || c.result.GetClaim().GetJob() == nil {
			t.Errorf("a claim that stayed: %v %v", c.result, c.err)
		}
	}
}

// A lane without room does not keep a job from the claim behind it, and its parked claim wakes when the room comes back.
func TestParkedClaimOfAFullLane(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	full := w.worker(n, "full", 1)
	early, late := w.claimLater(n, full, 20*time.Second), w.claimLater(n, full, 20*time.Second)
	w.parked(n, 2)
	other := w.worker(n, "other", 1)
	w.propose(n, enqueue(1))
	w.parked(n, 1)
	waits := w.claimLater(n, other, 20*time.Second)
	w.parked(n, 2)
	w.propose(n, enqueue(1))
	waits.wait(t)
	if waits.result.GetClaim().GetJob() == nil {
		t.Fatalf("the job went to nobody: %v %v", waits.result, waits.err)
	}
	w.propose(n, enqueue(1))
	got := early
	select {
	case <-early.done:
	case <-late.done:
		got, late = late, early
	}
	w.propose(n, finish(full, got.result.GetClaim().GetFence()))
	late.wait(t)
	if late.result.GetClaim().GetJob() == nil {
		t.Errorf("the lane had room again: %v %v", late.result, late.err)
	}
}

// A claim waits as long as it asked to. It reports only the part of that time for which it was parked, which on a busy node
// may be none.
func TestParkedClaimWaitEnds(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.worker(n, "worker", 1)
	const wait = 30 * time.Millisecond
	began := time.Now()
	c := w.claimLater(n, session, wait)
	c.wait(t)
	if took := time.Since(began); c.err != nil || c.result.GetClaim().GetEmpty() != logv1.Empty_EMPTY_NOTHING || took < wait || c.parked > took {
		t.Errorf("got %v, %v after %v, parked for %v", c.result, c.err, took, c.parked)
	}
	w.parked(n, 0)

	// The test ends this wait itself, so that the claim is certain to have been parked.
	c = w.claimLater(n, session, time.Hour)
	w.parked(n, 1)
	time.Sleep(wait) // a lower bound for the parked time; a slow machine only adds to it
	l := n.leading.Load()
	l.mu.Lock()
	l.waitNoLonger(l.byAge[l.ages])
	l.unlock()
	c.wait(t)
	if c.err != nil || c.result.GetClaim().GetEmpty() != logv1.Empty_EMPTY_NOTHING || c.parked < wait {
		t.Errorf("got %v, %v, parked for %v", c.result, c.err, c.parked)
	}
	w.parked(n, 0)
}

func TestDrainAnswersParkedClaims(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	drained, stays := w.worker(n, "drained", 1), w.worker(n, "stays", 1)
	gone, left := w.claimLater(n, drained, 20*time.Second), w.claimLater(n, stays, 20*time.Second)
	w.parked(n, 2)
	w.propose(n, &logv1.Command{Op: &logv1.Command_Drain{Drain: &logv1.Drain{Session: drained}}})
	gone.wait(t)
	if gone.err != nil || gone.result.GetClaim().GetEmpty() != logv1.Empty_EMPTY_DRAINING {
		t.Errorf("got %v, %v", gone.result, gone.err)
	}
	w.parked(n, 1)
	w.propose(n, enqueue(1))
	left.wait(t)
}

// Neither a shutdown nor a lost leadership leaves a claim unanswered; both say that nothing was done.
func TestParkedClaimsAreToldOfTheEnd(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 3, nil)
	leader := w.leader()
	session := w.worker(leader, "worker", 1)
	lost := w.claimLater(leader, session, 20*time.Second)
	w.parked(leader, 1)
	if err := await(w.limit(hangLimit), leader.raft.LeadershipTransfer()); err != nil {
		t.Fatal(err)
	}
	lost.wait(t)
	if !errors.Is(lost.err, ErrNotLeader) {
		t.Errorf("after the transfer: %v, %v", lost.result, lost.err)
	}
	w.until("another leader", func() bool { return !leader.IsLeader() && w.leader() != leader })
	leader = w.leader()
	closed := w.claimLater(leader, session, 20*time.Second)
	w.parked(leader, 1)
	w.close(leader)
	closed.wait(t)
	if !errors.Is(closed.err, ErrShutdown) {
		t.Errorf("after the shutdown: %v, %v", closed.result, closed.err)
	}
}

var stageCount = flag.Int("stage.count", 200, "number of random histories of parked claims")

// checkParking compares what is kept of parked claims with what there is. The caller holds mu.
func (l *leadership) checkParking() error {
	var bad []error
	wrong := func(format string, args ...any) { bad = append(bad, fmt.Errorf(format, args...)) }
	shelf, bound, claims := 0, 0, 0
	numbered := map[callID]int{}
	for session, lanes := range l.sessions {
		if len(lanes) == 0 {
			wrong("session %d is kept without lanes", session)
		}
		for number, lane := range lanes {
			claims += lane.claims.Len()
			first, _, any := lane.claims.Min()
			if lane.ref != (fsm.LaneRef{Session: session, Lane: number}) || !any || lane.rests != (lane.under == 0) || !lane.rests && lane.under != first {
				wrong("lane %+v is kept with %d claims from %d, lies under %d and rests: %v", lane.ref, lane.claims.Len(), first, lane.under, lane.rests)
			}
			if !lane.rests {
				shelf++
				if lane.offer.OnlyUser {
					bound++
				}
			}
			lane.claims.Scan(func(age uint64, p *pending) bool {
				if l.byAge[age] != p || p.where != isParked || p.age != age || p.lane() != lane.ref || p.hasFinder() || p.wish.Count > 0 {
					wrong("claim %d of %+v is not parked as it should be: %+v", age, lane.ref, p.claimSpot)
				}
				if id, ok := p.id(); ok {
					numbered[id]++
				}
				return true
			})
		}
	}
	for id, list := range l.numbered {
		if len(list) == 0 || len(list) != numbered[id] {
			wrong("of call %v %d are parked, counted %d", id, numbered[id], len(list))
		}
	}
	if claims != len(l.byAge) || shelf+len(l.expected) != l.waiters.Len() || bound != l.bound || len(numbered) != len(l.numbered) {
		wrong("%d parked, %d of lanes; %d lanes of %d in the index; %d bound, counted %d; %d calls, %d counted",
			len(l.byAge), claims, l.waiters.Len(), shelf, bound, l.bound, len(numbered), len(l.numbered))
	}
	return errors.Join(bad...)
}

// checkNoneLeft: while nothing is on its way, no parked claim would be answered by the machine, and each lane lies in the index where jobs for it
// are looked for. The caller holds mu.
func (l *leadership) checkNoneLeft(m *fsm.Machine) error {
	var bad []error
	for age, p := range l.byAge {
		lane := l.lane(p.lane())
		look := m.Peek(lane.ref.Session, lane.ref.Lane)
		if look != fsm.PeekNothing && look != fsm.PeekAtCapacity || hasAnswer(m, p) {
			bad = append(bad, fmt.Errorf("claim %d of %+v is parked, and Peek says %v", age, lane.ref, look))
		}
		if lane.rests && look != fsm.PeekAtCapacity {
			bad = append(bad, fmt.Errorf("claim %d of %+v rests, and its lane has room", age, lane.ref))
		}
		if ranked, ok := l.waiters.State(m, lane.ref); ok && !reflect.DeepEqual(ranked, m.LaneState(lane.ref)) {
			bad = append(bad, fmt.Errorf("lane %+v is ranked by %+v and has %+v", lane.ref, ranked, m.LaneState(lane.ref)))
		}
	}
	return errors.Join(bad...)
}

// TestNoJobWaitsForAParkedClaim: in random histories, whenever the proposer has nothing to do, no parked claim would get a job or an answer, and what
// is counted of parked claims is what there is; and not many of them go through the log for a job.
func TestNoJobWaitsForAParkedClaim(t *testing.T) {
	count := *stageCount
	if testenv.Race {
		count = min(count, 20)
	}
	var woken, begun, most float64
	for _, seed := range testenv.Seeds(t, count) {
		s := newStage(t, seed)
		err := s.play(150)
		if s.begun > 20 && !s.memory {
			woken, begun = woken+float64(s.woken), begun+float64(s.begun)
			most = max(most, float64(s.woken)/float64(s.begun))
		}
		s.close()
		if err != nil {
			last := s.trace[max(0, len(s.trace)-60):]
			t.Fatalf("seed %d: %v\n%s", seed, err, strings.Join(last, "\n"))
		}
	}
	t.Logf("%.2f claims went through the log for a job, at most %.2f in one history; %.0f jobs", woken/begun, most, begun)
	if begun > 1000 && woken > 1.5*begun {
		t.Error("too many claims went through the log in vain")
	}
}
