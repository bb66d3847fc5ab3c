package fsm

import (
	"slices"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// lapse is that a worker failed or lost a job. One with a lower age goes first when there are too many.
type lapse struct {
	worker string
	age    uint64
	job    uint64
}

func lapseLess(a, b lapse) bool {
	return a.worker < b.worker || a.worker == b.worker && (a.age < b.age || a.age == b.age && a.job < b.job)
}

// lapsesOf lists those of one worker by age.
func lapsesOf(tree *btree.BTreeG[lapse], worker string) (list []lapse) {
	tree.Ascend(lapse{worker: worker}, func(x lapse) bool {
		if x.worker == worker {
			list = append(list, x)
		}
		return x.worker == worker
	})
	return list
}

// exclude notes in an edit of a job that the worker failed or lost it. It counts from when the job is pending again.
func (m *machine) exclude(rec *jobRec, worker string) {
	m.lastExcluded++
	list := make([]*logv1.ExclusionRecord, 0, len(rec.Exclusions)+1)
	for _, x := range rec.Exclusions {
		if x.GetWorker() == worker {
			m.excluded.Delete(lapse{worker, x.GetAge(), rec.Job.Id})
			continue
		}
		list = append(list, x)
	}
	rec.Exclusions = append(list, &logv1.ExclusionRecord{Worker: worker, Age: m.lastExcluded})
	m.excluded.Set(lapse{worker, m.lastExcluded, rec.Job.Id})
}

// liftOldest keeps the worker within its bound.
func (m *machine) liftOldest(worker string) {
	list := lapsesOf(m.excluded, worker)
	if len(list) <= mostExclusions {
		return
	}
	m.excluded.Delete(list[0])
	old, ok := m.jobs.FindActive(list[0].job)
	if !ok {
		panic("broken invariant: a worker is excluded from a job that does not wait or run")
	}
	rec := old.Edit()
	rec.Exclusions = slices.DeleteFunc(slices.Clone(old.Exclusions), func(x *logv1.ExclusionRecord) bool { return x.GetWorker() == worker })
	if old.Job.State == pending {
		m.unstampExclusions(old)
		m.stampExclusions(rec)
		m.noteReady(rec.Job.Id, rec.Job)
	}
	m.put(old, rec)
}

// renewExclusions makes every exclusion of the job count from now: it becomes pending.
func (m *machine) renewExclusions(rec *jobRec) {
	if len(rec.Exclusions) == 0 {
		return
	}
	until := later(m.wall, m.windowOf(rec.Job))
	list := make([]*logv1.ExclusionRecord, len(rec.Exclusions))
	for i, x := range rec.Exclusions {
		list[i] = &logv1.ExclusionRecord{Worker: x.GetWorker(), UntilMs: until, Age: x.GetAge()}
	}
	rec.Exclusions = list
}

func (m *machine) stampExclusions(rec *jobRec) {
	for _, x := range rec.Exclusions {
		if x.GetUntilMs() > m.wall {
			m.exclEnds.Set(stamp{x.GetUntilMs(), rec.Job.Id})
		}
	}
}

func (m *machine) unstampExclusions(rec *jobRec) {
	for _, x := range rec.Exclusions {
		m.exclEnds.Delete(stamp{x.GetUntilMs(), rec.Job.Id})
	}
}

// dropExclusions forgets all of a job that becomes final; rec is an edit.
func (m *machine) dropExclusions(rec *jobRec) {
	for _, x := range rec.Exclusions {
		m.excluded.Delete(lapse{x.GetWorker(), x.GetAge(), rec.Job.Id})
	}
	rec.Exclusions = nil
}

// excludedFrom lists the jobs that this worker must not get now, at most 100.
func (m *machine) excludedFrom(s *session) (out []JobID) {
	if m.excluded.Len() == 0 {
		return nil
	}
	for _, x := range lapsesOf(m.excluded, s.name) {
		rec, ok := m.jobs.FindActive(x.job)
		if ok && rec.Job.State == pending && m.excludes(rec, s.name) && m.othersServe(rec) {
			out = append(out, JobID(x.job))
		}
	}
	return out
}

// excludes: the worker's exclusion from this job has not run out.
func (m *machine) excludes(rec *jobRec, worker string) bool {
	for _, x := range rec.Exclusions {
		if x.GetWorker() == worker {
			return x.GetUntilMs() > m.wall
		}
	}
	return false
}

// othersServe reports whether a job's exclusions apply, because another worker could run it. Before
// format version 9, that is any live worker with a lane for it that neither drains nor is excluded.
func (m *machine) othersServe(rec *jobRec) bool {
	scopes := m.board.ScopesFor(rec.Job.Queue, rec.Job.User, rec.Job.Kind)
	if m.rules >= formatBounds {
		return anyCouldRun(m.servers, scopes, rec.Job, func(s *session) bool {
			live := m.live[s.id]
			return !m.excludes(rec, s.name) && m.isAwaited(s, &live.workerUse, rec) &&
				(!live.suspect || m.backoffFrom(m.backoffsOf(live.tracks, live.fences), rec.Job) == nil)
		})
	}
	n := servedBy(m.cover, scopes, rec.Job)
	for _, x := range rec.Exclusions {
		if x.GetUntilMs() <= m.wall {
			continue
		}
		id, live := m.byName[x.GetWorker()]
		if !live {
			continue
		}
		if s, _ := m.sessions.Get(id); s.serves(rec.Job) {
			n--
		}
	}
	return n > 0
}

// isAwaited reports whether a pending job with exclusions should wait for a worker that could run it.
// A worker with room for the job gets graceMs to claim it. That is a better test than its heartbeats,
// which are far apart, and which an idle worker need not send.
func (m *machine) isAwaited(s *session, use *workerUse, rec *jobRec) bool {
	j, uses, hasRoom := rec.Job, usesOf(rec.Job), false
	for i, l := range s.lanes {
		hasRoom = hasRoom || lineFor(l.GetChain(), j.Queue) >= 0 && s.hasSlot(use, uint32(i)) && s.fits(use, uint32(i), &uses)
	}
	pendingSince := rec.Exclusions[0].GetUntilMs() - m.windowOf(j)
	switch {
	case hasRoom && m.wall-pendingSince < graceMs:
		return true
	case m.isUnresponsive(s.id):
		return false
	}
	for _, id := range namedIn(j).gates(j.User) {
		if g, _ := m.gates.Get(&gate{gateID: id}); g.closed || m.wall-g.changed < graceMs {
			return true
		}
	}
	return !hasRoom || m.silentMs(s.id) < graceMs
}

// reviewExcluded has the leader look at the lanes of excluded workers once a second: the workers that
// their jobs wait for may have become unresponsive.
func (m *machine) reviewExcluded(leaseBefore int64) {
	if m.exclEnds.Len() == 0 || leaseBefore/reviewMillis == m.lease/reviewMillis || !m.batch.handsOut || m.rules < formatBounds {
		return
	}
	it := m.excluded.Iter()
	defer it.Release()
	for more := it.First(); more; more = it.Seek(lapse{worker: it.Item().worker + "\x00"}) {
		if id, live := m.byName[it.Item().worker]; live {
			m.reoffer(id)
		}
	}
}

// servedBy counts the workers that serve the job; scopes are those of workers that it is for.
func servedBy(cover map[coverKey]int, scopes []*scheduler.Scope, j *logv1.Job) (n int) {
	for _, scope := range scopes {
		id := scope.ID()
		n += cover[coverKey{scheduler.Any, "", id}] + cover[coverKey{j.Queue, "", id}]
		if j.User != "" {
			n += cover[coverKey{scheduler.Any, j.User, id}] + cover[coverKey{j.Queue, j.User, id}]
		}
	}
	return n
}

// serves is what covers counts.
func (s *session) serves(j *logv1.Job) bool {
	if s.draining || s.user != "" && s.user != j.User || !s.scope.Has(j.Queue, j.User, j.Kind) {
		return false
	}
	for _, lane := range s.lanes {
		for _, name := range lane.GetChain() {
			if name == j.Queue || name == scheduler.Any {
				return true
			}
		}
	}
	return false
}
