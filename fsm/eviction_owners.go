package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"strings"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// measure is what owners are ranked by.
type measure uint8

const (
	inJobs measure = iota
	inBytes
	byAge // the oldest finished job first
)

// maxStaleOwners bounds the work of one call of owners.rank. It affects no result.
const maxStaleOwners = 4096

// owner is the cluster, an API key, or one user of a key. All jobs that no key enqueued belong to
// the key with the empty name.
type owner struct {
	name     string
	parent   *owner
	children map[string]*owner // nil for a user
	serial   uint64            // differs between nodes, so it only groups the entries of trees

	held, failures        [byAge]int64 // of its jobs in the history; failures are part of held
	failedJobs, otherJobs timeline     // (finished, job); empty unless it is a user

	standing      [byAge + 1]int64 // its entries in owners.ranks
	ranked, stale bool
}

// shelf returns a user's failures, or their other finished jobs.
func (o *owner) shelf(failures bool) *timeline {
	if failures {
		return &o.failedJobs
	}
	return &o.otherJobs
}

func isFailure(s logv1.State) bool { return s == failed || s == timedOut }

// ownerRank orders the children of one parent by one measure, the lowest standing first.
type ownerRank struct {
	parent   uint64
	by       measure
	standing int64
	owner    *owner // nil: before all of this standing
}

func ownerRankLess(a, b ownerRank) bool {
	if order := cmp.Or(cmp.Compare(a.parent, b.parent), cmp.Compare(a.by, b.by), cmp.Compare(a.standing, b.standing)); order != 0 {
		return order < 0
	}
	if a.owner == nil || b.owner == nil {
		return b.owner != nil
	}
	return cmp.Or(cmp.Compare(a.owner.standing[byAge], b.owner.standing[byAge]), strings.Compare(a.owner.name, b.owner.name)) < 0
}

// owners indexes finished jobs by who owns them. It is derived. Only a nearly full state needs the
// ranks, so they are updated on demand.
type owners struct {
	all        owner
	lastSerial uint64
	ranks      *btree.BTreeG[ownerRank]
	stale      []*owner // users whose jobs changed since they were ranked
}

func newOwners() *owners {
	return &owners{all: owner{children: map[string]*owner{}}, ranks: newTree(ownerRankLess)}
}

func (t *owners) child(parent *owner, name string) *owner {
	o := parent.children[name]
	if o == nil {
		t.lastSerial++
		o = &owner{name: name, parent: parent, serial: t.lastSerial}
		if parent.parent == nil {
			o.children = map[string]*owner{}
		}
		parent.children[name] = o
	}
	return o
}

// of returns the user within an API key to whom a job belongs, or nil if they have no history.
func (t *owners) of(j *logv1.Job) *owner {
	if key := t.all.children[keyName(j.By)]; key != nil {
		return key.children[j.User]
	}
	return nil
}

// count adds a job of this size to the history (by 1) or removes it (by -1).
func (t *owners) count(j *logv1.Job, bytes, by int64) {
	user, failure := t.child(t.child(&t.all, keyName(j.By)), j.User), isFailure(j.State)
	if by > 0 {
		user.shelf(failure).Set(stamp{j.FinishedMs, j.Id})
	} else {
		user.shelf(failure).Delete(stamp{j.FinishedMs, j.Id})
	}
	for o := user; o != nil; o = o.parent {
		o.held[inJobs], o.held[inBytes] = o.held[inJobs]+by, o.held[inBytes]+by*bytes
	}
	if failure {
		user.failures[inJobs], user.failures[inBytes] = user.failures[inJobs]+by, user.failures[inBytes]+by*bytes
	}
	if !user.stale {
		if user.stale, t.stale = true, append(t.stale, user); len(t.stale) >= maxStaleOwners {
			t.rank()
		}
	}
}

// rank brings the ranks up to date, and forgets the owners that hold nothing.
func (t *owners) rank() {
	for _, user := range t.stale {
		age := int64(math.MaxInt64)
		for _, failures := range [...]bool{false, true} {
			if s, any := user.shelf(failures).Min(); any {
				age = min(age, s.at)
			}
		}
		t.rerank(user, age)
		user.parent.stale = true
	}
	for _, user := range t.stale {
		if key := user.parent; key.stale {
			t.rerank(key, cmp.Or(t.first(key, byAge), key).standing[byAge])
		}
	}
	clear(t.stale)
	t.stale = t.stale[:0]
}

func (t *owners) rerank(o *owner, age int64) {
	entry := func(by int) ownerRank { return ownerRank{o.parent.serial, measure(by), o.standing[by], o} }
	for by := 0; o.ranked && by < len(o.standing); by++ {
		t.ranks.Delete(entry(by))
	}
	o.standing, o.ranked, o.stale = [...]int64{-o.held[inJobs], -o.held[inBytes], age}, o.held[inJobs] > 0, false
	for by := 0; o.ranked && by < len(o.standing); by++ {
		t.ranks.Set(entry(by))
	}
	if !o.ranked {
		delete(o.parent.children, o.name)
	}
}

// largest yields the children of an owner in the order of their rank.
func (t *owners) largest(parent *owner, by measure) iter.Seq[*owner] {
	return func(yield func(*owner) bool) {
		t.ranks.Ascend(ownerRank{parent.serial, by, math.MinInt64, nil}, func(r ownerRank) bool {
			return r.parent == parent.serial && r.by == by && yield(r.owner)
		})
	}
}

// first returns the child with the best rank, or nil.
func (t *owners) first(parent *owner, by measure) *owner {
	for o := range t.largest(parent, by) {
		return o
	}
	return nil
}

// ownedJob checks the entry of a settled job in an index, and counts the job for checkOwners.
func (c *check) ownedJob(index *owners, r *jobRec) error {
	j := r.Job
	user := index.of(j)
	if user == nil {
		return fmt.Errorf("finished job %d has no owner", j.Id)
	}
	if !user.shelf(isFailure(j.State)).Has(stamp{j.FinishedMs, j.Id}) {
		return fmt.Errorf("finished job %d is not indexed under its owner", j.Id)
	}
	bytes := c.m.keptBytes(r)
	for o := user; o != nil; o = o.parent {
		c.owned[o] = [...]int64{c.owned[o][inJobs] + 1, c.owned[o][inBytes] + bytes}
	}
	return nil
}

func (c *check) checkOwners() error {
	shelved, want := 0, c.past
	for _, index := range append([]*owners{c.m.owners}, c.m.classes.of[:]...) {
		for _, key := range index.all.children { // a sum, so the order does not show
			for _, user := range key.children {
				shelved += user.failedJobs.Len() + user.otherJobs.Len()
			}
		}
	}
	if c.m.rules >= formatFull {
		want += c.m.keptByTime.Len()
	}
	wrong := shelved != want
	for o, held := range c.owned { // a disjunction, so the order does not show
		wrong = wrong || o.held != held
	}
	if wrong {
		return fmt.Errorf("the owners of the %d jobs in the history hold other amounts than are counted", c.past)
	}
	return nil
}
