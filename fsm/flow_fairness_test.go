package fsm_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const roundRobin = logv1.Mode_MODE_ROUND_ROBIN

// backlogs keeps jobs with these run times waiting, and returns the slot time by user.
func (s *sim) backlogs(runMs sums) sums {
	used := sums{}
	s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
		s.again(j)
		used[j.GetUser()] += runMs[j.GetUser()]
		return runMs[j.GetUser()], nil
	}
	return used
}

func TestShareOfShortAndLongJobs(t *testing.T) {
	for _, c := range []struct {
		slots       int
		mode        logv1.Mode
		limit       string // of 4 running jobs
		least, most float64
	}{{1, share, "", 47, 53}, {4, share, "", 47, 53}, {16, share, "", 47, 53}, {16, share, "gpus", 47, 53}, {4, roundRobin, "", 4, 6},
		{16, roundRobin, "gpus", 47, 53}} {
		s := newSim(t, c.slots, c.mode)
		s.setLimit("gpus", perCluster, &logv1.LimitNumbers{MaxRunning: proto.Int64(4)})
		s.enqueue(20, limitedJob("slow", c.limit, 1))
		s.enqueue(20, limitedJob("quick", c.limit, 1))
		used := s.backlogs(sums{"slow": 2_000, "quick": 100})
		s.run(120_000)
		s.between(fmt.Sprintf("%d slots, %v, limit %q: percent of slot time for short jobs", c.slots, c.mode, c.limit), used.percent("quick"), c.least, c.most)
	}
}

func TestShareFollowsWeights(t *testing.T) {
	s, random := newSim(t, 4, share), rand.New(rand.NewPCG(1, 2))
	weights, meanMs, used, claims := sums{"a": 1, "b": 2, "c": 4}, sums{"a": 8_000, "b": 1_000, "c": 3_000}, sums{}, 0
	for _, user := range []string{"a", "b", "c"} {
		s.must(&logv1.Command{Op: &logv1.Command_SetUser{SetUser: &logv1.SetUser{Name: user, Settings: &logv1.UserSettings{Weight: proto.Int32(int32(weights[user]))}}}})
		s.enqueue(8, &logv1.NewJob{Kind: "k", User: user})
	}
	s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
		s.again(j)
		ms := 1 + int64(float64(meanMs[j.GetUser()])*math.Exp(random.NormFloat64()-0.5))
		used[j.GetUser()] += ms
		claims++
		return ms, nil
	}
	for claims < 8_000 {
		s.run(60_000)
	}
	shares, _ := s.m.Shares("default", 10)
	for _, u := range shares {
		s.between("error in points for "+u.User, math.Abs(used.percent(u.User)-weights.percent(u.User)), 0, 2)
		s.between("error of the recent share", math.Abs(100*float64(u.RunMs)/float64(u.AllRunMs)-weights.percent(u.User)), 0, 10)
	}
	if len(shares) != 3 {
		t.Errorf("shares are %+v", shares)
	}
}

// Kubernetes 95986: a user who could not run for a while must not get that time back.
func TestBlockedUserSavesNoCredit(t *testing.T) {
	s := newSim(t, 4, share)
	s.setLimit("each", perUser, nil)
	s.must(&logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: &logv1.PauseLimit{Name: "each", Target: &logv1.LimitTarget{User: "ana"}, ForMs: 600_000}}})
	s.enqueue(8, limitedJob("ana", "each", 1))
	s.enqueue(8, limitedJob("ben", "each", 1))
	used := s.backlogs(sums{"ana": 1_000, "ben": 1_000})
	s.run(600_000)
	s.between("percent while blocked", used.percent("ana"), 0, 0)
	clear(used)
	s.run(60_000)
	s.between("percent of the next minute", used.percent("ana"), 45, 55)
}

func TestScarceLimitIsSharedByCost(t *testing.T) {
	for _, overestimate := range []int64{1, 4} {
		s, tokens := newSim(t, 8, roundRobin), sums{}
		s.setLimit("llm", perCluster, &logv1.LimitNumbers{CostRate: perMinute(60_000)})
		s.enqueue(8, limitedJob("big", "llm", 8_000*overestimate))
		s.enqueue(8, limitedJob("small", "llm", 400*overestimate))
		s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
			s.again(j)
			actual := j.GetLimits().GetCost() / overestimate
			tokens[j.GetUser()] += actual
			return 2_000, &actual
		}
		s.run(30 * 60_000)
		s.between(fmt.Sprintf("estimates x%d: percent of tokens for costly jobs", overestimate), tokens.percent("big"), 45, 55)
		s.between("percent of the rate used", 100*float64(tokens.total())/(30*60_000), 95, 101) // a burst and one job are 1%
	}
}

