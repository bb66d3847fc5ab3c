package convert

import (
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// addResume adds a job's parent, children, suspension and costs to its summary.
func addResume(out *v1.Job, r *logv1.Resume) {
	out.Parent, out.ChildName, out.FailedChild = r.GetParent(), r.GetName(), r.GetFailedChild()
	out.Checkpoints, out.CheckpointOwner = r.GetCheckpoints(), r.GetOwner()
	if c := r.GetChildren(); c != nil {
		out.Children = &v1.Children{Total: fsm.TotalOf(c), Unfinished: c.GetUnfinished(), Succeeded: c.GetSucceeded(), Failed: c.GetFailed(),
			TimedOut: c.GetTimedOut(), Cancelled: c.GetCancelled()}
	}
	if s := r.GetSuspension(); s != nil {
		out.Suspension = &v1.Suspension{Signal: s.GetSignal(), SinceMs: s.GetSinceMs()}
	}
	if len(r.GetCosts()) == 0 {
		return
	}
	out.TotalCost, out.AttemptCosts = new(r.GetTotalCost()), make(map[int32]int64, len(r.GetCosts()))
	for _, c := range r.GetCosts() {
		out.AttemptCosts[c.GetAttempt()] = c.GetCost()
	}
}

// CheckpointAnswer shows a checkpoint. The value shares the record's memory and must not be changed.
func CheckpointAnswer(c *logv1.CheckpointRecord, withValue bool) *v1.JobCheckpoint {
	out := &v1.JobCheckpoint{Type: v1.CheckpointType(c.GetType()), Name: c.GetName(), SavedMs: c.GetSavedMs(), Job: c.GetJob(),
		Attempt: c.GetAttempt(), DurationMs: c.GetDurationMs(), Child: c.GetChild(), TimedOut: c.GetTimedOut(), By: c.GetBy()}
	if c.GetChild() != 0 {
		out.Kind = string(c.GetValue())
		return out
	}
	if out.SizeBytes = uint32(len(c.GetValue())); withValue {
		out.Value = c.GetValue()
	}
	return out
}
