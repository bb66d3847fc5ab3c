package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// newResumingWorkshop is a workshop whose worker can resume jobs.
func newResumingWorkshop(t *testing.T) *workshop {
	w := newWorkshop(t)
	w.do(&logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: 1, Resumable: true}}})
	return w
}

// saveCommand saves steps and cursors, each given as "step NAME=VALUE" or "cursor NAME=VALUE".
func saveCommand(fence, sequence uint64, lines ...string) *logv1.Command {
	s := &logv1.SaveCheckpoints{Session: 1, Fence: fence, Sequence: sequence}
	for _, line := range lines {
		of, rest, _ := strings.Cut(line, " ")
		name, value, _ := strings.Cut(rest, "=")
		s.Checkpoints = append(s.Checkpoints, &logv1.NewCheckpoint{Name: name, Value: []byte(value),
			Type: logv1.CheckpointType(logv1.CheckpointType_value["CHECKPOINT_TYPE_"+strings.ToUpper(of)])})
	}
	return &logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}}
}

// childrenCommand names each child after its kind.
func childrenCommand(fence uint64, lines ...string) *logv1.Command {
	e := &logv1.EnqueueChildren{Session: 1, Fence: fence}
	for _, line := range lines {
		job := storyJob(line)
		e.Children = append(e.Children, &logv1.NewChild{Name: job.Kind, Job: job})
	}
	return &logv1.Command{Op: &logv1.Command_EnqueueChildren{EnqueueChildren: e}}
}

// suspendCommand waits a minute for a signal, or for children if that is empty.
func suspendCommand(fence uint64, signal string) *logv1.Command {
	s := &logv1.Suspend{Signal: signal, TimeoutMs: 60_000 * count(signal != "")}
	return &logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: 1, Fence: fence, Outcome: &logv1.Finish_Suspend{Suspend: s}}}}
}

func signalCommand(id uint64, name, value string) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SignalJob{SignalJob: &logv1.SignalJob{Job: id, Name: name, Value: []byte(value)}}}
}

func deleteCommand(id uint64) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: id}}}
}

func (w *workshop) save(kind string, lines ...string) *logv1.Result {
	return w.do(saveCommand(w.fences[kind], w.index, lines...))
}

func (w *workshop) children(parent string, lines ...string) *logv1.ChildrenResult {
	return w.do(childrenCommand(w.fences[parent], lines...)).GetChildren()
}

func (w *workshop) suspend(kind, signal string) { w.do(suspendCommand(w.fences[kind], signal)) }

func (w *workshop) failFor(kind string, child uint64) {
	w.do(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: 1, Fence: w.fences[kind],
		Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "a child failed", Discard: true, Cause: child}}}}})
}

// fansOut starts a job that enqueues children and waits for them.
func (w *workshop) fansOut(parent string, children ...string) {
	w.Helper()
	w.starts(parent)
	w.children(parent, children...)
	w.suspend(parent, "")
}

func (w *workshop) checkpoints(id uint64) (list []string) {
	w.m.Checkpoints(fsm.JobID(id), fsm.CheckpointKey{}, func(c *logv1.CheckpointRecord, needsRetry bool) bool {
		text := c.Name + "=" + string(c.Value)
		switch {
		case c.TimedOut:
			text = c.Name + " timed out"
		case needsRetry:
			text = fmt.Sprint(c.Name, " is ", c.Child, " and needs a retry")
		case c.Child != 0:
			text = fmt.Sprint(c.Name, " is ", c.Child)
		}
		list = append(list, text)
		return true
	})
	return list
}

func (w *workshop) state(id uint64) string { return stateText(w.current(id).GetState()) }

