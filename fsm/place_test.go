package fsm_test

import (
	"fmt"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// startsInOrder claims one job for each kind.
func (w *workshop) startsInOrder(kinds ...string) {
	w.Helper()
	for _, kind := range kinds {
		claim := w.do(claimCommand()).GetClaim()
		w.is(claim.GetJob().GetKind(), kind)
		w.fences[kind] = claim.GetFence()
	}
}

func TestStartedWorkKeepsItsPlace(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book", "mail after=1", "later")
	w.startsInOrder("book")
	w.children("book", "chapter", "index after=4", "reminder delay=1s")
	w.suspend("book", "approved")
	w.startsInOrder("chapter")
	w.children("chapter", "page")
	w.suspend("chapter", "")
	for _, kind := range []string{"page", "chapter", "index"} {
		w.startsInOrder(kind)
		w.succeed(kind)
	}
	w.pass(1000)
	w.is(w.current(6).GetPlace() > w.current(3).GetPlace(), "true") // a delayed child goes to the back
	w.do(cancelCommand(6), signalCommand(1, "approved", ""))
	w.startsInOrder("book")
	w.succeed("book")
	w.startsInOrder("mail", "later")
}

func TestStartedWorkGainsNoTurn(t *testing.T) {
	for mode, want := range map[logv1.Mode][]string{
		logv1.Mode_MODE_ROUND_ROBIN: {"ben1", "a", "ben2", "b", "later"},
		logv1.Mode_MODE_SHARE:       {"ben1", "a", "ben2", "b", "later"},
		logv1.Mode_MODE_FIFO:        {"a", "b", "later", "ben1", "ben2"},
	} {
		t.Run(mode.String(), func(t *testing.T) {
			w := newResumingWorkshop(t)
			w.settings(&logv1.Settings{DefaultMode: &mode})
			w.add("book user=ana", "later user=ana", "ben1 user=ben", "ben2 user=ben")
			w.startsInOrder("book")
			w.children("book", "a", "b")
			w.startsInOrder(want...)
		})
	}
}

// A job keeps a turn in the line "*", but starts through the line of its queue.
func TestResumedJobHasNoKeptTurn(t *testing.T) {
	w := newWorkshop(t)
	other := w.do(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "other", Nonce: 2, Resumable: true,
		Lanes: []*logv1.Lane{{Chain: []string{"default"}, Slots: 1}}}}}).GetSession().GetSession()
	w.add("ben1 user=ben", "book user=ana", "plain user=ana")
	w.do(signalCommand(2, "early", "")) // now only the other worker can run it
	w.startsInOrder("ben1", "plain")
	claim := claimCommand()
	claim.GetClaim().Session = other
	suspend := suspendCommand(w.do(claim).GetClaim().GetFence(), "early")
	suspend.GetFinish().Session = other
	w.do(suspend, &logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: 1, Resumable: true}}})
	w.add("ben2 user=ben")
	w.startsInOrder("ben2", "book")
}

func TestStartedWorkDoesNotHideTheOldestWait(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("book", "later")
	w.startsInOrder("book")
	w.pass(5000)
	w.children("book", "page")
	w.suspend("book", "approved")
	w.do(signalCommand(1, "approved", ""))
	status, _ := w.m.QueueStatus(fsm.DefaultQueue)
	listed, _, _ := w.m.Insight().QueueUsers(fsm.DefaultQueue, "", 10)
	asked := []fsm.QueueUser{{}}
	w.m.Insight().OldestOf(fsm.DefaultQueue, asked)
	w.is(fmt.Sprint(status.Oldest.GetId(), status.OldestWaitMs, listed[0].OldestWaitMs, asked[0].OldestWaitMs), "2 5000 5000 5000")
}

func TestChildInheritsThePriorityUnlessItNamesOne(t *testing.T) {
	w := newResumingWorkshop(t)
	w.do(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "book", Priority: 9}}}}},
		&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "capped", Settings: &logv1.QueueSettings{PriorityCeiling: new(int32(5))}}}})
	w.starts("book")
	c := childrenCommand(w.fences["book"], "inherits", "lower", "zero", "capped")
	children := c.GetEnqueueChildren().Children
	children[1].Job.Priority, children[2].HasPriority, children[3].Job.Queue = -1, true, "capped"
	var got []int32
	for _, id := range w.do(c).GetChildren().GetJobs() {
		got = append(got, w.current(id).GetPriority())
	}
	w.is(got, "[9 -1 0 5]")
}
