package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The newest debounced change wins. While its job holds the unique key, a duplicate replaces the
// payload and, since format version 9, the options. After that, the next job for the key supersedes it.

// admitOptions checks the options of a duplicate like those of a new job, and completes the demand
// for them. It gives h what the holder will have.
func (m *machine) admitOptions(n *logv1.NewJob, h *keyHolder, d *demand) *logv1.Refusal {
	l, held := proto.CloneOf(n.GetLimits()), h.limits
	l.UniqueUntil, l.DebounceMs, l.MaxDebounceMs = held.UniqueUntil, held.DebounceMs, held.MaxDebounceMs
	l.After, l.When, l.Batch, l.Open = held.After, held.When, held.Batch, held.Open
	l, refusal := m.withLimits(l, d.queue, m.batch.key, false)
	if refusal != nil {
		return refusal
	}
	n = copyNewJob(n)
	n.Limits, n.Coordinator = l, h.coordinator
	grown := newJobBytes(n) - h.bytes
	d.adds[heldJobBytes] = max(grown, 0) // a smaller job is accepted even beyond a quota
	m.demandLimits(d, n.GetKind(), n.GetMemoryBytes(), l)
	refusal = m.checkDemand(d)
	d.adds[heldJobBytes], h.limits, h.bytes = grown, l, h.bytes+grown
	return refusal
}

// debounce gives an unclaimed job the payload and the admitted options of its duplicate, and postpones
// it if it is scheduled. It returns the job's droppedOptions.
func (m *machine) debounce(id uint64, n *logv1.NewJob, d *demand) (dropped []string) {
	old, _ := m.jobs.FindActive(id)
	rec := old.Edit()
	j := rec.Job
	j.Payload, j.PayloadIsJson, rec.Payload = n.GetPayload(), n.GetPayloadIsJson(), len(n.GetPayload())
	m.jobs.ReplacePayload(id, j.Payload)
	if m.rules >= ReplayRules { // they were meant for the previous payload
		for _, signal := range slices.Collect(m.checkpointsOf(j, signalCheckpoint)) {
			m.removeCheckpoint(j, signal)
		}
	}
	moves := m.rules >= RepairRules && m.takeOptions(old.Job, j, n, d)
	dropped = droppedOptions(old.Job, j, n)
	m.countGrowth(j, enqueuedBytes(rec)-enqueuedBytes(old))
	if j.State == scheduled {
		most := cmp.Or(maxDebounce(j.Limits), maxDebounce(n.GetLimits()))
		start := max(m.wall, min(later(m.wall, n.GetLimits().GetDebounceMs()), later(j.EnqueuedMs, most)))
		m.note(rec, logv1.StepKind_STEP_KIND_DEBOUNCED, start)
		m.moveStart(old, rec, start)
	} else if m.note(rec, logv1.StepKind_STEP_KIND_DEBOUNCED, 0); moves {
		m.reindexPending(old, rec, shapeOf(j) == shapeOf(old.Job) && j.Priority >= old.Job.Priority)
	} else {
		m.put(old, rec)
	}
	m.jobEvent(JobUpdated, j)
	return dropped
}

// takeOptions gives the edit j of a waiting job the options of a duplicate, and restarts its deadline.
// It reports whether a pending job must be indexed again.
func (m *machine) takeOptions(old, j *logv1.Job, n *logv1.NewJob, d *demand) (moves bool) {
	j.Priority, j.MemoryBytes, j.Labels, j.Trace = n.GetPriority(), n.GetMemoryBytes(), n.GetLabels(), n.GetTrace()
	j.Limits, j.Rounding, j.AffinityIgnored = d.limits, d.rounding, d.affinityIgnored
	if n.GetInsertFront() {
		j.Priority = m.priorityAtFront(j)
	}
	l := m.limitsOf(j)
	j.MaxAttempts, j.Priority = l.maxAttempts(), l.priority(j.Priority)

	m.deadlines.Delete(stamp{j.StartByMs, j.Id})
	if j.StartByMs = 0; j.State == pending {
		if m.setDeadline(j); j.StartByMs != 0 {
			m.deadlines.Set(stamp{j.StartByMs, j.Id})
		}
	}
	if j.MemoryBytes == 0 {
		m.rounded.Delete(j.Id)
	}
	if shapeOf(j) == shapeOf(old) && proto.Equal(j.Limits, old.Limits) {
		return j.Priority != old.Priority
	}
	m.batch.deferred = append(m.batch.deferred, func() { m.leaveLimits(old) })
	m.ledger.countShape(j.User, j.By, shapeOf(old), -1)
	m.ledger.countShape(j.User, j.By, shapeOf(j), 1)
	m.enterLimits(j)
	m.batch.reshaped = true
	return true
}

// isNewest reports whether the next debounced job with its unique key supersedes a job.
func isNewest(j *logv1.Job) bool { return j.Lineage.GetNewest() && j.State != succeeded }

func isSuperseded(j *logv1.Job) bool { return j.Lineage.GetSupersededBy() != 0 }

func supersededRefusal(j *logv1.Job) *logv1.Refusal {
	return wrongState(j.Id, "superseded_by_"+number(j.Lineage.GetSupersededBy()))
}

func supersededError(j *logv1.Job) string {
	return "cancelled: superseded by job " + number(j.Lineage.GetSupersededBy())
}

// becomeNewest is for the job that addJob stores next.
func (m *machine) becomeNewest(j *logv1.Job) {
	if j.Limits.GetDebounceMs() == 0 || m.rules < RepairRules {
		return
	}
	id, key := m.lastJob+1, uniqueOf(j)
	if previous, any := m.newest[key]; any {
		m.batch.deferred = append(m.batch.deferred, func() { m.supersede(previous, id) })
	}
	editLineage(j).Newest, m.newest[key] = true, id
}

// supersede spares a job that others wait for, since they would be cancelled with it, and a batch.
func (m *machine) supersede(id, by uint64) {
	old, _ := m.jobs.Find(id)
	rec := old.Edit()
	j, l := rec.Job, editLineage(rec.Job)
	if l.Newest = false; j.Limits.GetBatch() == 0 && !j.Limits.GetOpen() && !m.hasDependents(originOf(j)) {
		l.SupersededBy, l.Recoverable = by, false
		m.note(rec, logv1.StepKind_STEP_KIND_SUPERSEDED, 0)
	}
	if isSuperseded(j) && (j.State == scheduled || j.State == pending) {
		m.cancelSuperseded(old, rec)
		return
	}
	m.put(old, rec)
}

// cancelSuperseded stores an edit without a live claim as cancelled, instead of letting it wait.
func (m *machine) cancelSuperseded(old, rec *jobRec) {
	j := rec.Job
	j.Error = supersededError(j)
	m.note(rec, logv1.StepKind_STEP_KIND_SUPERSEDED_CANCELLED, 0)
	m.end(old, rec, cancelled, false)
	m.jobEvent(JobCancelled, j)
	m.cancelChildren(j)
}
