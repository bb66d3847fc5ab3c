package fsm

import (
	"sort"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Since format version 10, a job that has succeeded keeps its checkpoints as the record of what it did.
// Their values can hold secrets, so those are deleted unless the queue sets keep_step_values. The job
// stops counting them immediately, and reads hide them while a follow-up deletes them.

// withoutValues returns a checkpoint as a succeeded job keeps it. The value of a child is its kind.
func withoutValues(c *checkpoint) *checkpoint {
	if c.Type == childCheckpoint || c.Value.Len()+c.Output.Len() == 0 {
		return c
	}
	c = c.clone()
	c.Value, c.Output = jobstore.Value{}, jobstore.Value{}
	return c
}

// dropStepValues is for the edit of a job that has succeeded.
func (m *machine) dropStepValues(j *logv1.Job) {
	n := int(j.Resume.Checkpoints)
	if n == 0 || m.liveQueue(j.Queue).rec.GetSettings().GetKeepStepValues() {
		return
	}
	var values, replayed int64
	for c := range m.allCheckpointsOf(j) {
		if c.isReplay() {
			replayed += int64(c.Value.Len())
		} else if c.Type != childCheckpoint {
			values += int64(c.Value.Len())
		}
		replayed += int64(c.Output.Len())
	}
	if replayed > 0 {
		editReplay(j).Bytes -= replayed
	}
	r := editResume(j)
	r.ValuesDropped, r.Bytes = true, r.Bytes-values-replayed
	m.ledger.countCheckpoints(j, -values-replayed)
	if v := (visit{kind: dropsValues, status: status{origin: ownerOf(j)}}); n > maxInlineDrops {
		m.pushVisit(v)
	} else {
		m.deleteValues(&v, n)
	}
}

// deleteValues continues a visit by up to most checkpoints. Its from counts those that it has passed.
func (m *machine) deleteValues(v *visit, most int) (passed int, done bool) {
	first := sort.Search(m.checkpoints.Len(), func(i int) bool {
		c, _ := m.checkpoints.GetAt(i)
		return c.Owner >= v.origin
	})
	for ; ; passed, v.from = passed+1, v.from+1 {
		c, found := m.checkpoints.GetAt(first + int(v.from))
		if done = !found || c.Owner != v.origin; done || passed == most {
			return passed, done
		}
		if kept := withoutValues(c); kept != c {
			m.checkpoints.Set(kept)
			m.keepValues(kept, c)
			m.bytes += sizeOf(kept) - sizeOf(c)
		}
	}
}