func TestResendDuplicatesNoChildAndRevertsNoCursor(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book attempts=2")
	w.starts("book")
	w.is(w.children("book", "a", "b").GetJobs(), "[2 3]")
	w.is(w.children("book", "b payload=other", "c").GetJobs(), "[3 4]")
	for _, sequence := range []uint64{7, 8, 7} {
		w.do(saveCommand(w.fences["book"], sequence, fmt.Sprint("cursor page=", sequence)))
	}
	w.is(w.checkpoints(1), "[page=8 a is 2 b is 3 c is 4]")

	w.fail("book")
	w.pass(60_000)
	w.starts("a", "b", "c", "book")
	w.do(saveCommand(w.fences["book"], 1, "cursor page=9")) // each attempt counts from 1
	other := childrenCommand(w.fences["book"], "a")
	other.GetEnqueueChildren().Children[0].Job.Kind = "other"
	w.is(w.do(other).GetChildren().GetRefusal().GetReason(), "REASON_INVALID")
	w.is(w.checkpoints(1), "[page=9 a is 2 b is 3 c is 4]")
}

func TestStaleAttemptCannotWrite(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book attempts=2")
	w.starts("book")
	stale := w.fences["book"]
	w.fail("book")
	w.pass(60_000)
	w.starts("book")
	w.save("book", "step outline=new")
	for _, c := range []*logv1.Command{saveCommand(stale, 99, "step outline=old"), childrenCommand(stale, "a")} {
		w.is(w.do(c).GetRefusal().GetReason(), "REASON_LOST_CLAIM")
	}
	w.is(w.checkpoints(1), "[outline=new]")
}

func TestCancelledAttemptSavesButDoesNotEnqueue(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.starts("book")
	w.do(cancelCommand(1))
	w.is(w.save("book", "step paid=1").GetSave().GetCancelled(), "true")
	w.is(w.do(childrenCommand(w.fences["book"], "a")).GetRefusal().GetReason(), "REASON_JOB_CANCELLED")
	w.retry(1)
	w.starts() // the retry waits for the attempt, whose last step it inherits
	w.save("book", "step late=2")
	w.succeed("book")
	w.starts("book")
	w.is(w.checkpoints(2), "[late=2 paid=1]")
}

func TestRestoreLosesNewerCheckpointsAndChildrenTogether(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.starts("book")
	w.children("book", "a")
	backup, err := fsm.Reopen(w.m, fsm.Reopening{Epoch: 2})
	if err != nil {
		t.Fatal(err)
	}
	w.children("book", "b")
	w.save("book", "step newer=1")

	w.m = backup
	w.is(w.save("book", "step stale=1").GetRefusal().GetReason(), "REASON_SESSION_ENDED")
	w.is(w.checkpoints(1), "[a is 2]")
	w.stored("[1 2]")
}

func TestNoWakeIsMissed(t *testing.T) {
	for name, together := range map[string]bool{"in earlier entries": false, "in the same entry": true} {
		t.Run(name, func(t *testing.T) {
			w := newResumingWorkshop(t)
			apply := func(commands ...*logv1.Command) {
				if together {
					w.do(commands...)
					return
				}
				for _, c := range commands {
					w.do(c)
				}
			}
			w.add("book")
			w.starts("book")
			w.children("book", "a")
			w.starts("a")
			apply(finishCommand(w.fences["a"], false), suspendCommand(w.fences["book"], ""))
			w.starts("book")
			apply(signalCommand(1, "approved", "yes"), suspendCommand(w.fences["book"], "approved"))
			w.starts("book")
		})
	}
}

func TestSignalIsSetOnceAndTimeoutStays(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book attempts=2")
	w.is(w.do(signalCommand(1, "empty", "")).GetSignal().GetStored(), "true")
	w.is(w.do(signalCommand(1, "empty", "second")).GetSignal().GetStored(), "false")
	w.starts("book")
	w.suspend("book", "approved")
	w.do(signalCommand(1, "other", "1"))
	w.pass(59_999)
	w.starts()
	w.pass(1)
	w.is(w.do(signalCommand(1, "approved", "late")).GetRefusal(), "wrong_state job=1 state=signal_timed_out")
	w.fails("book")
	w.pass(60_000)
	w.starts("book")
	w.is(w.checkpoints(1), "[approved timed out empty= other=1]")
	w.fail("book")
	w.is(w.do(signalCommand(1, "new", "")).GetRefusal(), "wrong_state job=1 state=failed")

	w.retry(1)
	w.is(w.checkpoints(1), "[empty= other=1]")
	w.starts("book")
	w.suspend("book", "approved")
	w.is(w.do(signalCommand(1, "approved", "yes")).GetSignal().GetJob(), "2")
	w.runs("book")
}

