package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Rounding a job's memory up only saves work, and must not keep the job from starting. Since format
// version 9, a pending job that fits a worker only at its exact size is counted exactly, as far as
// the hard bounds on shapes allow. That is checked when the job becomes pending. Workers come and go,
// so every second a further part of these jobs is checked again.

// indexRounded keeps the set of pending jobs that reserve more memory than they ask for.
func (m *machine) indexRounded(j *logv1.Job, from logv1.State) {
	if j.State != pending || ReservedBytes(j) == j.MemoryBytes {
		m.rounded.Delete(j.Id)
		return
	}
	if m.rounded.Insert(j.Id); from != pending && len(m.batch.rounded) < maxRoundedLooks {
		m.batch.rounded = append(m.batch.rounded, j.Id)
	}
}

func (m *machine) reviewRounded(leaseBefore int64) {
	if m.rounded.Len() == 0 || m.batch.rules < formatBounds {
		return
	}
	ids := m.batch.rounded
	if second, n := m.lease/reviewMillis, int64(m.rounded.Len()); second != leaseBefore/reviewMillis {
		for i := range min(n, maxRoundedLooks) {
			id, _ := m.rounded.GetAt(int((second*maxRoundedLooks + i) % n))
			ids = append(ids, id)
		}
	}
	for _, id := range ids {
		if m.rounded.Contains(id) {
			m.unround(id)
		}
	}
}

func (m *machine) unround(id uint64) {
	old, _ := m.jobs.FindActive(id)
	scopes := m.board.ScopesFor(old.Job.Queue, old.Job.User, old.Job.Kind)
	responsive := func(s *session) bool { return !m.isUnresponsive(s.id) }
	if anyCouldRun(m.servers, scopes, old.Job, responsive) {
		return
	}
	rec := old.Edit()
	j := rec.Job
	if j.Rounding = exact; anyCouldRun(m.servers, scopes, j, responsive) && m.roomForLimits(j, j.Limits) == nil {
		m.reshape(old, rec)
	}
}
