package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func awaitedJobs(a *fsm.WhyAnswer, c fsm.Constraint) []uint64 {
	if c.Kind != fsm.BoundDependency {
		return nil
	}
	return idsOf(a.Awaited)
}

func idsOf(jobs []fsm.JobID) (ids []uint64) {
	for _, id := range jobs {
		ids = append(ids, uint64(id))
	}
	return ids
}

// dependencyText says what a blocked job waits for.
func dependencyText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	var parts []string
	ids := awaitedJobs(a, c)
	switch {
	case len(ids) == 1:
		parts = append(parts, "for job "+numbers(ids))
	case len(ids) > 1:
		parts = append(parts, "for jobs "+numbers(ids))
	}
	if unfinished := c.Value - int64(len(ids)); unfinished > 0 {
		members := c.Most - int64(len(a.Job.GetLimits().GetAfter()))
		parts = append(parts, fmt.Sprintf("for %d of its %s", unfinished, countText(members, "member", "members")))
	}
	if c.UntilMs != 0 {
		parts = append(parts, "to be sealed, or it expires at "+instantText(c.UntilMs, a.ClockMs))
	}
	if len(parts) == 0 {
		return "it waits " + holdText(a)
	}
	return "it waits " + strings.Join(parts, " and ")
}

// holdText says what a retry waits for that has no unfinished prerequisite.
func holdText(a *fsm.WhyAnswer) string {
	if a.Job.GetLineage().GetPriorFence() != 0 {
		return "for the worker of the cancelled job that it replaces to stop"
	}
	return "for the cluster to go through its prerequisites"
}

// blockerText names the job that holds up a blocked one. It says only what anybody may see of that job.
func blockerText(a *fsm.WhyAnswer) string {
	b := a.BlockedBy
	switch {
	case b == nil:
		return ""
	case fsm.SealBy(b) != 0:
		return fmt.Sprintf(" It is held up by batch %d, which is not sealed and expires at %s; seal it (fairlane job seal %[1]d), or cancel it.",
			b.GetId(), instantText(fsm.SealBy(b), a.ClockMs))
	case fsm.IsSuspended(b) && b.GetDueMs() != 0:
		return fmt.Sprintf(" It is held up by job %d, which is suspended (fairlane job why %[1]d).", b.GetId())
	case b.GetState() == logv1.State_STATE_CANCELLED:
		return fmt.Sprintf(" It is held up by job %d, which was cancelled but has not stopped yet.", b.GetId())
	}
	return fmt.Sprintf(" It is held up by job %d, which is %s (fairlane job why %[1]d).", b.GetId(),
		strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(b.GetState().String(), "STATE_")), "_", " "))
}

// nextStepText follows the summary of an unsuccessful job that is part of a pipeline.
func nextStepText(a *fsm.WhyAnswer) string {
	named := slices.DeleteFunc(idsOf(a.MustName), func(id uint64) bool { return id == a.Job.GetId() })
	j, repair := a.Job, "fairlane job repair "+strings.Trim(fmt.Sprint(append(named, a.Job.GetId())), "[]")
	switch ids := idsOf(a.NeedsRetry); {
	case j.GetRetriedAs() != 0:
		return retriedSummary(a)
	case j.GetResume().GetFailedChild() != 0:
		return fmt.Sprintf(" Its child, job %d, did not succeed. A retry continues from the job's checkpoints, and retries that child (%s).",
			j.GetResume().GetFailedChild(), repair)
	case a.Unrepairable:
		return fmt.Sprintf(" A job that it needs was deleted, superseded or retried separately, so no repair can run that first. "+
			"A retry runs this job without it (fairlane job retry %d).", j.GetId())
	case len(ids) == 1:
		return fmt.Sprintf(" Job %s must be retried before it can run (%s).", numbers(ids), repair)
	case len(ids) > 1:
		return fmt.Sprintf(" Jobs %s must be retried before it can run (%s).", numbers(ids), repair)
	case j.GetLineage().GetRecoverable() && j.GetPrerequisites().GetCause() != 0:
		return fmt.Sprintf(" A repair brings it back (%s).", repair)
	}
	return ""
}

func blockedText(a *fsm.WhyAnswer) string {
	var parts []string
	for _, c := range a.Constraints {
		if c.Kind == fsm.BoundDependency || c.Kind == fsm.BoundScheduled {
			parts = append(parts, constraintText(a, c))
		}
	}
	return fmt.Sprintf("Job %d is scheduled: %s.%s", a.Job.GetId(), strings.Join(parts, ", and "), blockerText(a))
}

// cancelledText ends the summary of a job that another job's end cancelled; otherwise it is empty.
func cancelledText(a *fsm.WhyAnswer) string {
	for _, step := range a.Steps.GetSteps() {
		if step.GetKind() == logv1.StepKind_STEP_KIND_BATCH_CANCELLED {
			return fmt.Sprintf(", together with batch %d", a.Job.GetLimits().GetBatch())
		}
		if step.GetKind() == logv1.StepKind_STEP_KIND_PARENT_CANCELLED {
			return parentCancelledText(a)
		}
		if step.GetKind() == logv1.StepKind_STEP_KIND_SUPERSEDED_CANCELLED {
			return fmt.Sprintf(", because job %d superseded it", a.Job.GetLineage().GetSupersededBy())
		}
	}
	if cause := a.Job.GetPrerequisites().GetCause(); cause != 0 {
		return fmt.Sprintf(", because its prerequisite job %d did not succeed", cause)
	}
	return ""
}

