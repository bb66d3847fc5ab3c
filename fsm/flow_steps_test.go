package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// These tests check what the manual says about limits on steps.

func tokenBudget() *logv1.LimitNumbers {
	return &logv1.LimitNumbers{Rate: perMinute(6000), CostRate: perMinute(60_000)}
}

func TestUsersShareStepsByCost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		slots, maxRunning, burst, benSteps, benJobs, weight int64
		percent                                             float64
	}{
		"few agents beside many":  {slots: 32, benSteps: 9000, benJobs: 2, weight: 1, percent: 50},
		"at max_running":          {slots: 64, maxRunning: 32, benSteps: 9000, benJobs: 2, weight: 1, percent: 50},
		"weights":                 {slots: 32, benSteps: 9000, benJobs: 4, weight: 3, percent: 75},
		"starts beside steps":     {slots: 64, benSteps: 1, benJobs: 1000, weight: 1, percent: 50},
		"a burst below each step": {slots: 64, burst: 100, benSteps: 1, benJobs: 1000, weight: 1, percent: 50},
	} {
		t.Run(name, func(t *testing.T) {
			w := newAgents(t, fmt.Sprint("default:", c.slots), &logv1.LimitNumbers{CostRate: perMinute(60_000), CostBurst: &c.burst, MaxRunning: &c.maxRunning})
			w.must(&logv1.Command{Op: &logv1.Command_SetUser{SetUser: &logv1.SetUser{Name: "ben", Settings: &logv1.UserSettings{Weight: new(int32(c.weight))}}}})
			w.plan = func(j *logv1.Job) (int, int64) {
				if j.GetUser() == "ben" {
					return int(c.benSteps), 300
				}
				return 9000, 2000
			}
			w.enqueue(30, limitedJob("ana", "llm", 1))
			w.enqueue(int(c.benJobs), limitedJob("ben", "llm", 300))
			w.work(260) // until Ana's low estimates are paid for
			w.between("overshoot", float64(w.overshoot(1000)), 0, float64(10_000+30*2000+(c.slots-30)*300))
			w.tokens, w.calls = sums{}, nil
			w.work(200)
			w.between("Ben's percentage", w.tokens.percent("ben"), c.percent-4, c.percent+4)
			w.between("percentage of the budget", float64(w.tokens.total())/2000, 95, 102)
			w.between("later overshoot", float64(w.overshoot(1000)), 0, 2*2000+300)
		})
	}
}

func TestLightUsersFinishFirst(t *testing.T) {
	t.Parallel()
	w := newAgents(t, "default:16", tokenBudget())
	w.plan = func(*logv1.Job) (int, int64) { return 5, 500 }
	w.enqueue(200, limitedJob("heavy", "llm", 500))
	w.work(10)
	before := len(w.finished)
	for user := range 5 {
		w.enqueue(2, limitedJob(fmt.Sprint(user), "llm", 500))
	}
	w.work(40)
	light := slices.DeleteFunc(w.finished[before:], func(j *logv1.Job) bool { return j.GetUser() == "heavy" })
	w.between("finished jobs of light users", float64(len(light)), 10, 10)
}

// The rival's turn comes again and again, but no worker takes its kind.
func TestPendingJobsDoNotStarveSteps(t *testing.T) {
	t.Parallel()
	for queue, least := range map[string]float64{"default": 45, "other": 30} {
		w := newAgents(t, "*:64", tokenBudget())
		w.plan = func(j *logv1.Job) (int, int64) { return 1 + 9000*int(count(j.GetUser() == "ana")), 1000 }
		w.enqueue(4, limitedJob("ana", "llm", 1000))
		stuck, short := limitedJob("rival", "llm", 1000), limitedJob("ben", "llm", 1000)
		stuck.Kind, short.Queue = "unserved", queue
		w.enqueue(1, stuck)
		w.enqueue(500, short)
		w.work(200)
		w.between("Ana's percentage beside jobs in "+queue, w.tokens.percent("ana"), least, 55)
		w.between("percentage of the budget", float64(w.tokens.total())/2100, 98, 101)
	}
}

func TestBusyWorkerGetsStartsBesideSteps(t *testing.T) {
	t.Parallel()
	w := newAgents(t, "default:8", tokenBudget())
	w.plan = func(*logv1.Job) (int, int64) { return 9000, 3000 }
	w.enqueue(8, limitedJob("ana", "llm", 1000))
	w.work(30)
	chat := limitedJob("ben", "llm", 3000)
	chat.Queue = "chat"
	w.enqueue(100, chat)
	w.enqueue(200, &logv1.NewJob{Kind: "k", Queue: "local"})
	r := &logv1.Register{Name: "busy", Nonce: 1, Lanes: lanesOf("chat>local:1")}
	w.idle = []uint64{w.must(&logv1.Command{Op: &logv1.Command_Register{Register: r}}).GetSession().GetSession()}
	w.tokens = sums{}
	for range 180 {
		c := w.claim()
		if w.work(1); c != nil {
			w.tokens["ben"] += c.GetJob().GetLimits().GetCost()
			w.end(c.GetFence(), &logv1.Finish{})
		}
	}
	w.between("Ben's percentage", w.tokens.percent("ben"), 45, 55)
	w.between("percentage of the budget", float64(w.tokens.total())/1800, 96, 102)
}

