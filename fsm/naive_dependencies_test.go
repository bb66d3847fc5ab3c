package fsm_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the naive machine's unique jobs, dependencies and batches. It has no retries in
// place, which TestPipelinePromises covers.

// naiveLinks is what a job knows about other jobs.
type naiveLinks struct {
	// outcomes has every prerequisite, and the state that was counted for it.
	outcomes           map[uint64]logv1.State
	open               bool
	blamed             uint64 // the prerequisite that cancelled it
	replacedByNewer    bool   // it was cancelled because it was superseded
	ownsKey            bool
	recoverable        bool // a prerequisite or its batch cancelled it
	newest, superseded bool
}

const dayMillis = 86_400_000

func (j *naiveJob) awaits(id uint64) bool {
	outcome, named := j.outcomes[id]
	return named && outcome == 0
}

func (j *naiveJob) isBlocked() bool {
	return j.state == logv1.State_STATE_SCHEDULED && (j.open || slices.ContainsFunc(sortedKeys(j.outcomes), j.awaits))
}

// isKept reports whether retention spares a finished job.
func (n *naive) isKept(j *naiveJob) bool {
	l := j.spec.GetLimits()
	return n.keeping[l.GetBatch()] || l.GetOpen() && slices.ContainsFunc(sortedKeys(j.outcomes), j.awaits) ||
		slices.ContainsFunc(n.dependentsOf(j.id), func(other *naiveJob) bool { return other.state != logv1.State_STATE_SUCCEEDED })
}

func (n *naive) dependentsOf(id uint64) (list []*naiveJob) {
	for _, other := range n.jobs {
		if slices.Contains(other.spec.GetLimits().GetAfter(), id) {
			list = append(list, other)
		}
	}
	return list
}

func (n *naive) isSettled(j *naiveJob) bool { return isFinal(j.state) && n.claimOf(j) == nil }

func (j *naiveJob) awaitsMembers() bool {
	return slices.ContainsFunc(sortedKeys(j.outcomes), func(id uint64) bool { return id > j.id && j.awaits(id) })
}

func (n *naive) outcomeOf(id uint64) logv1.State {
	if j := n.jobs[id]; n.isSettled(j) && !j.awaitsMembers() {
		return j.state
	}
	return 0
}

func runsAfter(l *logv1.Limits, outcome logv1.State) bool {
	return outcome == logv1.State_STATE_SUCCEEDED || outcome != 0 && l.GetWhen() == logv1.When_WHEN_ENDED
}

func isContradictory(spec *logv1.NewJob) bool {
	l := spec.GetLimits()
	if l.GetDebounceMs() == 0 {
		return l.GetMaxDebounceMs() > 0 || l.GetUniqueUntil() != 0 && l.GetUnique() == ""
	}
	return l.GetUnique() == "" || l.GetUniqueUntil() == logv1.UniqueUntil_UNIQUE_UNTIL_ENDED || spec.GetDelayMs()+spec.GetRunAtMs() > 0 ||
		l.GetMaxDebounceMs() > 0 && l.GetMaxDebounceMs() < l.GetDebounceMs()
}

func (n *naive) checkReferences(spec *logv1.NewJob) (refusal string) {
	isUnknown := func(id uint64) bool {
		return n.jobs[id] == nil || n.jobs[id].spec.GetUser() != spec.GetUser() || !n.mayChange(id) || n.unborn != 0 && id >= n.unborn
	}
	batch := spec.GetLimits().GetBatch()
	switch {
	case batch == 0:
	case isUnknown(batch):
		return "unknown_job"
	case !n.jobs[batch].spec.GetLimits().GetOpen():
		return "invalid"
	case !n.jobs[batch].isBlocked():
		return "batch_closed"
	}
	for _, id := range spec.GetLimits().GetAfter() {
		if isUnknown(id) {
			return "unknown_job"
		} else if batch != 0 && n.jobs[id].spec.GetLimits().GetBatch() != batch {
			return "invalid"
		}
	}
	return ""
}

func (n *naive) holderOf(spec *logv1.NewJob) *naiveJob {
	for _, j := range n.jobs {
		if o := j.spec; j.ownsKey && o.GetLimits().GetUnique() == spec.GetLimits().GetUnique() && o.GetUser() == spec.GetUser() &&
			o.GetQueue() == spec.GetQueue() && o.GetKind() == spec.GetKind() {
			return j
		}
	}
	return nil
}

