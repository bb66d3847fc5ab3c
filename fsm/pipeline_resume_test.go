package fsm_test

import (
	"fmt"
	"maps"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file adds steps, children, suspensions and signals to the random pipelines, and checks what
// docs/features/resumable-jobs.md promises.

const (
	stepType   = logv1.CheckpointType_CHECKPOINT_TYPE_STEP
	cursorType = logv1.CheckpointType_CHECKPOINT_TYPE_CURSOR
	childType  = logv1.CheckpointType_CHECKPOINT_TYPE_CHILD
	signalType = logv1.CheckpointType_CHECKPOINT_TYPE_SIGNAL

	timedOutValue = "timed out"
)

// resumableStep is what the user of a place knows about its checkpoints, its parent and its children.
type resumableStep struct {
	saved      map[fsm.CheckpointKey]string // what the cluster has acknowledged
	children   []uint64                     // since the latest fresh retry
	parent     uint64
	disowned   bool // its parent was retried without checkpoints
	generation int  // counts fresh retries

	waits      *logv1.Suspend
	timesOutMs int64
	lacksRoom  bool   // a quota has rejected a child of the latest attempt, which may wait for room
	cancelling bool   // it was cancelled, and no child has been retried since
	causedBy   uint64 // the child that failed job
}

func (s *pipelineStep) acknowledge(of logv1.CheckpointType, name, value string) {
	if s.saved == nil {
		s.saved = map[fsm.CheckpointKey]string{}
	}
	s.saved[fsm.CheckpointKey{Type: of, Name: name}] = value
}

// resume does one random thing that only resumable jobs do.
func (w *pipelines) resume() {
	if s := w.some(func(s *pipelineStep) bool { return s.waits.GetSignal() != "" }); s != nil && w.one(8) {
		w.signal(s)
		return
	}
	if s := w.some(func(s *pipelineStep) bool { return isUnsuccessful(s) && len(s.saved) > 0 }); s != nil && len(s.saved) > 0 && s.callbackOf == 0 && w.one(12) {
		w.named = []uint64{s.origin}
		w.apply(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: w.idOf(s), Fresh: w.one(2)}}})
		return
	}
	if s := w.some(func(s *pipelineStep) bool { return len(s.children) > 0 }); s != nil && len(s.children) > 0 && w.one(15) {
		w.apply(cancelCommand(w.idOf(s)))
		if w.one(2) {
			w.drain()
		}
		return
	}
	if w.claim(); len(w.held) == 0 {
		return
	}
	fences := sortedKeys(w.held)
	fence := pick(&w.dice, fences[len(fences)-1], fences[len(fences)-1], pick(&w.dice, fences...))
	if s := w.ofJob[w.held[fence]]; s.parent != 0 && w.one(2) {
		w.finish(fence, w.one(2))
		return
	}
	if w.one(2) && w.failWithChild(fence) {
		return
	}
	switch n := w.below(10); {
	case n < 2:
		w.save(fence)
	case n < 7:
		for range 1 + w.below(3) {
			w.enqueueChild(fence, fmt.Sprint("child", w.below(4)))
		}
		if !w.one(3) {
			w.suspend(fence, &logv1.Suspend{})
		}
	case n < 9:
		w.suspend(fence, &logv1.Suspend{Signal: fmt.Sprint("signal", w.below(2)), TimeoutMs: 20_000})
	default:
		w.claimWithoutResuming()
	}
}

