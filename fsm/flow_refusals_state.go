package fsm

import (
	"fmt"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file stores, checks and reads what flow_refusals.go remembers.

// refusedJob is an unfinished job whose latest attempts all reported a limit as exceeded.
type refusedJob struct {
	id        uint64
	count     uint32 // refusals in a row
	backoffs  uint32 // those of them that delayed only the job
	witnessed bool   // another job has succeeded since the last one
	asideMs   int64  // the job's due time while it stands aside; else 0
}

// refusals lists the refused jobs of a gate, the least recently refused first. It is immutable once
// stored, and never empty.
type refusals struct {
	gateID
	jobs []refusedJob
}

func refusalsLess(a, b refusals) bool { return compareGates(a.gateID, b.gateID) < 0 }

// refusedAt returns the list of a gate, and the position of a job in it or -1.
func (f *flowFacts) refusedAt(id gateID, job uint64) ([]refusedJob, int) {
	r, _ := f.refusals.Get(refusals{gateID: id})
	return r.jobs, slices.IndexFunc(r.jobs, func(r refusedJob) bool { return r.id == job })
}

func (m *machine) storeRefused(id gateID, jobs []refusedJob) {
	if len(jobs) == 0 {
		m.refusals.Delete(refusals{gateID: id})
		return
	}
	m.refusals.Set(refusals{m.gateLive[id].rec.gateID, jobs})
}

// forgetRefused resets the counts of a job.
func (m *machine) forgetRefused(j *logv1.Job) {
	if m.refusals.Len() == 0 {
		return
	}
	for _, id := range namedIn(j).gates(j.User) {
		if jobs, at := m.refusedAt(id, j.Id); at >= 0 {
			m.storeRefused(id, slices.Concat(jobs[:at], jobs[at+1:]))
		}
	}
}

func (r refusals) record() *logv1.RefusalsRecord {
	out := &logv1.RefusalsRecord{Limit: r.Limit, Target: targetOf(r.gateID)}
	for _, j := range r.jobs {
		out.Jobs = append(out.Jobs, &logv1.RefusedJob{Job: j.id, Count: j.count, Backoffs: j.backoffs, Witnessed: j.witnessed, AsideMs: j.asideMs})
	}
	return out
}

func refusalsOf(r *logv1.RefusalsRecord) refusals {
	out := refusals{gateID: targetGate(r.GetLimit(), r.GetTarget())}
	for _, j := range r.GetJobs() {
		out.jobs = append(out.jobs, refusedJob{j.GetJob(), j.GetCount(), j.GetBackoffs(), j.GetWitnessed(), j.GetAsideMs()})
	}
	return out
}

func (c *check) checkRefusals() error {
	m := c.m
	for _, r := range m.refusals.Items() {
		if m.rules < formatTurns || m.gateLive[r.gateID] == nil || len(r.jobs) == 0 || len(r.jobs) > maxRefusedJobs {
			return fmt.Errorf("%+v cannot have %d refused jobs", r.gateID, len(r.jobs))
		}
		seen := map[uint64]bool{}
		for _, j := range r.jobs {
			rec, ok := m.jobs.Find(j.id)
			if !ok || seen[j.id] || !hasGate(rec.Job, r.gateID) || isFinal(rec.Job.State) && !has(m.claims, rec.Job.Fence) ||
				j.count == 0 || j.count > mostAttempts || j.backoffs > j.count {
				return fmt.Errorf("%+v has the impossible refused job %+v", r.gateID, j)
			}
			seen[j.id] = true
		}
	}
	return nil
}

// RefusedJob is a job that backs off because it keeps being rate limited while other jobs succeed.
type RefusedJob struct {
	// Job must not be changed.
	Job   *logv1.Job
	Limit string
	// Count is the number of refusals in a row.
	Count uint32
}

func (i *insight) Refused() (list []RefusedJob) {
	i.refusals.Scan(func(r refusals) bool {
		for _, j := range r.jobs {
			if j.backoffs > 0 {
				rec, _ := i.jobs.Find(j.id)
				list = append(list, RefusedJob{rec.Job, r.Limit, j.count})
			}
		}
		return true
	})
	return list
}
