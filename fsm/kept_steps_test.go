package fsm_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (w *workshop) listed(id uint64, describe func(*logv1.CheckpointRecord) string) (list []string) {
	w.m.ListCheckpoints(fsm.JobID(id), fsm.CheckpointKey{}, func(c fsm.ListedCheckpoint) bool {
		list = append(list, describe(c.Whole()))
		return true
	})
	return list
}

func TestSuccessKeepsStepsWithoutTheirValues(t *testing.T) {
	for _, c := range []struct {
		steps int
		keeps bool
	}{{1, false}, {999, false}, {999, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			w := newReplayShop(t, "")
			w.do(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Settings: &logv1.QueueSettings{KeepStepValues: &c.keeps}}}})
			save := &logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_ERROR, Name: "1:ask", Value: []byte("SECRET")}}}
			for i := range c.steps {
				save.Checkpoints = append(save.Checkpoints, &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: fmt.Sprintf("%060d", i),
					Value: []byte("SECRET"), Output: []byte("SECRET")})
			}
			w.send(save)
			w.do(signalCommand(1, "ok", "SECRET"))
			w.work = 8
			w.succeed("agent")
			values := fmt.Sprint(w.listed(1, func(c *logv1.CheckpointRecord) string { return string(c.GetValue()) + string(c.GetOutput()) }))
			w.is(bytes.Contains([]byte(values), []byte("SECRET")), fmt.Sprint(c.keeps))
			w.is(w.m.HasFollowUps(), fmt.Sprint(c.steps > 1 && !c.keeps))
			w.catchUp()
			w.is(len(w.names(1)), fmt.Sprint(c.steps+2))
			w.is(bytes.Contains(snapshotBytes(t, w.m), []byte("SECRET")), fmt.Sprint(c.keeps))
			w.is(w.m.CheckpointsStored() < 5, fmt.Sprint(!c.keeps)) // each takes memory
			for i := range c.steps {                                // a page can start anywhere in a pack
				name := fmt.Sprintf("%060d", i)
				w.m.ListCheckpoints(1, fsm.CheckpointKey{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: name}, func(c fsm.ListedCheckpoint) bool {
					w.is(c.Record.GetName(), name)
					return false
				})
			}
			w.do(deleteCommand(1))
			w.catchUp()
			w.is(bytes.Contains(snapshotBytes(t, w.m), []byte("1:ask")), "false")
		})
	}
}

func TestEachStepHasItsCost(t *testing.T) {
	w := newReplayShop(t, "")
	save := func(sequence uint64, name string, cost int64) {
		w.send(&logv1.SaveCheckpoints{Sequence: sequence, Cost: &cost, Checkpoints: []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: name}}})
	}
	save(1, "a", 30)
	save(1, "a", 30)
	w.send(&logv1.SaveCheckpoints{Sequence: 2, Cost: new(int64(40))})
	save(3, "b", 100)
	save(4, "c", 100)
	w.raise()
	save(1, "d", 5)
	w.succeed("agent")
	w.is(w.listed(1, func(c *logv1.CheckpointRecord) string { return fmt.Sprint(c.GetName(), "=", c.GetCost()) }), "[a=30 b=70 c=0 d=5]")
}

func TestALostAttemptNamesItsRunningStep(t *testing.T) {
	w := newReplayShop(t, "")
	report := func(sequence uint64, names ...string) {
		s := &logv1.SaveCheckpoints{Sequence: sequence, Running: &logv1.RunningSteps{}}
		for _, name := range names {
			s.Running.Steps = append(s.Running.Steps, &logv1.RunningStep{Name: name, DurationMs: 1000})
		}
		w.send(s)
	}
	report(2)
	report(1, "saved") // it was delayed
	w.is(len(w.current(1).GetResume().GetLive().GetRunning()), "0")
	report(3, "hung", "slow")
	w.send(&logv1.SaveCheckpoints{Sequence: 4})
	w.fail("agent")
	w.is(w.current(1).GetResume().GetFailedStep(), "hung")
	w.pass(10_000)
	w.starts("agent")
	w.is(w.current(1).GetResume().GetLive() == nil, "true")
	w.raise()
	w.is(w.current(1).GetResume().GetFailedStep(), "")
	w.is(w.m.Attempts(1)[0].FailedStep.GetName(), "hung")
}

func TestEvictedValuesLeaveTheSteps(t *testing.T) {
	for _, keeps := range []bool{false, true} {
		t.Run(fmt.Sprint(keeps), func(t *testing.T) {
			w := newResumingWorkshop(t)
			w.do(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Settings: &logv1.QueueSettings{KeepStepValues: &keeps}}}})
			w.add("book payload=" + letters(90_000))
			w.starts("book")
			w.save("book", "step outline=SECRET")
			w.succeed("book")
			w.settings(&logv1.Settings{MaxStateBytes: new(int64(100_000))})
			w.pass(60_000)
			w.is(fmt.Sprint(w.current(1).GetValuesDropped(), w.names(1)), "true [outline]")
			w.is(bytes.Contains(snapshotBytes(t, w.m), []byte("SECRET")), "false")
		})
	}
}

// BenchmarkLongJob measures the entries that end a job of 10,000 steps, and that retry it from its first step.
func BenchmarkLongJob(b *testing.B) {
	for name, last := range map[string][]*logv1.Command{
		"success": {finishCommand(0, false)},
		"retry":   {cancelCommand(1), {Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: 1, FromStep: "0-0"}}}},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				m, index := fsm.New(), uint64(0)
				apply := func(commands ...*logv1.Command) *logv1.Result {
					index++
					return m.Apply(index, &logv1.Batch{Rules: fsm.Rules, NowMs: 1_700_000_000_000, MonotonicMs: 1, Leadership: 1, Commands: commands}).Results[0]
				}
				apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1}}}}})
				apply(enqueueCommand("long"))
				fence := apply(claimCommand()).GetClaim().GetFence()
				for part := range 10 {
					var steps []string
					for i := range 1000 {
						steps = append(steps, fmt.Sprintf("step %d-%d=value", part, i))
					}
					apply(saveCommand(fence, 1, steps...))
				}
				if finish := last[0].GetFinish(); finish != nil {
					finish.Fence = fence
				}
				b.StartTimer()
				apply(last...)
			}
		})
	}
}
