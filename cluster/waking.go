package cluster

import (
	"cmp"
	"maps"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// rescanStep is how many lanes with parked claims are looked at between two batches when any of them may have something.
const rescanStep = 256

// wish is a kind of job for which a parked claim was woken; zero Count: none.
type wish = fsm.Ready

// grants reports whether a claim got a job of the kind for which it was woken. It may have got another one, that its chain prefers.
func grants(result *logv1.Result, w *wish) bool {
	job := result.GetClaim().GetJob()
	return job != nil && job.GetQueue() == w.Queue && (w.Any ||
		job.GetUser() == w.User && scheduler.SizeOf(job.GetMemoryBytes()) == w.Size && (w.Kind == "" || job.GetKind() == w.Kind))
}

// newJobs returns the jobs that a command is expected to add, with the fields that wakeFor reads.
func (l *leadership) newJobs(m *fsm.Machine, command *logv1.Command) (jobs []*logv1.NewJob) {
	enqueue := command.GetEnqueueChildren()
	if enqueue == nil || len(l.byAge) == 0 {
		return command.GetEnqueue().GetJobs()
	}
	user := m.JobWithoutPayload(m.ClaimedJob(fsm.Fence(enqueue.GetFence()))).GetUser()
	for _, child := range enqueue.GetChildren() {
		j := child.GetJob()
		jobs = append(jobs, &logv1.NewJob{User: user, Queue: j.GetQueue(), Kind: j.GetKind(), MemoryBytes: j.GetMemoryBytes(), Limits: j.GetLimits(),
			DelayMs: j.GetDelayMs(), RunAtMs: j.GetRunAtMs(), Coordinator: j.GetCoordinator()})
	}
	return jobs
}

// wakeFor wakes parked claims for the jobs that a command of the same batch makes.
func (l *leadership) wakeFor(m *fsm.Machine, b *batch, jobs []*logv1.NewJob) (claims []*pending) {
	byKind := len(l.byAge) > 0 && m.KindsMatter()
	for _, job := range jobs {
		if len(l.byAge) == 0 || b.weight >= packCommands {
			return claims
		}
		if mayStartLater(job) || b.behind(m, job.GetCoordinator()) || m.IsLimited(job) {
			continue
		}
		w := wish{Queue: job.GetQueue(), User: job.GetUser(), Size: scheduler.SizeOf(job.GetMemoryBytes()), Count: 1,
			MemoryBytes: job.GetMemoryBytes(), Needs: job.GetLimits().GetNeeds(), Affinity: job.GetLimits().GetAffinity()}
		if w.Queue == "" {
			w.Queue = fsm.DefaultQueue
		}
		if byKind {
			w.Kind = job.GetKind()
		}
		// The job is not there yet, so nothing is what a claim with room for it finds.
		p, _ := l.place(m, &w, m.ScopesFor(w.Queue, w.User, w.Kind), func(lane fsm.LaneRef, found fsm.Peek) bool {
			return (found == fsm.PeekNothing || found == fsm.PeekJob) && !m.Refuses(lane, job)
		})
		if p == nil {
			continue
		}
		l.unpark(p)
		p.wish = w
		l.depart(b, p)
		claims = append(claims, p)
	}
	return claims
}

// mayStartLater reports whether a new job is likely to be scheduled. If it is pending after all, the
// machine says so, and a claim joins the next batch.
func mayStartLater(job *logv1.NewJob) bool {
	l := job.GetLimits()
	return job.GetDelayMs() > 0 || job.GetRunAtMs() > 0 || l.GetDebounceMs() > 0 || l.GetOpen() || len(l.GetAfter()) > 0
}

// behind tells whether a new job of a coordinator comes behind another one, so that nobody can claim it in this batch. When its turn
// comes the machine says so.
func (b *batch) behind(m *fsm.Machine, coordinator string) bool {
	if coordinator == "" {
		return false
	}
	if c, _, _, _ := m.Coordinator(coordinator, 0); c.Busy != 0 || c.Head != 0 || b.coordinated[coordinator] {
		return true
	}
	if b.coordinated == nil {
		b.coordinated = make(map[string]bool)
	}
	b.coordinated[coordinator] = true
	return false
}

// place reserves room for a job in the best lane, and returns that lane's oldest claim. Only workers with one of the scopes count, and lanes
// for which good is true. If the job is placed without a claim, the lane is expected to send one.
func (l *leadership) place(m *fsm.Machine, job *wish, scopes []*scheduler.Scope, good func(fsm.LaneRef, fsm.Peek) bool) (p *pending, placed bool) {
	var full []fsm.LaneRef
	choice := l.waiters.Choose(m, job, scopes, func(ref fsm.LaneRef) bool {
		look := m.Peek(ref.Session, ref.Lane)
		// A freed limit is never deferred, because another queue would take it meanwhile.
		if look == fsm.PeekAtCapacity || l.isExpected(ref) && (job.Any || !l.mayDefer(m, ref)) {
			full = append(full, ref)
			return false
		}
		return good(ref, look)
	})
	for _, ref := range full {
		if lane := l.lane(ref); lane != nil {
			l.rest(lane)
		} else if len(l.expected) > deferredJobs { // too many to skip again for each job
			l.stopExpecting(ref)
		}
	}
	if choice.GaveUp {
		l.rescanAll() // a few at a time, between batches
	}
	if !choice.Found {
		return nil, false
	}
	if lane := l.lane(choice.Lane); lane != nil {
		l.expectNext(m, lane, job)
		p = lane.oldest()
	}
	l.waiters.Reserve(choice.Lane, job)
	return p, true
}

// placeReady is place for a job that is pending. A wish for any job goes by the queue's next job, if some lane can take that.
func (l *leadership) placeReady(m *fsm.Machine, w *wish, scopes []*scheduler.Scope) (p *pending, placed bool) {
	if w.Any {
		if next, found := m.NextIn(w.Queue); found {
			next.Any = true
			p, placed = l.place(m, &next, m.ScopesFor(next.Queue, next.User, next.Kind), finds)
		}
	}
	if placed {
		return p, true
	}
	return l.place(m, w, scopes, finds)
}

// rerank ends the reservations for a batch, and tells the index which workers may have started a job in it.
func (l *leadership) rerank(b *batch) {
	for _, ref := range l.waiters.Release() {
		if l.lane(ref) != nil {
			l.open(ref)
		}
	}
	if l.waiters.Len() == 0 {
		return
	}
	for _, p := range b.pending {
		if p.claim != nil {
			l.waiters.Changed(p.lane().Session)
		} else if finish := p.command.GetFinish(); finish != nil {
			l.waiters.Changed(fsm.SessionID(finish.GetSession()))
		}
	}
}

// finds is the look of a claim that would get a job now.
func finds(_ fsm.LaneRef, found fsm.Peek) bool { return found == fsm.PeekJob }

// wakeAfter wakes parked claims for what a batch made ready, and for what the claims that were woken into it may have left.
func (l *leadership) wakeAfter(m *fsm.Machine, outcome *fsm.Outcome, missed []wish, granted map[wish]bool) {
	l.forgetEnded(outcome.Events)
	for _, freed := range outcome.Freed {
		l.waiters.Changed(freed.Session)
	}
	if len(l.byAge) == 0 {
		l.rescan, l.rescanAgain, l.ajar = nil, false, nil
		l.deferred, l.deferUntil = nil, 0
		return
	}
	for i := range outcome.Events {
		switch e := &outcome.Events[i]; e.Kind {
		case fsm.SessionReplaced, fsm.SessionEnded, fsm.WorkerDraining:
			for _, p := range l.ofSession(e.Session) {
				l.unpark(p)
				l.hurry(p)
			}
		}
	}
	for _, freed := range outcome.Freed {
		l.reoffer(m, freed)
	}
	slices.Sort(outcome.Reoffer)
	for _, session := range slices.Compact(outcome.Reoffer) {
		l.reofferAll(m, session)
	}
	l.rouseAjar(m)
	l.placeDeferred(m)
	for _, r := range outcome.Ready {
		l.wakeReady(m, r)
	}
	for _, w := range missed {
		if !slices.Contains(l.deferred, w) {
			l.wakeReady(m, w)
		}
	}
	l.wakeLeft(m, granted)
	if outcome.Rescan {
		l.rescanAll()
	}
}

func (l *leadership) wakeReady(m *fsm.Machine, w wish) {
	scopes := m.Finders(w)
	if len(scopes) == 0 {
		return
	}
	if w.Any && l.bound > 0 {
		l.rescanAll() // the index knows no "any user" for workers that serve one
	}
	one := w
	one.Count = 1
	for range w.Count {
		p, placed := l.placeReady(m, &w, scopes)
		switch {
		case !placed:
			return
		case p == nil:
			l.deferJob(one)
		default:
			l.rouse(p, one)
		}
	}
}

// wakeLeft wakes one more claim for each wish that was granted, if jobs of its kind are left and nobody is on the way for them: the claim may have
// got a job that became ready in the same batch, and then nobody was woken for that one.
func (l *leadership) wakeLeft(m *fsm.Machine, granted map[wish]bool) {
	if len(granted) == 0 {
		return
	}
	for _, p := range l.woken {
		delete(granted, p.wish)
	}
	for _, w := range l.deferred {
		delete(granted, w)
	}
	kinds := slices.SortedFunc(maps.Keys(granted), func(a, b wish) int {
		return cmp.Or(cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.User, b.User), cmp.Compare(a.MemoryBytes, b.MemoryBytes), cmp.Compare(a.Kind, b.Kind),
			cmp.Compare(a.Affinity, b.Affinity), cmp.Compare(a.Needs, b.Needs))
	})
	for _, w := range kinds {
		l.wakeReady(m, w)
	}
}

