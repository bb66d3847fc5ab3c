package cluster

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (s *stage) workers() (all []fsm.WorkerView) {
	s.n.View(func(m *fsm.Machine) { all = m.Workers(0, 100) })
	return all
}

// goRound plays workers that finish with a next claim and park one when they get nothing. Only one
// job can run at a time. It returns the lane of each job in order, as worker and number.
func (s *stage) goRound(jobs int) (order []string) {
	for range jobs {
		for _, w := range s.workers() {
			for i, lane := range w.Lanes {
				if ref := (fsm.LaneRef{Session: w.Session, Lane: uint32(i)}); lane.Running == 0 && s.l.lane(ref) == nil {
					c := claim(uint64(w.Session))
					c.GetClaim().Lane = ref.Lane
					s.parks(c)
					s.settled()
				}
			}
		}
		all := s.workers()
		busy := slices.DeleteFunc(all, func(w fsm.WorkerView) bool { return len(w.Fences) == 0 })
		if len(busy) != 1 || len(busy[0].Fences) != 1 {
			s.t.Fatalf("after %v, these run: %+v", order, busy)
		}
		w := busy[0]
		lane := slices.IndexFunc(w.Lanes, func(l fsm.LaneView) bool { return l.Running > 0 })
		order = append(order, fmt.Sprint(w.Name, lane))
		s.submit(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: uint64(w.Session), Fence: w.Fences[0],
			Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}, Next: &logv1.NextClaim{Lane: uint32(lane)}}}})
		s.settled()
	}
	return order
}

// Each of three lanes can take only its own jobs, and one limit is common to all of them.
func TestAFreedLimitGoesRound(t *testing.T) {
	names := []string{"a", "b", "c"}
	queue := func(s *logv1.QueueSettings) *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Settings: s}}}
	}
	lane := func(queue string) *logv1.Lane { return &logv1.Lane{Chain: []string{queue}, Slots: 1} }
	var byKind, byQueue []*logv1.Register
	var lanes []*logv1.Lane
	for _, name := range names {
		byKind = append(byKind, &logv1.Register{Name: name, Nonce: 1, Kinds: []string{name}, Lanes: []*logv1.Lane{lane("*")}})
		byQueue = append(byQueue, &logv1.Register{Name: name, Nonce: 1, Lanes: []*logv1.Lane{lane(name)}})
		lanes = append(lanes, lane(name))
	}
	one := proto.Int64(1)
	limit := func(per logv1.LimitPer) *logv1.Command {
		return setLimit("l", per, &logv1.LimitNumbers{MaxRunning: one})
	}
	limitedBy := func(entry string) func(string) *logv1.NewJob {
		return func(n string) *logv1.NewJob {
			return &logv1.NewJob{Kind: "k", Queue: n, Limits: &logv1.Limits{LimitedBy: &entry}}
		}
	}
	for name, c := range map[string]struct {
		limit   *logv1.Command
		workers []*logv1.Register
		job     func(name string) *logv1.NewJob
	}{
		"queue": {queue(&logv1.QueueSettings{MaxRunning: one}), byKind, func(n string) *logv1.NewJob { return &logv1.NewJob{Kind: n, User: n} }},
		"user in queue": {queue(&logv1.QueueSettings{MaxRunningPerUser: one}), byKind,
			func(n string) *logv1.NewJob { return &logv1.NewJob{Kind: n, User: "ana"} }},
		"user": {&logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{MaxRunningPerUser: one}}}},
			byQueue, func(n string) *logv1.NewJob { return &logv1.NewJob{Kind: "k", Queue: n, User: "ana"} }},
		"limit":          {limit(logv1.LimitPer_LIMIT_PER_CLUSTER), byQueue, limitedBy("l")},
		"limit per user": {limit(logv1.LimitPer_LIMIT_PER_USER), byQueue, limitedBy("l")},
		"limit per key":  {limit(logv1.LimitPer_LIMIT_PER_KEY), byQueue, limitedBy("l:x")},
		"coordinator":    {nil, byQueue, func(n string) *logv1.NewJob { return &logv1.NewJob{Kind: "k", Queue: n, User: n, Coordinator: "db"} }},
		"memory of a worker": {nil, []*logv1.Register{{Name: "w", Nonce: 1, Lanes: lanes, MemoryBytes: 5 << 20}},
			func(n string) *logv1.NewJob { return &logv1.NewJob{Kind: "k", Queue: n, User: n, MemoryBytes: 3 << 20} }},
		"resource of a worker": {nil, []*logv1.Register{{Name: "w", Nonce: 1, Lanes: lanes, Resources: "gpu=1"}},
			func(n string) *logv1.NewJob {
				return &logv1.NewJob{Kind: "k", Queue: n, User: n, Limits: &logv1.Limits{Needs: proto.String("gpu=1")}}
			}},
	} {
		t.Run(name, func(t *testing.T) {
			s := onStage(t)
			if c.limit != nil {
				s.submit(c.limit)
			}
			for _, r := range c.workers {
				s.submit(&logv1.Command{Op: &logv1.Command_Register{Register: r}})
			}
			jobs := &logv1.Enqueue{}
			for i := range 60 {
				jobs.Jobs = append(jobs.Jobs, c.job(names[i%3]))
			}
			s.submit(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: jobs}})
			s.settled()
			order := s.goRound(18)
			for i := 2; i < len(order); i++ {
				if order[i] == order[i-1] || order[i] == order[i-2] {
					t.Fatalf("the lanes do not take turns: %v", order)
				}
			}
		})
	}
}
