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
}

func emptyDependencyFacts() dependencyFacts {
	return dependencyFacts{newTree(edgeLess), new(btree.Map[uint64, followUp])}
}

func (f *dependencyFacts) copy() dependencyFacts {
	return dependencyFacts{f.edges.Copy(), f.followUps.Copy()}
}

type dependencyDerived struct {
	uniques     map[uniqueID]uint64
	sealEnds    *btree.BTreeG[stamp] // (expiry, job) of batches that wait for their seal
	memberIndex *btree.BTreeG[edge]  // to every stored member, even of a batch that was deleted
	memberCount map[uint64]int64     // of those, by batch

	keepsFrom   map[uint64]uint64 // by batch: the lowest member whose result it keeps
	keptByTime  *btree.BTreeG[stamp]
	keptByUser  *btree.BTreeG[keptResult]
	keepers     map[string]keeper        // by user
	keeperRanks *btree.BTreeG[nameStamp] // (bytes, user)
}

func emptyDependencyDerived() dependencyDerived {
	return dependencyDerived{
		uniques: map[uniqueID]uint64{}, sealEnds: newTree(stampLess), memberIndex: newTree(edgeLess), memberCount: map[uint64]int64{},
		keepsFrom: map[uint64]uint64{}, keptByTime: newTree(stampLess), keptByUser: newTree(keptResultLess), keepers: map[string]keeper{},
		keeperRanks: newTree(nameStampLess),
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

// rebuildFollowUps comes before the jobs, because it says which results are still kept.
func (m *Machine) rebuildFollowUps() {
	m.followUps.Scan(func(_ uint64, f followUp) bool {
		if m.bytes += followUpBytes; f.membersFrom != 0 && !f.cancels {
			m.keepsFrom[f.job] = f.membersFrom
		}
		return true
	})
}

// enlistDependencies indexes a restored job that has options. Unfinished jobs must come first.
func (m *Machine) enlistDependencies(j *logv1.Job, settled bool) error {
	if batch := j.Limits.GetBatch(); batch != 0 {
		m.indexMember(batch, j.Id)
	}
	if settled {
		return nil
	}
	if j.Limits.GetOpen() {
		m.keepsFrom[j.Id] = firstMember
	}
	if holdsKey(j) {
		if other, held := m.uniques[uniqueOf(j)]; held {
			return fmt.Errorf("jobs %d and %d hold the same unique key", other, j.Id)
		}
		m.uniques[uniqueOf(j)] = j.Id
	}
	return nil
}