func TestStepsOfQueuesTakeTurnsAndFifoKeepsItsOrder(t *testing.T) {
	t.Parallel()
	w := newAgents(t, "*:8", tokenBudget())
	w.setQueue(&logv1.QueueSettings{Mode: byAge.Enum()})
	w.plan = func(*logv1.Job) (int, int64) { return 9000, 1000 }
	other := limitedJob("cleo", "llm", 1000)
	other.Queue = "other"
	w.try(limitedJob("ana", "llm", 1000), limitedJob("ben", "llm", 1000), other)
	w.work(5)
	w.tokens = sums{}
	if w.work(60); w.tokens["ana"] != 30_000 || w.tokens["cleo"] != 30_000 || w.tokens["ben"] != 0 {
		t.Error(w.tokens)
	}
}

func TestStepsCountAsRequests(t *testing.T) {
	t.Parallel()
	w := newAgents(t, "default:2", &logv1.LimitNumbers{Rate: perMinute(6), Burst: proto.Int64(4)})
	w.enqueue(1, limitedJob("ana", "llm", 1))
	a := w.take()
	save := a.paidStep(7)
	for range 2 { // resent
		if grant := a.send(save); grant.GetSteps() != 2 {
			t.Fatalf("an open limit answers a save with %v", grant)
		}
	}
	a.await(10)
	w.between("concurrent steps", float64(a.granted()), 3, 3)
	a.send(save) // delayed
	w.run(20_000)
	w.between("20 s later", float64(a.granted()), 5, 5)
	a.send(a.paidStep(7)) // the others were free
	a.finish(&logv1.Finish{})
	if s, _ := w.m.LimitStatus("llm", w.wall); s.TotalStarts != 2 || s.TotalCost != 14 || s.State.Starts != 4 {
		t.Errorf("%+v", s)
	}
}

func TestWaitingStepCausesNoTimeout(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{"llm", "budget", "chat"} {
		w := newAgents(t, "default:2", tokenBudget())
		w.change("budget", &logv1.LimitSettings{Per: perUser.Enum(), Steps: proto.Bool(true)})
		w.change("chat", &logv1.LimitSettings{Per: perKey.Enum(), Steps: proto.Bool(true)})
		j := limitedJob("ana", "llm\nbudget\nchat:7", 1)
		j.Limits.MaxRunMs, j.Limits.StartWithinMs = proto.Int64(5000), proto.Int64(5000)
		w.enqueue(2, j)
		stays, leaves := w.take(), w.take()
		w.run(2000)
		w.pause(limit, 30_000)
		stays.await(1)
		leaves.await(1)
		leaves.release()
		w.run(29_000)
		id := fsm.JobID(stays.job.GetId())
		why, _ := w.m.Insight().Why(id)
		if c := why.Constraints; stays.granted() != 0 || len(c) != 1 || c[0].Kind != fsm.BoundLimitPaused || c[0].Limit != limit {
			t.Fatalf("%s: job %v waits for %+v", limit, why.Job, c)
		}
		w.run(1000)
		if grant, _ := w.m.StepGrant(fsm.Fence(stays.job.GetFence())); grant.GetSteps() != 1 || grant.GetRemainingRunMs() != 3000 || w.take() == nil {
			t.Fatalf("%s: the grant is %v, or the released job has expired", limit, grant)
		}
		if w.run(3000); w.m.JobState(id) == logv1.State_STATE_RUNNING {
			t.Error("max_run has not resumed")
		}
	}
}

func TestResumptionPaysOnlyWhatItAdds(t *testing.T) {
	t.Parallel()
	for _, steps := range []bool{false, true} {
		w := newAgents(t, "default:1", tokenBudget())
		w.change("llm", &logv1.LimitSettings{Steps: &steps})
		spent := func(when string, want int64) {
			if s, _ := w.m.LimitStatus("llm", w.wall); s.TotalCost != want || s.State.Cost != 10_000-want {
				t.Errorf("steps %v, %s: want %d, have %+v", steps, when, want, s)
			}
		}
		w.enqueue(1, limitedJob("ana", "llm", 4000))
		for range 3 {
			w.take().finish(&logv1.Finish{Outcome: &logv1.Finish_Suspend{Suspend: &logv1.Suspend{}}})
		}
		spent("three suspensions", 4000)
		a := w.take()
		a.send(a.paidStep(500))
		a.release()
		spent("a release", 4500)
		w.take().finish(&logv1.Finish{})
		spent("a replay", 4500)
	}
}