func TestFailedChildWakesItsParentWithoutBackingOffAWorker(t *testing.T) {
	w := newResumingWorkshop(t)
	w.settings(&logv1.Settings{WorkerBackoffMs: proto.Int64(10_000)})
	w.do(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "witness", Nonce: 1, Resumable: true,
		Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1}}}}})
	w.add("book")
	claim := w.do(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: 2}}}).GetClaim()
	success := finishCommand(claim.GetFence(), false)
	success.GetFinish().Session = 2
	w.do(success)
	for i := range uint64(5) {
		w.add("book")
		w.fansOut("book", "page")
		w.fails("page")
		w.starts("book")
		w.failFor("book", 3+2*i)
		w.is(w.current(2+2*i).GetResume().GetFailedChild(), fmt.Sprint(3+2*i))
	}
	w.is(len(w.m.BackedOff()), "0")
}

func TestForgottenChildDelaysDependentsAndBatch(t *testing.T) {
	for name, ends := range map[string]func(w *workshop){
		"succeeds":   func(w *workshop) { w.succeed("page") },
		"fails":      func(w *workshop) { w.fail("page") },
		"is deleted": func(w *workshop) { w.do(deleteCommand(2)) }, // the parent
	} {
		t.Run(name, func(t *testing.T) {
			w := newResumingWorkshop(t)
			w.add("zip open", "book batch=1", "mail after=2")
			w.do(sealCommand(1))
			w.starts("book")
			w.children("book", "page")
			w.succeed("book")
			w.starts("page")
			if name == "is deleted" {
				w.do(cancelCommand(1))
				ends(w)
				w.starts("mail")
				return
			}
			ends(w)
			w.starts("zip", "mail")
		})
	}
}

func TestCancelReachesGrandchildren(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book", "mail after=1 when=ended")
	w.fansOut("book", "chapter")
	w.fansOut("chapter", "page", "index delay=1h")
	w.starts("page")
	w.do(cancelCommand(1))
	w.is([]string{w.state(3), w.state(4), w.state(5)}, "[cancelled cancelled cancelled]")
	w.starts() // until the page's worker has stopped
	w.succeed("page")
	w.starts("mail")
}

func TestParentsFailureSparesItsChildrenUntilItIsCancelled(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.starts("book")
	w.children("book", "page")
	w.fail("book")
	w.is(w.state(2), "pending")
	w.do(cancelCommand(1))
	w.is(w.state(1)+" "+w.state(2), "failed cancelled")
}

func TestParentAndChildShareOneOfEverything(t *testing.T) {
	w := newResumingWorkshop(t)
	w.settings(&logv1.Settings{MaxRunningPerUser: proto.Int64(1)})
	w.do(&logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: &logv1.SetLimit{Name: "gpu",
		Settings: &logv1.LimitSettings{Numbers: &logv1.LimitNumbers{MaxRunning: proto.Int64(1)}}}}})
	scarce := func(j *logv1.NewJob) { j.Coordinator, j.Limits.LimitedBy = "db", proto.String("gpu") }
	parent := enqueueCommand("book start_within=1s")
	scarce(parent.GetEnqueue().Jobs[0])
	w.do(parent)
	w.starts("book")
	child := childrenCommand(w.fences["book"], "page")
	scarce(child.GetEnqueueChildren().Children[0].Job)
	w.do(child)
	w.starts()
	w.suspend("book", "")
	w.pass(60_000)
	w.runs("page", "book")
	w.is(fmt.Sprint(w.current(1).GetAttempt(), w.current(1).GetCharged()), "2 0")
}

func TestRunNowEndsNoWait(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.starts("book")
	w.suspend("book", "approved")
	update := func(u *logv1.JobUpdate) *logv1.Refusal {
		return w.do(&logv1.Command{Op: &logv1.Command_UpdateJob{UpdateJob: &logv1.UpdateJob{Job: 1, Update: u}}}).GetRefusal()
	}
	w.is(update(&logv1.JobUpdate{Start: &logv1.JobUpdate_DelayMs{}}), "wrong_state job=1 state=suspended")
	update(&logv1.JobUpdate{Priority: proto.Int32(3)})
	w.starts()
	w.is(w.current(1).GetPriority(), "3")
}

