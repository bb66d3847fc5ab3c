package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (w *workshop) retryFrom(id uint64, name string) *logv1.Result {
	return w.do(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: id, FromStep: name}}})
}

// names lists a job's checkpoints, also after it has succeeded.
func (w *workshop) names(id uint64) (names []string) {
	w.m.ListCheckpoints(fsm.JobID(id), fsm.CheckpointKey{}, func(c fsm.ListedCheckpoint) bool {
		names = append(names, c.Record.GetName())
		return true
	})
	return names
}

// play runs steps, and also cursors (@row), children (+child), approvals (!ok) and early signals (?late).
func (w *replayShop) play(script string) {
	for _, word := range strings.Fields(script) {
		switch name := word[1:]; word[0] {
		case '@':
			w.send(&logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_CURSOR, Name: name}}})
		case '+':
			w.children("agent", name)
		case '!':
			w.do(signalCommand(1, name, "true"))
			w.poll("signal:" + name)
		case '?':
			w.do(signalCommand(1, name, "true"))
		default:
			w.steps(word)
		}
	}
}

func TestWhatARetryFromAStepForgets(t *testing.T) {
	for name, c := range map[string]struct{ script, from, kept string }{
		"later steps":                      {"a b c d", "c", "[a b]"},
		"everything":                       {"a b", "a", "[]"},
		"later cursors and children":       {"@early +first a +second @row b @late +third", "b", "[a early row first second]"},
		"a cursor that was saved again":    {"@row a @row", "a", "[]"},
		"an approval and what followed":    {"draft !ok publish", "ok", "[draft]"},
		"the approval of a new draft":      {"plan !go draft !ok publish", "draft", "[plan go signal:go]"},
		"an approval that was sent early":  {"?ok ?unused draft !ok ?late", "draft", "[unused]"},
		"the steps inside it":              {"a 1:all/x 1:inner/y 1:all/inner all b", "all", "[a]"},
		"the step around it":               {"1:all/x 1:all/y all", "y", "[x]"},
		"the fallback of a failed step":    {"a 1:ask fallback", "ask", "[a]"},
		"but not the path that led there":  {"1:ask fallback b", "b", "[fallback 1:ask]"},
		"every call of a step with errors": {"a 1:ask other 2:ask ask", "ask", "[a]"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReplayShop(t, "")
			w.play(c.script)
			w.do(cancelCommand(1))
			w.succeed("agent")
			before := len(w.names(1))
			plan, _ := w.m.Insight().PlanRetry(&logv1.Retry{Job: 1, FromStep: c.from}, nil)
			w.is(w.retryFrom(1, c.from).GetRetry() != nil, "true")
			w.is(w.names(1), c.kept)
			for _, forgotten := range plan.Forgotten {
				w.is(strings.Contains(" "+strings.Trim(c.kept, "[]")+" ", " "+forgotten.Name+" "), "false")
			}
			w.is(len(plan.Forgotten) > 0 && len(w.names(1)) < before, "true")
		})
	}
}

func TestARetryFromAStepHasNewKeysAndNoLateSave(t *testing.T) {
	w := newReplayShop(t, "")
	w.play("a b")
	w.do(cancelCommand(1))
	w.is(w.retryFrom(1, "c").GetRefusal().GetReason(), "REASON_INVALID")
	w.is(w.retryFrom(1, "b").GetRetry().GetJob(), "2")
	w.steps("c") // it may have used the forgotten value
	w.is(w.names(2), "[a]")
	w.succeed("agent")
	w.is(w.retryFrom(1, "a").GetRefusal(), "wrong_state job=2 state=pending")
	w.starts("agent")
	w.do(cancelCommand(2))
	w.retry(2)
	w.is(w.current(1).GetResume().GetRewoundBy(), "2") // a plain retry keeps the new keys
}

func TestARetryFromAStepReplacesItsLaterChildren(t *testing.T) {
	w := newReplayShop(t, "attempts=1")
	w.play("+kept plan +running")
	w.children("agent", "failed attempts=1")
	w.starts("kept", "running", "failed")
	w.fail("failed")
	w.fail("agent")
	var children []uint64
	for _, from := range []string{"", "plan"} {
		w.m.Insight().PlanRetry(&logv1.Retry{Job: 1, FromStep: from}, func(j *logv1.Job) { children = append(children, j.GetId()) })
	}
	w.is(children, "[4]")
	w.retryFrom(1, "plan")
	w.is(w.state(2)+" "+w.state(3), "running cancelled")
	w.starts("agent")
	w.is(w.children("agent", "kept", "running", "failed").GetJobs(), "[2 6 7]")
}

func TestTheFailedStepNeedsNoCheckpoint(t *testing.T) {
	w := newReplayShop(t, "attempts=1")
	w.play("a 1:all/x 1:all/1:y 1:all")
	w.raise("1:all", "1:y")
	w.is(w.current(1).GetResume().GetFailedStep(), "y")
	w.is(w.m.Attempts(1)[0].FailedStep.GetName(), "y")
	w.retryFrom(1, "y")
	w.is(fmt.Sprint(w.names(1), w.current(1).GetResume().GetRewoundBy()), "[a x] 2")
}
