package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (s *sim) state(limit string) fsm.LimitState {
	status, _ := s.m.LimitStatus(limit, 0)
	return status.State
}

// gets claims, and checks which job that gives; 0: none.
func (s *sim) gets(job uint64) (fence uint64) {
	s.t.Helper()
	c := s.claim()
	if c.GetJob().GetId() != job {
		s.t.Fatalf("a claim got job %d, want %d", c.GetJob().GetId(), job)
	}
	return c.GetFence()
}

func (s *sim) balances(limit string, starts, cost int64) {
	s.t.Helper()
	if got := s.state(limit); got.Starts != starts || got.Cost != cost {
		s.t.Fatalf("%s has %d starts and a cost of %d, want %d and %d", limit, got.Starts, got.Cost, starts, cost)
	}
}

func rateLimited(limit string, ms int64) *logv1.Finish {
	return &logv1.Finish{Outcome: &logv1.Finish_Snooze{Snooze: &logv1.Snooze{Limit: limit, DelayMs: ms}}}
}

// Each case is a fault that users of another product have reported. llm starts with 10 starts and a
// cost of 1,000, and site allows one running job for each key.
func TestLimitTraps(t *testing.T) {
	for name, trap := range map[string]func(*sim){
		"parallel calls do not pass a token limit (LiteLLM 18730)": func(s *sim) {
			first := s.enqueue(4, limitedJob("ana", "llm", 600))
			s.gets(first)
			s.gets(first + 1)
			s.gets(0)
			s.balances("llm", 8, -200)
		},
		"a blocked call spends no rate (LiteLLM 39309)": func(s *sim) {
			s.gets(s.enqueue(2, limitedJob("ana", "llm\nsite:a", 100)))
			s.gets(0)
			s.balances("llm", 9, 900)
		},
		"an estimate above the bucket runs and leaves a debt (LiteLLM 29193)": func(s *sim) {
			first := s.enqueue(2, limitedJob("ana", "llm", 7_000))
			s.gets(first)
			s.run(60_009)
			s.gets(0)
			s.run(1)
			s.gets(first + 1)
		},
		"neither a job nor the same numbers reset a limit (Hatchet 1834)": func(s *sim) {
			s.gets(s.enqueue(1, limitedJob("ana", "llm", 1_000)))
			s.enqueue(1, limitedJob("ben", "llm", 1))
			s.setLimit("llm", perCluster, &logv1.LimitNumbers{CostRate: perMinute(6_000)})
			s.gets(0)
		},
		"a retry keeps its limits (Hatchet 4874)": func(s *sim) {
			first := s.enqueue(2, limitedJob("ana", "site:a", 1))
			s.end(s.gets(first), &logv1.Finish{Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Discard: true}}})
			fence := s.gets(first + 1)
			retry := s.must(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: first}}}).GetRetry().GetJob()
			s.gets(0)
			s.end(fence, &logv1.Finish{})
			s.gets(retry)
		},
		"limited jobs block no others (Celery 8119, Airflow 45636)": func(s *sim) {
			s.gets(s.enqueue(500, limitedJob("ana", "site:a", 1)))
			s.gets(s.enqueue(500, limitedJob("ana", "llm", 5_000)))
			s.gets(s.enqueue(1, limitedJob("ana", "site:b", 1)))
			s.gets(s.enqueue(1, limitedJob("ben", "site:a", 1)))
			s.gets(s.enqueue(1, limitedJob("ana", "", 1)))
		},
		"a 429 costs no attempt, and start_within ends the retries (BullMQ 1571)": func(s *sim) {
			j := limitedJob("ana", "llm", 1)
			j.Limits.MaxAttempts, j.Limits.StartWithinMs = proto.Int32(1), proto.Int64(100_000)
			id := s.enqueue(1, j)
			for range 3 {
				s.end(s.gets(id), rateLimited("llm", 30_000))
				s.run(29_999)
				s.gets(0)
				s.run(1)
			}
			s.end(s.gets(id), rateLimited("llm", 30_000))
			s.run(10_000)
			if got, _ := s.m.Job(fsm.JobID(id)); got.GetState() != logv1.State_STATE_TIMED_OUT || got.GetCharged() != 0 || got.GetAttempt() != 4 {
				s.t.Fatal(got)
			}
		},
		"a worker cannot pause another job's limit": func(s *sim) {
			id := s.enqueue(1, limitedJob("ana", "site:a", 1))
			s.end(s.gets(id), rateLimited("llm", 30_000))
			if got, _ := s.m.Job(fsm.JobID(id)); s.state("llm").Paused || !strings.Contains(got.GetError(), `"llm"`) {
				s.t.Fatal(got)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSim(t, 6, roundRobin)
			s.setLimit("llm", perCluster, &logv1.LimitNumbers{Rate: perMinute(60), CostRate: perMinute(6_000)})
			s.setLimit("site", perKey, &logv1.LimitNumbers{MaxRunning: proto.Int64(1)})
			trap(s)
		})
	}
}

