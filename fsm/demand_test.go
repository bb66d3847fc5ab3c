package fsm_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (s *sim) demands() map[string]int64 {
	demands, _ := s.m.Demands(s.wall)
	return demands
}

func (s *sim) wantDemands(want map[string]int64) {
	s.t.Helper()
	if got := s.demands(); !maps.Equal(got, want) {
		s.t.Fatalf("the demands are %v, want %v", got, want)
	}
}

func (s *sim) changeQueue(c *logv1.SetQueue) {
	s.must(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: c}})
}

func (s *sim) pauseLimit(c *logv1.PauseLimit) {
	s.must(&logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: c}})
}

// startUpTo adds a worker for every queue, and returns how many jobs of each queue it started.
func (s *sim) startUpTo(name string, slots int) map[string]int64 {
	r := &logv1.Register{Name: name, Nonce: 1, Lanes: lanesOf("*:1000")}
	session := s.must(&logv1.Command{Op: &logv1.Command_Register{Register: r}}).GetSession().GetSession()
	started := map[string]int64{}
	for range slots {
		j := s.must(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}).GetClaim().GetJob()
		if j == nil {
			break
		}
		started[j.GetQueue()]++
	}
	return started
}

func inQueue(queue string, j *logv1.NewJob) *logv1.NewJob {
	j.Queue = queue
	return j
}

// randomBacklog fills three queues, which have their own users, limits and coordinators unless they
// share. A user's jobs all name the same limits, so the caps nest, and the number of jobs that can
// start does not depend on their order.
func randomBacklog(s *sim, r *rand.Rand, shared bool) {
	limit := func(n int) *int64 { return proto.Int64(int64(r.IntN(2) * (1 + r.IntN(n)))) }
	s.must(settingsCommand(&logv1.Settings{MaxRunningPerUser: limit(6)}))
	for _, queue := range []string{"a", "b", "c"} {
		owner, settings := queue, &logv1.QueueSettings{MaxRunning: limit(20), MaxRunningPerUser: limit(5)}
		if shared {
			owner, settings = "all", &logv1.QueueSettings{}
		}
		s.changeQueue(&logv1.SetQueue{Name: queue, Settings: settings})
		s.setLimit(owner+"_api", perCluster, &logv1.LimitNumbers{MaxRunning: limit(12)})
		s.setLimit(owner+"_user", logv1.LimitPer_LIMIT_PER_USER, &logv1.LimitNumbers{MaxRunning: limit(4)})
		s.setLimit(owner+"_site", perKey, &logv1.LimitNumbers{MaxRunning: limit(2)})
		for range r.IntN(40) {
			user := r.IntN(8)
			var limits []string
			for bit, name := range []string{"_api", "_user", fmt.Sprint("_site:", r.IntN(3))} {
				if user>>bit&1 == 1 {
					limits = append(limits, owner+name)
				}
			}
			j := inQueue(queue, limitedJob(fmt.Sprint(owner, user), fsm.JoinLimits(limits), 1))
			j.Priority, j.MemoryBytes = int32(r.IntN(3)), uint64(r.IntN(2))<<20
			if r.IntN(4) == 0 {
				j.Coordinator = fmt.Sprint(owner, r.IntN(3))
			}
			s.enqueue(1+r.IntN(3), j)
		}
	}
}