// Ana's turn is always the latest, because her jobs without a limit keep running.
func TestScarceLimitReachesAUserWithOtherJobs(t *testing.T) {
	s, starts := newSim(t, 2, roundRobin), sums{}
	s.setLimit("llm", perCluster, &logv1.LimitNumbers{Rate: perMinute(30)})
	s.enqueue(4, limitedJob("ana", "llm", 1))
	s.enqueue(4, limitedJob("ana", "", 1))
	s.enqueue(4, limitedJob("ben", "llm", 1))
	s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
		s.again(j)
		starts[j.GetUser()] += count(j.GetLimits().GetLimitedBy() != "")
		return 300, nil
	}
	s.run(600_000)
	s.between("percent of the limit's starts", starts.percent("ana"), 45, 55)
}

// It stays Ana's turn while Ben's cheap jobs catch up with one of hers, which takes a thousand claims.
func TestScarceLimitDelaysNoJobWithoutIt(t *testing.T) {
	for _, mode := range []logv1.Mode{roundRobin, share} {
		s := newSim(t, 4, mode)
		s.setLimit("llm", perCluster, &logv1.LimitNumbers{MaxRunning: proto.Int64(4), CostRate: perMinute(60_000)})
		s.enqueue(8, limitedJob("ana", "llm", 100_000))
		s.enqueue(8, limitedJob("ben", "llm", 100))
		s.enqueue(8, limitedJob("cy", "", 1))
		served, longest := s.wall, int64(0)
		s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
			if s.again(j); j.GetUser() == "cy" {
				served, longest = s.wall, max(longest, s.wall-served)
			}
			return int64(1_000 + s.below(2_000)), nil
		}
		s.run(1_800_000)
		s.between(mode.String()+": seconds for which Cy was not served", float64(longest)/1000, 0, 10)
	}
}

// models makes jobs run for 4 s, and 10 s more if their worker has to load. It returns the jobs that load, and all.
func (s *sim) models(started func(*logv1.Job)) sums {
	jobs, loaded := sums{}, map[uint64]string{}
	s.start = func(session uint64, j *logv1.Job) (int64, *int64) {
		started(j)
		if model := j.GetLimits().GetAffinity(); loaded[session] != model {
			loaded[session] = model
			jobs["load"]++
			return 14_000, nil
		}
		jobs["warm"]++
		return 4_000, nil
	}
	return jobs
}

func modelJob(user, model int) *logv1.NewJob {
	return &logv1.NewJob{Kind: "k", User: fmt.Sprint("u", user), Limits: &logv1.Limits{Affinity: proto.String(fmt.Sprint("m", model))}}
}

func TestAffinityInABacklog(t *testing.T) {
	for _, mode := range []logv1.Mode{roundRobin, share} {
		s, served, longest := newSim(t, 4, mode), sums{}, int64(0)
		for user := range 12 {
			s.enqueue(8, modelJob(user, user%6))
			served[fmt.Sprint("u", user)] = s.wall
		}
		jobs := s.models(func(j *logv1.Job) {
			s.again(j)
			for _, at := range served {
				longest = max(longest, s.wall-at)
			}
			served[j.GetUser()] = s.wall
		})
		s.run(3_600_000)
		s.between(mode.String()+": percent of jobs that load", jobs.percent("load"), 0, 15)
		s.between("seconds for which a user was not served", float64(longest)/1000, 0, 150)
	}
}

// Spark 16354: no worker idles for affinity, so no job waits while one is idle.
func TestAffinityWithIdleWorkers(t *testing.T) {
	s := newSim(t, 4, roundRobin)
	jobs := s.models(func(j *logv1.Job) {
		if j.GetStartedMs() != j.GetEnqueuedMs() {
			t.Errorf("job %v waited", j)
		}
	})
	for range 1000 {
		model := s.below(4)
		s.enqueue(1, modelJob(model, model))
		s.run(10_000)
	}
	s.between("percent of jobs that load", jobs.percent("load"), 0, 35)
}
