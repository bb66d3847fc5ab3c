package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// states is a Machine in which the queue "auto" is autoscaled.
type states map[fsm.LaneRef]fsm.LaneState

func (s states) LaneState(ref fsm.LaneRef) fsm.LaneState {
	state := s[ref]
	state.Resources = slices.Clone(state.Resources)
	return state
}

func (states) IsAutoscaled(queue string) bool { return queue == "auto" }

var noScope = []*scheduler.Scope{nil}

func always(fsm.LaneRef) bool { return true }

func oneOf[T any](rng *rand.Rand, list ...T) T { return list[rng.IntN(len(list))] }

func randomState(rng *rand.Rand, ref fsm.LaneRef) fsm.LaneState {
	s := fsm.LaneState{Slots: 4 + rng.Uint64N(2), Running: rng.Uint64N(4), KeepsWarm: 1, Warm: oneOf(rng, nil, []string{"x"}, []string{"y"})}
	s.Chain, s.Counted = [][]string{{"q"}, {"auto", "*"}, {"*"}}[ref.Lane], true
	if ref.Session%5 == 0 {
		s.User, s.OnlyUser = "ana", true
	}
	if rng.IntN(3) > 0 {
		s.Limited, s.FreeBytes = true, rng.Uint64N(4)
	}
	for _, name := range []string{"gpu", fmt.Sprint("host", ref.Session), "cpu"} {
		if rng.IntN(4) > 0 {
			s.Resources = append(s.Resources, scheduler.Amount{Name: name, Count: rng.Int64N(4)})
		}
	}
	return s
}

// rank is the documented rule as a sort key.
func rank(s *fsm.LaneState, ref fsm.LaneRef, age uint64, job *fsm.Ready) []uint64 {
	key := []uint64{1, 0, uint64(len(s.Resources))}
	if slices.Contains(s.Warm, job.Affinity) {
		key[0] = 0
	}
	if job.MemoryBytes > 0 && !s.Limited {
		key[1] = 1
	}
	for _, free := range s.Resources {
		key = append(key, uint64(free.Count))
	}
	key = append(key, s.FreeBytes)
	if job.Queue == "auto" {
		key = append(key, uint64(ref.Session))
	}
	return append(key, 100*s.Running/s.Slots, age)
}

func TestChooseAgreesWithAScan(t *testing.T) {
	for seed := range uint64(6) {
		rng := rand.New(rand.NewPCG(seed, 0))
		p, m, ages := &Pool{}, states{}, map[fsm.LaneRef]uint64{}
		for step := range uint64(600) {
			ref := fsm.LaneRef{Session: fsm.SessionID(1 + rng.IntN(80)), Lane: rng.Uint32N(3)}
			m[ref], ages[ref] = randomState(rng, ref), step+1
			p.Set(ref, ages[ref])
			p.Changed(ref.Session)
			if rng.IntN(5) == 0 {
				delete(m, ref)
				p.Remove(ref)
			}
			job := &fsm.Ready{Queue: oneOf(rng, "q", "auto"), User: oneOf(rng, "", "ana"), MemoryBytes: rng.Uint64N(5),
				Affinity: oneOf(rng, "", "x"), Needs: oneOf(rng, "", "gpu=1", "cpu=3,gpu=2", "host7=1")}
			needs, _ := scheduler.ParseAmounts(job.Needs)
			accepts := func(ref fsm.LaneRef) bool { return (ages[ref]+step)%4 > 0 }
			var want Choice
			var best []uint64
			for ref, s := range m {
				able := accepts(ref) && s.Takes(job.Queue, job.User, 0) && s.Fits(&scheduler.Shape{MemoryBytes: job.MemoryBytes, Needs: needs})
				if key := rank(&s, ref, ages[ref], job); able && (best == nil || slices.Compare(key, best) < 0) {
					want, best = Choice{Lane: ref, Found: true}, key
				}
			}
			if got := p.Choose(m, job, noScope, accepts); got != want {
				t.Fatalf("seed %d, step %d: %+v goes to %+v, want %+v", seed, step, job, got, want)
			}
			p.Reserve(want.Lane, job)
			p.refresh(m)
			p.Release()
		}
		for ref := range m {
			p.Remove(ref)
		}
		p.refresh(m)
		if n := p.Len() + len(p.workers) + len(p.groups) + len(p.unsorted); n > 0 {
			t.Fatalf("seed %d: an empty pool keeps %d entries", seed, n)
		}
	}
}

var fleets = []string{"plain", "idle", "full", "warm", "auto"}

// fleet returns a pool and a job. Unless it is plain or idle, every worker but the last is short of
// GPUs, millicores or memory.
func fleet(name string, workers int) (*Pool, states, *fsm.Ready) {
	rng := rand.New(rand.NewPCG(1, 0))
	p, m, job := &Pool{}, states{}, &fsm.Ready{Queue: name}
	for i := 1; i <= workers; i++ {
		s := fsm.LaneState{Offer: scheduler.Offer{Chain: []string{"*"}, Counted: true}, Slots: 8, KeepsWarm: 1}
		free := []int64{8, 64_000, 1000}
		if name != "idle" && i < workers {
			free = []int64{4 + rng.Int64N(4), 32_000 + rng.Int64N(32_000), 500 + rng.Int64N(500)}
			free[rng.IntN(3)] /= 2
		}
		if name != "plain" {
			s.Resources = []scheduler.Amount{{Name: "gpu", Count: free[0]}, {Name: "cpu_millis", Count: free[1]}}
			s.Limited, s.FreeBytes = true, uint64(free[2])
			job.Needs, job.MemoryBytes = "cpu_millis=32000,gpu=4", 500
		}
		if name == "warm" {
			s.Warm, job.Affinity = []string{"x"}, "x"
		}
		ref := fsm.LaneRef{Session: fsm.SessionID(i)}
		m[ref] = s
		p.Set(ref, uint64(i))
	}
	return p, m, job
}

func TestChooseVisitsFewOfManyWorkers(t *testing.T) {
	for _, name := range fleets {
		p, m, job := fleet(name, 10_000)
		asked := 0
		choice := p.Choose(m, job, noScope, func(fsm.LaneRef) bool { asked++; return true })
		t.Logf("%s: %d visits", name, p.visits)
		if !choice.Found || asked != 1 || p.visits > 150 {
			t.Errorf("%s: %+v after asking %d lanes and visiting %d", name, choice, asked, p.visits)
		}
	}
}

func TestChooseGivesUp(t *testing.T) {
	p, m, job := fleet("plain", 2*searchTries)
	asked := 0
	choice := p.Choose(m, job, noScope, func(fsm.LaneRef) bool { asked++; return false })
	if !choice.GaveUp || asked != searchTries {
		t.Errorf("%+v after asking %d lanes", choice, asked)
	}
}

// BenchmarkChoose includes sorting the chosen lane again.
func BenchmarkChoose(b *testing.B) {
	for _, name := range fleets {
		for _, workers := range []int{100, 10_000} {
			b.Run(fmt.Sprint(name, "/", workers), func(b *testing.B) {
				p, m, job := fleet(name, workers)
				p.Choose(m, job, noScope, always)
				age := uint64(workers)
				for b.Loop() {
					age++
					ref := p.Choose(m, job, noScope, always).Lane
					p.Reserve(ref, job)
					p.Set(ref, age)
					p.Release()
				}
			})
		}
	}
}
