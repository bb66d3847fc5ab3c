package rpc

import (
	"fmt"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// This file validates and converts the fields of docs/replay-protocol.md.

func (f *fields) call(at, parent string, idleMs int64) {
	f.text(at+".parent", parent, fsm.MaxReplayNameBytes)
	f.between(at+".idle_ms", idleMs, 0, fsm.MaxDurationMs, "ms")
}

func (f *fields) skipped(field string, numbers []uint64) {
	f.atMost(field, len(numbers), fsm.MaxReplayRecords+fsm.MaxCheckpoints, "numbers", "")
}

func (f *fields) replay(r *v1.SaveCheckpointsRequest) {
	f.atMost("waits", len(r.GetWaits()), fsm.MaxJobsAtOnce, "waits", " per request")
	f.atMost("echoed", len(r.GetEchoed()), fsm.MaxJobsAtOnce, "names", " per request")
	f.atMost("forget.raised", len(r.GetForget().GetRaised()), fsm.MaxReplayRecords, "numbers", "")
	f.between("busy_ms", r.GetBusyMs(), 0, fsm.MaxDurationMs, "ms")
	f.atMost("running.steps", len(r.GetRunning().GetSteps()), fsm.MaxRunningSteps, "steps", "")
	if check := r.GetCheckPath(); check != nil {
		f.checkpointName("check_path.signal", check.GetSignal())
		f.skipped("check_path.skipped", check.GetSkipped())
	}
	if f.err != nil {
		return
	}
	for _, name := range r.GetEchoed() {
		f.checkpointName("echoed", name)
	}
	for _, step := range r.GetRunning().GetSteps() {
		f.checkpointName("running.steps.name", step.GetName())
		f.between("running.steps.duration_ms", step.GetDurationMs(), 0, fsm.MaxDurationMs, "ms")
	}
	children := 0
	for i, w := range r.GetWaits() {
		at := "waits[" + strconv.Itoa(i) + "]"
		f.requiredText(at+".name", w.GetName(), fsm.MaxReplayNameBytes, "the name identifies it in every attempt of the job")
		f.between(at+".timeout_ms", w.GetTimeoutMs(), 0, fsm.MaxSignalTimeoutMs, "ms")
		f.call(at, w.GetParent(), w.GetIdleMs())
		children += len(w.GetChildren())
	}
	f.atMost("waits.children", children, fsm.MaxCheckpoints, "children", " per request")
}

func addReplay(save *logv1.SaveCheckpoints, r *v1.SaveCheckpointsRequest) {
	save.Replay, save.Echoed, save.BusyMs = r.GetReplay(), r.GetEchoed(), r.GetBusyMs()
	if n := r.GetSteps(); n != nil {
		save.Steps = &logv1.StepCounts{Paid: n.GetPaid(), Running: n.GetRunning(), Waiting: n.GetWaiting()}
	}
	for _, w := range r.GetWaits() {
		save.Waits = append(save.Waits, &logv1.NewWait{Name: w.GetName(), TimeoutMs: w.GetTimeoutMs(), Children: w.GetChildren(),
			After: w.GetAfter(), Parent: w.GetParent(), IdleMs: w.GetIdleMs()})
	}
	if running := r.GetRunning(); running != nil {
		save.Running = &logv1.RunningSteps{}
		for _, step := range running.GetSteps() {
			save.Running.Steps = append(save.Running.Steps, &logv1.RunningStep{Name: step.GetName(), DurationMs: step.GetDurationMs()})
		}
	}
	if forget := r.GetForget(); forget != nil {
		save.Forget = &logv1.ForgetErrors{Raised: forget.GetRaised()}
	}
	if check := r.GetCheckPath(); check != nil {
		save.CheckPath = &logv1.CheckPath{Signal: check.GetSignal(), Skipped: check.GetSkipped(), Last: check.GetLast()}
	}
}

func suspendFrom(s *v1.Suspend) *logv1.Suspend {
	return &logv1.Suspend{Signal: s.GetSignal(), TimeoutMs: s.GetTimeoutMs(), Waits: s.GetWaits(), Skipped: s.GetSkipped(), BusyMs: s.GetBusyMs()}
}

// waitStatuses reports the waits as open if nothing was stored, because a fresh retry has replaced the job.
func waitStatuses(r *v1.SaveCheckpointsRequest, s *logv1.SaveResult) (list []*v1.WaitStatus) {
	statuses := make([]*logv1.WaitStatus, len(r.GetWaits()))
	copy(statuses, s.GetWaits())
	for _, w := range statuses {
		list = append(list, &v1.WaitStatus{Number: w.GetNumber(), Order: w.GetOrder(), After: w.GetAfter(), TimedOut: w.GetTimedOut(),
			RemainingMs: w.GetRemainingMs(), HoldMs: w.GetHoldMs()})
	}
	return list
}

func saveWarning(r *v1.SaveCheckpointsRequest, s *logv1.SaveResult) string {
	switch {
	case s.GetRetried() != "":
		return fmt.Sprintf("%q failed at first and succeeded in a retry, so the signal %q may have been sent for another result. "+
			"If the signal approves that result, catch the error inside an enclosing step, which makes it final.", s.GetRetried(), r.GetCheckPath().GetSignal())
	case r.GetBusyMs() > fsm.MaxLateBusyMs:
		return "A branch of the handler called a step or a wait more than a minute after the job was suspended, so that call does not run " +
			"until the job resumes. Put slow work into a step, and replace a timer with the job's sleep."
	case s.GetDropped():
		return "The output or the error of a step was not saved, because the job has reached the limit of its replay data or a byte quota. " +
			"A later attempt will lack that output, or run the failed step again. Use a store for large values, or divide the work among children."
	case s.GetUsedUp() != "":
		return "The job's next step is postponed until other jobs finish: their checkpoints have used up " + s.GetUsedUp() + "."
	}
	return ""
}
