package simulate

import (
	"cmp"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// wakeups are the reasons why a parked claim may now find a job. Like the leader, the engine follows
// these instead of asking every lane, so that the cost of a job does not grow with the workers.
type wakeups struct {
	lanes []*lane     // that may have more room
	jobs  []fsm.JobID // that became pending
	all   bool        // something else changed, such as a limit
}

func (e *engine) noteWakeups(out *fsm.Outcome) {
	unexplained := 0
	for i := range out.Ready {
		unexplained += out.Ready[i].Count
	}
	for i := range out.Events {
		if out.Events[i].Kind == fsm.JobReady {
			e.wake.jobs = append(e.wake.jobs, out.Events[i].Job)
			unexplained--
		}
	}
	for _, session := range out.Reoffer {
		if w := e.workers[uint64(session)]; w != nil {
			e.wake.lanes = append(e.wake.lanes, w.lanes...)
		}
	}
	e.wake.all = e.wake.all || out.Rescan || unexplained > 0 || slices.ContainsFunc(out.Ready, func(r fsm.Ready) bool { return r.Any })
}

// claims starts jobs on parked lanes until none finds a job.
func (e *engine) claims() (err error) {
	for w := &e.wake; err == nil; {
		switch {
		case w.all:
			w.all = false
			err = e.wakeAll()
		case len(w.lanes) > 0:
			lanes := w.lanes
			w.lanes = nil
			err = e.wakeLanes(lanes)
		case len(w.jobs) > 0:
			if l := e.laneFor(w.jobs[0]); l != nil {
				err = e.claim(l) // it can get another job, so this one stays
			} else {
				w.jobs = w.jobs[1:]
			}
		default:
			return nil
		}
	}
	return err
}

func (e *engine) wakeAll() error {
	for i, more := 0, e.anyClaimable(); more && i < len(e.parked); {
		l := e.taker(e.parked[i])
		if l == nil {
			i++
			continue
		}
		if l.age < e.parked[i].age {
			i--
		}
		if err := e.claim(l); err != nil {
			return err
		}
		more = e.anyClaimable()
	}
	return nil
}

func (e *engine) anyClaimable() bool {
	_, found := e.m.NextIn(scheduler.Any)
	return found
}

// wakeLanes gives each of the lanes one turn, the oldest claim first.
func (e *engine) wakeLanes(lanes []*lane) error {
	slices.SortStableFunc(lanes, func(a, b *lane) int { return cmp.Compare(a.age, b.age) })
	for _, finder := range slices.Compact(lanes) {
		if !finder.parked {
			continue
		}
		if l := e.taker(finder); l != nil {
			e.wake.lanes = append(e.wake.lanes, finder)
			if err := e.claim(l); err != nil {
				return err
			}
		}
	}
	return nil
}

// laneFor returns the lane to wake for a job, or nil if there is none or the job is no longer pending.
func (e *engine) laneFor(id fsm.JobID) *lane {
	j, _ := e.m.Job(id)
	if j.GetState() != logv1.State_STATE_PENDING || !e.anyClaimable() {
		return nil
	}
	job := fsm.Ready{Queue: j.GetQueue(), User: j.GetUser(), MemoryBytes: j.GetMemoryBytes(), Needs: j.GetLimits().GetNeeds(), Affinity: j.GetLimits().GetAffinity()}
	choice := e.pool.Choose(e.m, &job, e.m.ScopesFor(job.Queue, job.User, j.GetKind()), func(ref fsm.LaneRef) bool {
		return e.m.Peek(ref.Session, ref.Lane) == fsm.PeekJob
	})
	if !choice.Found {
		e.wake.all = choice.GaveUp
		return nil
	}
	return e.taker(e.workers[uint64(choice.Lane.Session)].lanes[choice.Lane.Lane])
}

func (e *engine) claim(l *lane) error {
	e.unparkLane(l)
	e.touched = append(e.touched, l) // it parks again even if the claim only expires a job
	return e.apply([]*logv1.Command{{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: l.of.session, Lane: l.at}}}})
}

// park gives each touched lane a parked claim if it has a free slot, and otherwise none.
func (e *engine) park() {
	for _, l := range e.touched {
		e.pool.Changed(l.ref().Session)
		switch free := !l.of.drains && l.taken < l.slots; {
		case free && !l.parked:
			e.parkLane(l)
		case !free && l.parked:
			e.unparkLane(l)
		}
	}
	e.wake.lanes = append(e.wake.lanes, e.touched...)
	e.touched = e.touched[:0]
	e.pool.Tidy(e.m)
}
