package fsm

import (
	"cmp"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Since format version 10, a parent waits if max_jobs or max_bytes of a user, queue or key rejects its
// child. Parents could fill the quota and wait forever, so the children at each depth can always use
// a tenth of it, and at least one job. The deepest children need nothing more, so they finish and
// make room.
//
// Every job that settles resumes one waiting parent for each of its quotas. A timer covers the rest,
// such as a quota that was raised. Nothing is reserved, so a resumed parent may have to wait again.

// generation is the unfinished children at one depth that count toward the quotas of a holder.
type generation struct {
	of, name string // as in a refusal
	depth    uint32
}

func generationsOf(j *logv1.Job) [3]generation {
	depth := j.Resume.GetDepth()
	return [...]generation{{"user", j.User, depth}, {"queue", j.Queue, depth}, {"key", keyName(j.By), depth}}
}

func (l *ledger) countGenerations(j *logv1.Job, jobs, bytes int64) {
	for _, g := range generationsOf(j) {
		tally(l.childJobs, g, jobs)
		tally(l.childBytes, g, bytes)
	}
}

// childBytesParam is in the refusal of a child that will fit once other jobs have finished.
const childBytesParam = "child_bytes"

// checkJobQuota checks max_jobs and max_bytes of one holder. The depth is 0 except for a child.
func (m *machine) checkJobQuota(g generation, held, asked *holding, maxJobs, maxBytes int64) *logv1.Refusal {
	bytes := asked[heldJobBytes]
	if g.depth == 0 || !m.keepsTurns() {
		return exceedsJobs(g.of, g.name, held, asked, maxJobs, maxBytes)
	}
	if maxBytes > 0 && bytes > maxBytes { // no wait would help
		return exceedsJobs(g.of, g.name, held, asked, 0, maxBytes)
	}
	children := m.ledger.childJobs[g]
	if children == 0 || children < maxJobs/childQuotaDivisor {
		maxJobs = 0
	}
	if children == 0 || m.ledger.childBytes[g]+bytes <= maxBytes/childQuotaDivisor {
		maxBytes = 0
	}
	refusal := exceedsJobs(g.of, g.name, held, asked, maxJobs, maxBytes)
	if refusal != nil {
		refusal.Params = append(refusal.Params, &logv1.Param{Key: childBytesParam, Value: decimal(bytes)})
	}
	return refusal
}

// fullQuotaOf returns the quota in a refusal, or nil unless a parent can wait for it.
func fullQuotaOf(refusal *logv1.Refusal) *logv1.FullQuota {
	params := map[string]string{}
	for _, p := range refusal.GetParams() {
		params[p.Key] = p.Value
	}
	if params[childBytesParam] == "" {
		return nil
	}
	bytes, _ := strconv.ParseInt(params[childBytesParam], 10, 64)
	return &logv1.FullQuota{Of: params["of"], Name: params["name"], ChildBytes: bytes}
}

// offerQuotaWait lets a running parent without unfinished children wait for the quota that rejected
// one. The result then counts that child as unfinished, which makes workers of every release suspend.
func (m *machine) offerQuotaWait(old *jobRec, out *logv1.ChildrenResult) {
	quota := fullQuotaOf(out.Refusal)
	if quota == nil {
		return
	}
	rec := old.Edit()
	quota.Attempt, out.Unfinished = rec.Job.Attempt, 1
	editResume(rec.Job).FullQuota = quota
	m.put(old, rec)
}

// awaitedQuota returns the quota for which a job is suspended, or nil.
func awaitedQuota(j *logv1.Job) *logv1.FullQuota { return j.Resume.GetSuspension().GetQuota() }

// isStillFull reports whether a parent must continue to wait for a quota that rejected its child.
func (m *machine) isStillFull(parent *logv1.Job, q *logv1.FullQuota) bool {
	d := demand{party: party{depth: parent.Resume.GetDepth() + 1}, adds: holding{heldJobs: 1, heldJobBytes: q.ChildBytes}}
	var refusal *logv1.Refusal
	switch q.Of {
	case "user":
		d.user = q.Name
		refusal = m.checkUserQuota(&d)
	case "queue":
		d.queue = q.Name
		refusal = m.checkQueueQuota(&d)
	default:
		d.key = m.limitedKey(q.Name)
		refusal = m.checkKeyQuota(d.party, &d.adds)
	}
	return fullQuotaOf(refusal) != nil
}

// quotaStepFields marks the steps with which a wait for a quota begins and ends.
func quotaStepFields() []byte {
	return wire.AppendNumber(nil, stepReason, uint64(logv1.Reason_REASON_QUOTA_EXCEEDED))
}

// resumeIfRoom resumes a job that is suspended for a quota, unless it must continue to wait.
func (m *machine) resumeIfRoom(old *jobRec) bool {
	if m.isStillFull(old.Job, awaitedQuota(old.Job)) {
		return false
	}
	m.resume(old, old.Edit(), logv1.StepKind_STEP_KIND_DUE, quotaStepFields()...)
	return true
}

// recheckQuota handles the timer of a job that is suspended for a quota.
func (m *machine) recheckQuota(old *jobRec) {
	if !m.resumeIfRoom(old) {
		rec := old.Edit()
		rec.Job.DueMs = m.postponedUntil(old.Job)
		m.reindex(old, rec)
	}
}

// quotaWaiter is a parent that is suspended until it can add a child to a generation.
type quotaWaiter struct {
	generation
	place, job uint64
}

func quotaWaiterOf(j *logv1.Job) quotaWaiter {
	q := awaitedQuota(j)
	return quotaWaiter{generation{q.Of, q.Name, j.Resume.Depth + 1}, j.Place, j.Id}
}

// quotaWaiterLess orders the waiters of each holder deepest first, and then by place.
func quotaWaiterLess(a, b quotaWaiter) bool {
	return cmp.Or(cmp.Compare(a.of, b.of), cmp.Compare(a.name, b.name), cmp.Compare(b.depth, a.depth),
		cmp.Compare(a.place, b.place), cmp.Compare(a.job, b.job)) < 0
}

// noteFreedQuotas records a job that has settled, for wakeQuotaWaiters.
func (m *machine) noteFreedQuotas(j *logv1.Job) {
	if m.quotaWaiters.Len() > 0 {
		freed := generationsOf(j)
		m.batch.freedQuotas = append(m.batch.freedQuotas, freed[:]...)
	}
}

// wakeQuotaWaiters runs after a batch's commands, when no job is being edited.
func (m *machine) wakeQuotaWaiters() {
	for _, g := range m.batch.freedQuotas {
		m.wakeQuotaWaiter(g.of, g.name)
	}
	m.batch.freedQuotas = nil
}

func (m *machine) wakeQuotaWaiter(of, name string) {
	for depth := uint32(MaxChildDepth); depth > 0; {
		var first quotaWaiter
		m.quotaWaiters.Ascend(quotaWaiter{generation: generation{of, name, depth}}, func(w quotaWaiter) bool {
			first = w
			return false
		})
		if first.of != of || first.name != name {
			return
		}
		if parent, _ := m.jobs.FindActive(first.job); m.resumeIfRoom(parent) {
			return
		}
		depth = first.depth - 1
	}
}
