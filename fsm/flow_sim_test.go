package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// sim runs workers with one slot each against a machine, in simulated time. Idle workers claim in the
// order in which they became idle, a warm one first, as the leader wakes them.
type sim struct {
	still
	dice
	t       testing.TB
	idle    []uint64
	running []simRun
	// start is told of each claim, and returns its run time and its actual cost, or nil.
	start func(session uint64, j *logv1.Job) (int64, *int64)
}

type simRun struct {
	session, fence uint64
	endMs, beatMs  int64
	cost           *int64
}

const simBeatMs = 20_000

func newSim(t testing.TB, workers int, mode logv1.Mode) *sim {
	return newSimOn(t, fsm.New(), workers, mode)
}

func newSimOn(t testing.TB, m *fsm.Machine, workers int, mode logv1.Mode) *sim {
	s := &sim{still: still{m: m, wall: 1_000_000, lead: 1}, dice: dice{1}, t: t}
	s.must(settingsCommand(&logv1.Settings{RetentionMs: proto.Int64(0), Limits: &logv1.Limits{LeaseMs: proto.Int64(1 << 40)}}))
	s.setQueue(&logv1.QueueSettings{Mode: &mode})
	for i := range workers {
		r := &logv1.Register{Name: fmt.Sprint("w", i), Nonce: 1, Lanes: lanesOf("default:1")}
		s.idle = append(s.idle, s.must(&logv1.Command{Op: &logv1.Command_Register{Register: r}}).GetSession().GetSession())
	}
	return s
}

func (s *sim) must(c *logv1.Command) *logv1.Result {
	s.t.Helper()
	res, err := s.do(c)
	if err != nil {
		s.t.Fatal(err)
	}
	return res
}

func (s *sim) setQueue(settings *logv1.QueueSettings) {
	s.must(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Settings: settings}}})
}

func (s *sim) setLimit(name string, per logv1.LimitPer, n *logv1.LimitNumbers) {
	s.t.Helper()
	s.must(limitCommand(&logv1.SetLimit{Name: name, Settings: &logv1.LimitSettings{Per: &per, Numbers: n}}))
}

func perMinute(amount int64) *logv1.Rate { return &logv1.Rate{Amount: amount, PeriodMs: 60_000} }

func limitedJob(user, limits string, cost int64) *logv1.NewJob {
	return &logv1.NewJob{Kind: "k", User: user, Limits: &logv1.Limits{LimitedBy: &limits, Cost: &cost}}
}

func (s *sim) try(jobs ...*logv1.NewJob) []*logv1.EnqueueOutcome {
	return s.must(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: jobs}}}).GetEnqueue().GetOutcomes()
}

// enqueue adds n such jobs, and returns the ID of the first.
func (s *sim) enqueue(n int, j *logv1.NewJob) uint64 {
	s.t.Helper()
	out := s.try(slices.Repeat([]*logv1.NewJob{j}, n)...)
	if r := out[n-1].GetRefusal(); r != nil {
		s.t.Fatal(r)
	}
	return out[0].GetJob()
}

// again enqueues a job like one that has started, so that its backlog never ends.
func (s *sim) again(j *logv1.Job) {
	s.enqueue(1, &logv1.NewJob{Kind: j.GetKind(), User: j.GetUser(), Limits: j.GetLimits()})
}

// claim lets the worker that has been idle longest claim. It returns nil if that gets nothing.
func (s *sim) claim() *logv1.ClaimResult {
	c := s.must(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: s.idle[0]}}}).GetClaim()
	if c.GetJob() == nil {
		return nil
	}
	s.running = append(s.running, simRun{session: s.idle[0], fence: c.GetFence(), endMs: 1 << 60, beatMs: s.wall + simBeatMs})
	s.idle = s.idle[1:]
	return c
}

// end finishes a claim: successfully, unless f has an outcome.
func (s *sim) end(fence uint64, f *logv1.Finish) {
	at := slices.IndexFunc(s.running, func(r simRun) bool { return r.fence == fence })
	if f.Session, f.Fence = s.running[at].session, fence; f.Outcome == nil {
		f.Outcome = &logv1.Finish_Success{Success: &logv1.Success{}}
	}
	s.must(&logv1.Command{Op: &logv1.Command_Finish{Finish: f}})
	s.running, s.idle = slices.Delete(s.running, at, at+1), append(s.idle, f.Session)
}

func (s *sim) fill() {
	for len(s.idle) > 0 && s.m.Peek(fsm.SessionID(s.idle[0]), 0) == fsm.PeekJob {
		next, _ := s.m.OrderOfQueue("default", 1)
		if len(next) == 0 { // the claim begins a hold
			s.claim()
			continue
		}
		s.m.WarmFor(next[0].Job.GetLimits().GetAffinity(), func(warm fsm.SessionID) bool {
			at := slices.Index(s.idle, uint64(warm))
			if at > 0 {
				s.idle = slices.Insert(slices.Delete(s.idle, at, at+1), 0, uint64(warm))
			}
			return at < 0
		})
		j := s.claim().GetJob()
		r := &s.running[len(s.running)-1]
		r.endMs, r.cost = s.start(r.session, j)
		r.endMs += s.wall
	}
}

// run lets time pass. Without start, workers claim nothing.
func (s *sim) run(ms int64) {
	for end := s.wall + ms; s.wall < end; {
		next := min(end, s.wall+1000) // the lease clock takes no longer step
		if s.start != nil {
			s.fill()
		}
		due, leaseDue, has, hasLease := s.m.NextTimers()
		if has {
			next = min(next, due)
		}
		if _, lease := s.m.Clocks(); hasLease {
			next = min(next, s.wall+leaseDue-lease)
		}
		for _, r := range s.running {
			next = min(next, r.endMs, r.beatMs)
		}
		s.wall, s.mono = next, s.mono+next-s.wall
		s.apply()
		for i := range s.running {
			if r := &s.running[i]; r.beatMs <= s.wall {
				r.beatMs += simBeatMs
				s.must(&logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: r.session, Fences: []uint64{r.fence}}}})
			}
		}
		for _, r := range slices.Clone(s.running) {
			if r.endMs <= s.wall {
				s.end(r.fence, &logv1.Finish{Cost: r.cost})
			}
		}
	}
	if err := s.m.CheckInvariants(); err != nil {
		s.t.Fatal(err)
	}
}

// between logs a figure, and checks it.
func (s *sim) between(what string, got, least, most float64) {
	s.t.Helper()
	if s.t.Logf("%s: %.1f", what, got); got < least || got > most {
		s.t.Errorf("want %v to %v", least, most)
	}
}

// sums are amounts by user.
type sums map[string]int64

func (s sums) total() (n int64) {
	for _, amount := range s {
		n += amount
	}
	return n
}

func (s sums) percent(user string) float64 { return 100 * float64(s[user]) / float64(s.total()) }
