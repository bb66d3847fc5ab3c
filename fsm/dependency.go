package fsm

import (
	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A job's prerequisites are the jobs in its option after and, if it is a batch, its members. It is
// scheduled, without a timer, until it has counted all of them and is sealed.
//
// There are no cycles. A job can only name older jobs in after, and only a batch waits for newer
// ones. Those are its members, which can name nothing but each other.

const (
	// MaxAfter is how many jobs one job can name in its option after. It belongs to Rules.
	MaxAfter = 100
	// MaxAfterAtOnce is how many the jobs of one request can name together, which bounds the time
	// that its log entry takes. The API enforces it.
	MaxAfterAtOnce = 5 * MaxJobsAtOnce
	// SealWithinMs is how long after its enqueue an unsealed batch expires. It belongs to Rules.
	SealWithinMs = 24 * 60 * 60 * 1000

	neverSealedError = "expired: the batch was not sealed within 24 hours"
)

// IsBlocked reports whether a job waits for a prerequisite or for its seal.
func IsBlocked(j *logv1.Job) bool {
	return awaits(j.GetPrerequisites()) && j.State == scheduled
}

func awaits(p *logv1.Prerequisites) bool {
	return p != nil && p.Source == 0 && (p.Open || p.Unfinished > 0)
}

// SealBy returns when a batch expires unless it is sealed, or 0 if the job does not wait for a seal.
func SealBy(j *logv1.Job) int64 {
	if !IsBlocked(j) || !j.Prerequisites.Open {
		return 0
	}
	return later(j.EnqueuedMs, SealWithinMs)
}

// TotalOf returns the number of a job's prerequisites.
func TotalOf(p *logv1.Prerequisites) uint64 {
	return p.GetUnfinished() + p.GetSucceeded() + p.GetFailed() + p.GetTimedOut() + p.GetCancelled()
}

// accepts reports whether a job with these options may run after a prerequisite ended in this state.
func accepts(l *logv1.Limits, outcome logv1.State) bool {
	return outcome == succeeded || l.GetWhen() == logv1.When_WHEN_ENDED
}

func countOutcome(p *logv1.Prerequisites, outcome logv1.State) {
	switch outcome {
	case succeeded:
		p.Succeeded++
	case failed:
		p.Failed++
	case timedOut:
		p.TimedOut++
	default:
		p.Cancelled++
	}
}

// editPrerequisites returns an edit of a record whose counts may be changed too.
func editPrerequisites(old *jobRec) (*jobRec, *logv1.Prerequisites) {
	rec := old.Edit()
	rec.Job.Prerequisites = proto.CloneOf(old.Job.Prerequisites)
	return rec, rec.Job.Prerequisites
}

// oneJobOption returns the name of an option that is set and makes sense only for a single job, or "".
func oneJobOption(l *logv1.Limits) string {
	switch {
	case l == nil:
	case l.Unique != nil:
		return "unique"
	case l.UniqueUntil != nil:
		return "unique_until"
	case l.DebounceMs != nil:
		return "debounce_ms"
	case l.MaxDebounceMs != nil:
		return "max_debounce_ms"
	case len(l.After) > 0:
		return "after"
	case l.When != nil:
		return "when"
	case l.Batch != nil:
		return "batch"
	case l.Open != nil:
		return "open"
	}
	return ""
}

// detach removes the unique key and the dependencies from the copy of job id that a manual retry
// runs. The copy keeps the counts, so that a completion job can still read its members' results.
func detach(j *logv1.Job, id uint64) {
	if oneJobOption(j.Limits) != "" {
		l := proto.CloneOf(j.Limits)
		l.Unique, l.UniqueUntil, l.DebounceMs, l.MaxDebounceMs = nil, nil, nil, nil
		l.After, l.When, l.Batch, l.Open = nil, nil, nil, nil
		j.Limits = l
	}
	if p := j.Prerequisites; p != nil && p.Source == 0 {
		p = proto.CloneOf(p)
		p.Source, p.Open, p.Cause, p.CancelsMembers = id, false, 0, false
		j.Prerequisites = p
	}
}

func checkAfter(ids []uint64) *logv1.Refusal {
	for i := 1; i < len(ids); i++ {
		if ids[i] <= ids[i-1] {
			return invalid("after", number(ids[i]), "job IDs in ascending order, each once")
		}
	}
	return nil
}

// prerequisite is what an enqueue needs to know about a job in after.
type prerequisite struct {
	id      uint64
	outcome logv1.State // none until the job has settled
}

// referenced finds a job that a new job names. One of another user, or outside the sender's key, is
// refused like one that does not exist. The job is valid until the next use of m.looked.
func (m *Machine) referenced(option string, id uint64, user string) (*logv1.Job, *logv1.Refusal) {
	rec, ok := m.jobs.Look(id, m.looked.Room())
	if !ok || rec.Job.User != user || m.batch.key != nil && !KeyCovers(m.batch.key, rec.Job.Queue, user, rec.Job.Kind) {
		return nil, refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id), "option", option)
	}
	return rec.Job, nil
}

// checkReferences checks the batch and the prerequisites that a new job names, and returns the latter.
func (m *Machine) checkReferences(n *logv1.NewJob) ([]prerequisite, *logv1.Refusal) {
	l := n.GetLimits()
	batch := l.GetBatch()
	if batch != 0 {
		j, refusal := m.referenced("batch", batch, n.GetUser())
		if refusal != nil {
			return nil, refusal
		}
		if refusal = checkJoin(j); refusal != nil {
			return nil, refusal
		}
	}
	after := make([]prerequisite, len(l.GetAfter()))
	for i, id := range l.GetAfter() {
		j, refusal := m.referenced("after", id, n.GetUser())
		if refusal != nil {
			return nil, refusal
		}
		if batch != 0 && j.Limits.GetBatch() != batch {
			return nil, invalid("after", number(id), "another member of batch "+number(batch)+", because a member can wait only for those")
		}
		if after[i].id = id; m.isSettled(j) {
			after[i].outcome = j.State
		}
	}
	return after, nil
}