func TestDeletedChildNeverRunsAgain(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.fansOut("book", "page")
	w.fails("page")
	w.is(w.do(deleteCommand(2)).GetRefusal(), "wrong_state job=2 state=child_of_1")
	w.fails("book")
	w.do(deleteCommand(2))
	w.retry(1)
	w.starts("book")
	w.is(w.children("book", "page").GetJobs(), "[2]")
	w.starts()
	w.is(w.m.Children(3, 0, nil, func(*logv1.Job) bool { return true }), "1")
}

func TestManualRetryKeepsWhatSucceeded(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.starts("book")
	w.save("book", "step outline=text")
	w.children("book", "good", "bad", "dropped")
	w.children("book", "next after=3", "orphan after=4")
	w.suspend("book", "")
	w.starts("good", "bad", "dropped")
	w.succeed("good")
	w.fail("bad")
	w.fail("dropped")
	w.starts("book")
	w.failFor("book", 3)

	w.retry(1)
	w.starts("book")
	w.is(w.checkpoints(7), "[outline=text bad is 3 and needs a retry dropped is 4 and needs a retry good is 2 next is 5 and needs a retry orphan is 6 and needs a retry]")
	w.is(w.children("book", "good", "bad", "next", "orphan", "bad").GetJobs(), "[2 3 5 6 3]")
	w.suspend("book", "")
	w.runs("bad")
	w.fails("next")
	w.starts("book")
	w.children("book", "next") // it failed after the retry of its parent
	w.starts()
}

func TestFreshRetryStartsOverAndCancelsChildren(t *testing.T) {
	for name, retry := range map[string]*logv1.Retry{"fresh": {Job: 1, Fresh: true}, "payload": {Job: 1, Payload: &logv1.Payload{}}} {
		t.Run(name, func(t *testing.T) {
			w := newResumingWorkshop(t)
			w.add("book")
			w.starts("book")
			w.save("book", "step outline=text")
			w.children("book", "page")
			w.fail("book")
			w.do(&logv1.Command{Op: &logv1.Command_Retry{Retry: retry}})
			w.is(fmt.Sprint(w.checkpoints(3), w.state(2), w.m.CheckpointsStored(), w.current(1).GetResume().GetOwner()), "[]cancelled0 3")
			w.fansOut("book", "page")
			w.runs("page", "book")
		})
	}
}

func TestRetryDuringTheFirstStepInheritsItUnlessFresh(t *testing.T) {
	for fresh, want := range map[bool]string{false: "1 [late=1] 1", true: "1 [] 0"} {
		t.Run(fmt.Sprint("fresh=", fresh), func(t *testing.T) {
			w := newResumingWorkshop(t)
			w.add("book")
			w.starts("book")
			start := saveCommand(w.fences["book"], 1)
			start.GetSaveCheckpoints().StartsStep = true
			w.do(start)
			w.do(cancelCommand(1))
			w.do(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: 1, Fresh: fresh}}})
			w.save("book", "step late=1")
			w.succeed("book")
			w.starts("book")
			w.is(fmt.Sprint(fsm.OriginOf(w.current(2)), w.checkpoints(2), w.m.CheckpointsStored()), want)
		})
	}
}

func TestReportedCostMakesNoJobResumable(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.starts("book")
	report := saveCommand(w.fences["book"], 1)
	report.GetSaveCheckpoints().Cost = proto.Int64(5)
	w.do(report)
	w.is(fmt.Sprint(w.current(1).GetResume().GetTotalCost(), w.current(1).GetResume().GetResumes()), "5 false")
}

