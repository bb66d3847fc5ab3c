package fsm_test

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestSharesCountUsersWhoHaveFinished(t *testing.T) {
	s := newSim(t, 1, share)
	wantQuarter := func() {
		t.Helper()
		list, users := s.m.Shares("default", 10)
		if users != 2 || list[1].User != "ben" || list[1].RunMs != 1000 || list[1].AllRunMs != 4000 || list[1].AllWeights != 2 {
			t.Fatalf("want 25%% for ben: %+v", list)
		}
	}
	runFor := func(user string, ms int64) uint64 {
		s.enqueue(1, &logv1.NewJob{Kind: "k", User: user})
		fence := s.claim().GetFence()
		s.run(ms)
		return fence
	}
	s.end(runFor("ana", 3000), &logv1.Finish{})
	fence := runFor("ben", 1000)
	wantQuarter()
	s.end(fence, &logv1.Finish{})
	wantQuarter()

	s.setQueue(&logv1.QueueSettings{Mode: roundRobin.Enum()})
	if list, users := s.m.Shares("default", 10); users != 0 {
		t.Errorf("shares in another mode: %+v", list)
	}
	s.setQueue(&logv1.QueueSettings{Mode: share.Enum()})
	s.run(2 * fsm.ShareWindowMs)
	if list, users := s.m.Shares("default", 10); users != 0 {
		t.Errorf("shares after the window: %+v", list)
	}
}
