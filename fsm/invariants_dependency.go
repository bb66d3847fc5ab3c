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
	// owed is, by job, its unfinished prerequisites less those that have been found.
	owed        map[uint64]int64
	memberCount map[uint64]int64
	keepsFrom   map[uint64]uint64
	keepers     map[string]keeper
}

func newDependencyCheck() dependencyCheck {
	return dependencyCheck{owed: map[uint64]int64{}, memberCount: map[uint64]int64{}, keepsFrom: map[uint64]uint64{}, keepers: map[string]keeper{}}
}

// dependentJob checks one job, and counts it for checkDependencies.
func (c *check) dependentJob(r *jobRec, settled bool) error {
	m, j, d := c.m, r.Job, &c.dependencies
	l, p := j.Limits, j.Prerequisites
	if p == nil && oneJobOption(l) == "" {
		return nil
	}
	waits := l.GetOpen() || len(l.GetAfter()) > 0
	if m.rules < 8 || firstOf(checkLimits(l), checkUnique(&logv1.NewJob{Limits: l})) != nil || l.GetBatch() >= j.Id ||
		waits != (p != nil && p.Source == 0) || waits && p.IsBatch != l.GetOpen() || p.GetOpen() && !l.GetOpen() {
		return fmt.Errorf("job %d has an impossible unique key or impossible dependencies", j.Id)
	}
	if waits {
		if (p.Open || p.Unfinished > 0) && (j.Attempt > 0 || j.State != scheduled && !isFinal(j.State)) {
			return fmt.Errorf("job %d is %v after %d attempts, and waits for %v", j.Id, j.State, j.Attempt, p)
		}
		if !accepts(l, failed) && p.Failed+p.TimedOut+p.Cancelled > 0 && p.Unfinished == 0 && !isFinal(j.State) {
			return fmt.Errorf("job %d outlived the failure of a prerequisite", j.Id)
		}
		tally(d.owed, j.Id, int64(p.Unfinished))
	}
	if at := SealBy(j); at != 0 {
		d.seals++
		if _, ok := m.sealEnds.Get(stamp{at, j.Id}); !ok {
			return fmt.Errorf("the unsealed batch %d has no timer", j.Id)
		}
	}
	if !settled && holdsKey(j) {
		if d.uniques++; m.uniques[uniqueOf(j)] != j.Id {
			return fmt.Errorf("the unique key of job %d belongs to job %d", j.Id, m.uniques[uniqueOf(j)])
		}
	}
	if !settled && l.GetOpen() {
		d.keepsFrom[j.Id] = firstMember
	}
	if settled && m.isKept(j) {
		if err := c.keptJob(r); err != nil {
			return err
		}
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
	if _, ok := m.memberIndex.Get(edge{batch, j.Id}); !ok {
		return fmt.Errorf("member %d of batch %d is not indexed", j.Id, batch)
	}
	if !settled && m.jobs.Has(batch) {
		tally(d.owed, batch, -1)
	}
	return nil
}

func (c *check) keptJob(r *jobRec) error {
	m, j, d := c.m, r.Job, &c.dependencies
	d.kept++
	c.queue(j.Queue).keptResults++
	k := d.keepers[j.User]
	d.keepers[j.User] = keeper{k.jobs + 1, k.bytes + m.keptBytes(r)}
	_, byTime := m.keptByTime.Get(stamp{j.FinishedMs, j.Id})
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
	ranked := m.keeperRanks.Len() == len(d.keepers)
	m.keeperRanks.Scan(func(s nameStamp) bool {
		ranked = ranked && d.keepers[s.name].bytes == s.at
		return ranked
	})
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
	var last uint64
	m.edges.Scan(func(e edge) bool {
		tally(c.dependencies.owed, e.to, -1)
		if rec, ok := m.jobs.Find(e.to); !ok || !slices.Contains(rec.Job.Limits.GetAfter(), e.from) || e.from >= e.to {
			err = fmt.Errorf("an edge leads from job %d to job %d, which does not name it", e.from, e.to)
		} else if e.from != last && !delivering[e.from] {
			if rec, ok := m.jobs.Find(e.from); !ok || m.isSettled(rec.Job) {
				err = fmt.Errorf("job %d waits for job %d, whose outcome nothing delivers", e.to, e.from)
			}
		}
		last = e.from
		return err == nil
	})
	return err
}
