package fsm

import (
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (m *machine) retryMany(c *logv1.RetryMany, res *logv1.Result) {
	if c.GetRepair() {
		m.repairMany(c, res)
		return
	}
	skipped := newLeftBehind()
	m.many("retry_many", c.GetJobs(), res, func(id uint64, out *logv1.ManyOutcome) { m.retryOfMany(id, c.GetFresh(), out, skipped) })
}

// retryOfMany runs a job again at most once: two who select the same jobs at the same time do not double them.
func (m *machine) retryOfMany(id uint64, fresh bool, out *logv1.ManyOutcome, skipped leftBehind) {
	if out.Refusal = m.mayChange(id); out.Refusal != nil {
		return
	}
	old, ok := m.jobs.Find(id)
	if !ok {
		out.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(id))
		return
	}
	switch out.State = old.Job.State; {
	case old.Job.RetriedAs != 0:
		out.Refusal = alreadyRetried(old.Job)
	case !isUnsuccessful(out.State):
		out.Refusal = wrongState(id, stateName(out.State))
	case skipped.holds(old.Job):
		out.Refusal = wrongState(id, "prerequisite_refused")
	default:
		out.NewJob, _, out.Refusal = m.retryJob(id, retryRequest{fresh: fresh, bulk: true})
		if out.Changed = out.Refusal == nil; !out.Changed && m.rules >= RepairRules {
			skipped.add(old.Job)
		}
	}
}

// leftBehind has the origins that a bulk retry could not retry, and their batches. It skips what waits
// for those, which would otherwise run without them.
type leftBehind struct{ origins, batches map[uint64]bool }

func newLeftBehind() leftBehind { return leftBehind{map[uint64]bool{}, map[uint64]bool{}} }

func (l leftBehind) add(j *logv1.Job) {
	if l.origins[originOf(j)] = true; j.Limits.GetBatch() != 0 {
		l.batches[j.Limits.GetBatch()] = true
	}
}

// holds reports whether a job must be skipped, and then adds it.
func (l leftBehind) holds(j *logv1.Job) bool {
	skips := l.batches[originOf(j)] || slices.ContainsFunc(j.Limits.GetAfter(), func(id uint64) bool { return l.origins[id] || l.batches[id] })
	if skips {
		l.add(j)
	}
	return skips
}

// repairMany treats the jobs that a filter selected as a repair treats those that it needs.
func (m *machine) repairMany(c *logv1.RetryMany, res *logv1.Result) {
	if res.Refusal = firstOf(checkJobCount(c.GetJobs()), checkNotFresh(c.GetFresh())); res.Refusal != nil {
		return
	}
	repair := m.nextRepair()
	m.keepReport(repair, RepairReport{})
	m.many("repair_many", c.GetJobs(), res, func(id uint64, out *logv1.ManyOutcome) {
		if out.Refusal = m.mayChange(id); out.Refusal == nil {
			m.repairOfMany(repair, id, c.GetNamed(), out)
		}
		if out.Changed || out.Refusal != nil {
			m.report(walk{repair: repair}, id, out.Refusal)
		}
	})
	res.GetMany().Repair = repair
}

func (m *machine) repairOfMany(repair, id uint64, named bool, out *logv1.ManyOutcome) {
	rec, refusal := m.retried(id)
	switch {
	case refusal != nil: // it has been deleted since it was selected
	case rec.Job.Id != id: // so that a repeated request retries nothing twice
		m.ascend(m.walkFrom(repair, rec.Job), rec)
	case named && rec.Job.RetriedAs == 0:
		var deduplicated bool
		out.NewJob, deduplicated, out.Refusal = m.repairNamed(repair, id)
		out.Changed = out.Refusal == nil && !deduplicated
	case rec.Job.Lineage.GetNeedsRepair() < repair:
		_ = m.need(m.walkFrom(repair, rec.Job), rec) // a filter asks for no particular job
	}
}

// retryOrder is the implementation of [RetryOrder].
type retryOrder struct {
	insight *insight
	ids     []uint64
	linked  bool
	skipped leftBehind
}

// MaxRetriesInPlace is how many jobs the API retries in place with one command, which bounds the time
// that its log entry takes.
const MaxRetriesInPlace = 250

func (i *insight) RetryOrder(f JobFilter, page []uint64) *retryOrder {
	o := &retryOrder{insight: i, skipped: newLeftBehind()}
	if i.rules < RepairRules {
		o.ids = page
		return o
	}
	type step struct {
		id       uint64
		expanded bool
	}
	matches, seen := i.matcher(f), map[uint64]bool{}
	for _, first := range page {
		for stack := []step{{id: first}}; len(stack) > 0 && i.spend(1); {
			at := stack[len(stack)-1]
			if stack = stack[:len(stack)-1]; at.expanded {
				o.ids = append(o.ids, at.id)
			}
			if seen[at.id] {
				continue
			}
			seen[at.id], stack = true, append(stack, step{at.id, true})
			rec, _ := i.jobs.Find(at.id)
			o.linked = o.linked || i.hasPlace(rec.Job)
			for origin := range i.needsOf(rec.Job) {
				if need, ok := i.current(origin); i.spend(1) && ok && !seen[need.Job.Id] && matches(need) {
					stack = append(stack, step{id: need.Job.Id})
				}
			}
		}
	}
	return o
}

// matcher returns a test of single jobs against a filter.
func (i *insight) matcher(f JobFilter) func(*jobRec) bool {
	i.resolveOrigins(&f)
	ranges, text, ids := f.ranges(i.lastJob), strings.ToLower(f.ErrorContains), slices.Sorted(slices.Values(f.IDs))
	return func(rec *jobRec) bool {
		id := rec.Job.Id
		if _, listed := slices.BinarySearch(ids, id); !listed && len(ids) > 0 || !f.matches(rec.Job) ||
			!slices.ContainsFunc(ranges, func(r idRange) bool { return r.least <= id && id <= r.most }) {
			return false
		}
		match, looks := i.matchesCostly(rec, &f, f.IdempotencyKey, text)
		return i.spend(looks) && match
	}
}

func (o *retryOrder) Jobs() []uint64 { return o.ids }

func (o *retryOrder) Len() int { return len(o.ids) }

func (o *retryOrder) Next(previous []*logv1.ManyOutcome) (ids []uint64) {
	if !o.linked {
		ids, o.ids = o.ids, nil
		return ids
	}
	for _, outcome := range previous {
		if r := outcome.GetRefusal(); r != nil && (r.GetReason() != logv1.Reason_REASON_WRONG_STATE || isSkip(r)) {
			rec, _ := o.insight.jobs.Find(outcome.GetJob())
			o.skipped.add(rec.Job)
		}
	}
	for ; len(o.ids) > 0 && len(ids) < MaxRetriesInPlace; o.ids = o.ids[1:] {
		if rec, _ := o.insight.jobs.Find(o.ids[0]); !o.skipped.holds(rec.Job) {
			ids = append(ids, o.ids[0])
		}
	}
	return ids
}

func isSkip(r *logv1.Refusal) bool {
	return slices.ContainsFunc(r.GetParams(), func(p *logv1.Param) bool { return p.GetValue() == "prerequisite_refused" })
}
