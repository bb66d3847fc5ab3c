package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// replayShop runs the handler of job 1, of the kind "agent", with the default attempts.
type replayShop struct {
	*workshop
	last    uint64            // the order that the handler received last
	numbers map[string]uint64 // by the name of a step, an error or a wait
}

func newReplayShop(t *testing.T, options string) *replayShop {
	w := &replayShop{workshop: newResumingWorkshop(t), numbers: map[string]uint64{}}
	w.settings(&logv1.Settings{Limits: &logv1.Limits{MaxAttempts: proto.Int32(4)}})
	w.add("agent " + options)
	w.starts("agent")
	return w
}

func (w *replayShop) send(s *logv1.SaveCheckpoints) *logv1.Result {
	s.Session, s.Fence, s.Replay = 1, w.fences["agent"], true
	return w.do(&logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}})
}

// steps saves one outcome after another. A name such as 1:ask is an error, and PARENT/ can precede it.
func (w *replayShop) steps(names ...string) {
	for _, name := range names {
		c := &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: name, After: w.last}
		if parent, own, nested := strings.Cut(name, "/"); nested {
			c.Parent, c.Name = parent, own
		}
		if strings.Contains(c.Name, ":") {
			c.Type = logv1.CheckpointType_CHECKPOINT_TYPE_ERROR
		}
		w.last = w.send(&logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{c}}).GetSave().GetOrders()[0]
		w.numbers[c.Name] = w.last
	}
}

// poll returns the waits that are over, in order. A signal has 60 s, a sleep 10 s, and children:N is for job N.
func (w *replayShop) poll(names ...string) (over []string) {
	s, orders := &logv1.SaveCheckpoints{}, map[string]uint64{}
	for _, name := range names {
		kind, id, _ := strings.Cut(name, ":")
		wait := &logv1.NewWait{Name: name, After: w.last, TimeoutMs: map[string]int64{"signal": 60_000, "sleep": 10_000}[kind]}
		if kind == "children" {
			wait.Children = []uint64{mustUint(id)}
		}
		s.Waits = append(s.Waits, wait)
	}
	for i, status := range w.send(s).GetSave().GetWaits() {
		name := names[i] + map[bool]string{true: "(timeout)"}[status.GetTimedOut()]
		if w.numbers[names[i]], orders[name] = status.GetNumber(), status.GetOrder(); status.GetOrder() != 0 {
			over, w.last = append(over, name), max(w.last, status.GetOrder())
		}
	}
	slices.SortFunc(over, func(a, b string) int { return int(orders[a]) - int(orders[b]) })
	return over
}

func (w *replayShop) numbersOf(names ...string) (numbers []uint64) {
	for _, name := range names {
		numbers = append(numbers, w.numbers[name])
	}
	return numbers
}

func (w *replayShop) waitWith(s *logv1.Suspend, names ...string) {
	w.poll(names...)
	s.Waits = w.numbersOf(names...)
	w.do(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: 1, Fence: w.fences["agent"], Outcome: &logv1.Finish_Suspend{Suspend: s}}}})
}

func (w *replayShop) wait(names ...string) { w.waitWith(&logv1.Suspend{}, names...) }

func (w *replayShop) approve() {
	w.do(signalCommand(1, "ok", ""))
	w.poll("signal:ok")
}

// raise fails the attempt, and starts the next if there is one.
func (w *replayShop) raise(causes ...string) {
	for range 2 { // the second is a resend
		w.send(&logv1.SaveCheckpoints{Forget: &logv1.ForgetErrors{Raised: w.numbersOf(causes...)}})
	}
	if w.fail("agent"); w.state(1) != "failed" {
		w.pass(10_000)
		w.starts("agent")
	}
}

func (w *replayShop) errors() (names []string) {
	w.m.Checkpoints(1, fsm.CheckpointKey{}, func(c *logv1.CheckpointRecord, _ bool) bool {
		if c.GetType() == logv1.CheckpointType_CHECKPOINT_TYPE_ERROR && c.GetOrder() != 0 {
			names = append(names, c.GetName())
		}
		return true
	})
	return names
}