func briefDependency(a *fsm.WhyAnswer, c fsm.Constraint) string {
	switch {
	case c.Value == 0 && c.UntilMs == 0:
		return "retry is being prepared"
	case c.Value == 0:
		return "batch is not sealed"
	case c.Value == 1 && len(a.Awaited) == 1:
		return fmt.Sprintf("waiting for job %d", a.Awaited[0])
	}
	return fmt.Sprintf("waiting for %d of %s", c.Value, countText(c.Most, "job", "jobs"))
}

// wasBlockedAt reports whether the job waited for prerequisites at the step with this position.
func wasBlockedAt(a *fsm.WhyAnswer, i int) bool {
	steps := a.Steps.GetSteps()[:i]
	ends := func(s *logv1.Step) bool {
		return s.GetKind() == logv1.StepKind_STEP_KIND_UNBLOCKED || s.GetAttempt() > 0
	}
	return i > 0 && steps[0].GetKind() == logv1.StepKind_STEP_KIND_BLOCKED && !slices.ContainsFunc(steps, ends)
}

// dependencyStepText is stepText for the steps of unique jobs, dependencies and batches.
func dependencyStepText(a *fsm.WhyAnswer, step *logv1.Step) (text string, known bool) {
	by, start := byText(step.GetBy()), ""
	if step.GetUntilMs() > step.GetAtMs() {
		start = "; it starts no earlier than " + instantText(step.GetUntilMs(), a.ClockMs)
	}
	switch step.GetKind() {
	case logv1.StepKind_STEP_KIND_BLOCKED:
		if a.Job.GetLineage().GetOrigin() != 0 {
			return fmt.Sprintf("enqueued%s in the place of job %d%s", by, a.Job.GetRetryOf(), start), true
		}
		if a.Job.GetLimits().GetOpen() {
			return "enqueued" + by + " as an open batch" + start, true
		}
		return "enqueued" + by + " to wait for its prerequisites" + start, true
	case logv1.StepKind_STEP_KIND_SEALED:
		return "sealed" + by, true
	case logv1.StepKind_STEP_KIND_UNBLOCKED:
		if start == "" {
			start = ", and the job is now pending"
		}
		return "no prerequisite is left" + start, true
	case logv1.StepKind_STEP_KIND_PREREQUISITE_FAILED:
		if a.Job.GetPrerequisites().GetCause() == 0 {
			return "cancelled, because a member that did not succeed was deleted", true
		}
		return fmt.Sprintf("cancelled, because its prerequisite job %d did not succeed", a.Job.GetPrerequisites().GetCause()), true
	case logv1.StepKind_STEP_KIND_BATCH_CANCELLED:
		return fmt.Sprintf("cancelled%s together with batch %d", by, a.Job.GetLimits().GetBatch()), true
	case logv1.StepKind_STEP_KIND_NEVER_SEALED:
		return "expired, because the batch was not sealed within 24 hours", true
	case logv1.StepKind_STEP_KIND_DEBOUNCED:
		return "a duplicate" + by + " replaced the payload" + start, true
	case logv1.StepKind_STEP_KIND_REPAIRED:
		return fmt.Sprintf("retried as job %d in a repair%s", a.Job.GetRetriedAs(), by), true
	case logv1.StepKind_STEP_KIND_RETRY_REFUSED:
		return fmt.Sprintf("an automatic retry%s was rejected with %s; repair the job again once that is resolved", by,
			strings.TrimPrefix(step.GetReason().String(), "REASON_")), true
	case logv1.StepKind_STEP_KIND_CALLBACK_RENEWED:
		return fmt.Sprintf("copied as job %d, because its job was retried%s", a.Job.GetRetriedAs(), by), true
	case logv1.StepKind_STEP_KIND_BLOCKED_AGAIN:
		return "waits again, because a prerequisite was retried", true
	case logv1.StepKind_STEP_KIND_CANCEL_CONFIRMED:
		return "cancelled on purpose" + by + ", so a repair does not bring it back", true
	case logv1.StepKind_STEP_KIND_SUPERSEDED:
		return fmt.Sprintf("superseded by job %d, which has a newer payload", a.Job.GetLineage().GetSupersededBy()), true
	case logv1.StepKind_STEP_KIND_SUPERSEDED_CANCELLED:
		return "cancelled instead of starting another attempt, because it was superseded", true
	}
	return "", false
}

// dependencyWords describes the options of a new job in a log entry. A unique key is user data.
func dependencyWords(l *logv1.Limits) (line string) {
	if l.GetUnique() != "" {
		line += " with a unique key"
	}
	if d := l.GetDebounceMs(); d != 0 {
		line += fmt.Sprintf(" debounce=%dms", d)
	}
	if after := l.GetAfter(); len(after) > 0 {
		line += " after=" + strings.ReplaceAll(numbers(after), ", ", ",")
	}
	if positions := l.GetAfterPositions(); len(positions) > 0 {
		line += " after_positions=" + strings.ReplaceAll(strings.Trim(fmt.Sprint(positions), "[]"), " ", ",")
	}
	if l.GetCallback() {
		line += " as a callback"
	}
	if batch := l.GetBatch(); batch != 0 {
		line += fmt.Sprintf(" batch=%d", batch)
	}
	if l.GetOpen() {
		line += " as an open batch"
	}
	return line
}
