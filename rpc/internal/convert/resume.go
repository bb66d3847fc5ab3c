package convert

import (
	"cmp"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// addResume adds a job's parent, children, suspension and costs to its summary.
func addResume(out *v1.Job, r *logv1.Resume) {
	out.Parent, out.ChildName, out.FailedChild = r.GetParent(), r.GetName(), r.GetFailedChild()
	out.ReplayRecords, out.Suspension = r.GetReplay().GetRecords(), SuspensionAnswer(r.GetSuspension())
	out.Checkpoints, out.CheckpointOwner = r.GetCheckpoints()-out.ReplayRecords, cmp.Or(r.GetRewoundBy(), r.GetOwner())
	switch out.FailedStep = r.GetFailedStep(); out.State {
	case v1.JobState_JOB_STATE_SUCCEEDED: // programs of earlier releases expect none
		out.KeptCheckpoints, out.Checkpoints, out.ReplayRecords = r.GetCheckpoints()+r.GetPacked(), 0, 0
	case v1.JobState_JOB_STATE_RUNNING:
		for _, step := range r.GetLive().GetRunning() {
			out.RunningSteps = append(out.RunningSteps, StartedStepAnswer(step))
		}
	default:
	}
	if c := r.GetChildren(); c != nil {
		out.Children = &v1.Children{Total: fsm.TotalOf(c), Unfinished: c.GetUnfinished(), Succeeded: c.GetSucceeded(), Failed: c.GetFailed(),
			TimedOut: c.GetTimedOut(), Cancelled: c.GetCancelled()}
	}
	if len(r.GetCosts()) == 0 {
		return
	}
	out.TotalCost, out.AttemptCosts = new(r.GetTotalCost()), make(map[int32]int64, len(r.GetCosts()))
	for _, c := range r.GetCosts() {
		out.AttemptCosts[c.GetAttempt()] = c.GetCost()
	}
}

// StartedStepAnswer returns nil for nil.
func StartedStepAnswer(s *logv1.StartedStep) *v1.StartedStep {
	if s == nil {
		return nil
	}
	return &v1.StartedStep{Name: s.GetName(), StartedMs: s.GetStartedMs()}
}

// SuspensionAnswer returns nil for nil.
func SuspensionAnswer(s *logv1.Suspension) *v1.Suspension {
	if s == nil {
		return nil
	}
	return &v1.Suspension{Signal: s.GetSignal(), SinceMs: s.GetSinceMs(), OtherSignals: s.GetOtherSignals(), Sleep: s.GetSleep(),
		Quota: s.GetQuota().GetOf()}
}

// CheckpointAnswer shows a checkpoint without its value and output.
func CheckpointAnswer(listed fsm.ListedCheckpoint) *v1.JobCheckpoint {
	c := listed.Record
	out := &v1.JobCheckpoint{Type: v1.CheckpointType(c.GetType()), Name: c.GetName(), SavedMs: c.GetSavedMs(), Job: c.GetJob(),
		Attempt: c.GetAttempt(), DurationMs: c.GetDurationMs(), Child: c.GetChild(), TimedOut: c.GetTimedOut(), By: c.GetBy(),
		Number: c.GetNumber(), Order: c.GetOrder(), After: c.GetAfter(), Parent: c.GetParent(), IdleMs: c.GetIdleMs(), Echoed: c.GetEchoed(),
		Retried: c.GetForgotten() != 0, Cost: c.GetCost()}
	if c.GetChild() != 0 {
		out.Kind = string(c.GetValue())
		return out
	}
	out.SizeBytes = uint32(listed.ValueBytes)
	return out
}