func (w *replayShop) checkPath(skipped ...string) *logv1.Result {
	return w.send(&logv1.SaveCheckpoints{CheckPath: &logv1.CheckPath{Signal: "ok", Skipped: w.numbersOf(skipped...), Last: w.numbers["show"]}})
}

func TestWhichErrorsAFailureForgets(t *testing.T) {
	for name, c := range map[string]struct{ steps, raised, kept string }{
		"a later step fails":           {"1:ask fallback 1:tool", "1:tool", "[1:ask]"},
		"the fallback fails too":       {"1:ask 1:fallback", "1:fallback", "[]"},
		"a retry loop gives up":        {"1:ask 2:ask 3:ask", "3:ask", "[]"},
		"a collected error is raised":  {"1:a b 1:c d", "1:c", "[]"},
		"errors are summarized":        {"1:a b 1:c", "", "[]"},
		"a step summarizes its errors": {"1:ask fallback 1:all/1:a 1:all/b 1:all", "1:all", "[1:ask]"},
		"a step passes an error on":    {"1:all/1:a 1:all/b 1:all/1:c 1:all", "1:all 1:c", "[1:a]"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReplayShop(t, "")
			w.steps(strings.Fields(c.steps)...)
			w.raise(strings.Fields(c.raised)...)
			w.is(w.errors(), c.kept)
		})
	}
}

func TestApprovalIsNotReusedOnAnotherPath(t *testing.T) {
	w := newReplayShop(t, "")
	w.steps("1:ask", "fallback", "show")
	w.approve()
	w.raise()
	w.is(w.errors(), "[1:ask]")
	w.raise()
	w.is(w.errors(), "[]")
	w.steps("ask")
	w.is(w.checkPath("fallback").GetRefusal(), "path_changed job=1 signal=ok retried=ask skipped=fallback")
	w.is(w.checkPath().GetSave().GetRetried(), "ask")
}

func TestApprovalAfterThePathHasChanged(t *testing.T) {
	for name, c := range map[string]struct{ before, after, want string }{
		"of what was shown before": {"1:ask fallback show", "ask", "REASON_PATH_CHANGED"},
		"of what was shown since":  {"1:ask fallback", "ask show", "REASON_UNSPECIFIED"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReplayShop(t, "")
			w.steps(strings.Fields(c.before)...)
			w.raise()
			w.steps(strings.Fields(c.after)...)
			w.approve()
			w.is(w.checkPath("fallback").GetRefusal().GetReason(), c.want)
		})
	}
}

func TestManualRetryOfATimeoutReusesNoApproval(t *testing.T) {
	w := newReplayShop(t, "attempts=1")
	w.wait("signal:offer")
	w.pass(60_000)
	w.starts("agent")
	w.is(w.poll("signal:offer"), "[signal:offer(timeout)]")
	w.steps("fallback", "show")
	w.approve()
	w.raise()
	w.retry(1)
	w.starts("agent")
	w.is(w.poll("signal:offer"), "[]")
	w.do(signalCommand(1, "offer", "900"))
	w.is(w.poll("signal:offer"), "[signal:offer]")
	w.is(w.checkPath("fallback").GetRefusal().GetReason(), "REASON_PATH_CHANGED")
}

func TestPollingWithACursorRunsItsStepAgain(t *testing.T) {
	w := newReplayShop(t, "")
	w.steps("1:fetch")
	w.wait("sleep:0")
	w.pass(10_000)
	w.starts("agent")
	w.waitWith(&logv1.Suspend{Skipped: w.numbersOf("sleep:0")}, "sleep:1")
	w.is(fmt.Sprint(w.errors(), w.state(1)), "[]pending")
}

