package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A job's prerequisites are the jobs in its option after and, if it is a batch, its members. It is
// scheduled, without a timer, until it has counted all of them and is sealed.
//
// There are no cycles. A job can only name older jobs in after, and only a batch waits for newer
// ones. Those are its members, which can name nothing but each other. A retry adds no edge; see
// lineage.go.

// MaxAfterAtOnce is how many the jobs of one request can name together, which bounds the time
// that its log entry takes. The API enforces it.
const MaxAfterAtOnce = 5 * MaxJobsAtOnce

// IsBlocked reports whether a job waits for a prerequisite, for its seal, or as a retry in place for
// its follow-ups or the claim of the original.
func IsBlocked(j *logv1.Job) bool { return mustWait(j) && j.State == scheduled }

func mustWait(j *logv1.Job) bool {
	l := j.GetLineage()
	return awaits(j.GetPrerequisites()) || l != nil && (l.Recounting || l.Repairing || l.PriorFence != 0)
}

func awaits(p *logv1.Prerequisites) bool {
	return p != nil && p.Source == 0 && (p.Open || p.Unfinished > 0)
}

// SealBy returns when a batch expires unless it is sealed, or 0 if the job does not wait for a seal.
func SealBy(j *logv1.Job) int64 {
	if !IsBlocked(j) || !j.Prerequisites.GetOpen() {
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

func countOutcome(p *logv1.Prerequisites, outcome logv1.State) { *counterOf(p, outcome)++ }

func counterOf(p *logv1.Prerequisites, outcome logv1.State) *uint64 {
	switch outcome {
	case none:
		return &p.Unfinished
	case succeeded:
		return &p.Succeeded
	case failed:
		return &p.Failed
	case timedOut:
		return &p.TimedOut
	}
	return &p.Cancelled
}

func unsuccessfulOf(p *logv1.Prerequisites) uint64 {
	return p.GetFailed() + p.GetTimedOut() + p.GetCancelled()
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
	case len(l.AfterPositions) > 0:
		return "after_positions"
	case l.Callback != nil:
		return "callback"
	}
	return ""
}

// detach removes the unique key and the dependencies from the copy of job id that a manual retry
// runs. The copy keeps the counts, so that a completion job can still read its members' results.
func detach(j *logv1.Job, id uint64) {
	if oneJobOption(j.Limits) != "" {
		l := proto.CloneOf(j.Limits)
		l.Unique, l.UniqueUntil, l.DebounceMs, l.MaxDebounceMs = nil, nil, nil, nil
		l.After, l.When, l.Batch, l.Open, l.Callback = nil, nil, nil, nil, nil
		j.Limits = l
	}
	j.Lineage = nil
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
	status
	debounced bool
}

// referenced finds a job that a new job names. One of another user, or outside the sender's key, is
// refused like one that does not exist. The job is valid until the next use of m.looked.
func (m *machine) referenced(option string, id uint64, user string) (*logv1.Job, *logv1.Refusal) {
	rec, ok := m.lookCurrent(id, m.looked.Room())
	if !ok || rec.Job.User != user || m.batch.key != nil && !KeyCovers(m.batch.key, rec.Job.Queue, user, rec.Job.Kind) {
		return nil, refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id), "option", option)
	}
	return rec.Job, nil
}

// checkReferences checks the batch and the prerequisites that a new job names. It returns the origin
// of the batch, and the prerequisites in the order of their origins.
func (m *machine) checkReferences(p *plan, n *logv1.NewJob) (batch uint64, after []prerequisite, refusal *logv1.Refusal) {
	l := n.GetLimits()
	if l.GetBatch() != 0 {
		j, refusal := m.referenced("batch", l.GetBatch(), n.GetUser())
		if refusal == nil {
			refusal = checkJoin(j)
		}
		if refusal != nil {
			return 0, nil, refusal
		}
		batch = originOf(j)
	}
	if len(l.GetAfter()) == 0 {
		return batch, nil, nil
	}
	after = make([]prerequisite, len(l.GetAfter()))
	for i, id := range l.GetAfter() {
		j := p.job(id)
		if j == nil {
			if j, refusal = m.referenced("after", id, n.GetUser()); refusal != nil {
				return 0, nil, refusal
			}
		} else if j.User != n.GetUser() {
			return 0, nil, invalid("user", shown(n.GetUser()), "the user of the job that it waits for, "+shown(j.User))
		}
		if batch != 0 && j.Limits.GetBatch() != batch {
			return 0, nil, invalid("after", number(id), "another member of batch "+number(batch)+", because a member can wait only for those")
		}
		after[i] = prerequisite{m.placeStatus(j), j.Limits.GetDebounceMs() > 0}
	}
	slices.SortFunc(after, func(a, b prerequisite) int { return cmp.Compare(a.origin, b.origin) })
	return batch, slices.Compact(after), nil
}

