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
	}{{1, false}, {900, false}, {900, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			w := newReplayShop(t, "")
			w.do(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Settings: &logv1.QueueSettings{KeepStepValues: &c.keeps}}}})
			save := &logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_ERROR, Name: "1:ask", Value: []byte("SECRET")}}}
			for i := range c.steps {
				save.Checkpoints = append(save.Checkpoints, &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: fmt.Sprint("s", i),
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
