package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// reasons is the implementation of [Reasons].
type reasons struct {
	insight *insight
	use     *usage
	fleet   *fleet
	known   map[likeness]*WhyAnswer
}

// likeness is all that decides what binds a pending job without a coordinator that no worker failed.
type likeness struct {
	queue, user, kind string
	shape             shape
	limitKey          string
	spare             bool // it can be a probe
	resumes           bool
}

func (i *insight) Reasons() *reasons {
	return &reasons{insight: i, use: i.usage(0), fleet: i.liveWorkers(), known: map[likeness]*WhyAnswer{}}
}

func (r *reasons) Of(id JobID) *WhyAnswer {
	rec, ok := r.insight.jobs.FindActive(uint64(id))
	if !ok || rec.Job.State == running {
		return nil
	}
	j := rec.Job
	key := likeness{j.Queue, j.User, j.Kind, shapeOf(j), namedIn(j).key, len(r.fleet.backoffs) > 0 && r.insight.reader().hasSpareAttempt(j),
		j.Resume.GetResumes()}
	_, passed := r.insight.passed.Get(j.Id)
	alike := j.State == pending && !passed && !has(r.insight.overtaken, j.Id) && j.Coordinator == "" && len(rec.Exclusions) == 0
	if found := r.known[key]; alike && found != nil {
		answer := *found
		answer.Job = j
		return &answer
	}
	a := &WhyAnswer{Job: j, Index: r.insight.index, ClockMs: r.insight.wall, Steps: &logv1.Steps{}}
	q := &inquiry{insight: r.insight, m: r.insight.reader(), rec: rec, job: j, answer: a, use: r.use, then: r.use, due: r.insight.wall, fleet: r.fleet, brief: true}
	q.bindGates()
	q.lookAtLanes()
	if len(q.lanes) > 0 {
		a.Lane = q.lanes[0].name
	}
	a.Start = nil
	if alike {
		r.known[key] = a
	}
	return a
}