func TestRepairOfAChildBringsBackItsParents(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book", "mail after=1")
	w.fansOut("book", "chapter")
	w.fansOut("chapter", "page")
	w.fails("page")
	w.starts("chapter")
	w.failFor("chapter", 4)
	w.starts("book")
	w.failFor("book", 3)
	w.is(w.repair(4).Retried, "4")
	w.starts("page", "chapter", "book")
	w.suspend("book", "")
	w.suspend("chapter", "")
	w.succeed("page")
	w.runs("chapter", "book", "mail")
}

func TestParentWaitsForAChildThatWasRetriedWhileItFailed(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	w.fansOut("book", "page")
	w.fails("page")
	w.starts("book")
	w.repair(2)
	w.failFor("book", 2)
	w.runs("page", "book")
}

func TestChildrenAreKeptUntilTheirParentSucceeds(t *testing.T) {
	w := newResumingWorkshop(t)
	w.settings(&logv1.Settings{RetentionMs: proto.Int64(0)})
	w.add("book")
	w.fansOut("book", "page")
	w.runs("page")
	w.pass(dayMillis)
	w.stored("[1 2]")
	w.runs("book")
	w.pass(dayMillis)
	w.stored("[]")
	w.is(w.m.CheckpointsStored(), "0")
}

func TestChildCannotReachOutsideItsParent(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book user=ana", "zip open user=ana")
	w.starts("book")
	for _, line := range []string{"a after=1", "a after=2", "a batch=2", "a open", "a unique=x", "a key=k", "a user=ben"} {
		if got := w.children("book", line); got.GetRefusal().GetReason() != logv1.Reason_REASON_INVALID {
			t.Errorf("%s: %v", line, got)
		}
	}
	got := w.children("book", "a", "b after=1", "c")
	w.is(fmt.Sprint(got.GetJobs(), " ", w.current(3).GetUser()), "[3] ana")
}

func TestChildrenNestOnlySoDeep(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("level")
	for range fsm.MaxChildDepth {
		w.fansOut("level", "level")
	}
	w.starts("level")
	w.is(w.children("level", "level").GetRefusal(), "checkpoint_limit job=33 limit=depth value=33 most=32")
	w.do(cancelCommand(1))
	w.is(w.state(33), "cancelled")
}

func TestCheckpointLimitsLoseNothing(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("wide", "long")
	w.starts("wide", "long")
	value := strings.Repeat("x", fsm.MaxCheckpointValueBytes)
	w.is(w.save("wide", "step a="+value+"x").GetRefusal().GetReason(), "REASON_INVALID")
	for i := range 7 {
		w.save("wide", fmt.Sprint("step ", i, "=", value))
	}
	w.is(w.save("wide", "step small=1", "step large="+value).GetRefusal(), "checkpoint_limit job=1 limit=bytes value=2097746 most=2097152")
	w.is(len(w.checkpoints(1)), "7")

	var lines []string
	for i := range fsm.MaxCheckpoints {
		if lines = append(lines, fmt.Sprint("cursor ", i, "=")); len(lines) == 1000 {
			w.save("long", lines...)
			lines = nil
		}
	}
	const full = "checkpoint_limit job=2 limit=count value=10001 most=10000"
	w.is(w.save("long", "step more=").GetRefusal(), full)
	w.is(w.children("long", "child").GetRefusal(), full)
	w.is(w.do(signalCommand(2, "more", "")).GetRefusal(), full)
	w.is(w.save("long", "cursor 0=moved").GetRefusal() == nil, "true")
	w.suspend("long", "more")
	w.is(fmt.Sprint(w.state(2), " ", len(w.checkpoints(2))), "failed 10000")
	w.do(deleteCommand(2))
	w.catchUp()
	w.is(w.m.CheckpointsStored(), "7")
}

