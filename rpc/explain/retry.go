package explain

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// outcomeText completes "which ...".
func outcomeText(j *logv1.Job) string {
	switch state := strings.ToLower(strings.TrimPrefix(j.GetState().String(), "STATE_")); j.GetState() {
	case logv1.State_STATE_SUCCEEDED, logv1.State_STATE_FAILED:
		return state
	case logv1.State_STATE_TIMED_OUT:
		return "timed out"
	case logv1.State_STATE_CANCELLED:
		return "was cancelled"
	default:
		return "is " + state
	}
}

// RepeatedRetry warns of a second retry of a job. latest is nil if the first one has been deleted.
func RepeatedRetry(job, latest *logv1.Job) string {
	earlier := fmt.Sprintf("job %d", job.GetRetriedAs())
	if latest != nil {
		earlier = fmt.Sprintf("job %d, which %s", latest.GetId(), outcomeText(latest))
	}
	return fmt.Sprintf("Job %d was already retried as %s. Another retry runs the work again.", job.GetId(), earlier)
}

// SkippedPrerequisites warns of a retry that runs without some jobs. It names only the kinds that the caller may see.
func SkippedPrerequisites(job *logv1.Job, skipped []*logv1.Job, visible func(*logv1.Job) bool) string {
	names := texts(skipped, func(j *logv1.Job) string {
		name := fmt.Sprintf("job %d", j.GetId())
		if visible(j) {
			name += " (" + strconv.Quote(j.GetKind()) + ")"
		}
		return name + ", which " + outcomeText(j)
	})
	return fmt.Sprintf("A retry of job %d runs without its prerequisite %s. A repair retries prerequisites first; see fairlane job why %[1]d.",
		job.GetId(), strings.Join(names, ", and "))
}

// retriedSummary follows the summary of a job that has a retry.
func retriedSummary(a *fsm.WhyAnswer) string {
	switch j, latest := a.Job, a.LatestRetry; {
	case latest == nil && j.GetLineage().GetReplaced():
		return fmt.Sprintf(" Job %d took its place.", j.GetRetriedAs())
	case latest == nil:
		return fmt.Sprintf(" It was retried as job %d.", j.GetRetriedAs())
	case j.GetLineage().GetReplaced():
		return fmt.Sprintf(" Job %d took its place. That job %s.", latest.GetId(), outcomeText(latest))
	default:
		return fmt.Sprintf(" It was retried as job %d, which %s.", latest.GetId(), outcomeText(latest))
	}
}
