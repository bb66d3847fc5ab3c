package fsm

import (
	"fmt"
	"maps"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// dependencyCheck is what the jobs say about unique keys, dependencies and batches.
type dependencyCheck struct {
	uniques, seals, members, kept int
	repairCheck
	// owed is, by job, its unfinished prerequisites less those that have been found.
	owed        map[uint64]int64
	memberCount map[uint64]int64
	keepsFrom   map[uint64]uint64
	keepers     map[string]keeper
}

func newDependencyCheck() dependencyCheck {
	return dependencyCheck{owed: map[uint64]int64{}, memberCount: map[uint64]int64{}, keepsFrom: map[uint64]uint64{}, keepers: map[string]keeper{},
		repairCheck: newRepairCheck()}
}

// dependentJob checks one job, and counts it for checkDependencies.
func (c *check) dependentJob(r *jobRec, settled bool) error {
	m, j, d := c.m, r.Job, &c.dependencies
	l, p := j.Limits, j.Prerequisites
	if p == nil && j.Lineage == nil && j.Resume == nil && oneJobOption(l) == "" && len(m.keptFor) == 0 {
		return nil
	}
	if settled && m.isKept(j) {
		if err := c.keptJob(r); err != nil {
			return err
		}
	}
	if !settled && holdsKey(j) {
		if d.uniques++; m.uniques[uniqueOf(j)] != j.Id {
			return fmt.Errorf("the unique key of job %d belongs to job %d", j.Id, m.uniques[uniqueOf(j)])
		}
	}
	if err := c.lineageOf(j, settled); err != nil || j.Lineage.GetReplaced() || p == nil && oneJobOption(l) == "" {
		return err
	}
	origin := originOf(j)
	waits := l.GetOpen() || len(l.GetAfter()) > 0
	if m.rules < max(8, jobNeeds(&logv1.NewJob{Limits: l})) || len(l.GetAfterPositions()) > 0 || firstOf(checkLimits(l), checkUnique(&logv1.NewJob{Limits: l})) != nil || l.GetBatch() >= origin ||
		waits != (p != nil && p.Source == 0) || waits && p.IsBatch != l.GetOpen() || p.GetOpen() && !l.GetOpen() {
		return fmt.Errorf("job %d has an impossible unique key or impossible dependencies", j.Id)
	}
	if waits {
		if (p.Open || p.Unfinished > 0) && (j.Attempt > 0 || j.State != scheduled && !isFinal(j.State)) {
			return fmt.Errorf("job %d is %v after %d attempts, and waits for %v", j.Id, j.State, j.Attempt, p)
		}
		if !accepts(l, failed) && unsuccessfulOf(p) > 0 && p.Unfinished == 0 && !isFinal(j.State) && !isRetryInPlace(j) {
			return fmt.Errorf("job %d outlived the failure of a prerequisite", j.Id)
		}
		tally(d.owed, origin, int64(p.Unfinished))
	}
	if at := SealBy(j); at != 0 {
		d.seals++
		if !m.sealEnds.Has(stamp{at, j.Id}) {
			return fmt.Errorf("the unsealed batch %d has no timer", j.Id)
		}
	}
	if m.keepsMembers(j) {
		d.keepsFrom[origin] = firstMember
	}
	return c.memberJob(j, settled)
}

func (c *check) memberJob(j *logv1.Job, settled bool) error {
	m, d := c.m, &c.dependencies
	batch := j.Limits.GetBatch()
	if batch == 0 {
		return nil
	}
	d.members++
	d.memberCount[batch]++
	if _, ok := m.memberIndex.Get(edge{batch, originOf(j)}); !ok {
		return fmt.Errorf("member %d of batch %d is not indexed", j.Id, batch)
	}
	if !settled && !isRetryInPlace(j) && m.hasOrigin(batch) {
		tally(d.owed, batch, -1)
	}
	return nil
}

func (c *check) keptJob(r *jobRec) error {
	m, j, d := c.m, r.Job, &c.dependencies
	d.kept++
	c.queue(j.Queue).keptResults++
	k := d.keepers[j.User]
	d.keepers[j.User] = keeper{k[inJobs] + 1, k[inBytes] + m.keptBytes(r)}
	byTime := m.keptByTime.Has(stamp{j.FinishedMs, j.Id})
	if _, byUser := m.keptByUser.Get(keptResult{j.User, stamp{j.FinishedMs, j.Id}}); !byTime || !byUser {
		return fmt.Errorf("the kept result of job %d is not indexed", j.Id)
	}
	return nil
}

// checkDependencies proves that no job is stranded: each unfinished prerequisite that a job counts is
// a job that has not settled, or an outcome that a follow-up will deliver.
func (c *check) checkDependencies() error {
	m, d := c.m, &c.dependencies
	delivering, err := c.checkFollowUps()
	if err != nil {
		return err
	}
	if err := c.checkVisits(delivering); err != nil {
		return err
	}
	if err := c.checkEdges(delivering); err != nil {
		return err
	}
	if len(d.owed) > 0 {
		id := slices.Min(slices.Collect(maps.Keys(d.owed)))
		return fmt.Errorf("job %d counts %d more unfinished prerequisites than it has", id, d.owed[id])
	}
	if d.uniques != len(m.uniques) || d.seals != m.sealEnds.Len() || d.members != m.memberIndex.Len() || !maps.Equal(d.memberCount, m.memberCount) {
		return fmt.Errorf("%d unique keys, %d indexed; %d unsealed batches, %d timers; %d members, %d indexed",
			d.uniques, len(m.uniques), d.seals, m.sealEnds.Len(), d.members, m.memberIndex.Len())
	}
	ranked := true
	for of, ranks := range m.keeperRanks {
		ranked = ranked && ranks.Len() == len(d.keepers)
		ranks.Scan(func(s nameStamp) bool {
			ranked = ranked && d.keepers[s.name][of] == s.at
			return ranked
		})
	}
	for batch := range d.keepsFrom { // an upgrade leaves out the batches that have nothing to keep
		if _, keeps := m.keepsFrom[batch]; !keeps && m.memberCount[batch] == 0 && m.rules >= RepairRules {
			delete(d.keepsFrom, batch)
		}
	}
	if !ranked || d.kept != m.keptByTime.Len() || d.kept != m.keptByUser.Len() || !maps.Equal(d.keepers, m.keepers) || !maps.Equal(d.keepsFrom, m.keepsFrom) {
		return fmt.Errorf("%d batches keep %d results, but %d keep %d in the indexes", len(d.keepsFrom), d.kept, len(m.keepsFrom), m.keptByTime.Len())
	}
	return nil
}

// checkFollowUps returns the jobs whose outcomes are being delivered.
func (c *check) checkFollowUps() (delivering map[uint64]bool, err error) {
	m, d := c.m, &c.dependencies
	delivering = map[uint64]bool{}
	m.followUps.Scan(func(n uint64, f followUp) bool {
		c.bytes += followUpBytes
		rec, stored := m.jobs.Find(f.job)
		isOutcome := f.membersFrom == 0
		switch {
		case n > maxJobID || f.job > m.lastJob || stored && !m.isSettled(rec.Job) || isOutcome && (!isFinal(f.outcome) || f.outcome > cancelled):
			err = fmt.Errorf("follow-up %d is about job %d, which has not settled", n, f.job)
		case isOutcome:
			if delivering[f.job] = true; f.batch != 0 && m.jobs.Has(f.batch) {
				tally(d.owed, f.batch, -1)
			}
		case f.cancels:
		case d.keepsFrom[f.job] != 0:
			err = fmt.Errorf("the members of batch %d are released twice", f.job)
		default:
			d.keepsFrom[f.job] = f.membersFrom
		}
		return err == nil
	})
	return delivering, err
}

func (c *check) checkEdges(delivering map[uint64]bool) (err error) {
	m := c.m
	m.edges.Scan(func(e edge) bool {
		if m.hasOrigin(e.to) {
			tally(c.dependencies.owed, e.to, -1)
		}
		if isMember := e.from > e.to && m.rules >= RepairRules; !isMember && !contained(m.dependents, e) {
			err = fmt.Errorf("an edge leads from job %d to job %d, which does not name it", e.from, e.to)
		} else if !delivering[e.from] && !m.isQueued(e.to, visitsNeeds) {
			if rec, ok := m.current(e.from); !ok || m.placeStatus(rec.Job).outcome != none {
				err = fmt.Errorf("job %d waits for job %d, whose outcome nothing delivers", e.to, e.from)
			}
		}
		return err == nil
	})
	return err
}
