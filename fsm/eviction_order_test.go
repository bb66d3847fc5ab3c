package fsm_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// keeps runs the members of a batch that is never sealed.
func (n *team) keeps(user string, members, size int) []uint64 {
	batch := n.enqueue(&logv1.NewJob{User: user, Limits: &logv1.Limits{Open: proto.Bool(true)}})
	return times(members, func() uint64 {
		id := n.enqueue(&logv1.NewJob{User: user, Limits: &logv1.Limits{Batch: &batch}})
		n.finish(n.claim().GetFence(), succeeds(size))
		return id
	})
}

// serves runs a success for one user after another, one each second.
func (n *team) serves(jobs, size int) []uint64 {
	return times(jobs, func() uint64 {
		n.pass(1000)
		return n.run(fmt.Sprint("u", n.wall/1000%200), succeeds(size))
	})
}

func (c *teams) records(ids ...uint64) (n int) {
	for _, id := range ids {
		n += int(count(c.job(id) != nil))
	}
	return n
}

func (n *team) depth() fsm.HistoryDepth {
	status, _ := n.m.QueueStatus(n.name + "_q")
	return status.History
}

func TestOldSuccessesGoBeforePaidWork(t *testing.T) {
	cluster := inSmallState(t)
	shop := cluster.team("shop", nil)
	needed := shop.keeps("ben", 20, 20*kib)
	failures := times(20, func() uint64 { return shop.run("ana", discards(16*kib)) })
	successes := shop.serves(500, 20*kib)
	cluster.reboot()
	cluster.pass(10_000)
	cluster.mustNotBeCrowded()
	if n, e := cluster.exist(needed...)+cluster.exist(failures...), cluster.m.Evictions(); n != 40 || e.LastFailureMs+e.LastNeededMs != 0 {
		t.Errorf("%d of 40 needed results and failures are left; evictions: %+v", n, e)
	}
	whole := cluster.exist(successes...)
	if whole < 100 || cluster.exist(successes[len(successes)-whole:]...) != whole || cluster.records(successes...) != len(successes) {
		t.Errorf("%d of %d successes have a record, and %d their values, or not the newest", cluster.records(successes...), len(successes), whole)
	}
	last := cluster.job(successes[len(successes)-whole-1])
	if want := (fsm.HistoryDepth{ValuesSinceMs: last.GetFinishedMs() + 1}); shop.depth() != want || len(last.GetResult()) != 0 {
		t.Errorf("the history is complete from %+v, want %+v", shop.depth(), want)
	}
}

func TestBurstOfOneUserIsNotEvictedFirst(t *testing.T) {
	cluster := inSmallState(t)
	shop := cluster.team("shop", nil)
	shop.serves(200, 20*kib)
	burst := times(10, func() uint64 { return shop.run("ana", succeeds(20*kib)) })
	shop.serves(60, 20*kib)
	if n := cluster.exist(burst...); n != len(burst) {
		t.Errorf("%d of %d results are left, while older ones of others stay", n, len(burst))
	}
}

func TestFailuresOfManySmallUsersGoByAge(t *testing.T) {
	cluster := newTeams(t, &logv1.Settings{MaxJobs: proto.Int64(600)})
	shop, users := cluster.team("shop", nil), 0
	other := func() uint64 { users++; cluster.pass(1000); return shop.run(fmt.Sprint(users), discards(10)) }
	times(600, other)
	few := times(3, func() uint64 { return shop.run("ana", discards(10)) })
	if times(100, other); cluster.exist(few...) != len(few) {
		t.Error("a user with three failures lost one, while older ones stay")
	}
}

func TestRecordsAndFailuresHaveTheirShares(t *testing.T) {
	cluster := inSmallState(t)
	teams := []*team{cluster.team("shop", nil), cluster.team("wiki", nil)}
	var failures, successes []uint64
	modest := teams[0].run("modest", discards(16*kib))
	for i := range 1500 {
		n := teams[i%2]
		successes = append(successes, n.serves(1, 20*kib)...)
		if i%10 < 2 {
			failures = append(failures, n.run("broken", discards(16*kib)))
		}
	}
	cluster.reboot()
	within := func(what string, bytes, want int) {
		if bytes < want*9/10 || bytes > want*11/10 {
			t.Errorf("%s take %d bytes, want about %d", what, bytes, want)
		}
	}
	within("failures", cluster.exist(failures...)*(16*kib+530), smallState/3)
	within("records", (cluster.records(successes...)-cluster.exist(successes...))*530, smallState/8)
	if cluster.exist(modest) != 1 {
		t.Error("the only failure of a user is gone")
	}
	depth := teams[1].depth()
	queue, until := cluster.m.Insight().Gap(fsm.JobFilter{Queue: "wiki_q", FinishedFrom: depth.JobsSinceMs - 1})
	none, _ := cluster.m.Insight().Gap(fsm.JobFilter{Within: fsm.Within{QueuePrefix: "wiki_"}, FinishedFrom: depth.JobsSinceMs})
	if queue != "wiki_q" || until != depth.JobsSinceMs || none != "" || depth.FailuresSinceMs == 0 {
		t.Errorf("gaps %q until %d, and %q, with %+v", queue, until, none, depth)
	}
	for i := 1; i < len(successes); i += 2 {
		if finished := int64(1_000_000 + (i+1)*1000); finished >= depth.JobsSinceMs && cluster.records(successes[i]) == 0 {
			t.Fatalf("the job of %d is gone, but the history is said to be complete from %d", finished, depth.JobsSinceMs)
		}
	}
}

