package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// heartbeat renews the leases of the listed claims and names those of the session that are not listed.
func (m *machine) heartbeat(h *logv1.Heartbeat, r *heartbeatReply) {
	res := r.result
	if res.Refusal = checkFences(h.GetFences()); res.Refusal != nil {
		return
	}
	s, refusal := m.touch(h.GetSession())
	if res.Refusal = refusal; refusal != nil {
		return
	}
	if h.GetResumable() {
		m.markResumable(s)
	}
	out := &r.out
	out.Draining = s.draining
	if out.Statuses = r.statuses[:0]; len(h.GetFences()) > len(r.statuses) {
		out.Statuses = make([]logv1.ClaimStatus, 0, len(h.GetFences()))
	}
	for _, fence := range h.GetFences() {
		out.Statuses = append(out.Statuses, m.beat(s.id, fence))
	}
	listed := h.GetFences()
	if !slices.IsSorted(listed) {
		listed = slices.Clone(listed)
		slices.Sort(listed)
	}
	for _, fence := range m.live[s.id].fences {
		if _, ok := slices.BinarySearch(listed, fence); !ok {
			out.Unlisted = append(out.Unlisted, fence)
		}
	}
	r.value.Heartbeat = out
	res.Value = &r.value
}

// end is when the claim's timer is due.
func (c claim) end() int64 {
	if c.runEnds > 0 {
		return min(c.ends, c.runEnds)
	}
	return c.ends
}

func (m *machine) beat(session, fence uint64) logv1.ClaimStatus {
	c, rec, ok := m.held(session, fence)
	if !ok {
		return logv1.ClaimStatus_CLAIM_STATUS_LOST
	}
	return m.renew(fence, c, rec)
}

// renew makes the lease of a live claim whole again.
func (m *machine) renew(fence uint64, c claim, rec *jobRec) logv1.ClaimStatus {
	before := c.end()
	c.ends = later(m.lease, c.lease)
	if c.charges.GetLine() != "" && c.charges.ChargedMs < m.lease {
		c.charges = proto.CloneOf(c.charges)
		m.chargeRun(c.charges, rec.Job.User, m.lease, false)
	}
	m.claims.Set(fence, c)
	if c.end() != before {
		m.leaseEnds.Set(stamp{c.end(), fence})
		m.leaseEnds.Delete(stamp{before, fence})
	}
	if rec.Job.State == cancelled {
		return logv1.ClaimStatus_CLAIM_STATUS_CANCELLED
	}
	return logv1.ClaimStatus_CLAIM_STATUS_OK
}

// loss is why a claim was lost.
type loss struct {
	event       EventKind
	retry, last logv1.StepKind
	text        string
}

func isLossError(text string) bool {
	return text == leaseError || text == runLimitError || text == goneError
}

var (
	byLease    = loss{LeaseEnded, logv1.StepKind_STEP_KIND_LEASE_ENDED_RETRY, logv1.StepKind_STEP_KIND_LEASE_ENDED, leaseError}
	byRunLimit = loss{RunLimit, logv1.StepKind_STEP_KIND_RUN_LIMIT_RETRY, logv1.StepKind_STEP_KIND_RUN_LIMIT, runLimitError}
	byGone     = loss{LeaseEnded, logv1.StepKind_STEP_KIND_WORKER_GONE_RETRY, logv1.StepKind_STEP_KIND_WORKER_GONE, goneError}
)

// lose ends a claim whose lease or run limit ended, or whose worker is gone.
func (m *machine) lose(fence uint64, why loss) {
	c, _ := m.claims.Get(fence)
	old := m.claimed(c)
	m.drop(fence, withoutRefund(c), old.Job)
	m.news(c.session)
	if old.Job.State == cancelled {
		m.endCancelled(old, why.last)
		m.claimEvent(why.event, fence, c, old.Job, cancelled)
		return
	}
	m.trackFailure(c.session, old.Job)
	rec := old.Edit()
	rec.Job.Charged++
	if m.rules >= formatBounds {
		rec.Job.Error = why.text
	}
	if why.event == RunLimit { // or a retry loop would use up the next attempt on replaying them
		m.forgetUnsettled(rec.Job, nil)
	}
	never := m.onTimeout(rec.Job) == logv1.OnTimeout_ON_TIMEOUT_FAIL
	m.again(old, rec, 0, ending{state: timedOut, never: never, retry: why.retry, last: why.last})
	m.claimEvent(why.event, fence, c, old.Job, rec.Job.State)
}
