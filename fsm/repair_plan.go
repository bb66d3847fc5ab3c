package fsm

import (
	"cmp"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// repairPlan is the implementation of [RepairPlan].
type repairPlan struct {
	*RepairReport
	insight *insight
	each    func(*logv1.Job)
	todo    []func()
	parents []uint64 // the origins of the retried jobs that have children

	// All by origin.
	retried, descended, ascended map[uint64]bool
	fixed                        map[uint64]uint64 // how many of its unsuccessful prerequisites are retried
}

func (i *insight) PlanRepair(report *RepairReport, each func(*logv1.Job)) *repairPlan {
	return &repairPlan{RepairReport: report, insight: i, each: each, retried: map[uint64]bool{}, descended: map[uint64]bool{}, ascended: map[uint64]bool{},
		fixed: map[uint64]uint64{}}
}

func (p *repairPlan) Add(id JobID, named bool) *logv1.Refusal {
	find := p.insight.retried
	if named {
		find = p.insight.repaired
	}
	rec, refusal := find(uint64(id))
	if refusal != nil {
		return refusal
	}
	switch j := rec.Job; {
	case !named && j.Id == uint64(id):
		_ = p.need(j) // a filter asks for no particular job
	case !named:
		p.ascend(j)
	case isUnsuccessful(j.State):
		p.retry(j)
		p.descend(j, retriesAll)
	default:
		p.descend(j, retriesAll)
		p.ascend(j)
	}
	for len(p.todo) > 0 && p.insight.spend(1) {
		next := p.todo[0]
		p.todo = p.todo[1:]
		next()
	}
	return nil
}

func (p *repairPlan) Children(visit func(*logv1.Job)) {
	for _, origin := range p.parents {
		rec, _ := p.insight.current(origin)
		p.insight.eachRetriedChild(rec.Job, func(child uint64) bool { return p.retried[child] }, visit)
	}
}

func (p *repairPlan) need(j *logv1.Job) *logv1.Refusal {
	action, obstacle := p.insight.actionFor(j, p.retried[j.Limits.GetBatch()])
	switch {
	case p.retried[originOf(j)]:
		return nil
	case action == descendInto:
		p.descend(j, retriesAll)
	case action == retryNow:
		p.retry(j)
		p.descend(j, scopeOf(j))
	}
	return obstacle
}

func (p *repairPlan) descend(j *logv1.Job, scope logv1.RetryScope) {
	origin := originOf(j)
	if p.descended[origin] || scope == retriesNone || !hasNeeds(j) {
		return
	}
	p.descended[origin] = scope == retriesAll
	p.later(origin, func(j *logv1.Job) {
		var stored, deleted uint64
		for id := range p.insight.needsOf(j) {
			rec, ok := p.insight.current(id)
			if !p.insight.spend(1) {
				return
			}
			if !ok {
				deleted = id
				continue
			}
			if s := p.insight.placeStatus(rec.Job); isUnsuccessful(p.insight.countedBy(origin, &s).outcome) {
				stored++
			}
			if inScope(scope, j, rec.Job) {
				if obstacle := p.need(rec.Job); obstacle != nil && !accepts(j.Limits, failed) {
					p.refused(rec.Job.Id, obstacle)
				}
			}
		}
		if stored < unsuccessfulOf(j.Prerequisites) && !accepts(j.Limits, failed) && isUnsuccessful(j.State) {
			p.refused(cmp.Or(deleted, j.Id), deletedRefusal(deleted, j))
		}
		p.bringBack(j)
	})
}

// later runs a step for the current job of an origin. The step does not hold the job meanwhile, as
// there can be a million.
func (p *repairPlan) later(origin uint64, step func(*logv1.Job)) {
	p.todo = append(p.todo, func() {
		rec, _ := p.insight.current(origin)
		step(rec.Job)
	})
}

func (p *repairPlan) retry(j *logv1.Job) {
	if p.retried[originOf(j)] {
		return
	}
	p.retried[originOf(j)] = true
	p.Retried++
	p.each(j)
	if j.Resume.GetChildren() != nil {
		p.parents = append(p.parents, originOf(j))
	}
	p.later(originOf(j), p.visitDependents)
}

func (p *repairPlan) ascend(j *logv1.Job) {
	if origin := originOf(j); isRetryInPlace(j) && !isUnsuccessful(j.State) && !p.ascended[origin] {
		p.ascended[origin] = true
		p.later(origin, p.visitDependents)
	}
}

func (p *repairPlan) visitDependents(j *logv1.Job) {
	s := p.insight.placeStatus(j)
	if p.retried[s.origin] {
		s.job = 0 // no callback has counted the retry
	}
	one := func(origin uint64) bool {
		rec, ok := p.insight.current(origin)
		if !ok {
			return true
		}
		if isUnsuccessful(p.insight.countedBy(origin, &s).outcome) {
			p.fixed[origin]++
		}
		if d := rec.Job; d.Limits.GetCallback() && !p.retried[origin] && p.insight.needsCopy(d, &s) {
			p.retried[origin] = true
			p.Retried++
			p.each(d)
		}
		p.bringBack(rec.Job)
		p.ascend(rec.Job)
		return p.insight.spend(1)
	}
	one(s.batch)
	if parent, ok := p.insight.parentOf(j); ok && !isFailedByChild(parent.Job) {
		p.ascend(parent.Job)
	} else if ok && p.insight.obstacleOf(parent.Job, p.retried[parent.Job.Limits.GetBatch()]) == nil {
		p.retry(parent.Job)
	}
	edgesFrom(p.insight.dependents, s.origin, 0)(one)
}

func (p *repairPlan) bringBack(j *logv1.Job) {
	if !isCancelledByFailure(j) || p.retried[originOf(j)] || p.fixed[originOf(j)] < unsuccessfulOf(j.Prerequisites) ||
		p.insight.obstacleOf(j, p.retried[j.Limits.GetBatch()]) != nil {
		return
	}
	for id := range p.insight.needsOf(j) { // as machine.lacksNeed
		if j.Prerequisites.Unfinished == 0 {
			break
		}
		if rec, ok := p.insight.current(id); !p.insight.spend(1) || ok && isUnsuccessful(rec.Job.State) && !p.retried[id] {
			return
		}
	}
	p.retry(j)
}
