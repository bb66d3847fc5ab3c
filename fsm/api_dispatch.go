package fsm

// The reads with which a leader admits commands and decides which parked claims to wake.

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Checks before a command is proposed.

// Judge returns why a sender is not authorized for a command, or nil. The jobs of a bulk command
// are authorized individually when it is applied, not here.
//
//go:noinline
func (m *Machine) Judge(by string, c *logv1.Command) *logv1.Refusal {
	return m.impl.(*machine).Judge(by, c)
}

// Answered reports whether a request number has a stored result. A different request with that
// number would be refused.
//
//go:noinline
func (m *Machine) Answered(s SessionID, number uint64) bool {
	return m.impl.(*machine).Answered(s, number)
}

// IsRepeat reports whether the state already holds the outcome of a command, so that applying it
// adds no job: its session has a result for its number, or all its jobs have known idempotency
// keys.
//
//go:noinline
func (m *Machine) IsRepeat(c *logv1.Command) bool { return m.impl.(*machine).IsRepeat(c) }

// IsLimited reports whether a new job would have to wait for a limit.
//
//go:noinline
func (m *Machine) IsLimited(n *logv1.NewJob) bool { return m.impl.(*machine).IsLimited(n) }

// What a lane can claim.

// Peek reports whether a claim of a lane would get a job now.
//
//go:noinline
func (m *Machine) Peek(id SessionID, lane uint32) Peek { return m.impl.(*machine).Peek(id, lane) }

// Offer returns the most that a lane can take now, for parking its claim. A hold or a back-off can
// leave it less. It returns false if the lane cannot claim.
//
//go:noinline
func (m *Machine) Offer(id SessionID, lane uint32) (scheduler.Offer, bool) {
	return m.impl.(*machine).Offer(id, lane)
}

// Refuses reports whether a lane could not take a new job even though its chain and scope name it:
// it lacks the exact memory or the resources, holds them for another job, or is backed off.
//
//go:noinline
func (m *Machine) Refuses(ref LaneRef, n *logv1.NewJob) bool {
	return m.impl.(*machine).Refuses(ref, n)
}

// KindsMatter reports whether a live worker has a scope, so that a job's kind can decide which
// worker gets it.
//
//go:noinline
func (m *Machine) KindsMatter() bool { return m.impl.(*machine).KindsMatter() }

// ScopesFor lists the scopes of the workers that may get such a job. A nil scope accepts every job.
//
//go:noinline
func (m *Machine) ScopesFor(queue, user, kind string) []*scheduler.Scope {
	return m.impl.(*machine).ScopesFor(queue, user, kind)
}

// Finders lists the scopes of the workers whose claim would find a job where these ready jobs are,
// ignoring exclusions. The list is empty if no job is left there. A nil scope accepts every job.
//
//go:noinline
func (m *Machine) Finders(r Ready) []*scheduler.Scope { return m.impl.(*machine).Finders(r) }

// WarmFor visits the live workers that are warm for an affinity, until visit returns false.
//
//go:noinline
func (m *Machine) WarmFor(affinity string, visit func(SessionID) bool) {
	m.impl.(*machine).WarmFor(affinity, visit)
}

// Capacity that is about to become free.

// Contended reports in constant time whether Opens can find anything.
//
//go:noinline
func (m *Machine) Contended() bool { return m.impl.(*machine).Contended() }

// Opens returns what the end of a live claim of this session would free, if anything.
//
//go:noinline
func (m *Machine) Opens(session SessionID, fence Fence) (Opening, bool) {
	return m.impl.(*machine).Opens(session, fence)
}

// CouldUse reports whether a claim of another lane would get a job because of the opening.
//
//go:noinline
func (m *Machine) CouldUse(o *Opening, ref LaneRef) bool {
	return m.impl.(*machine).CouldUse(o, ref)
}

// DueOpenings lists the whole limits with pending jobs that a batch at this time would open. The
// queue that had a limit last is left out, unless it is the only one: its workers may be busy
// rather than parked, and must not always lose to parked ones, nor always win.
//
//go:noinline
func (m *Machine) DueOpenings(nowMs int64) (list []Opening) {
	return m.impl.(*machine).DueOpenings(nowMs)
}

// The choice of a worker.

// LaneState returns the free capacity and load of a lane, or the zero value for an unknown lane.
//
//go:noinline
func (m *Machine) LaneState(ref LaneRef) LaneState { return m.impl.(*machine).LaneState(ref) }

// NextFor describes the job that a claim of the lane would get now.
//
//go:noinline
func (m *Machine) NextFor(ref LaneRef) (Ready, bool) { return m.impl.(*machine).NextFor(ref) }

// NextIn describes the first job of a queue that a worker of unlimited size could start now.
//
//go:noinline
func (m *Machine) NextIn(queue string) (Ready, bool) { return m.impl.(*machine).NextIn(queue) }

// IsAutoscaled reports whether a queue has a cold_start.
//
//go:noinline
func (m *Machine) IsAutoscaled(queue string) bool { return m.impl.(*machine).IsAutoscaled(queue) }
