package simulate

import (
	"context"
	"errors"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A recording stops with jobs still waiting, and a simulation then runs them, so the two cannot
// be compared. This file gives each of them a counterpart.

// rerun simulates a history. untilMs is the wall clock at which it stops; 0 leaves that to o.
func rerun(ctx context.Context, h *history, o Options, name string, untilMs int64) (*engine, error) {
	e, err := newEngine(h, o, name)
	if err != nil {
		return nil, err
	}
	if untilMs > 0 {
		e.until = untilMs
	}
	return e, e.simulate(ctx)
}

func (e *engine) side() *Side { return new(e.obs.side(e.waiting(), e.refused)) }

// compare adds a finished simulation to the report, with a simulation without changes.
func (r *Report) compare(ctx context.Context, changed *engine, o Options) error {
	h, endMs := changed.h, int64(0)
	resimulates := o.Changes.Empty()
	if resimulates {
		endMs = h.to
	}
	o.Changes = Changes{}
	unchanged, err := rerun(ctx, h, o, "baseline", endMs)
	switch {
	case errors.As(err, new(*NoServiceTimeError)): // only this side starts such a job
		r.Warnings = append(r.Warnings, "there is nothing to compare with, because "+err.Error())
	case err != nil:
		return err
	case resimulates:
		unchanged.obs.now = endMs
		r.Resimulated = unchanged.side()
	default:
		endMs = max(changed.obs.now, unchanged.obs.now)
		changed.measureUntil(endMs)
		unchanged.measureUntil(endMs)
		r.Baseline = unchanged.side()
	}
	r.Simulated = changed.side()
	return nil
}

// measureUntil extends a finished simulation to the end of the other side. Pending jobs count with
// their wait until then, or the side that starts fewer jobs would seem to have shorter waits.
func (e *engine) measureUntil(endMs int64) {
	o := e.obs
	o.now = endMs
	for _, j := range jobsIn(e.m, logv1.State_STATE_PENDING) {
		if since, known := o.ready[j.GetId()]; known && !o.held[j.GetId()] {
			for _, w := range []*waits{&o.all, group(o.queues, j.GetQueue()), group(o.users, j.GetUser())} {
				w.pending = append(w.pending, endMs-since)
			}
		}
	}
}