func checkIsBatch(field string, j *logv1.Job) *logv1.Refusal {
	if !j.Limits.GetOpen() {
		return invalid(field, number(j.Id), "the ID of a batch, which is a job that was enqueued with the option open")
	}
	return nil
}

func checkJoin(batch *logv1.Job) *logv1.Refusal {
	if refusal := checkIsBatch("batch", batch); refusal != nil || IsBlocked(batch) {
		return refusal
	}
	params := []string{"job", number(batch.Id), "state", stateName(batch.State)}
	if cause := batch.Prerequisites.GetCause(); cause != 0 {
		params = append(params, "cause", number(cause))
	}
	return refuse(logv1.Reason_REASON_BATCH_CLOSED, params...)
}

// link connects the job that addJob stores next with its prerequisites and its batch.
func (m *Machine) link(j *logv1.Job, after []prerequisite) {
	id := m.lastJob + 1
	if isBatch := j.Limits.GetOpen(); isBatch || len(after) > 0 {
		j.Prerequisites = &logv1.Prerequisites{IsBatch: isBatch, Open: isBatch}
		if isBatch {
			m.keepsFrom[id] = firstMember
		}
	}
	doomed := false
	for _, one := range after {
		if one.outcome != none && (doomed || accepts(j.Limits, one.outcome)) {
			countOutcome(j.Prerequisites, one.outcome)
			continue
		}
		j.Prerequisites.Unfinished++
		m.edges.Set(edge{one.id, id})
		// Cancelling the job here would free its unique key in the middle of an all-or-nothing
		// command, which was checked with the key held.
		if one.outcome != none {
			doomed = true
			m.pushFollowUp(followUp{job: one.id, outcome: one.outcome})
		}
	}
	if batch := j.Limits.GetBatch(); batch != 0 {
		m.indexMember(batch, id)
		old, _ := m.jobs.FindActive(batch)
		rec, p := editPrerequisites(old)
		p.Unfinished++
		m.put(old, rec)
		m.noteCounts(batch)
	}
}

// noteCounts wakes those who watch a job whose counts have changed.
func (m *Machine) noteCounts(id uint64) {
	if grown := m.batch.grown; len(grown) == 0 || grown[len(grown)-1] != id {
		m.batch.grown = append(m.batch.grown, id)
	}
}

// unblock stores an edit with nothing left to wait for, except perhaps its own start time.
func (m *Machine) unblock(old, rec *jobRec) {
	j := rec.Job
	if j.DueMs > m.wall {
		m.note(rec, logv1.StepKind_STEP_KIND_UNBLOCKED, j.DueMs)
		m.reindex(old, rec)
		m.jobEvent(JobUpdated, j)
		return
	}
	if j.Coordinator != "" {
		j.FirstDueMs = m.wall
	}
	m.note(rec, logv1.StepKind_STEP_KIND_UNBLOCKED, 0)
	m.pend(old, rec, true)
}

func (m *Machine) sealBatch(id uint64, res *logv1.Result) {
	old, ok := m.jobs.Find(id)
	if !ok {
		res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id))
		return
	}
	if res.Refusal = checkIsBatch("id", old.Job); res.Refusal != nil {
		return
	}
	out := &logv1.UpdateResult{Changed: SealBy(old.Job) != 0, State: old.Job.State}
	res.Value = &logv1.Result_Update{Update: out}
	if !out.Changed {
		return
	}
	rec, p := editPrerequisites(old)
	p.Open = false
	m.note(rec, logv1.StepKind_STEP_KIND_SEALED, 0)
	if IsBlocked(rec.Job) {
		m.reindex(old, rec)
		m.jobEvent(JobUpdated, rec.Job)
	} else {
		m.unblock(old, rec)
	}
	out.State = rec.Job.State
}

// expireUnsealed ends a batch whose producer never sealed it, and cancels its members.
func (m *Machine) expireUnsealed(id uint64) {
	old, _ := m.jobs.FindActive(id)
	rec := old.Edit()
	rec.Job.Error = neverSealedError
	m.note(rec, logv1.StepKind_STEP_KIND_NEVER_SEALED, 0)
	m.end(old, rec, timedOut, false)
	m.jobEvent(JobFinished, rec.Job)
	m.cancelMembers(rec)
}

// cancelMembers starts to cancel the members of a finished batch, once.
func (m *Machine) cancelMembers(old *jobRec) {
	j := old.Job
	if m.memberCount[j.Id] == 0 || j.Prerequisites.GetCancelsMembers() {
		return
	}
	rec, p := editPrerequisites(old)
	p.CancelsMembers = true
	m.put(old, rec)
	m.pushFollowUp(followUp{job: j.Id, membersFrom: firstMember, cancels: true, by: m.batch.by})
}

// unlink removes a job that is deleted from the indexes, and returns how much work that was.
func (m *Machine) unlink(j *logv1.Job) (work int) {
	if batch := j.Limits.GetBatch(); batch != 0 {
		m.memberIndex.Delete(edge{batch, j.Id})
		tally(m.memberCount, batch, -1)
	}
	if j.Prerequisites.GetUnfinished() == 0 {
		return 0
	}
	for _, id := range j.Limits.GetAfter() {
		m.edges.Delete(edge{id, j.Id})
	}
	return len(j.Limits.GetAfter())
}

func (m *Machine) indexMember(batch, id uint64) {
	m.memberIndex.Load(edge{batch, id})
	m.memberCount[batch]++
}
