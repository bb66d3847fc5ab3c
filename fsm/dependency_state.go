package fsm

import (
	"fmt"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the state of unique jobs, dependencies and batches, and how a snapshot holds it.

type dependencyFacts struct {
	edges     *btree.BTreeG[edge]          // to the jobs that have not been told the outcome
	followUps *btree.Map[uint64, followUp] // the lowest is next

	// Since format version 9.
	countedRetries *btree.BTreeG[countedRetry]
	visits         *btree.Map[uint64, visit] // the lowest is next
	repairs        *btree.Map[uint64, RepairReport]

	links
}

// links is derived, and is among the facts only so that an Insight has it. Its edges connect origins.
type links struct {
	currents    *btree.Map[uint64, uint64] // by origin, if the current job is a retry
	memberIndex *btree.BTreeG[edge]        // to every stored member, even of a batch that was deleted
	dependents  *btree.BTreeG[edge]        // to every stored job that names the first in after
	childIndex  *btree.BTreeG[edge]        // to every stored child, even of a parent that was deleted
}

func emptyLinks() links {
	return links{new(btree.Map[uint64, uint64]), newTree(edgeLess), newTree(edgeLess), newTree(edgeLess)}
}

func emptyDependencyFacts() dependencyFacts {
	return dependencyFacts{newTree(edgeLess), new(btree.Map[uint64, followUp]), newTree(countedRetryLess), new(btree.Map[uint64, visit]),
		new(btree.Map[uint64, RepairReport]), emptyLinks()}
}

func (f *dependencyFacts) copy() dependencyFacts {
	return dependencyFacts{f.edges.Copy(), f.followUps.Copy(), f.countedRetries.Copy(), f.visits.Copy(), f.repairs.Copy(),
		links{f.currents.Copy(), f.memberIndex.Copy(), f.dependents.Copy(), f.childIndex.Copy()}}
}

type dependencyDerived struct {
	uniques       map[uniqueID]uint64
	sealEnds      timeline              // (expiry, job) of batches that wait for their seal
	memberCount   map[uint64]int64      // of those in memberIndex, by batch
	failedMembers map[uint64]int64      // those whose current job is unsuccessful
	newest        map[uniqueID]uint64   // the debounced job that the next one supersedes
	attached      map[uint64]attachment // by the origin of a child
	quotaWaiters  *btree.BTreeG[quotaWaiter]

	queued     map[visitKey]uint64 // the number of each visit
	walks      map[string]int64    // by user: the visits of repairs
	repairWork map[uint64]int64    // by repair: its visits and its undecided retries
	undecided  *btree.BTreeG[undecided]

	keepsFrom   map[uint64]uint64 // by batch: the lowest member whose result it keeps
	keptFor     map[uint64]int64  // by origin, and by the ID of a counted retry: the dependents that keep it
	keptByTime  timeline
	keptByUser  *btree.BTreeG[keptResult]
	keepers     map[string]keeper               // by user
	keeperRanks [byAge]*btree.BTreeG[nameStamp] // (jobs or bytes, user)
}

func emptyDependencyDerived() dependencyDerived {
	return dependencyDerived{
		uniques: map[uniqueID]uint64{}, memberCount: map[uint64]int64{}, failedMembers: map[uint64]int64{},
		newest: map[uniqueID]uint64{}, attached: map[uint64]attachment{},
		quotaWaiters: btree.NewBTreeGOptions(quotaWaiterLess, btree.Options{NoLocks: true}),
		queued:       map[visitKey]uint64{}, walks: map[string]int64{}, repairWork: map[uint64]int64{}, undecided: newTree(undecidedLess),
		keepsFrom: map[uint64]uint64{}, keptByUser: newTree(keptResultLess), keepers: map[string]keeper{},
		keptFor: map[uint64]int64{}, keeperRanks: [...]*btree.BTreeG[nameStamp]{newTree(nameStampLess), newTree(nameStampLess)},
	}
}

func (f *dependencyFacts) write(e *encoder) {
	record := &logv1.EdgeRecord{}
	f.edges.Scan(func(one edge) bool {
		record.Prerequisite, record.Dependent = one.from, one.to
		return e.frame(kindEdge, record)
	})
	f.followUps.Scan(func(n uint64, one followUp) bool {
		return e.frame(kindFollowUp, &logv1.FollowUpRecord{Number: n, Job: one.job, State: one.outcome, Batch: one.batch,
			MembersFrom: one.membersFrom, Cancels: one.cancels, By: one.by})
	})
}

// loadDependency stores a record of kindEdge or kindFollowUp.
func (f *dependencyFacts) loadDependency(k kind, body []byte) error {
	if k == kindEdge {
		r, err := decode(body, &logv1.EdgeRecord{})
		f.edges.Load(edge{r.GetPrerequisite(), r.GetDependent()})
		return err
	}
	r, err := decode(body, &logv1.FollowUpRecord{})
	f.followUps.Load(r.GetNumber(), followUp{job: r.GetJob(), outcome: r.GetState(), batch: r.GetBatch(),
		membersFrom: r.GetMembersFrom(), cancels: r.GetCancels(), by: r.GetBy()})
	return err
}

func (f *dependencyFacts) writeRepairs(e *encoder) {
	f.countedRetries.Scan(func(c countedRetry) bool {
		return e.frame(kindCountedRetry, &logv1.EdgeRecord{Prerequisite: c.from, Dependent: c.to, Job: c.job, State: c.outcome})
	})
	f.visits.Scan(func(n uint64, v visit) bool {
		return e.frame(kindVisit, &logv1.VisitRecord{Number: n, Kind: v.kind, Origin: v.origin, From: v.from, Batch: v.batch, Job: v.job,
			State: v.outcome, FirstState: v.first, By: v.by, User: v.user, Repair: v.repair, Root: v.root, Scope: v.scope, Renews: v.renews})
	})
	f.repairs.Scan(func(n uint64, r RepairReport) bool {
		return e.frame(kindRepair, &logv1.RepairRecord{Number: n, Retried: r.Retried, RefusedJob: r.RefusedJob, Refusal: r.Refusal})
	})
}

// loadRepair stores a record that writeRepairs wrote.
func (f *dependencyFacts) loadRepair(k kind, body []byte) error {
	switch k {
	case kindCountedRetry:
		r, err := decode(body, &logv1.EdgeRecord{})
		f.countedRetries.Load(countedRetry{edge{r.GetPrerequisite(), r.GetDependent()}, counted{r.GetJob(), r.GetState()}})
		return err
	case kindVisit:
		r, err := decode(body, &logv1.VisitRecord{})
		f.visits.Load(r.GetNumber(), visit{kind: r.GetKind(), from: r.GetFrom(), scope: r.GetScope(), renews: r.GetRenews(),
			status: status{origin: r.GetOrigin(), job: r.GetJob(), batch: r.GetBatch(), outcome: r.GetState(), first: r.GetFirstState()},
			walk:   walk{by: r.GetBy(), user: r.GetUser(), repair: r.GetRepair(), root: r.GetRoot()}})
		return err
	}
	r, err := decode(body, &logv1.RepairRecord{})
	f.repairs.Load(r.GetNumber(), RepairReport{Retried: r.GetRetried(), RefusedJob: r.GetRefusedJob(), Refusal: r.GetRefusal()})
	return err
}

// rebuildFollowUps comes before the jobs, because it says which results are still kept.
func (m *machine) rebuildFollowUps() {
	m.followUps.Scan(func(_ uint64, f followUp) bool {
		if m.bytes += followUpBytes; f.membersFrom != 0 && !f.cancels {
			m.keepsFrom[f.job] = f.membersFrom
		}
		return true
	})
	m.visits.Scan(func(n uint64, v visit) bool {
		if m.countVisit(n, &v, 1); v.kind == releasesMembers {
			m.keepsFrom[v.origin] = v.from
		}
		return true
	})
}

// enlistDependencies indexes a restored job that has options, a lineage or a parent. Whether another
// job is kept for it is decided afterwards, by reshelveLinked.
func (m *machine) enlistDependencies(j *logv1.Job, settled bool) error {
	if !settled && holdsKey(j) {
		if other, held := m.uniques[uniqueOf(j)]; held {
			return fmt.Errorf("jobs %d and %d hold the same unique key", other, j.Id)
		}
		m.uniques[uniqueOf(j)] = j.Id
	}
	if j.Lineage.GetReplaced() { // its retry has inherited everything but the unique key
		return nil
	}
	origin := originOf(j)
	if origin != j.Id {
		m.currents.Set(origin, j.Id)
	}
	if batch := j.Limits.GetBatch(); batch != 0 {
		m.indexMember(batch, origin)
		m.countFailedMember(j, 1)
	}
	for _, id := range j.Limits.GetAfter() {
		m.dependents.Load(edge{id, origin})
	}
	if m.keepsPrerequisites(j) {
		m.eachKeptBy(j, func(id uint64) { m.keptFor[id]++ })
	}
	if m.keepsMembers(j) {
		m.keepsFrom[origin] = firstMember
	}
	if isNewest(j) {
		m.newest[uniqueOf(j)] = j.Id
	}
	if j.Lineage.GetRepairing() {
		m.countUndecided(j, 1)
	}
	m.enlistChild(j)
	return nil
}