func (w *pipelines) save(fence uint64) {
	s := w.ofJob[w.held[fence]]
	save := &logv1.SaveCheckpoints{Session: w.session, Fence: fence, Sequence: w.index}
	for i := range pick(&w.dice, 1, 1, 2, 30) {
		save.Checkpoints = append(save.Checkpoints, &logv1.NewCheckpoint{Type: pick(&w.dice, stepType, cursorType), Name: fmt.Sprint(i), Value: fmt.Append(nil, w.index)})
	}
	// A cancelled attempt saves for its retry, unless that is fresh or has ended already.
	stores := w.generations[fence] == s.generation && (s.job == w.held[fence] || !isFinal(s.state) && s.stored)
	if res := w.apply(&logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: save}}); res.GetRefusal() != nil {
		w.failf("a live claim could not save")
	}
	for _, c := range save.Checkpoints {
		if stores {
			s.acknowledge(c.Type, c.Name, string(c.Value))
		}
	}
}

func (w *pipelines) enqueueChild(fence uint64, name string) {
	s, l := w.ofJob[w.held[fence]], &logv1.Limits{}
	known := s.saved[fsm.CheckpointKey{Type: childType, Name: name}]
	if known == "" && len(w.steps) > 90 {
		return
	}
	if siblings := w.all(func(c *pipelineStep) bool { return slices.Contains(s.children, c.origin) }); len(siblings) > 0 && w.one(3) {
		l.After = []uint64{pick(&w.dice, siblings...).origin}
	}
	if known != "" {
		w.named = []uint64{mustUint(known)}
	}
	cancelled := s.job != w.held[fence] || isFinal(s.state)
	res := w.apply(&logv1.Command{Op: &logv1.Command_EnqueueChildren{EnqueueChildren: &logv1.EnqueueChildren{Session: w.session, Fence: fence,
		Children: []*logv1.NewChild{{Name: name, Job: &logv1.NewJob{Kind: "child", Priority: int32(w.below(3)), Limits: l}}}}}})
	switch ids := res.GetChildren().GetJobs(); {
	case !cancelled && isFinal(s.state) && res.GetRefusal() != nil: // a follow-up in the same entry has cancelled it
	case cancelled != (res.GetRefusal() != nil), !cancelled && len(ids) == 0 && !w.lossy:
		w.failf("job %d is cancelled: %v, and its child got %v", w.held[fence], cancelled, res)
	case len(ids) == 0:
		s.lacksRoom = s.lacksRoom || res.GetChildren().GetRefusal().GetReason() == logv1.Reason_REASON_QUOTA_EXCEEDED
	case known == "":
		s.acknowledge(childType, name, fmt.Sprint(ids[0]))
	case known != fmt.Sprint(ids[0]):
		w.failf("the child %s of job %d was %s, and is now %d", name, s.job, known, ids[0])
	}
}

func (w *pipelines) endClaim(f *logv1.Finish) {
	w.ofJob[w.held[f.Fence]].claims--
	delete(w.held, f.Fence)
	w.apply(&logv1.Command{Op: &logv1.Command_Finish{Finish: f}})
}

func (w *pipelines) suspend(fence uint64, how *logv1.Suspend) {
	if s := w.ofJob[w.held[fence]]; s.job == w.held[fence] && !isFinal(s.state) {
		s.waits, s.timesOutMs = how, w.nowMs+how.TimeoutMs
	}
	w.endClaim(&logv1.Finish{Session: w.session, Fence: fence, Outcome: &logv1.Finish_Suspend{Suspend: how}})
}

func (w *pipelines) failWithChild(fence uint64) bool {
	s := w.ofJob[w.held[fence]]
	failed := w.all(func(c *pipelineStep) bool { return isUnsuccessful(c) && slices.Contains(s.children, c.origin) })
	if len(failed) == 0 || s.job != w.held[fence] || isFinal(s.state) {
		return false
	}
	s.causedBy = pick(&w.dice, failed...).job
	w.endClaim(&logv1.Finish{Session: w.session, Fence: fence,
		Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "child", Discard: true, Cause: s.causedBy}}})
	return true
}