func TestCheckpointsHaveTheirOwnAllowance(t *testing.T) {
	w := newResumingWorkshop(t)
	w.settings(&logv1.Settings{MaxBytesPerUser: proto.Int64(3000)})
	kilobyte := strings.Repeat("x", 1000)
	w.add("a user=ana", "b user=ana", "backlog user=ana delay=1h payload="+kilobyte, "c user=ben")
	w.starts("a", "b", "c")
	w.is(w.do(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{storyJob("more user=ana")}}}}).
		GetEnqueue().GetOutcomes()[0].GetRefusal().GetReason(), "REASON_QUOTA_EXCEEDED")
	w.is(w.save("a", "step 1="+kilobyte, "step 2="+kilobyte).GetRefusal() == nil, "true")
	w.is(w.save("a", "step 3="+kilobyte, "step 4="+kilobyte).GetRefusal() == nil, "true")
	w.is(w.save("b", "step 1="+kilobyte).GetRefusal(), "quota_exceeded of=user name=ana quota=max_bytes_for_checkpoints value=4260 most=5250")
	w.is(w.save("c", "step 1="+kilobyte).GetRefusal() == nil, "true")
	w.fail("a")
	w.is(w.save("b", "step 1="+kilobyte).GetRefusal() == nil, "true")
}

func TestCheckpointsOfOneUserCannotFillTheState(t *testing.T) {
	w := newResumingWorkshop(t)
	w.settings(&logv1.Settings{MaxStateBytes: proto.Int64(1 << 20), ReservePercent: proto.Int32(10)})
	w.add("greedy user=ana", "modest user=ben")
	w.starts("greedy", "modest")
	value := strings.Repeat("x", 8000)
	for i := 0; w.save("greedy", fmt.Sprint("step ", i, "=", value)).GetRefusal() == nil; i++ {
	}
	w.is(w.save("greedy", "step more="+value).GetRefusal().GetReason(), "REASON_STATE_FULL")
	w.is(w.save("modest", "step 1="+value).GetRefusal() == nil, "true")
	w.add("new user=ben")
}

func TestOnlyResumableWorkersGetCheckpoints(t *testing.T) {
	w := newWorkshop(t)
	w.add("signaled", "plain")
	w.do(signalCommand(1, "approved", ""))
	w.starts("plain")
	why, _ := w.m.Insight().Why(1)
	w.is(why.Constraints[0].Kind == fsm.BoundNoResumingWorker && why.Start[0].Kind == fsm.ChangeAddResumingWorker, "true")
	w.do(&logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: 1, Resumable: true}}})
	w.starts("signaled")
}

func TestWhyFindsWhatHoldsUpAParent(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book", "mail after=1")
	w.fansOut("book", "done", "chapter")
	w.starts("done", "chapter")
	w.succeed("done")
	w.suspend("chapter", "approved")
	for _, id := range []fsm.JobID{1, 2} {
		why, _ := w.m.Insight().Why(id)
		w.is(why.BlockedBy.GetId(), "4")
	}
	book, _ := w.m.Insight().Why(1)
	chapter, _ := w.m.Insight().Why(4)
	w.is(fmt.Sprint(book.Constraints[0].Value, book.Constraints[0].Most, chapter.Constraints[0].Signal, chapter.Constraints[0].UntilMs-w.nowMs), "1 2approved60000")
}

func TestCostOfEveryAttemptIsKept(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book")
	report := func(cost int64) {
		c := saveCommand(w.fences["book"], 1)
		c.GetSaveCheckpoints().Cost = &cost
		w.do(c)
	}
	w.starts("book")
	report(30)
	report(20) // a delayed resend
	w.do(&logv1.Command{Op: &logv1.Command_Release{Release: &logv1.Release{Session: 1, Fences: []uint64{w.fences["book"]}}}})
	w.starts("book")
	report(9)
	finish := suspendCommand(w.fences["book"], "")
	finish.GetFinish().Cost = proto.Int64(7)
	w.do(finish)
	w.starts("book")
	var costs []string
	for _, a := range w.m.Attempts(1) {
		costs = append(costs, fmt.Sprint(a.Outcome, ":", a.Cost, a.HasCost))
	}
	w.is(costs, "[released:30 true suspended:7 true running:0 false]")
	for range 40 {
		report(1)
		w.suspend("book", "")
		w.starts("book")
	}
	w.is(fmt.Sprint(w.current(1).GetResume().GetTotalCost(), len(w.current(1).GetResume().GetCosts())), "77 32")
	w.fail("book")
	w.retry(1)
	w.is(w.current(1).GetResume().GetTotalCost(), "0")
}
