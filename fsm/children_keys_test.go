package fsm_test

import (
	"fmt"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// newDelegatingWorkshop runs a job of the key app on a worker with allow_children, whose key sends
// all later commands.
func newDelegatingWorkshop(t *testing.T) *workshop {
	t.Parallel()
	w := &workshop{T: t, m: fsm.New(), rules: fsm.Rules, nowMs: 1_700_000_000_000, work: -1, fences: map[string]uint64{}}
	w.settings(&logv1.Settings{WorkerBackoffMs: new(int64(0)), Limits: &logv1.Limits{MaxAttempts: new(int32(1))}})
	for _, key := range []*logv1.ApiKey{
		{Name: "app", Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}, Users: []string{"ana"}, Queues: []string{"default"}, Kinds: []string{"book", "page", "mail"}},
		{Name: "pool", Roles: []logv1.Role{logv1.Role_ROLE_WORKER}, AllUsers: true, Kinds: []string{"book", "page", "pay"}, AllowChildren: true},
	} {
		w.do(&logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key}}})
	}
	w.by = "app"
	w.add("book")
	w.by = "pool"
	w.do(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 9}}}}})
	w.starts("book")
	return w
}

func TestChildrenStayWithinBothKeysAtEveryDepth(t *testing.T) {
	w := newDelegatingWorkshop(t)
	w.children("book", "page")
	w.starts("page")
	for _, parent := range []string{"book", "page"} {
		w.is(w.children(parent, "pay").GetRefusal(), "outside_key key=app field=kind value=pay want=book, mail, page")
		w.is(w.children(parent, "mail").GetRefusal(), "outside_key key=pool field=kind value=mail want=book, page, pay")
		c := childrenCommand(w.fences[parent], "book")
		c.GetEnqueueChildren().Children[0].Job.Queue = "other"
		w.is(w.do(c).GetChildren().GetRefusal(), "outside_key key=app field=queue value=other want=default")
	}
	w.is(fmt.Sprint(w.m.KeyUsage("app").GetMaxJobs(), w.m.KeyUsage("pool").GetMaxJobs()), "2 0")
}

func TestAllowChildrenPermitsNoOtherCommand(t *testing.T) {
	w := newDelegatingWorkshop(t)
	w.children("book", "page")
	enqueue := &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "page"}}}}}
	for _, c := range []*logv1.Command{enqueue, signalCommand(1, "approved", ""), signalCommand(2, "approved", ""), cancelCommand(2), retryCommand(2, false)} {
		w.is(w.do(c).GetRefusal(), "outside_key key=pool field=role value=client want=worker")
	}
}

func TestRetriedChildStillBelongsToItsParentsKey(t *testing.T) {
	w := newDelegatingWorkshop(t)
	w.children("book", "page")
	w.fails("page")
	w.failFor("book", 2)
	w.by = "app"
	w.retry(1)
	w.by = "pool"
	w.fansOut("book", "page")
	w.starts("page")
	w.is(w.current(2).GetBy(), "app")
}

func TestJobOfARevokedKeyGetsNoNewChildren(t *testing.T) {
	w := newDelegatingWorkshop(t)
	w.children("book", "page")
	w.by = ""
	w.do(&logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: "app"}}})
	w.by = "pool"
	res := w.children("book", "page", "book")
	w.is(res.GetJobs(), "[2]")
	w.is(res.GetRefusal(), "not_yours key=app what=children")
}