func (w *pipelines) signal(s *pipelineStep) {
	key := fsm.CheckpointKey{Type: signalType, Name: fmt.Sprint("signal", w.below(2))}
	w.apply(nil) // a timeout that is due comes first
	was, value := s.saved[key], fmt.Sprint(w.index)
	if was == "" && !isFinal(s.state) {
		s.acknowledge(signalType, key.Name, value)
	}
	state := s.state
	res := w.apply(&logv1.Command{Op: &logv1.Command_SignalJob{SignalJob: &logv1.SignalJob{Job: w.idOf(s), Name: key.Name, Value: []byte(value)}}})
	if isFinal(s.state) && !isFinal(state) { // a follow-up has cancelled it, before or after the signal
		if res.GetRefusal() != nil && was == "" {
			delete(s.saved, key)
		}
		return
	}
	if refused := isFinal(state) || was == timedOutValue; s.state == state && (refused != (res.GetRefusal() != nil) || !refused && res.GetSignal().GetStored() != (was == "")) {
		w.failf("job %d had the signal %q, and a new one got %v", s.job, was, res)
	}
	if res.GetSignal().GetStored() { // a follow-up may have retried the job
		s.acknowledge(signalType, key.Name, value)
	}
}

// claimWithoutResuming lets a worker of an older release claim a job, and give it back.
func (w *pipelines) claimWithoutResuming() {
	session := w.apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "old", Nonce: w.index,
		Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1}}}}}).GetSession().GetSession()
	claim := w.apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}).GetClaim()
	if s := w.ofJob[claim.GetJob().GetId()]; s != nil {
		if s.claims--; len(s.saved) > 0 {
			w.failf("a worker that cannot resume got job %d", s.job)
		}
		delete(w.held, claim.GetFence())
	}
	w.apply(&logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: session}}})
}

// addedResumable learns what a new job means for its parent, and what a retry inherits.
func (w *pipelines) addedResumable(s *pipelineStep, j *logv1.Job, fresh bool) {
	if parent := w.steps[j.GetResume().GetParent()]; parent != nil && s.parent == 0 {
		s.parent, parent.children = parent.origin, append(parent.children, s.origin)
	}
	for up := s; up != nil; up = w.steps[up.parent] {
		up.cancelling = false
	}
	s.waits, s.causedBy = nil, 0
	maps.DeleteFunc(s.saved, func(_ fsm.CheckpointKey, value string) bool { return value == timedOutValue })
	if fresh {
		for _, id := range s.children {
			w.steps[id].disowned = true
		}
		s.saved, s.children, s.generation = nil, nil, s.generation+1
		w.seen["a retry was fresh"]++
	}
}

// checkResumption is for a suspended job that becomes pending.
func (w *pipelines) checkResumption(s *pipelineStep) {
	key := fsm.CheckpointKey{Type: signalType, Name: s.waits.Signal}
	switch s.waits = nil; {
	case key.Name == "":
		for _, id := range s.children {
			if busy := w.busyIn(w.steps[id]); busy != nil && !w.lossy {
				w.failf("job %d resumed before job %d had ended", s.job, busy.job)
			}
			w.seen["children woke their parent"]++
		}
	case s.saved[key] != "":
		w.seen["a signal woke a job"]++
	case w.nowMs < s.timesOutMs:
		w.failf("job %d resumed without its signal", s.job)
	default:
		s.acknowledge(signalType, key.Name, timedOutValue)
		w.seen["a signal timed out"]++
	}
}