// withOrigins returns a new job that names the origins which checkReferences returned.
func withOrigins(n *logv1.NewJob, batch uint64, after []prerequisite) *logv1.NewJob {
	l := n.GetLimits()
	if batch == l.GetBatch() && slices.EqualFunc(l.GetAfter(), after, func(id uint64, one prerequisite) bool { return id == one.origin }) {
		return n
	}
	n, l = copyNewJob(n), proto.CloneOf(l)
	if n.Limits, l.After = l, nil; batch != 0 {
		l.Batch = proto.Uint64(batch)
	}
	for _, one := range after {
		l.After = append(l.After, one.origin)
	}
	return n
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
func (m *machine) link(j *logv1.Job, after []prerequisite) {
	id := m.lastJob + 1
	if isBatch := j.Limits.GetOpen(); isBatch || len(after) > 0 {
		j.Prerequisites = &logv1.Prerequisites{IsBatch: isBatch, Open: isBatch}
		if isBatch {
			m.keepsFrom[id] = firstMember
		}
	}
	doomed := false
	for _, one := range after {
		m.dependents.Set(edge{one.origin, id})
		if one.outcome != none && (doomed || accepts(j.Limits, one.outcome)) {
			countOutcome(j.Prerequisites, one.outcome)
			m.setCounted(edge{one.origin, id}, one.counted())
			continue
		}
		j.Prerequisites.Unfinished++
		m.edges.Set(edge{one.origin, id})
		// Cancelling the job here would free its unique key in the middle of an all-or-nothing
		// command, which was checked with the key held.
		if one.outcome != none {
			doomed = m.rules < RepairRules // since then, this outcome can be withdrawn before it is delivered
			m.announceTo(id, one.status)
		}
	}
	if m.rules >= RepairRules && len(after) > 0 {
		m.batch.deferred = append(m.batch.deferred, func() {
			rec, _ := m.jobs.Find(id)
			m.keepPrerequisites(rec.Job, 1)
		})
		if j.Limits.GetCallback() && isUnsuccessful(after[0].outcome) {
			editLineage(j).Renewable = true
		}
	}
	if batch := j.Limits.GetBatch(); batch != 0 {
		m.indexMember(batch, id)
		old, _ := m.current(batch)
		rec, p := editPrerequisites(old)
		p.Unfinished++
		m.put(old, rec)
		m.noteCounts(rec.Job.Id)
	}
}

// noteCounts wakes those who watch a job whose counts have changed.
func (m *machine) noteCounts(id uint64) {
	if grown := m.batch.grown; len(grown) == 0 || grown[len(grown)-1] != id {
		m.batch.grown = append(m.batch.grown, id)
	}
}

// unblock stores an edit with nothing left to wait for, except perhaps its own start time.
func (m *machine) unblock(old, rec *jobRec) {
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
	m.pendInPlace(old, rec)
}

func (m *machine) sealBatch(id uint64, res *logv1.Result) {
	old, ok := m.currentOrSelf(id)
	if !ok {
		res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id))
		return
	}
	if res.Refusal = checkIsBatch("id", old.Job); res.Refusal != nil {
		return
	}
	out := &logv1.UpdateResult{Changed: SealBy(old.Job) != 0, State: old.Job.State}
	res.Value = &logv1.Result_Update{Update: out}
	if !out.Changed && (m.rules < RepairRules || !old.Job.Prerequisites.GetOpen() || old.Job.Lineage.GetReplaced()) {
		return
	}
	rec, p := editPrerequisites(old)
	p.Open = false
	m.note(rec, logv1.StepKind_STEP_KIND_SEALED, 0)
	if isFinal(rec.Job.State) { // so that its retry is sealed
		m.put(old, rec)
		return
	}
	if m.advance(old, rec, counted{}); IsBlocked(rec.Job) {
		m.jobEvent(JobUpdated, rec.Job)
	}
	out.State = rec.Job.State
}

// expireUnsealed ends a batch whose producer never sealed it, and cancels its members.
func (m *machine) expireUnsealed(id uint64) {
	old, _ := m.jobs.FindActive(id)
	rec := old.Edit()
	rec.Job.Error = neverSealedError
	m.note(rec, logv1.StepKind_STEP_KIND_NEVER_SEALED, 0)
	m.end(old, rec, timedOut, false)
	m.jobEvent(JobFinished, rec.Job)
	m.cancelMembers(rec)
}

// cancelMembers starts to cancel the members of a finished batch. Before format version 9 it does so
// once, because no member could be retried in the batch.
func (m *machine) cancelMembers(old *jobRec) {
	j := old.Job
	if m.memberCount[originOf(j)] == 0 || j.Prerequisites.GetCancelsMembers() && m.rules < RepairRules {
		return
	}
	rec, p := editPrerequisites(old)
	p.CancelsMembers = true
	m.put(old, rec)
	if m.rules < RepairRules {
		m.pushFollowUp(followUp{job: j.Id, membersFrom: firstMember, cancels: true, by: m.batch.by})
		return
	}
	m.pushVisit(visit{kind: cancelsMembers, status: status{origin: originOf(j), job: j.Id}, walk: walk{by: m.batch.by}})
}

// unlink removes a job that is deleted from the indexes, and returns how much work that was.
func (m *machine) unlink(j *logv1.Job) (work int) {
	if j.Lineage.GetReplaced() || j.Limits == nil && j.Lineage == nil && j.Resume == nil && m.dependents.Len() == 0 {
		return 0
	}
	origin, after := originOf(j), j.Limits.GetAfter()
	if batch := j.Limits.GetBatch(); batch != 0 {
		m.memberIndex.Delete(edge{batch, origin})
		tally(m.memberCount, batch, -1)
		m.countFailedMember(j, -1)
	}
	if m.rules >= RepairRules {
		work = m.dropOrigin(j)
	} else if j.Prerequisites.GetUnfinished() > 0 {
		work = len(after)
	}
	if j.Resume != nil {
		work += m.unlinkResume(j)
	}
	for _, id := range after {
		m.dependents.Delete(edge{id, origin})
		m.forgetCounted(edge{id, origin})
	}
	return work
}

func (m *machine) indexMember(batch, id uint64) {
	m.memberIndex.Load(edge{batch, id})
	m.memberCount[batch]++
}