func TestBacklogEvictsFailuresButNoNeededResults(t *testing.T) {
	cluster := inSmallState(t)
	shop := cluster.team("shop", nil)
	needed, failure := shop.keeps("ben", 50, 20*kib), shop.run("ben", discards(kib))
	for refusal := (*logv1.Refusal)(nil); refusal == nil; cluster.pass(1000) {
		_, refusal = shop.try(&logv1.NewJob{User: "ana", Payload: make([]byte, 20*kib)})
	}
	if e := cluster.m.Evictions(); cluster.exist(needed...) != len(needed) || cluster.exist(failure) != 0 || e.LastFailureMs == 0 || e.LastNeededMs != 0 {
		t.Errorf("%d of %d needed results are left; evictions: %+v", cluster.exist(needed...), len(needed), e)
	}
}

func TestNeededResultsGoLastAndFromTheLargest(t *testing.T) {
	cluster := inSmallState(t)
	shop := cluster.team("shop", nil)
	few, failure := shop.keeps("ben", 5, 20*kib), shop.run("ben", discards(kib))
	many := shop.keeps("ana", 36, 100*kib)
	cluster.pass(10_000)
	cluster.mustNotBeCrowded()
	if e := cluster.m.Evictions(); cluster.exist(few...) != len(few) || cluster.exist(failure, many[0]) != 0 || e.LastNeededMs == 0 {
		t.Errorf("%d and %d needed results are left; evictions: %+v", cluster.exist(few...), cluster.exist(many...), e)
	}
}

func TestRetentionCountsFailuresSeparately(t *testing.T) {
	w := newWorkshop(t)
	w.settings(&logv1.Settings{RetentionJobs: proto.Int64(2)})
	w.add("fetch", "parse after=1")
	w.fails("fetch")
	for range 5 {
		w.add("ok")
		w.runs("ok")
	}
	w.pass(10_000)
	w.is(w.m.Totals().Final, "4")
	w.repair(1)
	w.runs("fetch", "parse")
}

func TestCancelledJobWithoutValuesNeedsANewPayload(t *testing.T) {
	w := newResumingWorkshop(t)
	w.add("chat payload=" + strings.Repeat("x", 20_000))
	w.starts("chat")
	w.save("chat", "step 1=paid")
	w.do(&logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: 1}}})
	w.succeed("chat")
	w.settings(&logv1.Settings{MaxStateBytes: proto.Int64(20_000)})
	w.pass(10_000)
	w.is(fmt.Sprint(w.current(1).GetValuesDropped(), w.m.CheckpointsStored()), "true 0")
	w.is(w.retry(1).GetRefusal(), "unknown_job job=1 dropped=cancelled")
	w.do(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: 1, Payload: &logv1.Payload{Data: []byte("new")}}}})
	w.starts("chat")
	w.is(w.current(2).GetValuesDropped(), "false")
}

// A full state is the normal condition, so its jobs keep the errors of their attempts.
func TestFullHistoryKeepsTheErrorsOfAttempts(t *testing.T) {
	cluster := inSmallState(t)
	shop := cluster.team("shop", nil)
	times(36, func() uint64 { return shop.run("", succeeds(100*kib)) })
	id := shop.run("", retries(10, 0))
	cluster.pass(86_400_000)
	shop.finish(shop.claim().GetFence(), succeeds(0))
	if attempts := cluster.m.Attempts(fsm.JobID(id)); attempts[0].Error != "eeeeeeeeee" {
		t.Errorf("the first attempt is %+v", attempts[0])
	}
}

// TestCrowdedHistories runs random commands, with pipelines and steps, in a state that is often too
// small and that is upgraded on the way. A machine that restarts must decide the same.
func TestCrowdedHistories(t *testing.T) {
	dropped := 0
	eachCoveringSeed(t, *histories/2, func(seed uint64) error {
		h, m, twin := newHistory(seed*28+1), fsm.New(), fsm.New() // such a seed has both
		for i := range *batches {
			if h.rules = fsm.Rules; i < *batches/4 {
				h.rules = 9
			}
			b := h.batch()
			if i%10 == 9 && b.Rules >= 9 {
				h.wall += 11_000
				b.Commands = append(b.Commands, settingsCommand(&logv1.Settings{MaxBytesPerUser: proto.Int64(pick[int64](&h.dice, 0, 0, 50)),
					MaxStateBytes: proto.Int64(m.Totals().Bytes * pick[int64](&h.dice, 8, 9, 10, 11, 15, 20, 100) / 10)}))
			}
			out := m.Apply(h.index, b)
			err := cmp.Or(sameOutcome(out, twin.Apply(h.index, reread(b))), m.CheckInvariants())
			if h.observe(b, out); err == nil && i%10 == 5 {
				dropped += int(m.Insight().Count(fsm.JobFilter{Skip: func(j *logv1.Job) bool { return !j.GetValuesDropped() }}))
				if twin, err = restored(twin); err == nil && digest(t, m) != digest(t, twin) {
					err = errors.New("the restarted machine has another state")
				}
			}
			if err != nil {
				return fmt.Errorf("index %d: %w", h.index, err)
			}
		}
		return nil
	})
	if dropped == 0 {
		t.Error("no job lost its values")
	}
	t.Log(dropped)
}