// The demand is compared with the truth: what starts when a worker with unlimited slots arrives.
func TestDemandIsWhatStarts(t *testing.T) {
	for _, seed := range testenv.Seeds(t, *histories) {
		for _, shared := range []bool{false, true} {
			s, r := newSim(t, 0, roundRobin), rand.New(rand.NewPCG(seed, 0))
			randomBacklog(s, r, shared)
			truth := s.startUpTo("present", r.IntN(15))
			owner := map[bool]string{false: "a", true: "all"}[shared]
			switch r.IntN(6) {
			case 0:
				s.changeQueue(&logv1.SetQueue{Name: "b", Paused: proto.Bool(true)})
			case 1:
				s.pauseLimit(&logv1.PauseLimit{Name: owner + "_api"})
			case 2:
				s.pauseLimit(&logv1.PauseLimit{Name: owner + "_user", Target: &logv1.LimitTarget{User: owner + "2"}})
			case 3:
				s.pauseLimit(&logv1.PauseLimit{Name: owner + "_site", Target: &logv1.LimitTarget{User: owner + "4", Key: "0"}})
			}
			demands := s.demands()
			copied, err := restored(s.m)
			if err != nil {
				t.Fatal(err)
			}
			if other, _ := copied.Demands(s.wall); !maps.Equal(demands, other) {
				t.Fatalf("SEED=%d: the demands are %v, but %v after a restore", seed, demands, other)
			}
			for queue, n := range s.startUpTo("added", 1000) {
				truth[queue] += n
			}
			var excess, minimums int64
			for _, queue := range []string{"a", "b", "c"} {
				excess += demands[queue] - truth[queue]
				if demands[queue] == 1 {
					minimums++
				}
				if !shared && demands[queue] != truth[queue] || demands[queue] == 0 && truth[queue] > 0 {
					t.Fatalf("SEED=%d: the demands are %v, but %v run", seed, demands, truth)
				}
			}
			if excess < 0 || excess > minimums {
				t.Fatalf("SEED=%d: the demands of queues that share are %v, but %v run", seed, demands, truth)
			}
		}
	}
}

func TestDemandDividesASharedLimit(t *testing.T) {
	s := newSim(t, 0, roundRobin)
	s.setLimit("api", perCluster, &logv1.LimitNumbers{MaxRunning: proto.Int64(10)})
	s.enqueue(100, inQueue("a", limitedJob("ana", "api", 1)))
	s.enqueue(100, inQueue("b", limitedJob("ana", "api", 1)))
	s.enqueue(2, inQueue("c", limitedJob("ana", "api", 1)))
	s.wantDemands(map[string]int64{"a": 4, "b": 4, "c": 2})

	// Queue a holds the whole limit. The others need a worker to ever get their turn.
	s.startUpTo("w", 10)
	s.wantDemands(map[string]int64{"a": 10, "b": 1, "c": 1})
}

func TestDemandFollowsARate(t *testing.T) {
	for name, numbers := range map[string]*logv1.LimitNumbers{
		"starts": {Rate: perMinute(30), Burst: proto.Int64(2)},
		"cost":   {CostRate: perMinute(3000), CostBurst: proto.Int64(200)},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSim(t, 20, roundRobin)
			s.setLimit("api", perCluster, numbers)
			s.enqueue(500, limitedJob("ana", "api", 100))
			s.wantDemands(map[string]int64{"default": 2})

			// A start every 2 s and a run time of 9 s keep 4.5 slots busy.
			s.start = func(uint64, *logv1.Job) (int64, *int64) { return 9000, nil }
			s.run(30_000)
			for range 50 {
				s.run(330)
				s.fill()
				s.wantDemands(map[string]int64{"default": 5})
			}
		})
	}
}

// Each key keeps a twentieth of a slot busy.
func TestDemandSumsSlowKeys(t *testing.T) {
	s := newSim(t, 10, roundRobin)
	s.setLimit("site", perKey, &logv1.LimitNumbers{Rate: perMinute(1)})
	s.start = func(uint64, *logv1.Job) (int64, *int64) { return 3000, nil }
	for key := range 100 {
		s.enqueue(10, limitedJob("ana", fmt.Sprint("site:", key), 1))
		s.run(600)
	}
	for range 20 {
		s.run(250)
		s.fill()
		s.between("the demand", float64(s.demands()["default"]), 5, 6)
	}
}

func TestDemandEndsBeyondTheHorizon(t *testing.T) {
	s := newSim(t, 1, roundRobin)
	s.setLimit("api", perCluster, &logv1.LimitNumbers{CostRate: perMinute(60), CostBurst: proto.Int64(1)})
	s.end(s.gets(s.enqueue(5, limitedJob("ana", "api", 600))), &logv1.Finish{}) // a debt of 10 minutes
	at := func(ms, want int64) {
		t.Helper()
		if demands, _ := s.m.Demands(s.wall + ms); demands["default"] != want {
			t.Fatalf("after %d ms the demand is %d, want %d", ms, demands["default"], want)
		}
	}
	at(539_000, 0)
	at(541_000, 1)
	s.setQueue(&logv1.QueueSettings{ColdStartMs: proto.Int64(300_000)})
	at(299_000, 0)
	at(301_000, 1)

	// A short pause, as after an HTTP 429, keeps the pool as it is.
	s = newSim(t, 1, roundRobin)
	s.setLimit("api", perCluster, &logv1.LimitNumbers{MaxRunning: proto.Int64(3)})
	s.end(s.gets(s.enqueue(5, limitedJob("ana", "api", 1))), rateLimited("api", 90_000))
	at(29_000, 0)
	at(31_000, 3)
}

