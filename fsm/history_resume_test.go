package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

var drawnCheckpointNames = []string{"a", "b", "c"}

// addResume adds saves, children, suspensions, signals and fresh retries, beside everything else that a history has.
func (h *history) addResume(b *logv1.Batch) {
	if !h.resumes || h.now < fsm.ResumeRules {
		return
	}
	for range h.below(7) {
		draw := pick(&h.dice, (*history).save, (*history).children, (*history).children, (*history).suspend, (*history).suspend,
			(*history).signal, (*history).retryFresh, (*history).work, (*history).fill)
		if c := draw(h); c != nil {
			h.sign(c)
			b.Commands = append(b.Commands, c)
		}
	}
	for _, c := range b.Commands {
		if r := c.GetRegister(); r != nil && r.Name != drawnNames[0] {
			r.Resumable = true
		} else if beat := c.GetHeartbeat(); beat != nil && h.one(4) {
			beat.Resumable = true
		} else if set := c.GetSetLimit(); set.GetSettings() != nil && set.Target == nil && h.now >= fsm.ReplayRules {
			set.Settings.Steps = new(!h.one(4))
		}
	}
}

// youngClaim draws a claim that is probably live.
func (h *history) youngClaim() (session, fence uint64) {
	s := h.session()
	switch {
	case s == nil:
		return 1, 1
	case len(s.fences) == 0 || h.one(4):
		return s.id, h.fence(s)
	}
	return s.id, s.fences[len(s.fences)-1]
}

func (h *history) save() *logv1.Command {
	s := &logv1.SaveCheckpoints{Sequence: uint64(h.below(4)), StartsStep: h.one(2)}
	if s.Session, s.Fence = h.youngClaim(); h.one(2) {
		s.Cost = proto.Int64(int64(h.below(100)))
	}
	for i := range pick(&h.dice, 0, 1, 1, 2, 20) {
		s.Checkpoints = append(s.Checkpoints, &logv1.NewCheckpoint{Type: logv1.CheckpointType(1 + h.below(2) + int(count(h.one(100)))),
			Name: fmt.Sprint(pick(&h.dice, drawnCheckpointNames...), i), Value: []byte(letters(pick[int64](&h.dice, 0, 3, 40, 900)))})
	}
	if h.now >= fsm.ReplayRules {
		h.addReplay(s)
	}
	return &logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}}
}

func (h *history) someNumbers() (numbers []uint64) {
	for range h.below(4) {
		numbers = append(numbers, uint64(1+h.below(3)))
	}
	return numbers
}

func (h *history) addReplay(s *logv1.SaveCheckpoints) {
	if h.one(3) {
		s.Running = &logv1.RunningSteps{Steps: []*logv1.RunningStep{{Name: "a0", DurationMs: 1000}, {Name: "c"}}[:h.below(3)]}
	}
	if !h.one(3) {
		s.Steps = &logv1.StepCounts{Paid: uint32(h.below(4)), Running: uint32(h.below(2)), Waiting: uint32(h.below(5))}
	}
	if s.Replay = h.one(2); len(s.Checkpoints) == 0 {
		s.Forget, s.Echoed = &logv1.ForgetErrors{Raised: h.someNumbers()}, []string{"a0"}
		s.CheckPath = &logv1.CheckPath{Signal: "a", Skipped: h.someNumbers()}
		s.BusyMs = pick[int64](&h.dice, 0, 0, 50)
		return
	}
	for _, c := range s.Checkpoints {
		if c.After, c.Output = uint64(h.below(30)), []byte(letters(pick[int64](&h.dice, 0, 0, 900))); h.one(3) {
			c.Type, c.Name = logv1.CheckpointType_CHECKPOINT_TYPE_ERROR, "1:"+c.Name
		}
	}
	for range h.below(5) {
		name := pick(&h.dice, drawnCheckpointNames...)
		w := &logv1.NewWait{Name: pick(&h.dice, "signal:", "sleep:") + name, TimeoutMs: pick[int64](&h.dice, 1, 2_000, 30_000)}
		if h.one(3) {
			w = &logv1.NewWait{Name: "children:" + name, Children: []uint64{h.job(), uint64(h.jobs)}}
		}
		s.Waits = append(s.Waits, w)
	}
}

