package fsm

import (
	"cmp"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A wait's record keeps its deadline across attempts. It gets its order only when a worker polls it,
// so the order of all outcomes is that in which the worker learned of them.

// The prefixes of the names of waits.
const (
	signalWait   = "signal:"
	sleepWait    = "sleep:"
	childrenWait = "children:"
)

func checkWaits(waits []*logv1.NewWait) *logv1.Refusal {
	children := 0
	for _, w := range waits[:min(len(waits), MaxJobsAtOnce)] {
		kind, name, _ := strings.Cut(w.GetName(), ":")
		timeout, maxTimeout := w.GetTimeoutMs(), int64(MaxSignalTimeoutMs)
		switch kind += ":"; {
		case kind == childrenWait:
			children, maxTimeout = children+len(w.GetChildren()), 0
		case kind != signalWait && kind != sleepWait || len(w.GetChildren()) > 0:
			return invalid("waits.name", kind, "signal: or sleep: for a wait with a timeout, or children: for one with children")
		}
		refusal := firstOf(checkText("waits.name", name, 1, MaxCheckpointNameBytes), within("waits.timeout_ms", &timeout, 0, maxTimeout),
			checkCall(w.GetParent(), w.GetIdleMs()))
		if refusal != nil {
			return refusal
		}
	}
	return firstOf(checkCount("waits", len(waits), MaxJobsAtOnce), checkCount("waits.children", children, MaxCheckpoints))
}

// isCalled distinguishes a wait that the handler has called from one that its worker only asks about.
func isCalled(n *logv1.NewWait) bool { return n.TimeoutMs > 0 || len(n.Children) > 0 }

func newWait(n *logv1.NewWait) *checkpoint {
	return &checkpoint{Type: waitCheckpoint, Name: n.Name, Children: n.Children, After: n.After, Parent: n.Parent, IdleMs: n.IdleMs}
}

// admitWaits returns what the new ones among these waits add.
func (m *machine) admitWaits(j *logv1.Job, waits []*logv1.NewWait) (g growthOfSave, _ *logv1.Refusal) {
	var timeouts growthOfSave // they are stored as signals
	for _, n := range waits {
		if m.checkpointOf(j, waitCheckpoint, n.Name) != nil {
			continue
		}
		if !isCalled(n) {
			return g, invalid("waits", n.Name, "timeout_ms or children for a wait that has not begun")
		}
		if g = g.with(newWait(n), nil); !g.fits(j, 100) {
			r := j.Resume.GetReplay()
			if count := int64(r.GetRecords() + g.records); count > MaxReplayRecords {
				return g, checkpointLimit(j, "waits", count, MaxReplayRecords)
			}
			return g, checkpointLimit(j, "replay_bytes", r.GetBytes()+g.replay, MaxReplayBytes)
		}
		if name, isSignal := strings.CutPrefix(n.Name, signalWait); isSignal && m.checkpointOf(j, signalCheckpoint, name) == nil {
			timeouts = timeouts.with(&checkpoint{Name: name}, nil)
		}
	}
	return g, withinCheckpointLimits(j, timeouts.count, timeouts.bytes)
}

// waitEnd says whether a wait is over, and how.
type waitEnd struct {
	wait     *checkpoint
	step     logv1.StepKind // 0: it is not over
	failed   bool
	atMs     int64
	sequence uint64 // orders the signals of one millisecond
	child    uint64 // the last one that has not ended
}

func (m *machine) endOfWait(j *logv1.Job, w *checkpoint) waitEnd {
	if len(w.Children) > 0 {
		return m.endOfChildren(j, w)
	}
	end := waitEnd{wait: w, atMs: w.DueMs}
	name, isSignal := strings.CutPrefix(w.Name, signalWait)
	switch signal := m.checkpointOf(j, signalCheckpoint, name); {
	case isSignal && signal != nil && !signal.TimedOut:
		end.step, end.atMs, end.sequence = logv1.StepKind_STEP_KIND_SIGNALED, signal.SavedMs, signal.Sequence
	case isSignal && (isSet(signal, j) || w.DueMs <= m.wall):
		end.step, end.failed = logv1.StepKind_STEP_KIND_SIGNAL_TIMED_OUT, true
	case w.DueMs <= m.wall:
		end.step = logv1.StepKind_STEP_KIND_DUE
	}
	return end
}

// endOfChildren counts an ID that is not a child of the job as ended. The worker finds it missing.
func (m *machine) endOfChildren(j *logv1.Job, w *checkpoint) waitEnd {
	end := waitEnd{wait: w}
	for _, id := range slices.Backward(w.Children) {
		if a := m.attached[id]; a.parent == originOf(j) && id > ownerOf(j) {
			if a.outcome == none {
				return waitEnd{wait: w, child: id}
			}
			end.failed = end.failed || a.outcome != succeeded
		}
	}
	end.step = logv1.StepKind_STEP_KIND_CHILDREN_ENDED
	return end
}

// lastFinish returns when the last of a wait's children finished.
func (m *machine) lastFinish(j *logv1.Job, w *checkpoint) (atMs int64) {
	for _, id := range w.Children {
		if child, isChild := m.childOf(j, id); isChild {
			atMs = max(atMs, child.Job.FinishedMs)
		}
	}
	return atMs
}

// isLapsed reports whether a wait must begin again: a manual retry restarts the timeouts of signals
// and retries unsuccessful children, and so can a repair.
func (m *machine) isLapsed(j *logv1.Job, w *checkpoint) bool {
	if w.Job != j.Id {
		return w.Failed || w.Order == 0 && strings.HasPrefix(w.Name, signalWait)
	}
	return w.Failed && len(w.Children) > 0 && !m.endOfChildren(j, w).failed
}

// beginWait returns the record of a wait that is in effect, or nil for a lapsed one that was not called.
func (m *machine) beginWait(j *logv1.Job, n *logv1.NewWait) *checkpoint {
	w := m.checkpointOf(j, waitCheckpoint, n.Name)
	switch {
	case w == nil:
		goOn(j, n.After)
		w = newWait(n)
		w.Number = nextOrder(j)
	case !m.isLapsed(j, w):
		return w
	case !isCalled(n):
		return nil
	default:
		w = w.clone()
		forgetOutcome(j, w)
		w.SavedMs, w.DurationMs = m.wall, 0
	}
	if w.Job, w.Attempt = j.Id, 0; n.TimeoutMs > 0 {
		w.DueMs = later(m.wall, n.TimeoutMs)
	}
	m.storeCheckpoints(j, w)
	return w
}

// pollWaits begins admitted waits in an edit, and gives those that are over their order.
func (m *machine) pollWaits(j *logv1.Job, waits []*logv1.NewWait) (statuses []*logv1.WaitStatus) {
	var ends []waitEnd
	polled, inEffect := map[string]bool{}, map[string]bool{}
	for _, n := range waits {
		if inEffect[n.Name] || polled[n.Name] && !isCalled(n) {
			continue
		}
		w := m.beginWait(j, n)
		if polled[n.Name], inEffect[n.Name] = true, w != nil; w != nil && w.Order == 0 {
			ends = append(ends, m.endOfWait(j, w))
		}
	}
	m.endWaits(j, slices.DeleteFunc(ends, func(end waitEnd) bool { return end.step == 0 }))
	for _, n := range waits {
		w := m.checkpointOf(j, waitCheckpoint, n.Name)
		status := &logv1.WaitStatus{Number: w.Number, After: w.After}
		if inEffect[n.Name] {
			if status.Order, status.TimedOut = w.Order, w.TimedOut; w.Order == 0 {
				status.RemainingMs, status.HoldMs = max(w.DueMs-m.wall, 0), m.waitHold(j, w)
			}
		}
		statuses = append(statuses, status)
	}
	return statuses
}

func (m *machine) endWaits(j *logv1.Job, ends []waitEnd) {
	budget := MaxCheckpoints // of children to look up; the waits beyond it come last
	for i, end := range ends {
		if n := len(end.wait.Children); n > budget {
			ends[i].atMs = m.wall
		} else if n > 0 && len(ends) > 1 {
			ends[i].atMs, budget = m.lastFinish(j, end.wait), budget-n
		}
	}
	slices.SortFunc(ends, func(a, b waitEnd) int {
		return cmp.Or(cmp.Compare(a.atMs, b.atMs), cmp.Compare(a.sequence, b.sequence), cmp.Compare(a.wait.Number, b.wait.Number))
	})
	for _, end := range ends {
		timedOut := end.step == logv1.StepKind_STEP_KIND_SIGNAL_TIMED_OUT
		if name := stepOf(end.wait); timedOut && !isSet(m.checkpointOf(j, signalCheckpoint, name), j) {
			m.storeTimeout(j, name)
		}
		m.changeCheckpoint(j, end.wait, func(w *checkpoint) {
			w.Job, w.Order, w.Failed, w.TimedOut = j.Id, nextOrder(j), end.failed, timedOut
			w.DurationMs = max(cmp.Or(end.atMs, m.wall)-w.SavedMs, 0)
			if len(w.Children) > 1 && !w.Failed { // it cannot lapse, so one child is enough to show its kind
				w.Children = []uint64{w.Children[0]}
			}
		})
	}
}

// openWaitFor returns the job's open wait for a signal, or nil.
func (f *facts) openWaitFor(j *logv1.Job, signal string) *checkpoint {
	if w := f.checkpointOf(j, waitCheckpoint, signalWait+signal); w != nil && w.Job == j.Id && w.Order == 0 {
		return w
	}
	return nil
}

// hasTimedOut reports whether the deadline of an open wait for a signal has passed.
func (f *facts) hasTimedOut(j *logv1.Job, signal string) bool {
	w := f.openWaitFor(j, signal)
	return w != nil && w.DueMs <= f.wall
}

// suspensionForWaits returns the suspension of an edit and its deadline. resumed is set if the job
// should run again immediately.
func (m *machine) suspensionForWaits(j *logv1.Job, s *logv1.Suspend, session uint64) (_ *logv1.Suspension, due int64, resumed logv1.StepKind) {
	numbers, again := numberSet(s.Waits), m.forgetPolled(j, s.Skipped)
	waits := slices.DeleteFunc(slices.Collect(m.checkpointsOf(j, waitCheckpoint)), func(w *checkpoint) bool { return !numbers[w.Number] })
	if m.extendHolds(j, waits, takeBusy(j, s)) || again || len(waits) < len(numbers) {
		return nil, m.wall, logv1.StepKind_STEP_KIND_DUE
	}
	slices.SortFunc(waits, func(a, b *checkpoint) int {
		return cmp.Or(cmp.Compare(a.DueMs, b.DueMs), cmp.Compare(a.Number, b.Number))
	})
	out := &logv1.Suspension{Recorded: true, Session: session}
	for _, w := range waits {
		end := m.endOfWait(j, w)
		if due, resumed = cmp.Or(due, w.DueMs), cmp.Or(resumed, end.step); w.Order != 0 {
			resumed = cmp.Or(resumed, logv1.StepKind_STEP_KIND_DUE)
			continue
		}
		addWait(out, end)
		m.changeCheckpoint(j, w, func(w *checkpoint) { w.Job, w.Attempt = j.Id, j.Attempt })
	}
	// A handler that waits for its children one at a time would otherwise be replayed for each.
	if len(waits) == 1 || len(out.Watched) > maxWatchedChildren {
		out.Watched = nil
	}
	return out, due, resumed
}

func addWait(s *logv1.Suspension, end waitEnd) {
	switch name := stepOf(end.wait); {
	case len(end.wait.Children) > 0:
		s.ForChildren, s.Watched = true, append(s.Watched, end.child)
	case strings.HasPrefix(end.wait.Name, sleepWait):
		s.Sleep = cmp.Or(s.Sleep, name)
	case s.Signal == "":
		s.Signal = name
	case len(s.OtherSignals) < maxOtherSignals:
		s.OtherSignals = append(s.OtherSignals, name)
	}
}
