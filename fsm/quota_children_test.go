package fsm_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestParentsThatFillAQuotaFinish runs nested children in a random order. The clock never advances,
// so no timer helps.
func TestParentsThatFillAQuotaFinish(t *testing.T) {
	const maxJobs, maxBytes, depth = 20, 220 * kib, 3
	payload := make([]byte, 10*kib)
	eachOfSeeds(t, 6, func(seed uint64) error {
		settings, queue, key := &logv1.Settings{}, &logv1.QueueSettings{}, &logv1.KeyQuota{}
		jobs, bytes := maxJobs*int64(seed%2), maxBytes*int64(1-seed%2)
		switch seed % 3 {
		case 0:
			settings.MaxJobsPerUser, settings.MaxBytesPerUser = &jobs, &bytes
		case 1:
			queue.MaxJobs, queue.MaxBytes = &jobs, &bytes
		case 2:
			key.MaxJobs, key.MaxBytes = jobs, bytes
		}
		cluster, random := newTeams(t, settings), rand.New(rand.NewPCG(seed, 0))
		cluster.must(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "shop_q", Settings: queue}}})
		a := cluster.agent("shop", key)
		for range 2 * maxJobs {
			a.try(&logv1.NewJob{Payload: payload})
		}
		var running []*logv1.ClaimResult
		attempts, succeeded := 0, 0
		for ; ; attempts++ {
			for claim := a.claim(); claim.GetFence() != 0; claim = a.claim() {
				running = append(running, claim)
			}
			if len(running) == 0 || attempts > 5*maxJobs*15 {
				break
			}
			at := random.IntN(len(running))
			if a.growTree(running[at], depth, payload) {
				succeeded++
			}
			running = slices.Delete(running, at, at+1)
			if held := cluster.m.KeyUsage("shop").GetMaxJobs(); held > maxJobs+depth*maxJobs/10 {
				return fmt.Errorf("%d unfinished jobs under a quota of %d", held, maxJobs)
			}
			if attempts%100 == 50 {
				cluster.reboot()
			}
		}
		if succeeded != maxJobs*15 {
			return fmt.Errorf("%d of %d jobs succeeded in %d attempts", succeeded, maxJobs*15, attempts)
		}
		return nil
	})
}

// growTree runs one attempt of a job in a binary tree as the SDKs would, and reports whether it succeeded.
func (a *agent) growTree(claim *logv1.ClaimResult, depth uint32, payload []byte) bool {
	if claim.GetJob().GetResume().GetDepth() < depth {
		job := &logv1.NewJob{Kind: "k", Queue: a.name + "_q", Payload: payload}
		e := &logv1.EnqueueChildren{Session: a.session, Fence: claim.GetFence(), Children: []*logv1.NewChild{{Name: "a", Job: job}, {Name: "b", Job: job}}}
		res := a.must(&logv1.Command{By: a.name, Op: &logv1.Command_EnqueueChildren{EnqueueChildren: e}}).GetChildren()
		if res.GetUnfinished() > 0 {
			a.finish(claim.GetFence(), &logv1.Finish{Outcome: &logv1.Finish_Suspend{Suspend: &logv1.Suspend{}}})
			return false
		}
		if res.GetRefusal() != nil {
			a.t.Errorf("a parent cannot wait: %v", res.GetRefusal())
		}
	}
	a.finish(claim.GetFence(), succeeds(0))
	return true
}

// atFullQuota starts three parents that fill a quota, and a child of the first that exceeds it.
func atFullQuota(t *testing.T) *workshop {
	w := newResumingWorkshop(t)
	w.settings(&logv1.Settings{MaxJobsPerUser: new(int64(3)), MaxBytesPerUser: new(int64(10_000))})
	w.add("a", "b", "c")
	w.starts("a", "b", "c")
	w.children("a", "page")
	w.starts("page")
	return w
}

func TestParentStaysSuspendedUntilItsQuotaIsRaised(t *testing.T) {
	w := atFullQuota(t)
	for _, parent := range []string{"b", "c"} {
		w.is(w.children(parent, "page").GetUnfinished(), "1")
		w.suspend(parent, "")
	}
	w.do(cancelCommand(3))
	w.pass(60_000)
	w.starts()
	w.settings(&logv1.Settings{MaxJobsPerUser: new(int64(4))})
	w.pass(60_000)
	w.starts("b")
	w.is(w.current(2).GetCharged(), "0")
}

func TestRoomThatIsFreedBeforeTheSuspensionIsNotMissed(t *testing.T) {
	w := atFullQuota(t)
	w.children("b", "page")
	w.succeed("page")
	w.suspend("b", "")
	w.starts("b")
}

func TestParentDoesNotWaitForAChildThatCanNeverFit(t *testing.T) {
	w := atFullQuota(t)
	res := w.children("b", "huge payload="+strings.Repeat("x", 10_000))
	w.is(fmt.Sprint(res.GetRefusal().GetReason(), res.GetUnfinished()), "REASON_QUOTA_EXCEEDED 0")
}

func TestRetriedChildCanExceedAQuota(t *testing.T) {
	w := atFullQuota(t)
	w.fail("page")
	w.failFor("a", 4)
	w.retry(1)
	w.fansOut("a", "page")
	w.starts("page")
}