func (h *history) children() *logv1.Command {
	e := &logv1.EnqueueChildren{}
	e.Session, e.Fence = h.youngClaim()
	for range 1 + h.below(2) {
		j := h.newJob()
		if !h.one(20) {
			j.User, j.IdempotencyKey, j.Kind = "", "", "k"
		}
		if h.one(8) {
			j.Limits = &logv1.Limits{After: []uint64{uint64(max(h.jobs, 1))}}
		}
		e.Children = append(e.Children, &logv1.NewChild{Name: pick(&h.dice, drawnCheckpointNames...), Job: j})
	}
	return &logv1.Command{Op: &logv1.Command_EnqueueChildren{EnqueueChildren: e}}
}

func (h *history) suspend() *logv1.Command {
	f := &logv1.Finish{Outcome: &logv1.Finish_Suspend{Suspend: &logv1.Suspend{}}}
	switch f.Session, f.Fence = h.youngClaim(); h.below(5) {
	case 0:
		f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "child", Discard: true, Cause: h.job()}}
	case 1, 2:
		f.GetSuspend().Signal, f.GetSuspend().TimeoutMs = pick(&h.dice, drawnCheckpointNames...), pick[int64](&h.dice, 1, 2_000, 30_000)
	}
	if s := f.GetSuspend(); s != nil && h.now >= fsm.ReplayRules && h.one(2) {
		s.Waits, s.Skipped, s.BusyMs = h.someNumbers(), h.someNumbers(), pick[int64](&h.dice, 0, 0, 0, 200)
	}
	if h.one(3) {
		f.Cost = proto.Int64(int64(h.below(100)))
	}
	return &logv1.Command{Op: &logv1.Command_Finish{Finish: f}}
}

func (h *history) signal() *logv1.Command {
	s := &logv1.SignalJob{Job: h.job(), Name: pick(&h.dice, drawnCheckpointNames...), Value: []byte(letters(pick[int64](&h.dice, 0, 4)))}
	return h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_SignalJob{SignalJob: s}})
}

func (h *history) retryFresh() *logv1.Command {
	r := &logv1.Retry{Job: h.job(), Fresh: h.one(3), Repair: h.one(4)}
	if h.now >= fsm.ReplayRules && !r.Fresh && !r.Repair {
		r.FromStep = pick(&h.dice, "", "a", "a0", "b0", "c0", "b1")
	}
	return h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_Retry{Retry: r}})
}

// TestResumableJobsBesideEveryFeature checks the invariants, the waking of parked claims and the explanations
// in histories that mix resumable jobs with keys, quotas, limits, holds, schedules and batches.
func TestResumableJobsBesideEveryFeature(t *testing.T) {
	seen := map[string]int{}
	eachCoveringSeed(t, *histories, func(seed uint64) error {
		h, m, parked := newHistory(seed), fsm.New(), parkedLanes{}
		h.resumes = true
		for range *batches {
			b := h.batch()
			out := m.Apply(h.index, b)
			if err := m.CheckInvariants(); err != nil {
				return fmt.Errorf("index %d: %w", h.index, err)
			}
			if err := parked.after(m, out); err != nil {
				return fmt.Errorf("index %d: %w", h.index, err)
			}
			h.observe(b, out)
			countResume(seen, m, out)
		}
		return nil
	})
	for _, want := range []string{"suspended", "parent_cancelled", "children_ended", "signaled", "signal_timed_out", "no resuming worker", "waiting step"} {
		if seen[want] == 0 && *histories >= 300 {
			t.Errorf("never happened: %s", want)
		}
	}
}

func countResume(seen map[string]int, m *fsm.Machine, out fsm.Outcome) {
	for _, r := range out.Results {
		seen["waiting step"] += int(count(r.GetSave().GetGrant().GetLimit() != ""))
	}
	insight := m.Insight()
	for _, e := range out.Events {
		if j, _ := m.Job(e.Job); j.GetResume() == nil {
			continue
		}
		why, _ := insight.Why(e.Job)
		for _, s := range why.Steps.GetSteps() {
			seen[strings.ToLower(strings.TrimPrefix(s.GetKind().String(), "STEP_KIND_"))]++
		}
		for _, c := range why.Constraints {
			seen["no resuming worker"] += int(count(c.Kind == fsm.BoundNoResumingWorker))
		}
	}
}