// largeBacklogs give job i of a backlog, and the demand of n such jobs.
var largeBacklogs = []struct {
	name   string
	job    func(i int) *logv1.NewJob
	demand func(n int64) int64
}{
	{"plain", func(int) *logv1.NewJob { return &logv1.NewJob{Kind: "k", Queue: "open"} }, func(n int64) int64 { return n }},
	{"limit", func(i int) *logv1.NewJob { return inQueue("open", limitedJob(fmt.Sprint(i), "api", 1)) }, func(int64) int64 { return 7 }},
	{"users", func(i int) *logv1.NewJob { return &logv1.NewJob{Kind: "k", Queue: "capped", User: fmt.Sprint(i)} }, func(n int64) int64 { return n }},
	{"keys", func(i int) *logv1.NewJob {
		return inQueue("open", limitedJob("ana", fmt.Sprint("site:", i%100_000), 1))
	}, func(n int64) int64 { return min(n, 100_000) }},
	{"keys of a capped user", func(i int) *logv1.NewJob {
		return inQueue("capped", limitedJob("ana", fmt.Sprint("site:", i%100_000), 1))
	}, func(int64) int64 { return 2 }},
	{"coordinators", func(i int) *logv1.NewJob { return &logv1.NewJob{Kind: "k", Queue: "open", Coordinator: fmt.Sprint(i)} }, func(n int64) int64 { return n }},
}

func largeBacklog(t testing.TB, n int, job func(int) *logv1.NewJob) *sim {
	s := newSim(t, 0, roundRobin)
	s.must(settingsCommand(&logv1.Settings{MaxUsers: proto.Int64(1 << 30), MaxJobs: proto.Int64(1 << 30), MaxStateBytes: proto.Int64(1 << 40)}))
	s.changeQueue(&logv1.SetQueue{Name: "capped", Settings: &logv1.QueueSettings{MaxRunningPerUser: proto.Int64(2)}})
	s.setLimit("api", perCluster, &logv1.LimitNumbers{MaxRunning: proto.Int64(7)})
	s.must(limitCommand(&logv1.SetLimit{Name: "site", Settings: &logv1.LimitSettings{Per: perKey.Enum(), MaxKeys: proto.Int64(100_000),
		Numbers: &logv1.LimitNumbers{MaxRunning: proto.Int64(1), Rate: perMinute(60)}}}))
	jobs := make([]*logv1.NewJob, 1000)
	for from := 0; from < n; from += len(jobs) {
		for i := range jobs {
			jobs[i] = job(from + i)
		}
		if refusal := s.try(jobs...)[len(jobs)-1].GetRefusal(); refusal != nil {
			t.Fatal(refusal)
		}
	}
	return s
}

func TestDemandOfLargeBacklogs(t *testing.T) {
	const jobs, maxSteps = 6000, 4100
	for _, c := range largeBacklogs {
		s := largeBacklog(t, jobs, c.job)
		if demands, steps := s.m.Demands(s.wall); demands["open"]+demands["capped"] != c.demand(jobs) || steps > maxSteps {
			t.Errorf("%s: the demands are %v after %d steps, want %d", c.name, demands, steps, c.demand(jobs))
		}
	}
}

func BenchmarkDemand(b *testing.B) {
	for _, c := range largeBacklogs {
		for _, jobs := range []int{1000, 1_000_000} {
			b.Run(fmt.Sprintf("%s/%d", c.name, jobs), func(b *testing.B) {
				s := largeBacklog(b, jobs, c.job)
				var demands map[string]int64
				for b.Loop() {
					demands = s.demands()
				}
				if want := c.demand(int64(jobs)); demands["open"]+demands["capped"] != want {
					b.Fatalf("the demands are %v, want %d", demands, want)
				}
			})
		}
	}
}
