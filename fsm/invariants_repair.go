package fsm

import (
	"fmt"
	"maps"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// repairCheck is what the jobs say about retries in place, repairs, debouncing and kept prerequisites.
type repairCheck struct {
	currents, dependents, newest, undecided int
	keptFor, repairWork, failedMembers      map[uint64]int64
}

func newRepairCheck() repairCheck {
	return repairCheck{keptFor: map[uint64]int64{}, repairWork: map[uint64]int64{}, failedMembers: map[uint64]int64{}}
}

// hasOrigin reports whether the current job of an origin is stored.
func (f *facts) hasOrigin(origin uint64) bool {
	_, ok := f.current(origin)
	return ok
}

// lineageOf checks a job's part in the indexes of origins.
func (c *check) lineageOf(j *logv1.Job, settled bool) error {
	m, d, l, origin := c.m, &c.dependencies, j.Lineage, originOf(j)
	current, _ := m.currents.Get(origin)
	if l != nil && m.rules < RepairRules || l.GetOrigin() >= j.Id || isRetryInPlace(j) != isUnsuccessful(l.GetFirstState()) ||
		l.GetReplaced() && (!isUnsuccessful(j.State) || j.RetriedAs <= j.Id) || l.GetRecoverable() && j.State != cancelled ||
		l.GetRecounting() && !hasNeeds(j) || l.GetRepairing() && (!hasNeeds(j) || j.State != scheduled) ||
		isSuperseded(j) && (j.State == scheduled || j.State == pending) || !l.GetReplaced() && current != 0 && current != j.Id {
		return fmt.Errorf("job %d is %v, and has the impossible lineage %v", j.Id, j.State, l)
	}
	if l.GetReplaced() {
		return nil
	}
	if _, claimed := m.claims.Get(l.GetPriorFence()); claimed != (l.GetPriorFence() != 0) || l.GetRecounting() && !m.isQueued(origin, visitsNeeds) {
		return fmt.Errorf("nothing ends the wait of job %d, which has the lineage %v", j.Id, l)
	}
	if isRetryInPlace(j) {
		d.currents++
	}
	if batch := j.Limits.GetBatch(); batch != 0 && isUnsuccessful(j.State) {
		d.failedMembers[batch]++
	}
	for _, id := range j.Limits.GetAfter() {
		if d.dependents++; id >= origin || !contained(m.dependents, edge{id, origin}) {
			return fmt.Errorf("job %d is not indexed as a dependent of the older job %d", j.Id, id)
		}
	}
	if m.keepsPrerequisites(j) {
		m.eachKeptBy(j, func(id uint64) { d.keptFor[id]++ })
	}
	if isNewest(j) {
		if d.newest++; m.newest[uniqueOf(j)] != j.Id {
			return fmt.Errorf("job %d is not the newest with its unique key", j.Id)
		}
	}
	if l.GetRepairing() {
		d.repairWork[l.NeedsRepair]++
		if d.undecided++; settled || !contained(m.undecided, undecided{j.User, origin}) {
			return fmt.Errorf("the undecided retry %d is not indexed", j.Id)
		}
	}
	return nil
}

// checkVisits adds the origins whose status is being delivered.
func (c *check) checkVisits(delivering map[uint64]bool) (err error) {
	m, d := c.m, &c.dependencies
	walks, concluding := map[string]int64{}, map[string]bool{}
	m.visits.Scan(func(n uint64, v visit) bool {
		c.bytes += followUpBytes
		rec, stored := m.current(v.origin)
		needsJob := v.kind == releases || v.kind == visitsNeeds || v.kind == visitsDependents
		switch {
		case n == 0 || n > maxJobID || m.queued[visitKey{v.origin, v.kind}] != n || v.origin > m.lastJob || needsJob && !stored ||
			v.outcome != none && (!isFinal(v.outcome) || v.outcome > cancelled):
			err = fmt.Errorf("visit %d of job %d is impossible", n, v.origin)
		case v.kind == announces && stored && v.counted() != new(m.placeStatus(rec.Job)).counted():
			err = fmt.Errorf("the announcement of job %d is out of date", v.origin)
		case v.kind == announces || v.kind == visitsDependents:
			delivering[v.origin] = true
		case v.kind == releasesMembers && d.keepsFrom[v.origin] != 0:
			err = fmt.Errorf("the members of batch %d are released, and kept", v.origin)
		case v.kind == releasesMembers:
			d.keepsFrom[v.origin] = v.from
		case v.kind == concludes:
			concluding[v.user] = true
		}
		if v.repair != 0 {
			walks[v.user]++
			d.repairWork[v.repair]++
		}
		return err == nil
	})
	m.undecided.Scan(func(u undecided) bool {
		if err == nil && walks[u.user] == 0 && !concluding[u.user] {
			err = fmt.Errorf("nothing decides the retry of job %d", u.origin)
		}
		return err == nil
	})
	m.countedRetries.Scan(func(r countedRetry) bool {
		isLink := contained(m.dependents, r.edge) || contained(m.memberIndex, edge{r.to, r.from}) || delivering[r.from]
		if err == nil && (!isLink || contained(m.edges, r.edge) || r.job <= r.from || !isFinal(r.outcome) || r.outcome > cancelled) {
			err = fmt.Errorf("job %d cannot count job %d for job %d", r.to, r.job, r.from)
		}
		return err == nil
	})
	if err == nil && (m.rules >= RepairRules && m.followUps.Len() > 0 || len(m.queued) != m.visits.Len() || d.currents != m.currents.Len() ||
		d.dependents != m.dependents.Len() || d.newest != len(m.newest) || d.undecided != m.undecided.Len() ||
		!maps.Equal(walks, m.walks) || !maps.Equal(d.repairWork, m.repairWork) || !maps.Equal(d.keptFor, m.keptFor) ||
		!maps.Equal(d.failedMembers, m.failedMembers)) {
		err = fmt.Errorf("the indexes of %d retries, %d dependents, %d visits and %d kept prerequisites differ from the jobs",
			d.currents, d.dependents, m.visits.Len(), len(d.keptFor))
	}
	return err
}