// reoffer a lane in which a job has ended. If it did not rest and has no memory budget, it can take no more than before.
func (l *leadership) reoffer(m *fsm.Machine, freed fsm.LaneRef) {
	lane := l.lane(freed)
	if lane == nil || !lane.rests && !lane.offer.Limited {
		return
	}
	offer, ok := m.Offer(freed.Session, freed.Lane)
	if !ok { // it is full again, or its claims were told of its end
		return
	}
	l.reshelve(lane, offer)
	l.rouseLane(m, lane, 1)
}

// reofferAll looks at every lane of a worker again, those with the oldest claims first.
func (l *leadership) reofferAll(m *fsm.Machine, session fsm.SessionID) {
	for _, lane := range slices.SortedFunc(maps.Values(l.sessions[session]), olderClaimFirst) {
		if offer, ok := m.Offer(session, lane.ref.Lane); ok {
			l.reshelve(lane, offer)
			l.rouseLane(m, lane, 1)
		}
	}
}

func olderClaimFirst(a, b *parkedLane) int { return cmp.Compare(a.oldest().age, b.oldest().age) }

// rouseLane wakes up to count claims if a lane would get a job: its own, or those of lanes that suit the job better. How many jobs there are is
// not known; so each of them has two more woken while there are any, and few go into a batch in vain.
func (l *leadership) rouseLane(m *fsm.Machine, lane *parkedLane, count int) {
	if lane.claims.Len() == 0 { // they were woken for another lane of its worker
		return
	}
	job, found := m.NextFor(lane.ref)
	if !found {
		offer, hasSlot := m.Offer(lane.ref.Session, lane.ref.Lane)
		if !hasSlot {
			l.rest(lane)
		} else if lane.rests {
			l.reshelve(lane, offer)
		}
		return
	}
	for range min(count, lane.claims.Len()) {
		best := l.waiters.Instead(m, lane.ref, &job)
		if l.isExpected(best) {
			best = lane.ref
		}
		l.waiters.Reserve(best, &job)
		p := l.lane(best).oldest()
		l.rouse(p, wish{})
		p.finder = lane.ref
	}
}

