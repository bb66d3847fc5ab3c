package fsm

import (
	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// class says how much a settled job matters. Eviction takes from the classes in this order.
type class uint8

const (
	valuesClass   class = iota // jobs that succeeded or were cancelled on purpose
	recordsClass               // the same, after their values were dropped
	failuresClass              // see needsRepair
	neededClass                // see kept_results.go
	classCount
)

// needsRepair reports whether a finished job counts as a failure for retention and eviction. One that
// a prerequisite cancelled does, because the repair of that prerequisite needs it.
func needsRepair(j *logv1.Job) bool { return isFailure(j.State) || j.Prerequisites.GetCause() != 0 }

// classOf is for a job of the history.
func classOf(j *logv1.Job) class {
	switch {
	case j.ValuesDropped:
		return recordsClass
	case needsRepair(j):
		return failuresClass
	}
	return valuesClass
}

// classes indexes the settled jobs by class and owner, and ranks the API keys by what they hold in
// all classes. It is derived, and empty before format version 10.
type classes struct {
	of    [classCount]*owners
	keys  map[string]keeper               // as they are ranked; none is zero
	ranks [byAge]*btree.BTreeG[nameStamp] // (-held, key)
	stale map[string]struct{}             // keys whose jobs changed since they were ranked
}

func newClasses() *classes {
	c := &classes{keys: map[string]keeper{}, stale: map[string]struct{}{}}
	for i := range c.of {
		c.of[i] = newOwners()
	}
	for i := range c.ranks {
		c.ranks[i] = newTree(nameStampLess)
	}
	return c
}

// count adds a job of this size to a class (by 1) or removes it (by -1).
func (c *classes) count(in class, j *logv1.Job, bytes, by int64) {
	c.of[in].count(j, bytes, by)
	if c.stale[keyName(j.By)] = struct{}{}; len(c.stale) >= maxStaleOwners {
		c.rank()
	}
}

func (c *classes) total(in class, of measure) int64 { return c.of[in].all.held[of] }

// history is the total of the jobs that nothing needs.
func (c *classes) history(of measure) int64 {
	return c.total(valuesClass, of) + c.total(recordsClass, of) + c.total(failuresClass, of)
}

// held returns what an API key has in a class.
func (c *classes) held(in class, key string, of measure) int64 {
	if o := c.of[in].all.children[key]; o != nil {
		return o.held[of]
	}
	return 0
}

func (c *classes) rank() {
	if len(c.stale) == 0 {
		return
	}
	for _, index := range c.of {
		index.rank()
	}
	for key := range c.stale { // each alone, so the order does not show
		var now keeper
		for of, ranks := range c.ranks {
			ranks.Delete(nameStamp{-c.keys[key][of], key})
			for in := range classCount {
				now[of] += c.held(in, key, measure(of))
			}
			if now[of] > 0 {
				ranks.Set(nameStamp{-now[of], key})
			}
		}
		if c.keys[key] = now; now == (keeper{}) {
			delete(c.keys, key)
		}
	}
	clear(c.stale)
}

func (m *machine) rankOwners() {
	m.owners.rank()
	m.classes.rank()
}

// ownersOf returns the index that has a job of the history.
func (m *machine) ownersOf(j *logv1.Job) *owners {
	if m.rules < formatFull {
		return m.owners
	}
	return m.classes.of[classOf(j)]
}

// countHistory adds a job of the history to the index for eviction (by 1), or removes it (by -1).
func (m *machine) countHistory(rec *jobRec, by int64) {
	if m.rules < formatFull {
		m.owners.count(rec.Job, m.keptBytes(rec), by)
	} else {
		m.classes.count(classOf(rec.Job), rec.Job, m.keptBytes(rec), by)
	}
}

// adoptClasses replaces the index of the earlier formats. It also returns the jobs for markRecoverable,
// which saves a second pass over the finished jobs.
func (m *machine) adoptClasses() (recoverable []uint64) {
	m.owners = newOwners()
	m.jobs.Scan(true, false, func(id uint64, rec *jobRec) bool {
		if lacksRecoverable(rec) {
			recoverable = append(recoverable, id)
		}
		if at := (stamp{rec.Job.FinishedMs, id}); m.history.Has(at) {
			m.countHistory(rec, 1)
		} else if m.keptByTime.Has(at) {
			m.classes.count(neededClass, rec.Job, m.keptBytes(rec), 1)
		}
		return true
	})
	return recoverable
}