// With the largest numbers nothing overflows, and an operator can end the debt.
func TestExtremeLimit(t *testing.T) {
	s := newSim(t, 2, share)
	s.setLimit("llm", perCluster, &logv1.LimitNumbers{CostRate: &logv1.Rate{Amount: 1, PeriodMs: fsm.MaxPeriodMs}, Rate: &logv1.Rate{Amount: fsm.MaxAmount, PeriodMs: 1}})
	first := s.enqueue(2, limitedJob("ana", "llm", fsm.MaxAmount))
	s.gets(first)
	s.run(5_000)
	if due, _, _, _ := s.m.NextTimers(); due < s.wall+3_600_000 || s.state("llm").OpensMs != fsm.MaxInstantMs {
		t.Fatalf("the next timer is in %d ms, and the state %+v", due-s.wall, s.state("llm"))
	}
	s.gets(0)
	s.must(&logv1.Command{Op: &logv1.Command_ResumeLimit{ResumeLimit: &logv1.ResumeLimit{Name: "llm", ForgiveDebt: true}}})
	s.setLimit("llm", perCluster, &logv1.LimitNumbers{CostRate: perMinute(60)})
	s.run(1_000)
	s.gets(first + 1)
}

func (s *sim) enqueueKeys(n int) {
	for from := 0; from < n; from += 1000 {
		var jobs []*logv1.NewJob
		for key := from; key < from+1000; key++ {
			jobs = append(jobs, limitedJob("ana", fmt.Sprintf("site:%06d", key), 1))
		}
		if r := s.try(jobs...)[999].GetRefusal(); r != nil {
			s.t.Fatal(r)
		}
	}
}

// New numbers reach many keys over several batches. A claim does not get past them meanwhile, also
// on a node that is restored in between.
func TestChangedNumbersApplyBeforeAllKeysHaveThem(t *testing.T) {
	s := newSim(t, 3, roundRobin)
	s.setLimit("site", perKey, &logv1.LimitNumbers{MaxRunning: proto.Int64(5)})
	s.gets(s.enqueue(2, limitedJob("ana", "site:last", 1)))
	s.enqueueKeys(20_000)
	lower := limitCommand(&logv1.SetLimit{Name: "site", Settings: &logv1.LimitSettings{Numbers: &logv1.LimitNumbers{MaxRunning: proto.Int64(1)}}})
	if !s.apply(lower).More {
		t.Fatal("one batch updated all keys")
	}
	twin, err := s.still.again()
	if err != nil {
		t.Fatal(err)
	}
	s.gets(3)
	twin.apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: s.running[1].session}}})
	for more := true; more; twin.apply() {
		more = s.apply().More
	}
	if err := s.m.CheckInvariants(); err != nil || digest(t, s.m) != digest(t, twin.m) {
		t.Fatal("the machines differ, or", err)
	}
}

func TestBoundsOfKeysAndShapes(t *testing.T) {
	s := newSim(t, 1, roundRobin)
	s.must(limitCommand(&logv1.SetLimit{Name: "site", Settings: &logv1.LimitSettings{Per: perKey.Enum(), MaxKeys: proto.Int64(2)}}))
	refused := func(want string, jobs ...*logv1.NewJob) {
		t.Helper()
		before := s.m.Totals()
		out := s.must(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: jobs, AllOrNothing: true}}}).GetEnqueue().GetOutcomes()
		if got := refusalText(out[len(out)-1].GetRefusal()); !strings.Contains(got, want) || s.m.Totals() != before {
			t.Fatalf("%s, want %s; totals %+v, before %+v", got, want, s.m.Totals(), before)
		}
	}
	refused("quota=max_keys", limitedJob("ana", "site:a", 1), limitedJob("ana", "site:b", 1), limitedJob("ana", "site:c", 1))
	var kinds []*logv1.NewJob
	for i := range 65 {
		kinds = append(kinds, limitedJob("ana", "site:a", 1))
		kinds[i].Kind = fmt.Sprint("k", i)
	}
	refused("backlogs_per_key", kinds...)
	for model := range 33 {
		if j, _ := s.m.Job(fsm.JobID(s.enqueue(1, modelJob(1, model)))); j.GetAffinityIgnored() != (model == 32) {
			t.Fatal(j)
		}
	}
	if _, err := restored(s.m); err != nil {
		t.Fatal(err)
	}
}

// A closed limit asks for one batch when it opens, and an open one for none.
func TestLimitedBacklogCausesNoPolling(t *testing.T) {
	s := newSim(t, 1, roundRobin)
	s.setLimit("llm", perCluster, &logv1.LimitNumbers{Rate: perMinute(1)})
	s.gets(s.enqueue(1000, limitedJob("ana", "llm", 1)))
	if due, _, _, _ := s.m.NextTimers(); due != s.wall+60_000 {
		t.Fatalf("the next timer is in %d ms", due-s.wall)
	}
	s.wall += 60_000
	if ready := s.apply().Ready; len(ready) != 1 || ready[0] != (fsm.Ready{Queue: "default", Any: true, Count: 1}) {
		t.Fatalf("ready are %+v", ready)
	}
	if due, _, has, _ := s.m.NextTimers(); has {
		t.Fatalf("a timer is due in %d ms", due-s.wall)
	}
}

func TestCancelledHeadBehindAClosedKeyWakesTheNext(t *testing.T) {
	s := newSim(t, 2, roundRobin)
	s.setLimit("site", perKey, &logv1.LimitNumbers{MaxRunning: proto.Int64(1)})
	s.gets(s.enqueue(1, limitedJob("ana", "site:a", 1)))
	head := limitedJob("ana", "site:a", 1)
	head.Coordinator = "db"
	id := s.enqueue(1, head)
	s.enqueue(1, &logv1.NewJob{Kind: "k", User: "ben", Coordinator: "db"})
	if ready := s.apply(&logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: id}}}).Ready; len(ready) != 1 || ready[0].User != "ben" {
		t.Fatalf("ready are %+v", ready)
	}
}