// duplicate refuses a duplicate of j, or lets it debounce j.
func (n *naive) duplicate(j *naiveJob, spec *logv1.NewJob) (refusal string) {
	asked, has := spec.GetLimits(), j.spec.GetLimits()
	unmet := func(id uint64) bool {
		stricter := has.GetWhen() == logv1.When_WHEN_ENDED && asked.GetWhen() != logv1.When_WHEN_ENDED
		return !runsAfter(asked, n.outcomeOf(id)) && (stricter || !slices.Contains(has.GetAfter(), id))
	}
	if asked.GetBatch() != 0 && asked.GetBatch() != has.GetBatch() || asked.GetOpen() && !has.GetOpen() || slices.ContainsFunc(asked.GetAfter(), unmet) {
		return "unique_conflict"
	}
	replaces, keyed := asked.GetDebounceMs() > 0 && j.attempt == 0, spec.GetIdempotencyKey() != ""
	next := proto.CloneOf(spec)
	next.Coordinator, next.IdempotencyKey = j.spec.GetCoordinator(), j.spec.GetIdempotencyKey()
	l := next.Limits
	l.UniqueUntil, l.DebounceMs, l.MaxDebounceMs, l.After, l.When, l.Batch, l.Open = has.UniqueUntil, has.DebounceMs, has.MaxDebounceMs, has.After, has.When, has.Batch, has.Open
	if refusal := n.limit(next, n.limited(n.by), false); refusal != "" && replaces {
		return refusal
	}
	switch growth := bytesOf(next) - bytesOf(j.spec); {
	case replaces && (growth > 0 && n.exceedsJobQuotas(j.spec, j.by, 0, growth) || n.hasTooManyKeys(next)),
		keyed && n.overQuota("max_idempotency_keys", n.by, n.key.GetQuota().GetMaxIdempotencyKeys()):
		return "quota_exceeded"
	case keyed && n.inReserve("max_idempotency_keys", n.settings.MaxIdempotencyKeys, naiveOwner{spec.GetUser(), n.by}):
		return "state_full"
	case !replaces:
		return ""
	}
	if n.takeOptions(j, next); j.state == logv1.State_STATE_PENDING {
		n.begin(j)
		n.step(j, nil, "debounced", 0)
		return ""
	}
	most := cmp.Or(has.GetMaxDebounceMs(), 10*has.GetDebounceMs(), asked.GetMaxDebounceMs(), 10*asked.GetDebounceMs())
	start := max(n.wall, min(n.wall+asked.GetDebounceMs(), j.made+most))
	n.step(j, nil, "debounced", start)
	if j.due, j.firstDue = start*count(start > n.wall), start; start == n.wall && !j.isBlocked() {
		n.pend(j, true)
	}
	return ""
}

func (n *naive) takeOptions(j *naiveJob, next *logv1.NewJob) {
	prio, shape, before := n.priorityOf(next, next.GetInsertFront()), j.shape(), j.spec
	probe := *j
	probe.spec = next
	n.keepAffinity(&probe)
	if j.state == logv1.State_STATE_PENDING && (prio != j.prio || probe.shape() != shape || !proto.Equal(before.GetLimits(), next.GetLimits())) {
		if n.leftLine(j); prio < j.prio || probe.shape() != shape {
			j.passed, j.holder = false, nil
		}
	}
	j.spec, j.prio, j.affinity, j.startBy = next, prio, probe.affinity, 0
	n.review(n.gatesOf(next)...)
	n.deferred = append(n.deferred, func() { n.reviewUnused(before) })
}

// supersede is called for a new debounced job.
func (n *naive) supersede(by *naiveJob) {
	for _, j := range n.jobs {
		o, l := j.spec, j.spec.GetLimits()
		if !j.newest || j.state == logv1.State_STATE_SUCCEEDED || l.GetUnique() != by.spec.GetLimits().GetUnique() ||
			o.GetUser() != by.spec.GetUser() || o.GetQueue() != by.spec.GetQueue() || o.GetKind() != by.spec.GetKind() {
			continue
		}
		j.newest = false
		n.deferred = append(n.deferred, func() {
			if l.GetBatch() != 0 || l.GetOpen() || len(n.dependentsOf(j.id)) > 0 {
				return
			}
			n.step(j, nil, "superseded", 0)
			if j.superseded, j.recoverable = true, false; j.state != logv1.State_STATE_RUNNING && !isFinal(j.state) {
				n.endsSuperseded(j)
			}
		})
	}
	by.newest = true
}

// endsSuperseded cancels a superseded job that would wait again, and reports whether it did.
func (n *naive) endsSuperseded(j *naiveJob) bool {
	if j.superseded {
		n.step(j, nil, "superseded_cancelled", 0)
		j.loss, j.replacedByNewer = "", true
		n.final(j, logv1.State_STATE_CANCELLED)
	}
	return j.superseded
}

