package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A worker is warm for the latest affinities that it claimed. When the job whose turn it is has
// another, a lane takes a warm job of the same line instead, for at most affinity_wait since its last
// fair pick. The wait belongs to the lane and not to the job: in a backlog every job is old.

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

// bypassesUntil returns until when on the lease clock a lane can pass a job with this affinity in this
// queue; 0: it never does.
func (f *facts) bypassesUntil(w *warmth, lane uint32, affinity, queue string) int64 {
	if w == nil || affinity == "" || slices.Contains(w.Affinities, affinity) {
		return 0
	}
	q, _ := f.queues.Get(queue)
	wait := inherited(DefaultAffinityWaitMs, q.GetSettings().AffinityWaitMs, f.settings.AffinityWaitMs)
	switch {
	case wait == 0:
		return 0
	case w.Bypassing[lane] == 0:
		return later(f.lease, wait)
	}
	return later(w.Bypassing[lane]-1, wait)
}

// warmer returns the job that a lane takes instead of a cold one.
func (m *Machine) warmer(o scheduler.Offer, w *warmth, lane uint32, cold *choice) (choice, bool) {
	if m.bypassesUntil(w, lane, affinityOf(&cold.Job), cold.Job.Queue) <= m.lease {
		return choice{}, false
	}
	if b, _ := m.passed.Get(uint64(cold.Job.ID)); m.isHeld(b) {
		return choice{}, false
	}
	o.Chain, o.Only = []string{cold.Line}, &scheduler.Narrowing{Affinities: w.Affinities}
	warm, found := m.fairChoice(o)
	if !found {
		return choice{}, false
	}
	first := cold.Job
	if m.modeOf(cold.Line) != logv1.Mode_MODE_FIFO {
		o.Only, o.OnlyUser, o.User = nil, true, warm.Job.User
		own, found := m.board.Next(o)
		if !found { // a filter looks only so far
			return choice{}, false
		}
		first = own.Job
	}
	warm.Position, warm.bypass, warm.bypassed = cold.Position, logv1.Bypass_BYPASS_AFFINITY, cold.Job.ID
	return warm, warm.Job.Priority >= first.Priority
}

// warmthAfter returns what a worker has loaded after a lane took a job.
func (f *facts) warmthAfter(w *warmth, s *session, lane uint32, c *choice) *warmth {
	affinity := affinityOf(&c.Job)
	if w == nil && affinity == "" {
		return nil
	}
	next := &warmth{Session: s.id, Affinities: w.GetAffinities(), Bypassing: make([]int64, len(s.lanes))}
	copy(next.Bypassing, w.GetBypassing())
	if c.bypass != logv1.Bypass_BYPASS_AFFINITY {
		next.Bypassing[lane] = 0
	} else if next.Bypassing[lane] == 0 {
		next.Bypassing[lane] = f.lease + 1
	}
	if affinity != "" {
		others := slices.DeleteFunc(slices.Clone(next.Affinities), func(other string) bool { return other == affinity })
		next.Affinities = append([]string{affinity}, others[:min(len(others), s.keepsWarm()-1)]...)
	}
	return next
}

func (s *session) keepsWarm() int { return max(int(s.warm), 1) }

// setWarmth stores what a live worker has loaded; nil: nothing.
func (m *Machine) setWarmth(session uint64, w *warmth) {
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

// WarmFor visits the live workers that are warm for an affinity, until visit returns false.
func (m *Machine) WarmFor(affinity string, visit func(SessionID) bool) {
	m.warmWorkers.Ascend(warmWorker{affinity: affinity}, func(w warmWorker) bool {
		return w.affinity == affinity && visit(SessionID(w.session))
	})
}