func TestManualRetryPaysOnlyForItsOwnSteps(t *testing.T) {
	t.Parallel()
	w := newAgents(t, "default:1", tokenBudget())
	w.enqueue(1, limitedJob("ana", "llm", 4000))
	a := w.take()
	a.send(a.paidStep(500))
	a.finish(&logv1.Finish{Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "down", Discard: true}}})
	w.must(retryCommand(a.job.GetId(), false))
	retry := w.take()
	w.pause("llm", 1000)
	retry.send(retry.paidStep(300))
	retry.await(1)
	w.between("steps during the pause", float64(retry.granted()), 0, 0)
	w.run(1000)
	w.between("steps after it", float64(retry.granted()), 1, 1)
	retry.finish(&logv1.Finish{})
	if s, _ := w.m.LimitStatus("llm", w.wall); s.TotalStarts != 2 || s.TotalCost != 800 {
		t.Errorf("%+v", s)
	}
}

func TestForgivenCostIsNotReservedAgain(t *testing.T) {
	t.Parallel()
	w := newAgents(t, "default:4", tokenBudget())
	w.enqueue(1, limitedJob("ana", "llm", 500))
	a := w.take()
	a.send(a.paidStep(60_000_000))
	a.await(1)
	w.must(&logv1.Command{Op: &logv1.Command_ResumeLimit{ResumeLimit: &logv1.ResumeLimit{Name: "llm", ForgiveDebt: true}}})
	var err error
	if w.m, err = restored(w.m); err != nil {
		t.Fatal(err)
	}
	w.run(2000)
	w.between("steps of the debtor", float64(a.granted()), 1, 1)
	unestimated := limitedJob("ben", "llm", 1)
	unestimated.Limits.Cost = nil
	w.enqueue(3, unestimated)
	for i := range 3 {
		if w.take() == nil {
			t.Fatalf("the limit is closed again after %d starts", i)
		}
	}
}

func TestMaxCostBoundsReports(t *testing.T) {
	t.Parallel()
	for steps, want := range map[bool]int64{false: 8000, true: 1000 * 8000} {
		w := newAgents(t, "default:1", tokenBudget())
		w.change("llm", &logv1.LimitSettings{Steps: &steps, MaxCost: proto.Int64(8000)})
		w.enqueue(1, limitedJob("ana", "llm", 1))
		a := w.take()
		for range 1000 { // without waiting, as a worker of an earlier release does
			save := a.paidStep(60_000)
			save.Steps = nil
			a.send(save)
		}
		a.finish(&logv1.Finish{Cost: &a.cost})
		if s, _ := w.m.LimitStatus("llm", w.wall); s.TotalCost != want || s.State.OpensMs > w.wall+3_620_000 {
			t.Errorf("steps %v: %+v at %d", steps, s, w.wall)
		}
	}
}

// TestLimitTotalsEqualReports ends attempts in every way, and restores snapshots in between.
func TestLimitTotalsEqualReports(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		w, limits := newAgents(t, "default:8", tokenBudget()), []string{"llm", "budget"}
		w.dice = dice{seed + 1}
		w.change("budget", &logv1.LimitSettings{Per: perUser.Enum(), Numbers: &logv1.LimitNumbers{Rate: perMinute(40)}, Steps: proto.Bool(true)})
		w.plan = func(j *logv1.Job) (int, int64) { return 4, 100 * int64(j.GetId()%9+1) }
		for range 20 {
			j := limitedJob(pick(&w.dice, "ana", "ben", "cleo"), "llm\nbudget", 700)
			j.Limits.MaxRunMs, j.Limits.MaxAttempts = proto.Int64(9000), proto.Int32(99)
			w.enqueue(1, j)
		}
		var want int64
		for range 40 {
			w.work(1)
			want += w.disturb(pick(&w.dice, limits...))
		}
		w.work(120)
		want += w.reported
		for _, limit := range limits {
			if s, _ := w.m.LimitStatus(limit, w.wall); s.TotalCost != want || s.State.Running+s.State.Pending != 0 {
				t.Fatalf("seed %d: want a total of %d and no jobs, have %+v", seed, want, s)
			}
		}
	}
}

// disturb does something random, and returns the estimates that stand because of it.
func (w *agents) disturb(limit string) (estimates int64) {
	ends := w.active[:min(len(w.active), 1)]
	switch w.below(7) {
	case 0:
		w.pause(limit, 1500)
		return 0
	case 1:
		w.change(limit, &logv1.LimitSettings{Steps: new(!w.one(3))})
		return 0
	case 2:
		m, err := restored(w.m)
		if w.m = m; err != nil {
			w.t.Fatal(err)
		}
		return 0
	case 3:
		ends = w.active
		w.register("default:8") // its old claims are lost at max_run
	default:
		for _, a := range ends {
			if w.one(4) {
				w.must(&logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: a.job.GetId()}}})
				w.run(0)
			}
			a.release()
		}
	}
	for _, a := range ends {
		estimates += 700 * count(a.paid == 0 && a.job.GetResume().GetCheckpoints() == 0)
	}
	w.active = w.active[len(ends):]
	return estimates
}
