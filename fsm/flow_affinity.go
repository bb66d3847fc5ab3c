package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A worker is warm for the latest affinities that it claimed. When the job whose turn it is has
// another, a lane takes a warm job of the same line instead, for at most affinity_wait since its last
// fair pick. The age of a job cannot decide that: in a backlog every job is old.
//
// A fair pick can be another user's, so that rule alone could pass a job forever. From format version
// 9, a job is overdue affinity_wait after it was first passed. A lane takes the job that has been
// overdue longest, but only once in affinity_wait, so that many users do not mean many loads.

// warmth is immutable once stored; nil is that of a cold worker.
type warmth = logv1.WarmRecord

// warmWorker says that a live worker is warm for an affinity.
type warmWorker struct {
	affinity string
	session  uint64
}

func warmWorkerLess(a, b warmWorker) bool {
	return a.affinity < b.affinity || a.affinity == b.affinity && a.session < b.session
}

func affinityOf(j *scheduler.Job) string {
	if j.Shape == nil || j.Shape.Flow == nil {
		return ""
	}
	return j.Shape.Flow.Affinity
}

func (f *facts) affinityWait(queue string) int64 {
	q, _ := f.queues.Get(queue)
	return inherited(DefaultAffinityWaitMs, q.GetSettings().AffinityWaitMs, f.settings.AffinityWaitMs)
}

// mayPass reports whether a worker would rather take a warm job than one with this affinity in this queue.
func (f *facts) mayPass(w *warmth, affinity, queue string) bool {
	return w != nil && affinity != "" && !slices.Contains(w.Affinities, affinity) && f.affinityWait(queue) > 0
}

// waitEnds returns when on the lease clock affinity_wait is over for one of a lane's timers. One that
// has not started would start now.
func (f *facts) waitEnds(timers []int64, lane uint32, queue string) int64 {
	since := f.lease
	if len(timers) > 0 && timers[lane] != 0 {
		since = timers[lane] - 1
	}
	return later(since, f.affinityWait(queue))
}

// prefer returns the job that a lane of a warm worker takes when it is another job's turn.
func (m *machine) prefer(o scheduler.Offer, w *warmth, lane uint32, cold *choice) choice {
	queue := cold.Job.Queue
	if !m.mayPass(w, affinityOf(&cold.Job), queue) {
		return *cold
	}
	if b, _ := m.passed.Get(uint64(cold.Job.ID)); m.isHeld(b) {
		return *cold
	}
	if m.waitEnds(w.Preferring, lane, queue) <= m.lease {
		if overdue, found := m.overdue(&o, w, cold); found {
			return overdue
		}
	}
	if cold.forced = m.waitEnds(w.Bypassing, lane, queue) <= m.lease; !cold.forced {
		if warm, found := m.warmer(o, w, cold); found {
			return warm
		}
	}
	return *cold
}

// overdue returns the job of a cold one's line that has been overdue longest, among those that the
// offer can take and that are not warm.
func (m *machine) overdue(o *scheduler.Offer, w *warmth, cold *choice) (c choice, found bool) {
	latest, looks := m.lease-m.affinityWait(cold.Job.Queue), 0
	c = *cold
	c.forced = true
	m.overtakenOrder.Ascend(overtakenJob{line: cold.Line}, func(passed overtakenJob) bool {
		if looks++; passed.line != cold.Line || passed.at > latest || JobID(passed.id) == cold.Job.ID || looks > maxOverdueLooks {
			return false
		}
		if !m.board.Admits(JobID(passed.id)) {
			return true
		}
		rec, _ := m.jobs.FindActive(passed.id)
		j := boardJob(rec.Job)
		if found = !slices.Contains(w.Affinities, affinityOf(&j)) && !m.gated(j.Queue, j.User) && o.Finds(&j); found {
			c.Job, c.Delegated, c.bypass, c.bypassed = j, false, logv1.Bypass_BYPASS_OVERDUE, cold.Job.ID
		}
		return !found
	})
	at, passed := m.overtaken.Get(uint64(cold.Job.ID))
	return c, found || passed && at <= latest
}

// warmer returns the warm job that may pass a cold one.
func (m *machine) warmer(o scheduler.Offer, w *warmth, cold *choice) (choice, bool) {
	o.Chain, o.Only = []string{cold.Line}, &scheduler.Narrowing{Affinities: w.Affinities}
	warm, found := m.fairChoice(o)
	if !found {
		return choice{}, false
	}
	first := cold.Job
	if line := m.orderOf(&warm.Pick); m.modeOf(line) != logv1.Mode_MODE_FIFO || line != m.orderOf(&cold.Pick) {
		o.Chain, o.Only, o.OnlyUser, o.User = []string{line}, nil, m.modeOf(line) != logv1.Mode_MODE_FIFO, warm.Job.User
		own, found := m.board.Next(o)
		if !found { // a filter looks only so far
			return choice{}, false
		}
		first = own.Job
	}
	warm.Position, warm.bypass, warm.bypassed = cold.Position, logv1.Bypass_BYPASS_AFFINITY, cold.Job.ID
	if first.ID != warm.Job.ID { // a user whose warm jobs keep starting may never be first in line
		warm.overtook = first.ID
	}
	return warm, warm.Job.Priority >= first.Priority
}

// warmthAfter returns what a worker has loaded after a lane took a job.
func (f *facts) warmthAfter(w *warmth, s *session, lane uint32, c *choice) *warmth {
	affinity := affinityOf(&c.Job)
	if w == nil && affinity == "" {
		return nil
	}
	passes := c.bypass == logv1.Bypass_BYPASS_AFFINITY
	timers := func(old []int64, resets bool) []int64 {
		list := make([]int64, len(s.lanes))
		if copy(list, old); resets {
			list[lane] = 0
		} else if passes && list[lane] == 0 {
			list[lane] = f.lease + 1
		}
		return list
	}
	next := &warmth{Session: s.id, Affinities: w.GetAffinities(), Bypassing: timers(w.GetBypassing(), !passes)}
	if f.rules >= formatBounds {
		next.Preferring = timers(w.GetPreferring(), c.forced)
	}
	if affinity != "" {
		others := slices.DeleteFunc(slices.Clone(next.Affinities), func(other string) bool { return other == affinity })
		next.Affinities = append([]string{affinity}, others[:min(len(others), s.keepsWarm()-1)]...)
	}
	return next
}

func (s *session) keepsWarm() int { return max(int(s.warm), 1) }

// setWarmth stores what a live worker has loaded; nil: nothing.
func (m *machine) setWarmth(session uint64, w *warmth) {
	live := m.live[session]
	if !slices.Equal(live.warmth.GetAffinities(), w.GetAffinities()) {
		for _, affinity := range live.warmth.GetAffinities() {
			m.warmWorkers.Delete(warmWorker{affinity, session})
		}
		for _, affinity := range w.GetAffinities() {
			m.warmWorkers.Set(warmWorker{affinity, session})
		}
	}
	if live.warmth = w; w == nil {
		m.warmths.Delete(session)
	} else {
		m.warmths.Set(session, w)
	}
}

func (m *machine) WarmFor(affinity string, visit func(SessionID) bool) {
	m.warmWorkers.Ascend(warmWorker{affinity: affinity}, func(w warmWorker) bool {
		return w.affinity == affinity && visit(SessionID(w.session))
	})
}