// checkCheckpoints is for a new claim, which must find all that was acknowledged, and nothing else.
func (w *pipelines) checkCheckpoints(s *pipelineStep) {
	listed := map[fsm.CheckpointKey]string{}
	w.m.Checkpoints(fsm.JobID(s.job), fsm.CheckpointKey{}, func(c *logv1.CheckpointRecord, _ bool) bool {
		key := fsm.CheckpointKey{Type: c.Type, Name: c.Name}
		if listed[key] = string(c.Value); c.Child != 0 {
			listed[key] = fmt.Sprint(c.Child)
		} else if c.TimedOut {
			listed[key] = timedOutValue
		}
		return true
	})
	if !maps.Equal(listed, s.saved) {
		w.failf("job %d has the checkpoints %v, and has saved %v", s.job, listed, s.saved)
	}
	w.seen["a retry inherited checkpoints"] += int(count(len(listed) > 0 && s.job != s.origin))
	var children []uint64
	missing := w.m.Children(fsm.JobID(s.job), 0, nil, func(j *logv1.Job) bool {
		children = append(children, uint64(fsm.OriginOf(j)))
		return true
	})
	if int(missing)+len(children) != len(s.children) || !w.lossy && !slices.Equal(children, s.children) {
		w.failf("job %d reads the children %v and misses %d, and has enqueued %v", s.job, children, missing, s.children)
	}
}

// checkSuspensions runs when no follow-up is left.
func (w *pipelines) checkSuspensions() {
	for _, s := range w.all(func(*pipelineStep) bool { return true }) {
		busy := s.lacksRoom || slices.ContainsFunc(s.children, func(id uint64) bool { return w.isBusy(w.steps[id]) })
		if s.waits != nil && !isFinal(s.state) && (s.waits.Signal == "" && !busy || s.saved[fsm.CheckpointKey{Type: signalType, Name: s.waits.Signal}] != "") {
			w.failf("job %d missed what it waits for", s.job)
		}
		if s.cancelling && !w.lossy {
			w.checkCancelled(s)
		}
	}
}

func (w *pipelines) checkCancelled(s *pipelineStep) {
	for _, id := range s.children {
		child := w.steps[id]
		if !isFinal(child.state) {
			w.failf("job %d outlived the cancellation of job %d", child.job, s.job)
		}
		if child.state != logv1.State_STATE_SUCCEEDED {
			w.checkCancelled(child)
		}
		w.seen["a cancel reached a child"]++
	}
}

// isBusy is busyIn without the allowance for the present entry.
func (w *pipelines) isBusy(s *pipelineStep) bool {
	return s.stored && (s.claims > 0 || !isFinal(s.state) || slices.ContainsFunc(s.children, func(id uint64) bool { return w.isBusy(w.steps[id]) }))
}

// isAbandoned reports whether a repair leaves a child alone unless it is named.
func (w *pipelines) isAbandoned(s *pipelineStep) bool {
	parent := w.steps[s.parent]
	return parent != nil && parent.stored && (s.disowned || parent.state == logv1.State_STATE_CANCELLED)
}

// handle is an attempt of a correct handler: it enqueues its children again, and waits for them.
func (w *pipelines) handle(fence uint64) {
	s := w.ofJob[w.held[fence]]
	var names []string
	w.m.Checkpoints(fsm.JobID(s.job), fsm.CheckpointKey{}, func(c *logv1.CheckpointRecord, needsRetry bool) bool {
		if needsRetry {
			names = append(names, c.Name)
		}
		return true
	})
	slices.SortFunc(names, func(a, b string) int {
		child := func(name string) int { return int(mustUint(s.saved[fsm.CheckpointKey{Type: childType, Name: name}])) }
		return child(a) - child(b)
	})
	for _, name := range names {
		child := w.steps[mustUint(s.saved[fsm.CheckpointKey{Type: childType, Name: name}])]
		needs := slices.ContainsFunc(child.after, func(id uint64) bool { return isUnsuccessful(w.steps[id]) })
		if w.enqueueChild(fence, name); isUnsuccessful(child) && !needs && !isFinal(s.state) && s.job == w.held[fence] && !w.lossy {
			w.failf("job %d enqueued its child %d again, which was not retried", s.job, child.job)
		}
		w.seen["a parent retried its child"]++
	}
	if slices.ContainsFunc(s.children, func(id uint64) bool { return !isFinal(w.steps[id].state) }) {
		w.suspend(fence, &logv1.Suspend{})
		return
	}
	w.finish(fence, true)
}
