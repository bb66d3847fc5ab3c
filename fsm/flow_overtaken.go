package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Warm jobs and jobs with a scarce limit can start ahead of their turn. From format version 9, the job
// that they overtake is stamped, so that the rules can tell when it has waited enough.

// overtakenJob is listed under its queue and under "*".
type overtakenJob struct {
	line string
	stamp
}

func overtakenJobLess(a, b overtakenJob) bool {
	return a.line < b.line || a.line == b.line && stampLess(a.stamp, b.stamp)
}

// stampOvertaken keeps the first time that a pending job was overtaken.
func (m *machine) stampOvertaken(id JobID) {
	if m.rules >= formatBounds && !has(m.overtaken, uint64(id)) {
		m.overtaken.Set(uint64(id), m.lease)
		m.enlistOvertaken(uint64(id), m.lease)
	}
}

func (m *machine) enlistOvertaken(id uint64, at int64) {
	if rec, ok := m.jobs.FindActive(id); ok { // else the snapshot is corrupt, which the invariants report
		m.overtakenOrder.Set(overtakenJob{rec.Job.Queue, stamp{at, id}})
		m.overtakenOrder.Set(overtakenJob{scheduler.Any, stamp{at, id}})
	}
}

// forgetOvertaken is for a job that is no longer pending.
func (m *machine) forgetOvertaken(j *logv1.Job) {
	if at, stamped := m.overtaken.Delete(j.Id); stamped {
		m.overtakenOrder.Delete(overtakenJob{j.Queue, stamp{at, j.Id}})
		m.overtakenOrder.Delete(overtakenJob{scheduler.Any, stamp{at, j.Id}})
	}
}
