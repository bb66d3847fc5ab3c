package cluster

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func setLimit(name string, per logv1.LimitPer, n *logv1.LimitNumbers) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: &logv1.SetLimit{Name: name, Settings: &logv1.LimitSettings{Per: &per, Numbers: n}}}}
}

// stageLimits are by their LimitPer.
var stageLimits = []string{1: "all", 2: "each", 3: "site"}

// setLimits gives each limit new numbers.
func (s *stage) setLimits() {
	for per := 1; s.flow && per < len(stageLimits); per++ {
		s.submit(setLimit(stageLimits[per], logv1.LimitPer(per), &logv1.LimitNumbers{MaxRunning: proto.Int64(drawn[int64](s, 0, 1, 2)),
			Rate: &logv1.Rate{Amount: drawn[int64](s, 0, 2, 20), PeriodMs: 1_000}, CostRate: &logv1.Rate{Amount: drawn[int64](s, 0, 0, 12), PeriodMs: 1_000}}))
	}
}

func (s *stage) addFlow(j *logv1.NewJob) {
	if !s.flow || s.one(4) {
		return
	}
	if j.Limits == nil {
		j.Limits = &logv1.Limits{}
	}
	j.Limits.LimitedBy = proto.String(drawn(s, "", "all", "all", "each", "site:a", "site:b", "all\neach\nsite:a"))
	j.Limits.Cost, j.Limits.Affinity = proto.Int64(drawn[int64](s, 1, 9)), proto.String(drawn(s, "", "x", "y"))
}

func (s *stage) addReport(f *logv1.Finish) {
	if s.flow && s.one(2) {
		f.Cost = proto.Int64(0)
	}
	if snooze := f.GetSnooze(); s.flow && snooze != nil {
		snooze.Limit = drawn(s, stageLimits...)
	}
}

// oneSlot registers a worker for a queue.
func (s *stage) oneSlot(name, queue string) uint64 {
	s.submit(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: name, Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{queue}, Slots: 1}}}}})
	s.settled()
	all := s.workers()
	return uint64(all[len(all)-1].Session)
}

func (s *stage) enqueueSuch(n int, queue string, l *logv1.Limits) {
	e := &logv1.Enqueue{}
	for range n {
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "k", Queue: queue, Limits: l})
	}
	s.submit(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})
	s.settled()
}

// finishAll ends the running jobs, parks a claim for each of their workers, and returns the names of those.
func (s *stage) finishAll() (names string) {
	for _, w := range s.workers() {
		for _, fence := range w.Fences {
			names += w.Name
			s.submit(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: uint64(w.Session), Fence: fence,
				Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}}}})
			s.settled()
			s.parks(claim(uint64(w.Session)))
			s.settled()
		}
	}
	return names
}

func (s *stage) passSecond() {
	s.clock.wall, s.clock.mono = s.clock.wall+1_000, s.clock.mono+1_000
	s.tick()
	s.settled()
}

func TestAWarmWorkerIsWokenFirst(t *testing.T) {
	s := onStage(t)
	for _, name := range []string{"a", "b", "c"} {
		s.parks(claim(s.oneSlot(name, "q")))
	}
	order := ""
	for i, model := range strings.Split("x y x x y z y x", " ") {
		l := &logv1.Limits{Affinity: &model}
		if i%2 == 0 {
			s.enqueueSuch(1, "q", l)
		} else { // it becomes ready in a later batch
			s.submit(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Queue: "q", DelayMs: 1, Limits: l}}}}})
			s.settled()
			s.passSecond()
		}
		order += s.finishAll()
	}
	if order != "abaabcba" {
		t.Errorf("the jobs ran on %s", order)
	}
}

