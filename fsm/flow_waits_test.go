package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// These tests measure the waits that docs/features/rate-limits.md promises, with the default settings.

// Ben's turns are all fair picks, which must not restart the wait of Ana's job.
func TestColdJobStartsAfterAffinityWait(t *testing.T) {
	for _, mode := range []logv1.Mode{roundRobin, share} {
		s := newSim(t, 1, mode)
		s.enqueue(1, modelJob(0, 0))
		s.end(s.claim().GetFence(), &logv1.Finish{})
		cold, began, waited := s.enqueue(1, modelJob(0, 1)), s.wall, int64(0)
		s.enqueue(4, modelJob(0, 0))
		s.enqueue(4, modelJob(1, 0))
		s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
			if j.GetId() == cold {
				waited = s.wall - began
			} else {
				s.again(j)
			}
			return 200, nil
		}
		s.run(120_000)
		s.between(mode.String()+": seconds that the cold job waited", float64(waited)/1000, 30, 31)
	}
}

// Every user soon has an overdue job, and they must not all be loaded at once.
func TestAffinityWithMixedModels(t *testing.T) {
	const users = 12
	s, longest, since := newSim(t, 4, roundRobin), int64(0), sums{}
	pending := map[string][]uint64{}
	submit := func(user int) {
		j := modelJob(user, s.below(6))
		pending[j.GetUser()] = append(pending[j.GetUser()], s.enqueue(1, j))
	}
	for i := range users * 40 {
		submit(i % users)
		since[fmt.Sprint("u", i%users)] = s.wall
	}
	jobs := s.models(func(j *logv1.Job) {
		var user int
		_, _ = fmt.Sscanf(j.GetUser(), "u%d", &user)
		submit(user)
		for own := pending[j.GetUser()]; ; own = own[1:] {
			if oldest, known := s.m.Job(fsm.JobID(own[0])); known && oldest.GetState() == logv1.State_STATE_PENDING {
				pending[j.GetUser()] = own
				break
			}
			since[j.GetUser()] = s.wall
		}
		for _, at := range since {
			longest = max(longest, s.wall-at)
		}
	})
	s.run(3_600_000)
	s.between("percent of jobs that load", jobs.percent("load"), 0, 15)
	s.between("seconds for which a job was its user's oldest", float64(longest)/1000, 0, users*30)
}

// The only worker is the bottleneck, so Ben's small jobs leave the limit idle most of the time. Ana must
// not wait until they add up to one of hers.
func TestIdleLimitIsNotKeptForSmallJobs(t *testing.T) {
	for _, numbers := range []*logv1.LimitNumbers{running(1), {CostRate: perMinute(6_000), CostBurst: proto.Int64(1)}} {
		s := newSim(t, 1, roundRobin)
		s.setLimit("llm", perCluster, numbers)
		s.enqueue(2, limitedJob("ana", "llm", 2_000))
		s.enqueue(2, limitedJob("ben", "llm", 1))
		s.enqueue(2, limitedJob("cy", "", 1))
		used := s.backlogs(sums{"ana": 20_000, "ben": 10, "cy": 10_000})
		s.run(1_800_000)
		s.between("Ana's starts in half an hour", float64(used["ana"]/20_000), 25, 60)
	}
}

// twoLimits lets four users keep the limit llm busy. Ana has a backlog that needs only her own limit,
// and urgent jobs that need both. It returns the starts by user, with Ana's urgent ones apart.
func (s *sim) twoLimits(own string, runMs int) sums {
	for _, user := range []string{"ben", "cleo", "dan", "eve"} {
		s.enqueue(2, limitedJob(user, "llm", 2_000))
	}
	s.enqueue(2, limitedJob("ana", own, 2_000))
	urgent := limitedJob("ana", "llm\n"+own, 2_000)
	urgent.Priority = 10
	s.enqueue(2, urgent)
	starts := sums{}
	s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
		if j.GetPriority() > 0 {
			s.enqueue(1, urgent)
			starts["urgent"]++
		} else {
			s.again(j)
			starts[j.GetUser()]++
		}
		return int64(runMs/2 + s.below(runMs)), nil
	}
	return starts
}

func running(n int64) *logv1.LimitNumbers { return &logv1.LimitNumbers{MaxRunning: &n} }

func tokensPerSecond(n int64) *logv1.LimitNumbers {
	return &logv1.LimitNumbers{CostRate: &logv1.Rate{Amount: n, PeriodMs: 1_000}}
}

