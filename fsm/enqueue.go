package fsm

import (
	"bytes"
	"cmp"
	"math"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// enqueue adds jobs: each has its own outcome, or none is added unless all can be.
func (m *machine) enqueue(e *logv1.Enqueue, r *enqueueReply) {
	if n := len(e.GetJobs()); n < 1 || n > MaxJobsAtOnce {
		r.result.Refusal = invalid("jobs", number(uint64(n)), "1..1000")
		return
	}
	outcomes := r.outcomes(len(e.GetJobs()))
	jobs := e.GetJobs()
	if e.GetAllOrNothing() {
		if jobs = m.allFit(jobs, outcomes); jobs == nil {
			return
		}
	}
	for i, n := range jobs {
		m.enqueueOne(i, m.asUser(n), outcomes[i])
	}
	m.runDeferred()
}

func (m *machine) runDeferred() {
	for _, run := range m.batch.deferred {
		run()
	}
	m.batch.deferred = nil
}

// allFit tries all jobs without adding one, and returns them with their positions resolved. When one is refused it fills in the outcomes and
// returns nil.
func (m *machine) allFit(jobs []*logv1.NewJob, outcomes []*logv1.EnqueueOutcome) []*logv1.NewJob {
	p, fits := &plan{held: newLedger(), byQueue: holdings{}, positions: newPositions(jobs)}, true
	for i, n := range jobs {
		var a admission
		n, refusal := p.positions.resolve(i, m.asUser(n))
		if refusal == nil {
			refusal = m.admit(p, m.batch.by, n, &a)
		}
		outcomes[i].Refusal = refusal
		if fits = fits && refusal == nil; refusal == nil && m.rules >= 8 {
			p.bytes += uncheckedBytes(n, m.batch.by, m.batch.rules)
			p.positions.admitted(i, n, &a, m.lastJob+uint64(p.jobs))
		}
	}
	if fits {
		return p.positions.resolvedOr(jobs)
	}
	for _, o := range outcomes {
		if o.Refusal == nil {
			o.Refusal = refuse(logv1.Reason_REASON_NOT_ALL)
		}
	}
	return nil
}

func (m *machine) enqueueOne(i int, n *logv1.NewJob, out *logv1.EnqueueOutcome) {
	var a admission
	if out.Refusal = m.admit(nil, m.batch.by, n, &a); out.Refusal != nil {
		return
	}
	if a.known != 0 {
		out.Job, out.Deduplicated = a.known, true
		return
	}
	if out.Job, out.Deduplicated = a.holder, a.holder != 0; !out.Deduplicated {
		out.Job = m.create(n, &a)
	} else if a.replaces {
		m.noteDropped(i, m.debounce(a.holder, n, &a.demand))
	}
	if n.GetIdempotencyKey() != "" {
		m.addKey(n, a.hash, out.Job)
	}
}

// create adds a job that was admitted, and returns its ID.
func (m *machine) create(n *logv1.NewJob, a *admission) uint64 {
	rec := m.jobOf(n, &a.demand)
	j := rec.Job
	j.Resume = a.resume
	var replaced int32
	if n.GetInsertFront() {
		replaced, j.Priority = j.Priority, m.priorityAtFront(j)
	}
	due := n.GetRunAtMs()
	if delay := max(n.GetDelayMs(), j.Limits.GetDebounceMs()); delay > 0 {
		due = later(m.wall, delay)
	}
	if j.Coordinator = n.GetCoordinator(); j.Coordinator != "" {
		if j.FirstDueMs = due; due == 0 {
			j.FirstDueMs = m.wall
		}
		if n.GetInsertFront() && m.batch.rules >= 6 {
			j.FirstDueMs = min(j.FirstDueMs, m.beforeHead(j.Coordinator))
		}
	}
	if j.Limits != nil {
		m.link(j, a.after)
		m.becomeNewest(j)
	}
	if m.addJob(rec, due, replaced); holdsKey(j) {
		m.uniques[uniqueOf(j)] = j.Id
	}
	return j.Id
}

func (m *machine) priorityAtFront(j *logv1.Job) int32 {
	if top, found := m.frontPriority(j.Queue, j.User); found {
		return int32(min(int64(top)+1, math.MaxInt32))
	}
	return 1
}

// frontPriority is the highest of the jobs behind which a job at the front must not stand. Before rules 6 those that a coordinator holds back do
// not count.
func (m *machine) frontPriority(queue, user string) (top int32, found bool) {
	top, found = m.board.FrontPriority(queue, user)
	if m.batch.rules >= 6 {
		if held, any := m.board.TopCoordinated(queue); any && (!found || held > top) {
			top, found = held, true
		}
	}
	return top, found
}

// beforeHead is the first due time that puts a job before all that wait under the coordinator.
func (m *machine) beforeHead(coordinator string) int64 {
	id, _, waits := m.board.Head(coordinator)
	if !waits {
		return math.MaxInt64
	}
	head, _ := m.jobs.FindActive(uint64(id))
	return head.Job.FirstDueMs - 1
}

// prepare makes the queue and the user of a job that was admitted, if they are new.
func (m *machine) prepare(d *demand) {
	if d.adds[heldQueues] > 0 {
		rec := &logv1.QueueRecord{Name: d.queue, Settings: &logv1.QueueSettings{}}
		if m.rules >= 8 {
			rec.Creator = &logv1.Owner{User: d.user, Key: keyName(d.by)}
		}
		m.makeQueue(rec)
	}
	if d.introduces() && m.rules >= 8 {
		m.introduce(d)
	}
}

// jobOf is the job that was admitted, without what addJob fills in. It calls prepare. The record is valid until the next call.
func (m *machine) jobOf(n *logv1.NewJob, d *demand) *jobRec {
	m.prepare(d)
	rec := m.newJob.Empty()
	j := rec.Job
	rec.Payload = len(n.GetPayload())
	j.Kind, j.Queue, j.User, j.Priority, j.Payload = n.GetKind(), d.queue, n.GetUser(), n.GetPriority(), n.GetPayload()
	j.PayloadIsJson, j.MemoryBytes, j.EnqueuedMs, j.Labels, j.Limits = n.GetPayloadIsJson(), n.GetMemoryBytes(), m.wall, n.GetLabels(), d.limits
	j.By, j.Rounding, j.AffinityIgnored, j.Trace = d.by, d.rounding, d.affinityIgnored, n.GetTrace()
	return rec
}

// addJob stores a new job: scheduled if it is blocked or its due time is to come, else pending.
// replaced is the requested priority that insert_front replaced, or 0.
func (m *machine) addJob(rec *jobRec, due int64, replaced int32) {
	j := rec.Job
	priority := cmp.Or(replaced, j.Priority)
	m.lastJob++
	m.lastPlace++
	l, u := m.limitsOf(j), m.userWorks(j.User)
	j.Id, j.Place, j.MaxAttempts, j.Priority = m.lastJob, m.lastPlace, l.maxAttempts(), l.priority(j.Priority)
	m.inheritPlace(j)
	requested := m.requestedPriority(j, priority, replaced != 0)
	j.User = u.name // all jobs of the user share the string
	m.countUnfinished(rec, m.liveQueue(j.Queue), u, 1)
	m.countCoordinated(j, 1)
	if isLimited(j) {
		m.enterLimits(j)
	}
	j.PlacedMs = 0
	enters, blocked := pending, mustWait(j)
	if due > m.wall || blocked {
		enters = scheduled
	}
	m.event(Event{Kind: JobEnqueued, Job: JobID(j.Id), Queue: j.Queue, User: j.User, State: enters, Schedule: j.Schedule})
	if enters == scheduled {
		step := logv1.StepKind_STEP_KIND_DELAYED
		if blocked {
			step = logv1.StepKind_STEP_KIND_BLOCKED
		}
		if due <= m.wall {
			due = 0
		}
		m.note(rec, step, due, requested...)
		m.schedule(nil, rec, due)
		return
	}
	j.PlacedMs = m.wall
	if j.ScheduleId != 0 {
		m.note(rec, logv1.StepKind_STEP_KIND_FIRED, j.FireMs, requested...)
	} else {
		m.note(rec, logv1.StepKind_STEP_KIND_ENQUEUED, 0, requested...)
	}
	m.pend(nil, rec, false)
}

func queueName(n *logv1.NewJob) string {
	if n.GetQueue() == "" {
		return DefaultQueue
	}
	return n.GetQueue()
}

// admission is what admit found out about a job.
type admission struct {
	demand
	known uint64 // the job that was enqueued with the same idempotency key before
	hash  []byte // of a job with such a key
	after []prerequisite
	// holder has the job's unique key; 0: the job is new. replaces: the holder takes the job's payload.
	holder   uint64
	replaces bool
	// plannedHolder is the ID that the holder will get, if it is an earlier job of the plan.
	plannedHolder uint64
	resume        *logv1.Resume // of a child
}

// admit checks one job of a sender, beside those that the plan holds, and adds it to the plan; nil: it is alone. It changes nothing of
// the machine.
func (m *machine) admit(p *plan, by string, n *logv1.NewJob, a *admission) *logv1.Refusal {
	if refusal := firstOf(m.checkNewJob(n), checkCoordinator(n.GetCoordinator())); refusal != nil {
		return refusal
	}
	if m.batch.key != nil {
		if refusal := mayEnqueue(m.batch.key, n); refusal != nil {
			return refusal
		}
	}
	key := keyOf(n)
	if key != "" {
		hashIn := func(format uint32) []byte { return new(m.hashOf(format, withoutTrace(n)))[:] }
		a.hash = hashIn(m.batch.rules)
		if known, hash := m.findKey(key); known != 0 {
			if !bytes.HasPrefix(a.hash, hash) && !m.hashedEarlier(hash, hashIn) {
				return keyReused(n)
			}
			a.known = known
			return nil
		}
		if planned := p.hashOfKey(key); bytes.Equal(planned, a.hash) {
			return nil
		} else if planned != nil {
			return keyReused(n)
		}
		if refusal := full(limitIdempotencyKeys, m.idempotencyKeys()+p.numbers().keys, m.settings.GetMaxIdempotencyKeys()); refusal != nil {
			return refusal
		}
	}
	var unique uniqueID
	if l := n.GetLimits(); l != nil {
		batch, after, refusal := m.checkReferences(p, n)
		if refusal == nil {
			refusal = checkCallback(l, after)
		}
		if refusal != nil {
			return refusal
		}
		n, a.after = withOrigins(n, batch, after), after
		if l.GetUnique() != "" {
			unique = uniqueID{n.GetUser(), queueName(n), n.GetKind(), l.GetUnique()}
			if h, held := m.holderOf(p, unique); held {
				return m.admitDuplicate(p, by, n, unique, h, a)
			}
		}
	}
	d := &a.demand
	*d = m.newDemand(p, by, n.GetUser(), queueName(n), newJobBytes(n))
	d.started, d.depth = a.resume != nil && m.rules >= formatFull, a.resume.GetDepth()
	if key != "" {
		d.adds[heldIdempotencyKeys], d.adds[heldOtherBytes] = 1, m.newKeyBytes(key)
	}
	limits, refusal := m.withLimits(n.GetLimits(), d.queue, d.key, false)
	if refusal != nil {
		return refusal
	}
	if limits != n.GetLimits() {
		d.adds[heldJobBytes] += jobstore.OptionBytes(limits) - jobstore.OptionBytes(n.GetLimits())
	}
	m.demandLimits(d, n.GetKind(), n.GetMemoryBytes(), limits)
	size := d.adds[heldJobBytes] + int64(len(by)) + d.adds[heldOtherBytes]
	if refusal := m.roomForJob(d, size); refusal != nil {
		return refusal
	}
	if p != nil {
		p.add(m.ledger, d, size, plannedKey{key, a.hash})
		p.addGates(m.keyUse, d)
		if unique.key != "" {
			p.hold(unique, keyHolder{planned: m.lastJob + uint64(p.jobs), limits: limits, by: by, payload: len(n.GetPayload()),
				bytes: d.adds[heldJobBytes], coordinator: n.GetCoordinator()})
		}
	}
	return nil
}

// roomForJob checks a demand that adds this many bytes to the state against every bound and quota.
func (m *machine) roomForJob(d *demand, size int64) *logv1.Refusal {
	if d.adds[heldQueues] > 0 {
		if refusal := m.roomForQueue(d.plan, d.queue); refusal != nil {
			return refusal
		}
	}
	if refusal := m.room(d.party, size, d.adds[heldUsers] > 0); refusal != nil {
		return refusal
	}
	return m.checkDemand(d)
}

// roomForQueue refuses a queue that would have to be made, and may not be; nil for one that is there.
func (m *machine) roomForQueue(p *plan, queue string) *logv1.Refusal {
	switch {
	case m.hasQueue(queue):
		return nil
	case !m.settings.GetCreateQueues():
		return refuse(logv1.Reason_REASON_UNKNOWN_QUEUE, "queue", queue)
	}
	return full("max_queues", m.queuesThere()+p.numbers().queues, m.settings.GetMaxQueues())
}

// room checks the numbers and bytes of the state for one more job.
func (m *machine) room(who party, size int64, newUser bool) *logv1.Refusal {
	p := who.plan.numbers()
	if r := full("max_jobs", m.usedFor(who, inJobs)+p.jobs, m.settings.GetMaxJobs()); r != nil {
		return r
	}
	if r := full("job_ids", int64(m.lastJob)+p.jobs, maxJobID); r != nil && m.rules >= 8 {
		return r
	}
	if r := m.roomForBytes(who, size); r != nil {
		return r
	}
	if newUser {
		return full("max_users", int64(m.users.Len())+p.users, m.settings.GetMaxUsers())
	}
	return nil
}

func (m *machine) roomForBytes(who party, size int64) *logv1.Refusal {
	if who.started { // the parent's checkpoint for the child has its own limit
		return m.roomForStarted(who, size, finishPercent)
	}
	if used := m.usedFor(who, inBytes); used+who.plan.numbers().bytes+size > m.settings.GetMaxStateBytes() {
		return refuse(logv1.Reason_REASON_STATE_FULL, "limit", "max_state_bytes", "value", decimal(used), "most", decimal(m.settings.GetMaxStateBytes()))
	}
	return nil
}

// newJobBytes are the JobBytes of the job that it would be.
func newJobBytes(n *logv1.NewJob) int64 {
	return int64(jobstore.JobOverhead+len(n.GetKind())+len(queueName(n))+len(n.GetUser())+len(n.GetPayload())+len(n.GetCoordinator())) + jobstore.LabelBytes(n.GetLabels()) +
		jobstore.OptionBytes(n.GetLimits()) + jobstore.TraceBytes(n.GetTrace())
}

func (m *machine) checkNewJob(n *logv1.NewJob) *logv1.Refusal {
	switch {
	case n.GetQueue() != "" && !validQueue(m.rules, n.GetQueue()):
		return invalid("queue", n.GetQueue(), "name")
	case len(n.GetPayload()) > MaxPayloadBytes:
		return invalid("payload", number(uint64(len(n.GetPayload()))), "at most 1048576 bytes")
	case n.GetDelayMs() < 0:
		return invalid("delay_ms", decimal(n.GetDelayMs()), "0 or more")
	case n.GetRunAtMs() < 0:
		return invalid("run_at_ms", decimal(n.GetRunAtMs()), "0 or more")
	case n.GetDelayMs() > 0 && n.GetRunAtMs() > 0:
		return invalid("delay_ms", decimal(n.GetDelayMs()), "not together with run_at_ms")
	case n.GetMemoryBytes() > MaxMemoryBytes:
		return invalid("memory_bytes", number(n.GetMemoryBytes()), "at most 2^62")
	case len(n.GetLabels()) > mostLabels:
		return invalid("labels", number(uint64(len(n.GetLabels()))), "at most 64")
	}
	for _, l := range n.GetLabels() {
		if r := firstOf(checkText("labels", l.GetKey(), 1, mostName), checkText("labels", l.GetValue(), 0, mostText)); r != nil {
			return r
		}
	}
	return firstOf(checkText("kind", n.GetKind(), 1, mostName), checkText("user", n.GetUser(), 0, mostName),
		checkText("idempotency_key", n.GetIdempotencyKey(), 0, MaxKeyBytes), checkLimits(n.GetLimits()), checkTrace(n.GetTrace()), checkUnique(n))
}
