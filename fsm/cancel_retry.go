package fsm

import (
	"cmp"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (m *machine) cancel(id uint64, res *logv1.Result) {
	did, state, refusal := m.cancelJob(id)
	if res.Refusal = refusal; refusal == nil {
		res.Value = &logv1.Result_Cancel{Cancel: &logv1.CancelResult{Cancelled: did, State: state}}
	}
}

// cancelJob ends a waiting job for good. A running one is cancelled at once too, but its claim lives on, and holds its slot, until the
// worker lets go or the lease or run limit ends. Of two racing cancels exactly one says that it did it.
func (m *machine) cancelJob(id uint64) (did bool, state logv1.State, refusal *logv1.Refusal) {
	old, ok := m.currentOrSelf(id)
	if !ok {
		return false, none, refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id))
	}
	did, state = m.cancelRecord(old, logv1.StepKind_STEP_KIND_CANCELLED)
	return did, state, nil
}

// cancelRecord also cancels a job's members and children, even if the job has finished already.
func (m *machine) cancelRecord(old *jobRec, why logv1.StepKind) (did bool, state logv1.State) {
	withBatch := why == logv1.StepKind_STEP_KIND_BATCH_CANCELLED
	if j := old.Job; isFinal(j.State) {
		switch {
		case m.rules < RepairRules:
			if j.State == cancelled && j.Attempt == 0 {
				m.cancelMembers(old)
			}
		case j.State != succeeded && !j.Lineage.GetReplaced():
			if !withBatch && j.Lineage.GetRecoverable() {
				old = m.annotate(old, logv1.StepKind_STEP_KIND_CANCEL_CONFIRMED, func(l *logv1.Lineage) { l.Recoverable = false })
			}
			m.cancelMembers(old)
		}
		if !j.Lineage.GetReplaced() {
			m.cancelChildren(j)
		}
		return false, j.State
	}
	rec := old.Edit()
	if withBatch && m.rules >= RepairRules {
		editLineage(rec.Job).Recoverable = true
	}
	rec.Job.CancelledBy = m.batch.by
	if withBatch && rec.Job.Attempt == 0 {
		rec.Job.Error = "cancelled with batch " + number(rec.Job.Limits.GetBatch())
	}
	if why == logv1.StepKind_STEP_KIND_PARENT_CANCELLED && rec.Job.Attempt == 0 {
		rec.Job.Error = "cancelled with its parent, job " + number(rec.Job.Resume.Parent)
	}
	m.note(rec, why, 0, blameStep(rec.Job)...)
	if old.Job.State == running {
		c, _ := m.claims.Get(old.Job.Fence)
		m.news(c.session)
	}
	m.end(old, rec, cancelled, old.Job.State == running)
	m.jobEvent(JobCancelled, rec.Job)
	if rec.Job.Attempt == 0 || m.rules >= RepairRules { // before, the members of a batch that had run had all finished
		m.cancelMembers(rec)
	}
	m.cancelChildren(rec.Job)
	return true, cancelled
}

func (m *machine) retry(r *logv1.Retry, res *logv1.Result) {
	if r.GetFromStep() != "" && (r.GetRepair() || r.GetFresh() || r.GetPayload() != nil) {
		res.Refusal = invalid("from_step", "set", "no repair, fresh or payload together with it")
		return
	}
	if r.GetRepair() {
		m.repair(r, res)
		return
	}
	made, deduplicated, refusal := m.retryJob(r.GetJob(), retryRequestOf(r))
	if res.Refusal = refusal; refusal != nil {
		return
	}
	res.Value = &logv1.Result_Retry{Retry: &logv1.RetryResult{Job: made, Deduplicated: deduplicated}}
	if r.GetPayload() != nil && m.byOperator() {
		m.record("retry_with_payload", "job", number(r.GetJob()), "new_job", number(made))
	}
}

// retryRequest says how a job is retried.
type retryRequest struct {
	payload  *logv1.Payload // nil: it keeps its own
	fresh    bool           // it inherits no checkpoints, as with a payload
	fromStep string
	bulk     bool
	byParent bool
}

func retryRequestOf(r *logv1.Retry) retryRequest {
	return retryRequest{payload: r.GetPayload(), fresh: r.GetFresh(), fromStep: r.GetFromStep()}
}

// retryTarget returns the job that a plain retry copies or, if it is deduplicated, returns.
func (f *facts) retryTarget(id uint64, r retryRequest) (old *jobRec, deduplicated bool, refusal *logv1.Refusal) {
	if old, refusal = f.retried(id); refusal != nil {
		return nil, false, refusal
	}
	switch j := old.Job; {
	case !isUnsuccessful(j.State) && isRetryInPlace(j) && r.payload == nil && r.fromStep == "" && (!r.fresh || ownerOf(j) == j.Id):
		return old, true, nil
	case !isUnsuccessful(j.State):
		return nil, false, wrongState(j.Id, stateName(j.State))
	case isSuperseded(j):
		return nil, false, supersededRefusal(j)
	}
	return old, false, nil
}

// retryJob enqueues a failed, timed out or cancelled job once more, as a new job. Both link to each other. It is deduplicated if a retry in
// the job's place is unfinished or has succeeded.
func (m *machine) retryJob(id uint64, r retryRequest) (made uint64, deduplicated bool, refusal *logv1.Refusal) {
	old, deduplicated, refusal := m.retryTarget(id, r)
	if refusal != nil {
		return 0, false, refusal
	}
	j := old.Job
	switch {
	case deduplicated:
		return j.Id, true, nil
	case r.fromStep != "":
		made, refusal = m.retryFromStep(old, r)
		return made, false, refusal
	case m.rules >= RepairRules && m.hasPlace(j):
		made, refusal = m.retryInPlace(old, r)
		return made, false, refusal
	}
	rec, refusal := m.draftRetry(old, r.payload, func(retry *logv1.Job) { detach(retry, j.Id) })
	if refusal != nil {
		return 0, false, refusal
	}
	m.addJob(rec, 0, 0)
	link := old.Edit()
	link.Job.RetriedAs = rec.Job.Id
	m.note(link, logv1.StepKind_STEP_KIND_RETRIED_BY_HAND, 0)
	m.put(old, link)
	return rec.Job.Id, false, nil
}

