package simulate

import (
	"cmp"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// retry is a recorded retry in place, or a repair. Unlike other retries it is requested again, because
// only the machine can put the new jobs in their places.
type retry struct {
	job                        uint64
	repair, bulk, named, fresh bool
	// waits is true if the job had finished, which can take longer in the simulation.
	waits bool
}

// noteRetry records a new job if a retry in place or a repair has created it.
func (h *history) noteRetry(m *fsm.Machine, id fsm.JobID) {
	j, _ := m.Job(id)
	origin := j.GetLineage().GetOrigin()
	if origin != 0 {
		h.origins[j.GetId()] = origin
	}
	if origin != 0 || j.GetRetryOf() != 0 && j.GetLimits().GetCallback() {
		h.retries[j.GetRetryOf()] = j.GetId()
	}
}

// currentOf returns the latest retry so far in a recorded job's place, or the job itself.
func (h *history) currentOf(id uint64) uint64 {
	for h.origins[h.retries[id]] != 0 {
		id = h.retries[id]
	}
	return id
}

func (h *history) retrySteps(m *fsm.Machine, c *logv1.Retry, res *logv1.RetryResult) []step {
	switch {
	case res.GetDeduplicated() && c.GetRepair():
		return []step{{retry: &retry{job: c.GetJob(), repair: true}}}
	case res.GetDeduplicated():
		return nil
	case h.origins[res.GetJob()] == 0:
		return []step{{jobs: again(m, res.GetJob())}}
	}
	j, _ := m.Job(fsm.JobID(res.GetJob()))
	return []step{{retry: &retry{job: j.GetRetryOf(), repair: c.GetRepair(), fresh: c.GetFresh() || c.GetPayload() != nil, waits: true}}}
}

func (h *history) retryManySteps(m *fsm.Machine, c *logv1.RetryMany, res *logv1.ManyResult) (steps []step) {
	for _, one := range res.GetOutcomes() {
		switch {
		case c.GetRepair() && one.GetRefusal() == nil, one.GetChanged() && h.origins[one.GetNewJob()] != 0:
			steps = append(steps, step{retry: &retry{job: one.GetJob(), repair: c.GetRepair(), bulk: true, named: c.GetNamed(), fresh: c.GetFresh(), waits: true}})
		case one.GetChanged():
			steps = append(steps, step{jobs: again(m, one.GetNewJob())})
		}
	}
	return steps
}

// placeNow is numberNow for a reference to a job's place, which exists before a retry in it does.
func (e *engine) placeNow(recorded uint64) uint64 {
	return e.numberNow(cmp.Or(e.h.origins[recorded], recorded))
}

func (e *engine) retry(r *retry) error {
	id := e.placeNow(r.job)
	if r.waits {
		id = e.numberNow(r.job)
		if j, ok := e.m.Job(fsm.JobID(id)); !ok || j.GetState() < logv1.State_STATE_SUCCEEDED {
			e.early[r.job] = append(e.early[r.job], r)
			return nil
		}
	}
	c := &logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: id, Repair: r.repair, Fresh: r.fresh}}}
	if r.bulk {
		c.Op = &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: []uint64{id}, Repair: r.repair, Named: r.named, Fresh: r.fresh}}
	}
	return e.apply([]*logv1.Command{c})
}

// followRetries pairs the jobs that the machine has created with the recorded ones, and notes the
// retries whose jobs have finished.
func (e *engine) followRetries(events []fsm.Event) {
	if len(e.h.retries) == 0 {
		return
	}
	for i := range events {
		switch id := uint64(events[i].Job); events[i].Kind {
		case fsm.JobEnqueued:
			if j, _ := e.m.Job(events[i].Job); j.GetRetryOf() != 0 {
				// A job that the recording does not have gets the ID 0, which has no plan.
				if e.former[id] = e.h.retries[e.numberThen(j.GetRetryOf())]; e.former[id] != 0 {
					e.ids[e.former[id]] = id
				}
			}
		case fsm.JobFinished, fsm.JobCancelled:
			e.overdue = append(e.overdue, e.early[e.numberThen(id)]...)
			delete(e.early, e.numberThen(id))
		}
	}
}

func (e *engine) retryOverdue() error {
	for len(e.overdue) > 0 {
		r := e.overdue[0]
		e.overdue = e.overdue[1:]
		if err := e.retry(r); err != nil {
			return err
		}
	}
	return nil
}
