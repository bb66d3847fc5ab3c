package fsm_test

import (
	"fmt"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// parkable names a lane whose claim would find nothing.
type parkable struct {
	session uint64
	lane    uint32
}

// parkedLanes has what Peek said of each lane of the live workers after the last batch.
type parkedLanes map[parkable]parkedLane

type parkedLane struct {
	found fsm.Peek
	// An exclusion can lapse unnoticed until the next full second of the lease clock. 0: the lane has none.
	lapsesUntil int64
}

// after checks what parked claims rest on: a lane that would find a job now has a reason to be woken. If it found nothing before the batch, a
// Ready that its offer takes, Reoffer or Rescan; Freed is a reason only of a lane with a limit of memory, for a lane that had room took what its slots
// allow. If it was full, its own lane in Freed. Else a claim would stay parked while a job waits for it.
func (lanes *parkedLanes) after(m *fsm.Machine, out fsm.Outcome) error {
	for _, r := range out.Ready {
		if !r.Any && len(m.Finders(r)) == 0 {
			return fmt.Errorf("ready are %+v, but none stands", r)
		}
	}
	now := parkedLanes{}
	_, lease := m.Clocks()
	for _, w := range m.Workers(0, 1000) {
		for lane := range w.Lanes {
			p := parkable{uint64(w.Session), uint32(lane)}
			state := parkedLane{found: m.Peek(w.Session, p.lane)}
			if offer, _ := m.Offer(w.Session, p.lane); len(offer.Excluded) > 0 && m.Rules() >= 9 {
				state.lapsesUntil = lease/1000*1000 + 1000
			}
			before, known := (*lanes)[p]
			switch now[p] = state; {
			case !known || before.found == fsm.PeekJob || state.found != fsm.PeekJob || wakes(m, out, p, before.found):
			case lease < before.lapsesUntil:
				now[p] = before
			default:
				return fmt.Errorf("%+v: Peek said %v before, it would find a job now, and nothing wakes it: %+v %+v", p, before.found, out.Ready, out.Freed)
			}
		}
	}
	*lanes = now
	return nil
}

// samePeeks: for every lane of every live session Peek says what the naive machine would do.
func samePeeks(m *fsm.Machine, n *naive) error {
	for id, s := range n.sessions {
		if s.ended || !s.worker {
			continue
		}
		for lane := range s.lanes {
			want := fsm.PeekJob
			if empty, p := n.choose(s, uint32(lane)); p.job == nil {
				want = map[string]fsm.Peek{"nothing": fsm.PeekNothing, "at_capacity": fsm.PeekAtCapacity, "draining": fsm.PeekDraining}[empty]
			}
			if got := m.Peek(fsm.SessionID(id), uint32(lane)); got != want {
				return fmt.Errorf("session %d lane %d: Peek says %v, the naive machine %v", id, lane, got, want)
			}
		}
	}
	return nil
}

func wakes(m *fsm.Machine, out fsm.Outcome, p parkable, before fsm.Peek) bool {
	offer, ok := m.Offer(fsm.SessionID(p.session), p.lane)
	if slices.Contains(out.Reoffer, fsm.SessionID(p.session)) {
		return true
	}
	offer.FreeBytes = scheduler.SizeOf(offer.FreeBytes).Bytes() // as the leader parks it
	for _, f := range out.Freed {
		if uint64(f.Session) == p.session && f.Lane == p.lane && (offer.Limited || before == fsm.PeekAtCapacity) {
			return true
		}
	}
	if before == fsm.PeekAtCapacity {
		return false
	}
	for _, r := range out.Ready {
		if ok && r.Count > 0 && (offer.TakesJob(scheduler.Job{Queue: r.Queue, User: r.User, Size: r.Size, Kind: r.Kind}) || r.Any && offer.Takes(r.Queue, offer.User, 0)) {
			return true
		}
	}
	return out.Rescan
}
