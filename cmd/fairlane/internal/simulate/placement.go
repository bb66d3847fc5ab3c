package simulate

import (
	"cmp"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

func (l *lane) ref() fsm.LaneRef {
	return fsm.LaneRef{Session: fsm.SessionID(l.of.session), Lane: l.at}
}

// parkLane parks a claim, as the youngest.
func (e *engine) parkLane(l *lane) {
	e.ages++
	l.parked, l.age = true, e.ages
	e.parked = append(e.parked, l)
	e.pool.Set(l.ref(), l.age)
}

// unparkLane removes the parked claim of a lane.
func (e *engine) unparkLane(l *lane) {
	at, _ := slices.BinarySearchFunc(e.parked, l.age, func(other *lane, age uint64) int { return cmp.Compare(other.age, age) })
	l.parked = false
	e.parked = slices.Delete(e.parked, at, at+1)
	e.pool.Remove(l.ref())
}

// taker returns the lane that the leader would choose for the job that a parked lane finds, or nil
// if it finds none.
func (e *engine) taker(finder *lane) *lane {
	job, found := e.m.NextFor(finder.ref())
	if !found {
		return nil
	}
	best := e.pool.Instead(e.m, finder.ref(), &job)
	return e.workers[uint64(best.Session)].lanes[best.Lane]
}