func wrongState(id uint64, state string) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_WRONG_STATE, "job", number(id), "state", state)
}

func alreadyRetried(j *logv1.Job) *logv1.Refusal {
	return wrongState(j.Id, "retried_as_"+number(j.RetriedAs))
}

// draftRetry admits a copy of a job, which the caller must pass to addJob. relink sets the copy's dependencies. The copy keeps its coordinator,
// where it is due now, and is of no schedule. With a payload, the sender must be allowed to enqueue such a job.
func (m *machine) draftRetry(old *jobRec, payload *logv1.Payload, relink func(*logv1.Job)) (rec *jobRec, refusal *logv1.Refusal) {
	rec = jobstore.NewRecord()
	j := rec.Job
	var key *logv1.ApiKey // that must be allowed to name the job's limits
	if payload == nil {
		if old.Job.ValuesDropped {
			return nil, valuesDropped(old.Job)
		}
		jobstore.CopyJob(j, m.jobs.Whole(old))
	} else {
		if refusal = m.checkNewPayload(old.Job, payload); refusal != nil {
			return nil, refusal
		}
		jobstore.CopyJob(j, old.Job)
		j.Payload, j.PayloadIsJson, j.ValuesDropped, key = payload.GetData(), payload.GetIsJson(), false, m.batch.key
	}
	rec.Payload = len(j.Payload)
	j.Attempt, j.Charged, j.StartedMs, j.FinishedMs, j.Fence, j.Worker, j.Lane = 0, 0, 0, 0, 0, "", 0
	j.Result, j.Error, j.RetriedAs, j.DueMs, j.Progress, j.Resume = nil, "", 0, 0, nil, nil
	j.RetryOf, j.EnqueuedMs, j.By, j.CancelledBy = old.Job.Id, m.wall, m.batch.by, ""
	j.Schedule, j.ScheduleId, j.FireMs, j.FireCause = "", 0, 0, 0 // a run by hand is no instance
	relink(j)
	if j.Coordinator != "" || j.FirstDueMs != 0 {
		j.FirstDueMs = m.wall
	}
	if j.Limits, refusal = m.withLimits(j.Limits, j.Queue, key, true); refusal != nil {
		return nil, refusal
	}
	d := m.newDemand(nil, j.By, j.User, j.Queue, enqueuedBytes(rec))
	d.depth = j.Resume.GetDepth()
	m.demandLimits(&d, j.Kind, j.MemoryBytes, j.Limits)
	if refusal = m.roomForJob(&d, jobstore.JobBytes(j)+d.adds[heldOtherBytes]); refusal != nil {
		return nil, refusal
	}
	m.prepare(&d)
	j.Rounding, j.AffinityIgnored, j.StartByMs = d.rounding, d.affinityIgnored, 0
	if m.limitsOf(j).startWithin() > 0 { // whoever retries a job by hand still wants it
		j.Limits = proto.CloneOf(cmp.Or(j.Limits, &logv1.Limits{}))
		j.Limits.StartWithinMs = proto.Int64(0)
	}
	return rec, nil
}

// checkNewPayload checks a retry with another payload as admit checks a new job.
func (m *machine) checkNewPayload(j *logv1.Job, payload *logv1.Payload) *logv1.Refusal {
	n := &logv1.NewJob{Kind: j.Kind, Queue: j.Queue, User: j.User, Coordinator: j.Coordinator, Payload: payload.GetData()}
	if refusal := m.checkNewJob(n); refusal != nil || m.batch.key == nil {
		return refusal
	}
	return mayEnqueue(m.batch.key, n)
}

// many runs one after another; each job has its own outcome. about is added to the audit record.
func (m *machine) many(action string, jobs []uint64, res *logv1.Result, one func(id uint64, out *logv1.ManyOutcome), about ...string) {
	if res.Refusal = checkJobCount(jobs); res.Refusal != nil {
		return
	}
	out := &logv1.ManyResult{Outcomes: make([]*logv1.ManyOutcome, len(jobs))}
	for i, id := range jobs {
		out.Outcomes[i] = &logv1.ManyOutcome{Job: id}
		one(id, out.Outcomes[i])
	}
	m.endMany(action, out, res, about...)
}

func checkJobCount(jobs []uint64) *logv1.Refusal {
	if n := len(jobs); n < 1 || n > MaxJobsAtOnce {
		return invalid("jobs", strconv.Itoa(n), "1..1000")
	}
	return nil
}

func (m *machine) endMany(action string, out *logv1.ManyResult, res *logv1.Result, about ...string) {
	if m.byOperator() {
		m.record(action, append([]string{"jobs", strconv.Itoa(len(out.Outcomes)), "first", number(out.Outcomes[0].Job)}, about...)...)
	}
	res.Value = &logv1.Result_Many{Many: out}
}

// mayChange judges one of many jobs by the key that sent the command.
func (m *machine) mayChange(id uint64) *logv1.Refusal {
	if m.batch.key == nil {
		return nil
	}
	return m.ownsJob(m.batch.key, id)
}

func (m *machine) cancelOfMany(id uint64, out *logv1.ManyOutcome) {
	if out.Refusal = m.mayChange(id); out.Refusal == nil {
		out.Changed, out.State, out.Refusal = m.cancelJob(id)
	}
}