// Twenty workers wait for a limit that admits one job per second.
func TestAnOpeningLimitWakesOnlyWhatItAdmits(t *testing.T) {
	s := onStage(t)
	s.submit(setLimit("api", 0, &logv1.LimitNumbers{Rate: &logv1.Rate{Amount: 1, PeriodMs: 1_000}}))
	s.enqueueSuch(100, "q", &logv1.Limits{LimitedBy: proto.String("api")})
	for i := range 20 {
		s.parks(claim(s.oneSlot(fmt.Sprint("w", i), "q")))
	}
	s.settled()
	woken, begun, index := s.woken, s.begun, s.index
	for range 10 {
		s.passSecond()
	}
	if s.woken-woken != 10 || s.begun-begun != 10 || s.index-index != 10 {
		t.Errorf("%d claims were woken for %d jobs in %d entries", s.woken-woken, s.begun-begun, s.index-index)
	}
}

func TestQueuesTakeTurnsAtARate(t *testing.T) {
	for _, unserved := range []int{0, 100} {
		t.Run(fmt.Sprint(unserved, " queues without workers"), func(t *testing.T) { queuesTakeTurns(onStage(t), unserved) })
	}
}

func queuesTakeTurns(s *stage, unserved int) {
	s.submit(setLimit("api", 0, &logv1.LimitNumbers{Rate: &logv1.Rate{Amount: 1, PeriodMs: 1_000}}))
	for i := range unserved {
		s.enqueueSuch(1, fmt.Sprint("q", i), &logv1.Limits{LimitedBy: proto.String("api")})
	}
	for _, name := range []string{"a", "b", "c"} {
		s.enqueueSuch(10, name, &logv1.Limits{LimitedBy: proto.String("api")})
		s.parks(claim(s.oneSlot(name, name)))
	}
	s.settled()
	order := ""
	for range 9 {
		order += s.finishAll()
		s.passSecond()
	}
	if order != "abcabcabc" {
		s.t.Errorf("the jobs ran in %s", order)
	}
}

// Worker b always has other work, and five idle workers that cannot run its jobs share their rate.
func TestABusyWorkerGetsPartOfARate(t *testing.T) {
	for name, c := range map[string]struct {
		queue, kind string
		holdAfterMs int64
		want        int
	}{
		"another queue": {"chat", "k", 30_000, 10}, "another kind": {"bulk", "l", 30_000, 10},
		"no holds": {"chat", "k", 0, 0}, "a slow rate": {"chat", "k", 900, 0}, "jobs that the others can run": {"bulk", "k", 30_000, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s, limited := onStage(t), &logv1.Limits{LimitedBy: proto.String("api")}
			start := func(name string, kinds []string, chain ...string) {
				s.submit(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: name, Nonce: 1, Kinds: kinds,
					Lanes: []*logv1.Lane{{Chain: chain, Slots: 1}}}}})
				s.settled()
				all := s.workers()
				s.parks(claim(uint64(all[len(all)-1].Session)))
				s.settled()
			}
			s.submit(setLimit("api", 0, &logv1.LimitNumbers{Rate: &logv1.Rate{Amount: 1, PeriodMs: 1_000}}))
			s.submit(&logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{HoldAfterMs: &c.holdAfterMs}}}})
			for range 30 {
				s.submit(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: c.kind, Queue: c.queue, Limits: limited}}}}})
			}
			s.enqueueSuch(30, "bulk", limited)
			s.enqueueSuch(100, "local", nil)
			for i := range 5 {
				start(fmt.Sprint("i", i), []string{"k"}, "bulk")
			}
			start("b", nil, c.queue, "local")
			idle := 0
			for range 20 {
				idle += strings.Count(s.finishAll(), "i")
				s.passSecond()
			}
			s.n.View(func(m *fsm.Machine) {
				if limit, _ := m.LimitStatus("api", 0); limit.TotalStarts != 21 || 20-idle != c.want {
					t.Errorf("the busy worker got %d of %d starts, want %d of 21", 20-idle, limit.TotalStarts, c.want)
				}
			})
		})
	}
}