// open notes that a lane is to be looked at. The caller holds mu.
func (l *leadership) open(lane fsm.LaneRef) {
	l.ajar = append(l.ajar, lane)
	poke(l.work)
}

// ofSession lists the parked claims of a session, oldest first.
func (l *leadership) ofSession(session fsm.SessionID) (list []*pending) {
	for _, lane := range l.sessions[session] {
		list = append(list, lane.claims.Values()...)
	}
	slices.SortFunc(list, func(a, b *pending) int { return cmp.Compare(a.age, b.age) })
	return list
}

// rescanAll has every lane looked at, those with the oldest claims first. One that goes on ends first, else the last lanes might never be reached.
func (l *leadership) rescanAll() {
	l.rescanAgain = true
	poke(l.work)
}

// nextRescan lists the lanes that are looked at now.
func (l *leadership) nextRescan() (step []fsm.LaneRef) {
	if len(l.rescan) == 0 && l.rescanAgain {
		l.rescanAgain = false
		var lanes []*parkedLane
		for _, session := range l.sessions {
			for _, lane := range session {
				lanes = append(lanes, lane)
			}
		}
		slices.SortFunc(lanes, olderClaimFirst)
		for _, lane := range lanes {
			l.rescan = append(l.rescan, lane.ref)
		}
	}
	n := min(len(l.rescan), rescanStep)
	step, l.rescan = l.rescan[:n], l.rescan[n:]
	return step
}

// passOn the wish of a woken claim that takes nothing. The caller holds mu.
func (l *leadership) passOn(w wish) {
	if w.Count > 0 {
		l.orphans = append(l.orphans, w)
		poke(l.work)
	}
}

// rouseAjar looks at the lanes that may have more.
func (l *leadership) rouseAjar(m *fsm.Machine) {
	ajar := l.ajar
	l.ajar = nil
	for _, ref := range ajar {
		if lane := l.lane(ref); lane != nil {
			l.rouseLane(m, lane, 2)
		}
	}
}

// look for takers of what is left over, and at the next lanes of a rescan.
func (l *leadership) look(m *fsm.Machine) {
	l.sweepExpected()
	l.waiters.Tidy(m)
	l.rouseAjar(m)
	orphans := l.orphans
	l.orphans = nil
	for _, w := range orphans {
		l.wakeReady(m, w)
	}
	for _, ref := range l.nextRescan() {
		if lane := l.lane(ref); lane != nil {
			l.rouseLane(m, lane, 1)
		}
	}
}
