package fsm

import (
	"cmp"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A step has a checkpoint only once it has ended. This file keeps what else is known about the steps of
// the latest claim: which are running, which one failed, and how much of its cost they have. A worker
// reports only slow steps as running, so a quick one still costs one commit.

// editLive gives an edit its own copy of the field, which may then be changed.
func editLive(j *logv1.Job) *logv1.LiveAttempt {
	r := editResume(j)
	was := r.Live
	r.Live = &logv1.LiveAttempt{Running: was.GetRunning(), Sequence: was.GetSequence(), Raised: was.GetRaised(), StepCosts: was.GetStepCosts()}
	return r.Live
}

func checkRunning(running *logv1.RunningSteps) *logv1.Refusal {
	if refusal := checkCount("running", len(running.GetSteps()), MaxRunningSteps); refusal != nil {
		return refusal
	}
	for _, s := range running.GetSteps() {
		duration := s.GetDurationMs()
		if refusal := firstOf(checkCheckpoint(stepCheckpoint, s.GetName(), 0), within("duration_ms", &duration, 0, mostMillis)); refusal != nil {
			return refusal
		}
	}
	return nil
}

// noteRunning stores the running steps that a claim reports, and returns the job's new record.
func (m *machine) noteRunning(old *jobRec, s *logv1.SaveCheckpoints) *jobRec {
	if s.Running == nil || old.Job.State != running || s.Sequence <= old.Job.Resume.GetLive().GetSequence() {
		return old
	}
	rec := old.Edit()
	live := editLive(rec.Job)
	before := live.Running
	live.Running, live.Sequence = nil, s.Sequence
	for _, step := range s.Running.Steps {
		live.Running = append(live.Running, &logv1.StartedStep{Name: step.Name, StartedMs: max(m.wall-step.DurationMs, rec.Job.StartedMs)})
	}
	m.put(old, rec)
	if !slices.EqualFunc(before, live.Running, func(a, b *logv1.StartedStep) bool { return a.Name == b.Name }) {
		m.noteCounts(rec.Job.Id)
	}
	return rec
}

// unassignedCost is what the latest attempt has reported since it last saved a step or an error.
func unassignedCost(j *logv1.Job) int64 {
	cost, _ := costOf(j, j.Attempt)
	return max(cost-j.Resume.GetLive().GetStepCosts(), 0)
}

// noteRaised is for an edit whose handler has raised these errors, the latest first. Of nested steps, the
// innermost one failed first.
func noteRaised(j *logv1.Job, causes []*checkpoint) {
	if len(causes) > 0 && j.State == running {
		first := causes[len(causes)-1]
		name := stepOf(first)
		if checkCheckpoint(stepCheckpoint, name, 0) == nil {
			editLive(j).Raised = &logv1.StartedStep{Name: name, StartedMs: first.SavedMs - first.DurationMs}
		}
	}
}

// blameStep sets the failed step of an edit whose attempt ends unsuccessfully, and returns it as fields
// of the job's history.
func blameStep(j *logv1.Job) (stepFields []byte) {
	live := j.Resume.GetLive()
	step := live.GetRaised()
	if list := live.GetRunning(); len(list) > 0 {
		step = cmp.Or(step, list[0])
	}
	if j.State != running || step == nil && j.Resume.GetFailedStep() == "" {
		return nil
	}
	editResume(j).FailedStep = step.GetName()
	return wire.AppendNumber(wire.AppendText(nil, stepFailedStep, step.GetName()), stepFailedStepStarted, uint64(max(step.GetStartedMs(), 0)))
}
