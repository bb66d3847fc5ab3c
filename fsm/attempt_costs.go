package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func costOf(j *logv1.Job, attempt int32) (cost int64, reported bool) {
	for _, c := range j.Resume.GetCosts() {
		if c.Attempt == attempt {
			return c.Cost, true
		}
	}
	return 0, false
}

// recordCost sets the cost of the latest attempt in an edit.
func recordCost(j *logv1.Job, cost int64) {
	before, reported := costOf(j, j.Attempt)
	r := editResume(j)
	kept := r.Costs
	if reported {
		kept = kept[:len(kept)-1]
	} else if len(kept) == MaxAttemptCosts {
		kept = kept[1:]
	}
	r.Costs = append(slices.Clip(kept), &logv1.AttemptCost{Attempt: j.Attempt, Cost: cost})
	r.TotalCost = min(r.TotalCost-before+cost, maxTotalCost)
}
