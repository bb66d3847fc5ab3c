package simulate

import (
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A parent runs for 100 ms, waits for two children of 200 ms each, and then for a signal at 1,000 ms.
func TestChildrenAndSignalsAreReplayed(t *testing.T) {
	s := newScene(t)
	session := s.worker("w", "q:1")
	start := func(ms int64) uint64 { return s.at(ms, claim(session, 0))[0].GetClaim().GetFence() }
	suspend := func(ms int64, fence uint64, how *logv1.Suspend) {
		s.at(ms, &logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: session, Fence: fence, Outcome: &logv1.Finish_Suspend{Suspend: how}}}})
	}
	s.at(0, enqueue(job("ana", "q")))
	fence := start(0)
	s.at(100, &logv1.Command{Op: &logv1.Command_EnqueueChildren{EnqueueChildren: &logv1.EnqueueChildren{Session: session, Fence: fence,
		Children: []*logv1.NewChild{{Name: "a", Job: job("", "q")}, {Name: "b", Job: job("", "q")}}}}})
	suspend(100, fence, &logv1.Suspend{})
	for _, ms := range []int64{100, 300} {
		s.at(ms+200, failed(session, start(ms), &logv1.Failure{Discard: true}))
	}
	suspend(550, start(500), &logv1.Suspend{Signal: "approved", TimeoutMs: 86_400_000})
	s.at(1000, &logv1.Command{Op: &logv1.Command_SignalJob{SignalJob: &logv1.SignalJob{Job: 1, Name: "approved"}}})
	s.work(session, 50)
	path := s.end()
	wantStarts(t, "as recorded", whatIf(t, path, unchanged), 0, 100, 300, 500, 1000)

	got := simulated(t, path, Options{Order: 100, Changes: Changes{WithoutRecorded: true, Workers: []Worker{{Name: "two", Lanes: lanesOf(t, "q:2")}}}})
	wantStarts(t, "with two slots", got.Simulated, 0, 100, 100, 300, 1000)
}

// A job saves a step and fails in each of five attempts, sleeps beside a wait for a signal, and then gets that signal.
func TestRenewalsAndConcurrentWaitsAreReplayed(t *testing.T) {
	s := newScene(t)
	session := s.worker("w", "q:1")
	run := func(ms int64, save *logv1.SaveCheckpoints) {
		save.Session, save.Fence = session, s.at(ms, claim(session, 0))[0].GetClaim().GetFence()
		saved := s.at(ms+5, &logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: save}})[0].GetSave()
		end, suspend := failed(session, save.Fence, &logv1.Failure{RetryAfterMs: new(int64)}), &logv1.Suspend{}
		for _, w := range saved.GetWaits() {
			suspend.Waits = append(suspend.Waits, w.GetNumber())
			end.GetFinish().Outcome = &logv1.Finish_Suspend{Suspend: suspend}
		}
		s.at(ms+10, end)
	}
	s.at(0, enqueue(job("ana", "q")))
	for i, name := range []string{"a", "b", "c", "d", "e"} {
		run(int64(10*i), &logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: name}}})
	}
	waits := []*logv1.NewWait{{Name: "signal:approved", TimeoutMs: 86_400_000}, {Name: "sleep:remind", TimeoutMs: 445}}
	run(50, &logv1.SaveCheckpoints{Waits: waits})
	run(500, &logv1.SaveCheckpoints{Waits: waits[:1]})
	s.at(1000, &logv1.Command{Op: &logv1.Command_SignalJob{SignalJob: &logv1.SignalJob{Job: 1, Name: "approved"}}})
	s.work(session, 50)
	wantStarts(t, "as recorded", whatIf(t, s.end(), unchanged), 0, 10, 20, 30, 40, 50, 500, 1000)
}

// A branch continues after the suspension, so the job runs again although its signal never arrives.
func TestWithdrawnSuspensionIsReplayed(t *testing.T) {
	s := newScene(t)
	session := s.worker("w", "q:1")
	s.at(0, enqueue(job("ana", "q")))
	fence := s.at(0, claim(session, 0))[0].GetClaim().GetFence()
	save := func(ms int64, c *logv1.SaveCheckpoints) *logv1.SaveResult {
		c.Session, c.Fence = session, fence
		return s.at(ms, &logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: c}})[0].GetSave()
	}
	wait := save(5, &logv1.SaveCheckpoints{Waits: []*logv1.NewWait{{Name: "signal:never", TimeoutMs: 86_400_000}}}).GetWaits()[0]
	suspend := &logv1.Finish_Suspend{Suspend: &logv1.Suspend{Waits: []uint64{wait.GetNumber()}}}
	s.at(10, &logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: session, Fence: fence, Outcome: suspend}}})
	save(10, &logv1.SaveCheckpoints{BusyMs: 1})
	s.work(session, 50)
	wantStarts(t, "as recorded", whatIf(t, s.end(), unchanged), 0, 10)
}