func TestUrgentJobsPassTwoLimits(t *testing.T) {
	for _, c := range []struct {
		name     string
		llm, own *logv1.LimitNumbers
		per      logv1.LimitPer // 0: max_running_per_user
		runMs    int
		least    float64
	}{
		{"cost rates", tokensPerSecond(6_000), tokensPerSecond(2_300), perUser, 1_000, 80},
		{"concurrency", running(2), running(1), perUser, 1_000, 80},
		{"a key", running(2), running(1), perKey, 1_000, 80},
		{"max_running_per_user", running(2), nil, 0, 1_000, 80},
		{"jobs of five minutes", running(2), running(1), perUser, 300_000, 50}, // the first holds are too short
	} {
		s, own := newSim(t, 12, roundRobin), map[logv1.LimitPer]string{perUser: "own", perKey: "own:k"}[c.per]
		if s.setLimit("llm", perCluster, c.llm); c.per == 0 {
			s.setQueue(&logv1.QueueSettings{MaxRunningPerUser: proto.Int64(1)})
		} else {
			s.setLimit("own", c.per, c.own)
		}
		starts := s.twoLimits(own, c.runMs)
		s.run(int64(200 * c.runMs))
		s.between(c.name+": urgent starts, in percent of another user's", 100*float64(starts["urgent"])/float64(starts["ben"]), c.least, 120)
	}
}

func TestHoldOnALimitIsBounded(t *testing.T) {
	for name, c := range map[string]struct {
		stop   func(*sim)
		mostMs int64
	}{
		"paused": {func(s *sim) {
			s.must(&logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: &logv1.PauseLimit{Name: "llm"}}})
		}, 1_000},
		"full": {func(s *sim) {
			for i := range s.running {
				if j, _ := s.m.Insight().Jobs(fsm.JobFilter{Limit: 1 << 20}); slices.ContainsFunc(j, func(j *logv1.Job) bool {
					return j.GetFence() == s.running[i].fence && j.GetUser() != "ana"
				}) {
					s.running[i].endMs = 1 << 60
				}
			}
		}, 30_000},
	} {
		s := newSim(t, 12, roundRobin)
		s.setLimit("llm", perCluster, running(1))
		s.setLimit("own", perUser, running(1))
		starts := s.twoLimits("own", 1_000)
		for own, _ := s.m.LimitStatus("own", s.wall); starts["urgent"] < 3 || own.State.Running > 0; own, _ = s.m.LimitStatus("own", s.wall) {
			s.run(100)
			s.fill()
		}
		c.stop(s)
		idleMs := int64(0)
		for range 2_400 {
			s.run(250)
			s.fill()
			own, _ := s.m.LimitStatus("own", s.wall)
			idleMs += 250 * count(own.State.Running == 0)
		}
		s.between(name+": seconds for which Ana's limit idles in ten minutes", float64(idleMs)/1000, 0, float64(c.mostMs)/1000)
	}
}

func TestHoldDoesNotStopAHigherPriority(t *testing.T) {
	s := newSim(t, 12, roundRobin)
	s.setLimit("llm", perCluster, &logv1.LimitNumbers{Rate: perMinute(3)})
	s.setLimit("own", perUser, running(1))
	s.twoLimits("own", 1_000)
	s.run(25_000) // the limit goes to another user after 20 s
	job := limitedJob("ana", "own", 1)
	job.Priority = 20
	id := fsm.JobID(s.enqueue(1, job))
	if a, _ := s.m.Insight().Why(id); a.Constraints[0].Kind != fsm.BoundLimitHeld {
		t.Fatalf("the limit is not held: %+v", a.Constraints)
	}
	s.run(1_001)
	if j, known := s.m.Job(id); known && j.GetAttempt() == 0 {
		t.Error("the job has not started after a second")
	}
}

// A hold keeps only as much of a limit as its job needs to start.
func TestHoldLeavesTheRestOfALimit(t *testing.T) {
	for name, c := range map[string]struct {
		own   *logv1.LimitNumbers
		least float64
	}{
		"four running jobs": {running(4), 3 * 600 * 0.95},
		"a cost rate":       {&logv1.LimitNumbers{CostRate: perMinute(120_000)}, 600 * 0.95},
	} {
		s := newSim(t, 12, roundRobin)
		s.setLimit("llm", perCluster, &logv1.LimitNumbers{Rate: perMinute(6)})
		s.setLimit("own", perUser, c.own)
		starts := s.twoLimits("own", 1_000)
		s.run(600_000)
		s.between(name+": Ana's starts in ten minutes", float64(starts["ana"]+starts["urgent"]), c.least, 4*600*1.05)
		s.between("urgent starts, of 60", float64(starts["urgent"]), 10, 14)
	}
}