// link reports whether a new job has to wait for others.
func (n *naive) link(j *naiveJob) (waits bool) {
	l := j.spec.GetLimits()
	j.ownsKey, j.open = l.GetUnique() != "", l.GetOpen()
	if j.open || len(l.GetAfter()) > 0 {
		j.outcomes, n.keeping[j.id] = map[uint64]logv1.State{}, j.open
	}
	if l.GetDebounceMs() > 0 {
		n.supersede(j)
	}
	for _, id := range l.GetAfter() {
		outcome := n.outcomeOf(id)
		if outcome != 0 && !runsAfter(l, outcome) {
			if !slices.ContainsFunc(n.todo, func(t naiveTask) bool { return t.what == "deliver" && t.job == id }) {
				n.deliver(id, outcome)
			}
			outcome = 0
		}
		j.outcomes[id], waits = outcome, waits || outcome == 0
	}
	if batch := l.GetBatch(); batch != 0 {
		n.jobs[batch].outcomes[j.id], n.grown[batch] = 0, true
	}
	return waits || j.open
}

// naiveTask is a follow-up. A job has at most one of each sort.
type naiveTask struct {
	what string
	job  uint64
	run  func()
}

func (n *naive) later(what string, job uint64, run func()) {
	n.todo = append(slices.DeleteFunc(slices.Clone(n.todo), func(t naiveTask) bool { return t.what == what && t.job == job }), naiveTask{what, job, run})
}

// settleLinks is called when a job is final and its claim has ended.
func (n *naive) settleLinks(j *naiveJob) {
	// An outcome that nothing waits for is not queued. This decides which of two failed prerequisites a later job names.
	awaited := j.spec.GetLimits().GetBatch() != 0 || len(n.dependentsOf(j.id)) > 0
	if j.ownsKey = false; awaited && !j.awaitsMembers() {
		n.deliver(j.id, j.state)
	}
	if j.state == logv1.State_STATE_SUCCEEDED {
		n.later("release", j.id, func() { delete(n.keeping, j.id) })
	}
}

// remove deletes a finished job.
func (n *naive) remove(j *naiveJob) {
	delete(n.jobs, j.id)
	n.later("release", j.id, func() { delete(n.keeping, j.id) })
	if batch := n.jobs[j.spec.GetLimits().GetBatch()]; j.state != logv1.State_STATE_SUCCEEDED && len(n.dependentsOf(j.id)) > 0 || batch != nil && batch.awaits(j.id) {
		n.deliver(j.id, j.state)
	}
}

func (n *naive) deliver(id uint64, outcome logv1.State) {
	n.later("deliver", id, func() {
		for _, other := range sortedKeys(n.jobs) {
			j := n.jobs[other]
			if !j.awaits(id) {
				continue
			}
			j.outcomes[id] = outcome
			if isFinal(j.state) && id > j.id && !j.awaitsMembers() {
				n.deliver(j.id, j.state)
			}
			n.advance(j, id)
		}
	})
}

// advance is called when a job has counted a prerequisite, or with 0 when it was sealed.
func (n *naive) advance(j *naiveJob, counted uint64) {
	switch {
	case !isFinal(j.state) && counted != 0 && !runsAfter(j.spec.GetLimits(), j.outcomes[counted]):
		j.blamed, j.recoverable = counted, true
		n.step(j, nil, "prerequisite_failed", 0)
		n.final(j, logv1.State_STATE_CANCELLED)
	case !isFinal(j.state) && !j.isBlocked():
		n.unblock(j)
	case counted != 0:
		n.grown[j.id] = true
	}
}

func (n *naive) unblock(j *naiveJob) {
	if j.due > n.wall {
		n.step(j, nil, "unblocked", j.due)
		return
	}
	j.firstDue = n.wall
	n.step(j, nil, "unblocked", 0)
	n.pend(j, true)
}

func (n *naive) followUp() {
	for len(n.todo) > 0 {
		next := n.todo[0]
		n.todo = n.todo[1:]
		next.run()
	}
}

// cancelJob reports whether the job had not finished.
func (n *naive) cancelJob(j *naiveJob, step string) bool {
	did := !isFinal(j.state)
	if did {
		n.step(j, n.claimOf(j), step, 0)
		n.final(j, logv1.State_STATE_CANCELLED)
		j.recoverable = step == "batch_cancelled"
	} else if j.recoverable && step == "cancelled" {
		j.recoverable = false
		n.step(j, nil, "cancel_confirmed", 0)
	}
	if j.state != logv1.State_STATE_SUCCEEDED {
		n.cascade(j)
	}
	return did
}

