package fsm

import logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"

// Evictions counts finished jobs that a nearly full state deleted, or whose values it dropped, before
// their retention ended. It is not stored: a node counts from the snapshot that it last loaded.
type Evictions struct {
	// Jobs includes Failures, which are the jobs that failed or timed out.
	Jobs, Failures int64
	// LastMs is the wall time of the last one.
	LastMs int64
	// LastFailureMs is that of the last failure that nobody had retried, and LastNeededMs that of the
	// last result that another job needed; 0: there was none.
	LastFailureMs, LastNeededMs int64
}

func (e *Evictions) count(j *logv1.Job, needed bool, nowMs int64) {
	if !j.ValuesDropped { // else it was counted then
		e.Jobs, e.LastMs = e.Jobs+1, nowMs
	}
	if isFailure(j.State) {
		e.Failures++
	}
	if needed {
		e.LastNeededMs = nowMs
	} else if isFailure(j.State) && j.RetriedAs == 0 {
		e.LastFailureMs = nowMs
	}
}

func (m *machine) Evictions() Evictions { return m.evictions }

// evict drops the values of a settled job if that helps, and otherwise deletes it.
func (m *machine) evict(id uint64) (work int) {
	rec := m.settledRecord(id)
	j, needed := rec.Job, m.isKept(rec.Job)
	m.evictions.count(j, needed, m.wall)
	m.liveQueue(j.Queue).evictions.count(j, needed, m.wall)
	deletes := m.rules < formatFull || needed || classOf(j) != valuesClass || !m.shortOfBytes() || keepsOthers(j)
	if m.noteRemoval(j, deletes); deletes {
		return m.deleteRecord(rec)
	}
	return m.dropValues(rec)
}

// keepsOthers reports whether a finished job may keep results for a retry, which it could not have
// without its payload.
func keepsOthers(j *logv1.Job) bool {
	return j.State != succeeded && (j.Prerequisites != nil || j.Resume.GetChildren() != nil)
}

// dropValues removes the payload, result, output and checkpoints of a job of the history. One that has
// succeeded keeps its packs.
func (m *machine) dropValues(old *jobRec) (work int) {
	j := old.Job
	m.countHistory(old, -1)
	m.ledger.countFinished(old, -1)
	m.ledger.countOutput(j, -m.kept[j.Id])
	m.bytes -= old.Size()
	work = 1 + m.deleteOutput(j.Id)
	if j.Resume.GetCheckpoints() > 0 {
		if old = old.Edit(); j.State == succeeded {
			work += m.packCheckpoints(old.Job)
		} else {
			work += m.dropCheckpoints(j)
			r := editResume(old.Job)
			r.Checkpoints, r.Bytes, r.Replay = 0, 0, nil
		}
	}
	rec := m.jobs.DropValues(old)
	m.bytes += rec.Size()
	m.ledger.countFinished(rec, 1)
	m.countHistory(rec, 1)
	return work
}

// valuesDropped refuses what needs a job's values. Clients of every release expect this reason for an
// evicted job.
func valuesDropped(j *logv1.Job) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_UNKNOWN_JOB, "job", number(j.Id), "dropped", stateName(j.State))
}