func TestFirstOfSeveralWaitsResumes(t *testing.T) {
	w := newReplayShop(t, "")
	w.children("agent", "a", "b")
	w.starts("a", "b")
	waits := []string{"signal:approve", "signal:reject", "signal:late", "signal:later", "sleep:nap", "children:2", "children:3"}
	for _, c := range []struct {
		event func()
		over  string
	}{
		{func() {
			w.do(signalCommand(1, "reject", ""))
			w.is(w.state(1), "pending")
			w.do(signalCommand(1, "approve", ""))
		}, "[signal:reject signal:approve]"},
		{func() { w.succeed("b") }, "[children:3]"},
		{func() { w.pass(10_000) }, "[sleep:nap]"},
		{func() {
			w.pass(50_000)
			w.is(w.do(signalCommand(1, "later", "")).GetRefusal(), "wrong_state job=1 state=signal_timed_out")
		}, "[signal:late(timeout) signal:later(timeout)]"},
	} {
		w.wait(waits...)
		w.do(signalCommand(1, "other"+c.over, ""))
		w.starts()
		c.event()
		w.starts("agent")
		over := w.poll(waits...)
		w.is(over, c.over)
		w.is(w.poll(waits...), c.over)
		waits = slices.DeleteFunc(waits, func(name string) bool { return slices.Contains(over, name) })
	}
}

func TestNewStepsRenewDefaultAttempts(t *testing.T) {
	newStep := func(w *replayShop) { w.steps(fmt.Sprint(w.index)) }
	for name, c := range map[string]struct {
		options  string
		attempt  func(*replayShop)
		attempts string
	}{
		"new steps, up to a limit": {"", newStep, "115"},
		"explicit attempts":        {"attempts=4", newStep, "4"},
		"the same step":            {"", func(w *replayShop) { w.steps("same") }, "4"},
		"errors":                   {"", func(w *replayShop) { w.steps(fmt.Sprint("1:", w.index)) }, "4"},
		"cursors":                  {"", func(w *replayShop) { w.save("agent", fmt.Sprint("cursor ", w.index, "=")) }, "4"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReplayShop(t, c.options)
			for w.state(1) == "running" {
				c.attempt(w)
				w.raise()
			}
			w.is(w.current(1).GetAttempt(), c.attempts)
		})
	}
}

func TestReplayDataTakesNoRoomFromValues(t *testing.T) {
	w := newReplayShop(t, "")
	s := &logv1.SaveCheckpoints{}
	for i := range 20 {
		s.Checkpoints = append(s.Checkpoints, &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: fmt.Sprint(i),
			Value: make([]byte, 100_000), Output: make([]byte, 256<<10)})
	}
	w.is(w.send(s).GetSave().GetDropped(), "true")
	w.is(w.current(1).GetResume().GetReplay().GetBytes(), fmt.Sprint(4<<20))
	w.steps("1:ask", "fallback")
	w.is(len(w.checkpoints(1)), "22")
}

func TestDebouncedPayloadInheritsNoSignal(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("refund unique=u debounce=1s payload=20")
	w.do(signalCommand(1, "ok", "true"))
	w.add("refund unique=u debounce=1s payload=900")
	w.is(w.checkpoints(1), "[]")
}

func TestJobsKeepTheirStepKeys(t *testing.T) {
	m, index := fsm.New(), uint64(0)
	// offsets enqueues a job, and claims and releases all jobs.
	offsets := func(rules uint32, leadership uint64) (list []uint64) {
		do := func(c *logv1.Command) *logv1.Result {
			index++
			return m.Apply(index, &logv1.Batch{Rules: rules, NowMs: 1, Leadership: leadership, Commands: []*logv1.Command{c}}).Results[0]
		}
		do(enqueueCommand("book"))
		register := &logv1.Register{Name: fmt.Sprint("w", index), Nonce: index, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 9}}}
		session := do(&logv1.Command{Op: &logv1.Command_Register{Register: register}}).GetSession().GetSession()
		for range m.Totals().Enqueued {
			list = append(list, do(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}).GetClaim().GetKeyOffset())
		}
		do(&logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: session}}})
		return list
	}
	offsets(fsm.ResumeRules, 100)
	offsets(fsm.ReplayRules, 200)
	offsets(fsm.ReplayRules, 300)
	m, err := restored(m)
	if err == nil {
		m, err = fsm.Reopen(m, fsm.Reopening{Epoch: 2})
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := offsets(fsm.ReplayRules, 400); !slices.Equal(got, []uint64{0, 200, 200, 400}) {
		t.Errorf("before the upgrade, after it, after a failover and after a restore: %v", got)
	}
}