func (n *naive) cascade(batch *naiveJob) {
	by := n.by
	n.later("cancel", batch.id, func() {
		n.by = by
		for _, id := range sortedKeys(n.jobs) {
			if n.jobs[id].spec.GetLimits().GetBatch() == batch.id {
				n.cancelJob(n.jobs[id], "batch_cancelled")
			}
		}
		n.by = ""
	})
}

func (n *naive) seal(id uint64) string {
	j := n.jobs[id]
	switch {
	case j == nil:
		return "refused unknown_job"
	case !j.spec.GetLimits().GetOpen():
		return "refused invalid"
	}
	changed := j.open && !isFinal(j.state)
	if j.open {
		n.step(j, nil, "sealed", 0)
		j.open = false
		n.advance(j, 0)
	}
	return describeUpdate(&logv1.UpdateResult{Changed: changed, State: j.state})
}

func (n *naive) expireUnsealed() {
	jobs := slices.SortedFunc(maps.Values(n.jobs), func(a, b *naiveJob) int { return cmp.Or(cmp.Compare(a.made, b.made), cmp.Compare(a.id, b.id)) })
	for _, j := range jobs {
		if j.open && !isFinal(j.state) && j.made+dayMillis <= n.wall {
			n.step(j, nil, "never_sealed", 0)
			n.final(j, logv1.State_STATE_TIMED_OUT)
			n.cascade(j)
		}
	}
}

// forkLinks is fork for what an enqueue does to other jobs.
func (n *naive) forkLinks() func() {
	saved, todo, grown := map[*naiveJob]naiveJob{}, n.todo, maps.Clone(n.grown)
	for _, j := range n.jobs {
		before := *j
		before.outcomes, before.steps = maps.Clone(j.outcomes), slices.Clone(j.steps)
		saved[j] = before
	}
	return func() {
		for j, before := range saved {
			*j = before
		}
		n.todo, n.grown, n.deferred = todo, grown, nil
	}
}

// sameLinks compares payloads, counts and lists of prerequisites, and checks the promises directly.
func sameLinks(m *fsm.Machine, n *naive, seen map[string]int) error {
	for _, id := range sortedKeys(n.jobs) {
		want := n.jobs[id]
		j, _ := m.Job(fsm.JobID(id))
		if string(j.GetPayload()) != string(want.spec.GetPayload()) {
			return fmt.Errorf("job %d has the payload %q, should have %q", id, j.GetPayload(), want.spec.GetPayload())
		}
		p := j.GetPrerequisites()
		if p == nil && want.outcomes == nil {
			continue
		}
		var counts [logv1.State_STATE_CANCELLED + 1]uint64
		var stored, listed []uint64
		for _, other := range sortedKeys(want.outcomes) {
			counts[want.outcomes[other]]++
			if n.jobs[other] != nil {
				stored = append(stored, other)
			} else if other > id && !n.isSettled(want) {
				return fmt.Errorf("member %d was deleted before its batch %d finished", other, id)
			}
		}
		missing := m.Prerequisites(fsm.JobID(id), 0, func(one *logv1.Job) bool { listed = append(listed, one.GetId()); return true })
		got := fmt.Sprint(p.GetUnfinished(), p.GetSucceeded(), p.GetFailed(), p.GetTimedOut(), p.GetCancelled(), p.GetOpen(), p.GetCause(),
			fsm.IsBlocked(j), listed, missing)
		text := fmt.Sprint(counts[0], counts[4], counts[5], counts[6], counts[7], want.open, want.blamed, want.isBlocked(), stored,
			len(want.outcomes)-len(stored))
		if got != text {
			return fmt.Errorf("job %d has the prerequisites %s, should have %s", id, got, text)
		}
		if released := strings.Count("\n"+strings.Join(want.steps, "\n"), "\nunblocked "); released > 1 || want.attempt > 0 && counts[0] > 0 {
			return fmt.Errorf("job %d was unblocked %d times, and ran with %d unfinished prerequisites", id, released, counts[0])
		}
		if want.isBlocked() && n.index%5 == 0 {
			a, _ := m.Insight().Why(fsm.JobID(id))
			awaited := slices.DeleteFunc(slices.Clone(want.spec.GetLimits().GetAfter()), func(other uint64) bool { return !want.awaits(other) })
			if c := a.Constraints[0]; c.Kind != fsm.BoundDependency || uint64(c.Value) != counts[0] || fmt.Sprint(a.Awaited) != fmt.Sprint(awaited) {
				return fmt.Errorf("why says that job %d waits for %v, %+v", id, a.Awaited, c)
			}
		}
		seen["a completion job ran"] += int(count(p.GetIsBatch() && want.attempt > 0 && len(stored) > 0))
		seen["a prerequisite is missing"] += int(count(missing > 0))
	}
	return nil
}
