package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func awaitedJobs(a *fsm.WhyAnswer, c fsm.Constraint) (ids []uint64) {
	if c.Kind != fsm.BoundDependency {
		return nil
	}
	for _, id := range a.Awaited {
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
	return "it waits " + strings.Join(parts, " and ")
}

func blockedText(a *fsm.WhyAnswer) string {
	var parts []string
	for _, c := range a.Constraints {
		if c.Kind == fsm.BoundDependency || c.Kind == fsm.BoundScheduled {
			parts = append(parts, constraintText(a, c))
		}
	}
	return fmt.Sprintf("Job %d is scheduled: %s.", a.Job.GetId(), strings.Join(parts, ", and "))
}

// cancelledText ends the summary of a job that another job's end cancelled; otherwise it is empty.
func cancelledText(a *fsm.WhyAnswer) string {
	for _, step := range a.Steps.GetSteps() {
		if step.GetKind() == logv1.StepKind_STEP_KIND_BATCH_CANCELLED {
			return fmt.Sprintf(", together with batch %d", a.Job.GetLimits().GetBatch())
		}
	}
	if cause := a.Job.GetPrerequisites().GetCause(); cause != 0 {
		return fmt.Sprintf(", because its prerequisite job %d did not succeed", cause)
	}
	return ""
}

func briefDependency(a *fsm.WhyAnswer, c fsm.Constraint) string {
	switch {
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
		return fmt.Sprintf("cancelled, because its prerequisite job %d did not succeed", a.Job.GetPrerequisites().GetCause()), true
	case logv1.StepKind_STEP_KIND_BATCH_CANCELLED:
		return fmt.Sprintf("cancelled%s together with batch %d", by, a.Job.GetLimits().GetBatch()), true
	case logv1.StepKind_STEP_KIND_NEVER_SEALED:
		return "expired, because the batch was not sealed within 24 hours", true
	case logv1.StepKind_STEP_KIND_DEBOUNCED:
		return "a duplicate" + by + " replaced the payload" + start, true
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
	if batch := l.GetBatch(); batch != 0 {
		line += fmt.Sprintf(" batch=%d", batch)
	}
	if l.GetOpen() {
		line += " as an open batch"
	}
	return line
}
