package fsm_test

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (w *replayShop) holds(names ...string) (holds []int64) {
	s := &logv1.SaveCheckpoints{}
	for _, name := range names {
		s.Waits = append(s.Waits, &logv1.NewWait{Name: name, TimeoutMs: 60_000})
	}
	for _, status := range w.send(s).GetSave().GetWaits() {
		holds = append(holds, status.GetHoldMs())
	}
	return holds
}

func (w *replayShop) reportBusy(session, fence uint64, ms int64) {
	s := &logv1.SaveCheckpoints{Session: session, Fence: fence, BusyMs: ms}
	if refusal := w.do(&logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}}).GetRefusal(); refusal != nil {
		w.Errorf("the report was rejected: %v", refusal)
	}
}

func TestBusyHandlerIsResumedWithALongerHold(t *testing.T) {
	for name, suspend := range map[string]func(w *replayShop, ms int64){
		"with the outcome": func(w *replayShop, ms int64) { w.waitWith(&logv1.Suspend{BusyMs: ms}, "signal:a") },
		"before it": func(w *replayShop, ms int64) {
			w.reportBusy(1, w.fences["agent"], ms)
			w.wait("signal:a")
		},
		"after it": func(w *replayShop, ms int64) {
			w.wait("signal:a")
			for range 2 { // the second is a resend
				w.reportBusy(1, w.fences["agent"], ms)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReplayShop(t, "")
			suspend(w, 500)
			w.starts("agent")
			w.is(w.holds("signal:a", "signal:other"), "[6000 0]")
			suspend(w, 601)
			w.starts("agent")
			w.is(w.holds("signal:a"), "[13010]")
			suspend(w, 1301) // the handler only reacts to the suspension
			w.is(w.state(1), "scheduled")
		})
	}
}

func TestOnlyTheLatestClaimEndsItsSuspension(t *testing.T) {
	w := newReplayShop(t, "")
	w.waitWith(&logv1.Suspend{BusyMs: 1}, "signal:a")
	previous := w.fences["agent"]
	w.starts("agent")
	w.wait("signal:a")
	other := w.do(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Name: "other", Nonce: 7}}}).GetSession().GetSession()
	w.reportBusy(other, w.fences["agent"], 5000)
	w.reportBusy(1, previous, 5000)
	w.reportBusy(1, w.fences["agent"], fsm.MaxLateBusyMs+1)
	w.is(w.state(1), "scheduled")
	w.reportBusy(1, w.fences["agent"], fsm.MaxLateBusyMs)
	w.starts("agent")
}

func TestBusyReportOfAFailedAttemptCostsOneMoreRun(t *testing.T) {
	w := newReplayShop(t, "")
	w.reportBusy(1, w.fences["agent"], 500)
	w.raise()
	w.wait("signal:a")
	w.starts("agent")
	w.wait("signal:b")
	w.is(w.state(1), "scheduled")
}

func TestBusyReportDoesNotAffectACancelledJobOrItsRetry(t *testing.T) {
	w := newReplayShop(t, "")
	w.wait("signal:a")
	late := w.fences["agent"]
	w.do(cancelCommand(1))
	w.reportBusy(1, late, 500)
	w.is(w.state(1), "cancelled")
	w.retry(1)
	w.starts("agent")
	w.wait("signal:a")
	w.reportBusy(1, late, 500)
	w.is(w.state(1), "scheduled")
}

func TestHoldEndsBeforeMaxRun(t *testing.T) {
	for leftMs, want := range map[int64]string{3001: "[51000]", 3000: "[0]"} {
		t.Run(want, func(t *testing.T) {
			w := newReplayShop(t, "")
			w.waitWith(&logv1.Suspend{BusyMs: 5000}, "signal:a")
			w.settings(&logv1.Settings{Limits: &logv1.Limits{MaxRunMs: &leftMs}})
			w.starts("agent")
			w.is(w.holds("signal:a"), want)
		})
	}
}
