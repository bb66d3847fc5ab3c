package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A job's steps say who ran each attempt, when, and how it ended, and the job has its last error.
// Only the errors that a later attempt would overwrite are stored in addition.

// keepError adds the error of the attempt that just failed to an edit, and drops the oldest errors
// beyond the job's limit. It keeps nothing while the state is nearly full: a finish cannot be
// refused, and a retry storm must not take the space of new jobs.
func (m *machine) keepError(rec *jobRec) {
	if m.rules < 8 || m.isPressed() {
		return
	}
	j, before := rec.Job, rec.Errors.GetList()
	newest := &logv1.AttemptError{Attempt: j.Attempt, Text: j.Error}
	if len(j.Error) > MaxAttemptErrorBytes {
		// Cloned, so that it does not keep the whole error in memory.
		newest.Text, newest.Truncated = strings.Clone(strings.ToValidUTF8(j.Error[:MaxAttemptErrorBytes], "")), true
	}
	list := append(slices.Clone(before), newest)
	for jobstore.ErrorBytes(list) > MaxJobErrorBytes {
		list = slices.Delete(list, 0, 1)
	}
	rec.Errors = &logv1.AttemptErrors{List: list}
	m.countGrowth(j, jobstore.ErrorBytes(list)-jobstore.ErrorBytes(before))
}

func (c *check) checkErrors(r *jobRec) error {
	list, last := r.Errors.GetList(), int32(0)
	if r.Errors != nil && (c.m.rules < 8 || len(list) == 0 || jobstore.ErrorBytes(list) > MaxJobErrorBytes) {
		return fmt.Errorf("job %d keeps %d errors of %d bytes", r.Job.Id, len(list), jobstore.ErrorBytes(list))
	}
	for _, e := range list {
		if e.GetAttempt() <= last || e.GetAttempt() > r.Job.Attempt || len(e.GetText()) > MaxAttemptErrorBytes {
			return fmt.Errorf("job %d keeps an impossible error of attempt %d", r.Job.Id, e.GetAttempt())
		}
		last = e.GetAttempt()
	}
	return nil
}

// Attempt is one claim of a job.
type Attempt struct {
	Number int32
	Worker string
	// StartedMs is 0 if it is no longer kept. EndedMs is 0 while the attempt runs.
	StartedMs, EndedMs int64
	// Outcome is running, succeeded, failed, timed_out, lost, released, snoozed, suspended or cancelled.
	Outcome string
	// Error is set for a failed attempt. ErrorTruncated is true if only its start, or none of it,
	// is kept.
	Error          string
	ErrorTruncated bool
	// Cost is what the attempt reported, if HasCost is true.
	Cost    int64
	HasCost bool
	// FailedStep is the step in which the attempt ended unsuccessfully, or nil.
	FailedStep *logv1.StartedStep
}

const (
	attemptRunning = "running"
	attemptFailed  = "failed"
)

// attemptOutcome returns the state of an attempt after one of its steps.
func attemptOutcome(kind logv1.StepKind) string {
	switch kind {
	case logv1.StepKind_STEP_KIND_CLAIMED:
		return attemptRunning
	case logv1.StepKind_STEP_KIND_SUCCEEDED:
		return "succeeded"
	case logv1.StepKind_STEP_KIND_FAILED_RETRY, logv1.StepKind_STEP_KIND_FAILED, logv1.StepKind_STEP_KIND_DISCARDED:
		return attemptFailed
	case logv1.StepKind_STEP_KIND_RUN_LIMIT_RETRY, logv1.StepKind_STEP_KIND_RUN_LIMIT:
		return "timed_out"
	case logv1.StepKind_STEP_KIND_RELEASED:
		return "released"
	case logv1.StepKind_STEP_KIND_SNOOZED, logv1.StepKind_STEP_KIND_RATE_LIMITED:
		return "snoozed"
	case logv1.StepKind_STEP_KIND_SUSPENDED:
		return "suspended"
	case logv1.StepKind_STEP_KIND_CANCELLED, logv1.StepKind_STEP_KIND_BATCH_CANCELLED, logv1.StepKind_STEP_KIND_PARENT_CANCELLED,
		logv1.StepKind_STEP_KIND_LET_GO:
		return "cancelled"
	}
	return "lost"
}

func (m *machine) Attempts(id JobID) (list []Attempt) {
	rec, ok := m.jobs.Find(uint64(id))
	if !ok {
		return nil
	}
	for _, step := range decodeSteps(rec).GetSteps() {
		if step.GetAttempt() == 0 {
			continue
		}
		if len(list) == 0 || list[len(list)-1].Number != step.GetAttempt() {
			cost, reported := costOf(rec.Job, step.GetAttempt())
			list = append(list, Attempt{Number: step.GetAttempt(), Worker: step.GetWorker(), Outcome: attemptRunning, Cost: cost, HasCost: reported})
		}
		a := &list[len(list)-1]
		switch outcome := attemptOutcome(step.GetKind()); {
		case a.Outcome != attemptRunning: // the claim of a cancelled attempt ends later
		case outcome == attemptRunning:
			a.StartedMs = step.GetAtMs()
		default:
			if name := step.GetFailedStep(); name != "" {
				a.FailedStep = &logv1.StartedStep{Name: name, StartedMs: step.GetFailedStepStartedMs()}
			}
			if a.Outcome, a.EndedMs = outcome, step.GetAtMs(); outcome == attemptFailed {
				a.Error, a.ErrorTruncated = errorOf(rec, a.Number)
			}
		}
	}
	return list
}

// errorOf returns what is kept of the error of a failed attempt.
func errorOf(rec *jobRec, attempt int32) (text string, truncated bool) {
	j := rec.Job
	if attempt == j.Attempt && j.Error != expiredError && (!isSuperseded(j) || j.Error != supersededError(j)) { // no later attempt has replaced it
		return j.Error, strings.HasSuffix(j.Error, shortenedMark)
	}
	for _, e := range rec.Errors.GetList() {
		if e.GetAttempt() == attempt {
			return e.GetText(), e.GetTruncated()
		}
	}
	return "", true
}
