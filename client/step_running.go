package fairlane

import (
	"slices"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// See "Running steps" in docs/replay-protocol.md.
const (
	slowStepTime    = time.Second
	maxRunningSteps = 8
)

// slowStep is a step whose function has run for slowStepTime.
type slowStep struct {
	op    *operation
	name  string
	began time.Time
}

// watchStep reports a step to the cluster if it is slow. Call ended when its function has returned.
func (r *resumption) watchStep(step slowStep) (ended func()) {
	if r.claim == nil || !r.replay.Load() {
		return func() {}
	}
	over := false
	timer := time.AfterFunc(slowStepTime, func() {
		r.mu.Lock()
		changes := !over && r.stopped() == nil
		if changes {
			at, _ := slices.BinarySearchFunc(r.slow, step, func(a, b slowStep) int { return a.began.Compare(b.began) })
			r.slow, r.reportsSlow = slices.Insert(r.slow, at, step), true
			changes = slices.Contains(r.shownSteps(), step) // a wide fan-out must not send a request for each step
		}
		r.mu.Unlock()
		if changes {
			_ = r.send(r.attempt, &fairlanev1.SaveCheckpointsRequest{}, nil) // the step does not depend on it
		}
	})
	return func() {
		if timer.Stop() {
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		over, r.slow = true, slices.DeleteFunc(r.slow, func(s slowStep) bool { return s.op == step.op })
	}
}

// shownSteps returns the oldest slow steps that enclose no other. r.mu is held.
func (r *resumption) shownSteps() (shown []slowStep) {
	encloses := map[*operation]bool{}
	for _, step := range r.slow {
		for outer := step.op.parent; outer != nil; outer = outer.parent {
			encloses[outer] = true
		}
	}
	for _, step := range r.slow {
		if !encloses[step.op] && len(shown) < maxRunningSteps {
			shown = append(shown, step)
		}
	}
	return shown
}

// runningSteps returns the list for a request, or nil if that must not change it. r.mu is held.
func (r *resumption) runningSteps() *fairlanev1.RunningSteps {
	if !r.reportsSlow || r.attempt.Err() != nil {
		return nil
	}
	list := &fairlanev1.RunningSteps{}
	for _, step := range r.shownSteps() {
		list.Steps = append(list.Steps, &fairlanev1.RunningStep{Name: step.name, DurationMs: time.Since(step.began).Milliseconds()})
	}
	return list
}
