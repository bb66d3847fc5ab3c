package fsm_test

import (
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// send numbers a command of a team that acknowledges only the answers below lowest.
func (n *team) send(c *logv1.Command, number, lowest uint64) *logv1.Result {
	c.By, c.Repeat = n.name, &logv1.Repeat{Session: n.session, Number: number, Lowest: lowest}
	return n.apply(c).Results[0]
}

// TestAnswersOfOneWorker: a worker that acknowledges nothing cannot multiply one job's payload. It is
// never refused, and a resent request gets a live claim again but never a second one.
func TestAnswersOfOneWorker(t *testing.T) {
	cluster := inSmallState(t)
	video := cluster.team("video", nil)
	video.enqueue(&logv1.NewJob{Payload: make([]byte, 100*kib)})
	video.register(&logv1.Register{})
	snoozes := func(fence uint64, next bool) *logv1.Command {
		c := finishBy(video.session, fence, next)
		c.GetFinish().Outcome = &logv1.Finish_Snooze{Snooze: &logv1.Snooze{}}
		return c
	}
	first := video.send(claimBy(video.session), 1, 1).GetClaim().GetFence()
	fence, before := first, first
	for number := uint64(2); number <= 200; number++ {
		before, fence = fence, video.send(snoozes(fence, true), number, 1).GetFinish().GetNext().GetFence()
	}
	cluster.reboot()
	if used := cluster.m.Totals().Bytes; fence == 0 || used > smallState/6 {
		t.Fatalf("the last claim is %d, and the state holds %d bytes", fence, used)
	}
	if claim := video.send(snoozes(before, true), 200, 1).GetFinish().GetNext(); claim.GetFence() != fence || len(claim.GetJob().GetPayload()) != 100*kib {
		t.Errorf("the live claim was resent as %d", claim.GetFence())
	}
	video.send(snoozes(fence, false), 201, 1)
	if res := video.send(claimBy(video.session), 1, 1); res.GetRefusal().GetReason() != logv1.Reason_REASON_TOO_OLD {
		t.Errorf("an ended claim was resent as %.200v", res)
	}
	if f := video.send(snoozes(first, true), 2, 1).GetFinish(); f.GetState() != logv1.State_STATE_PENDING || f.GetNext().GetEmpty() != logv1.Empty_EMPTY_NOTHING {
		t.Errorf("a finish was resent as %.200v", f)
	}
}

func TestAnswersOfOneClient(t *testing.T) {
	cluster := inSmallState(t)
	shop := cluster.team("shop", nil)
	shop.session = cluster.must(&logv1.Command{By: "shop", Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Nonce: 1}}}).GetSession().GetSession()
	unknown := times(1000, func() uint64 { return 99 })
	cancel := func(number, lowest uint64) logv1.Reason {
		return shop.send(&logv1.Command{Op: &logv1.Command_CancelMany{CancelMany: &logv1.CancelMany{Jobs: unknown}}}, number, lowest).GetRefusal().GetReason()
	}
	number := uint64(1)
	for ; cancel(number, 1) == logv1.Reason_REASON_UNSPECIFIED; number++ {
	}
	if used := cluster.m.Totals().Bytes; cancel(number, 1) != logv1.Reason_REASON_TOO_MANY_OPEN || used > smallState/6 {
		t.Errorf("request %d got %v, and the state holds %d bytes", number, cancel(number, 1), used)
	}
	if reason := cancel(number, number); reason != logv1.Reason_REASON_UNSPECIFIED {
		t.Errorf("after acknowledging: %v", reason)
	}
}
