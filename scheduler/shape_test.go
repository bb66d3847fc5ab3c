package scheduler

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestAmounts(t *testing.T) {
	text := FormatAmounts(map[string]uint32{"nic": 2, "gpu": 1})
	if got, err := ParseAmounts(text); text != "gpu=1,nic=2" || err != nil || !reflect.DeepEqual(got, []Amount{{"gpu", 1}, {"nic", 2}}) {
		t.Errorf("%q: %v, %v", text, got, err)
	}
	for _, bad := range []string{"gpu", "gpu=", "=1", "gpu=0", "gpu=-1", "gpu=01", "gpu=+1", "gpu=2147483648", "memory=1", "a b=1", "gpu=1,",
		"gpu=1,gpu=2", "nic=1,gpu=1"} {
		if got, err := ParseAmounts(bad); err == nil {
			t.Errorf("%q was read as %v", bad, got)
		}
	}
}

func TestShapesCostNothingOnceTheirJobsAreGone(t *testing.T) {
	b := NewBoard(facts{}, RoundRobin)
	for i := range 100 {
		b.Add(Job{ID: JobID(i + 1), Queue: "a", Place: Place(i), Shape: &Shape{MemoryBytes: uint64(1000 + i%20)}})
	}
	if len(b.star) != 20 {
		t.Errorf("%d shapes", len(b.star))
	}
	for i := range 100 {
		b.Remove(JobID(i + 1))
	}
	if len(b.star)+len(b.queues["a"].parts) != 0 {
		t.Errorf("%d shapes and %d parts are left", len(b.star), len(b.queues["a"].parts))
	}
}

func skipping(skip func(JobID) bool, queues ...string) *Filter {
	return &Filter{Queues: queues, Skips: func(string, string, *Shape) func(JobID) bool { return skip }}
}

// An offer gets what an unlimited one would get from a board that has only the jobs that it may take.
func TestOffersSeeOnlyTheirJobs(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 300) {
		r := rand.New(rand.NewPCG(seed, 0))
		turns, mode := facts{}, []Mode{FIFO, RoundRobin}[seed%2]
		queues, users := []string{"t_a", "t_b", "c"}, []string{"t_x", "t_y", "t_z", "w"}
		for _, line := range append(queues, Any) {
			for i, turn := range r.Perm(len(users)) {
				turns[[2]string{line, users[i]}] = Fence(turn)
			}
		}
		offer := Offer{Chain: [][]string{{Any}, {"t_a", Any}, {"c", "t_b"}}[r.IntN(3)], Limited: true, FreeBytes: uint64(r.IntN(8)),
			Counted: true, Resources: []Amount{{"gpu", int64(r.IntN(3))}}, Scope: NewPrefixScope([]string{"", "t_"}[r.IntN(2)], nil, nil, nil)}
		skipped := func(id JobID) bool { return id%3 != 0 }
		if r.IntN(2) == 0 {
			offer.Filter = skipping(skipped, "c", "t_a")
		}
		all, own := NewBoard(turns, mode), NewBoard(turns, mode)
		all.AddWorker(offer.Scope, func(JobID) string { return "" })
		for i, place := range r.Perm(60) {
			j := Job{ID: JobID(i + 1), Queue: queues[r.IntN(3)], User: users[r.IntN(4)], Priority: int32(r.IntN(2)), Place: Place(place),
				Shape: &Shape{MemoryBytes: uint64(3 + r.IntN(3)*2), Needs: [][]Amount{nil, nil, {{"gpu", 1}}, {{"gpu", 2}}, {{"nic", 1}}}[r.IntN(5)]}}
			all.Add(j)
			fits := j.Shape.MemoryBytes <= offer.FreeBytes && (j.Shape.Needs == nil || j.Shape.Needs[0].Name == "gpu" && j.Shape.Needs[0].Count <= offer.Resources[0].Count)
			inScope := offer.Scope == nil || j.Queue != "c" && j.User != "w"
			if fits && inScope && (offer.Filter == nil || j.Queue == "t_b" || !skipped(j.ID)) {
				j.Shape = nil
				own.Add(j)
			}
		}
		for fence := Fence(len(users)); ; fence++ {
			got, found := all.Next(offer)
			want, should := own.Next(Offer{Chain: offer.Chain})
			if err := checkBoard(all); err != nil || found != should || got.Job.ID != want.Job.ID {
				t.Fatalf("seed %d: got %+v, want %+v; %v", seed, got, want, err)
			}
			if !found {
				break
			}
			turns[[2]string{got.Line, got.Job.User}] = fence
			for _, b := range []*Board{all, own} {
				b.Remove(got.Job.ID)
				b.Served(got.Line, got.Job.User)
			}
		}
	}
}

// A restored board learns jobs in another order, and must see the same window.
func TestAFilterLooksAtTheFrontOnly(t *testing.T) {
	for _, reversed := range []bool{false, true} {
		b, order := NewBoard(facts{}, RoundRobin), rand.New(rand.NewPCG(1, 0)).Perm(maxLooksInGroup+1)
		if reversed {
			slices.Reverse(order)
		}
		for _, i := range order {
			b.Add(Job{ID: JobID(i + 1), Queue: "a", Place: Place(i)})
		}
		offer := Offer{Chain: []string{"a"}, Filter: skipping(func(id JobID) bool { return id <= maxLooksInGroup }, "a")}
		if pick, found := b.Next(offer); found {
			t.Errorf("found %+v", pick)
		}
		b.Remove(1)
		if pick, _ := b.Next(offer); pick.Job.ID != maxLooksInGroup+1 {
			t.Errorf("found %+v after the job moved up", pick)
		}
	}
}

func TestFindsAfter(t *testing.T) {
	for name, c := range map[string]struct {
		shut func(*Board)
		lift Lift
	}{
		"queue":         {func(b *Board) { b.CloseQueue("a") }, Lift{Queue: "a", User: "y", OpensQueue: true}},
		"user":          {func(b *Board) { b.CloseUser("x") }, Lift{Queue: "b", User: "x", OpensUser: true}},
		"user in queue": {func(b *Board) { b.CloseUserIn("a", "x") }, Lift{Queue: "a", User: "x", OpensUserIn: true}},
	} {
		b := NewBoard(facts{}, RoundRobin)
		b.Add(Job{ID: 1, Queue: "a", User: "x", Shape: &Shape{MemoryBytes: 3}})
		c.shut(b)
		if !b.FindsAfter(Offer{Chain: []string{Any}}, c.lift) || !slices.Equal(b.QueuesOf(c.lift), []string{"a"}) {
			t.Errorf("%s: the job is not found, or not in %v", name, b.QueuesOf(c.lift))
		}
		for _, offer := range []Offer{{Chain: []string{"b"}}, {Chain: []string{"a"}, Limited: true, FreeBytes: 2}, {Chain: []string{"a"}, OnlyUser: true, User: "y"}} {
			if b.FindsAfter(offer, c.lift) {
				t.Errorf("%s: %+v finds it", name, offer)
			}
		}
		if _, found := b.Next(Offer{Chain: []string{"a"}}); found || b.FindsAfter(Offer{Chain: []string{"a"}}, Lift{Queue: "a", User: "x"}) {
			t.Errorf("%s: the limit was opened", name)
		}
	}
}

// BenchmarkShapes is BenchmarkClaim with 100 users who each have jobs in every shape.
func BenchmarkShapes(b *testing.B) {
	for _, shapes := range []int{1, 8, 64, 256} {
		b.Run(fmt.Sprint(shapes), func(b *testing.B) {
			turns := &flatTurns{numbers: map[string]int{}, lines: map[string][]Fence{"a": make([]Fence, 100)}}
			board, id := NewBoard(turns, RoundRobin), JobID(0)
			add := func(user string, shape *Shape) {
				id++
				board.Add(Job{ID: id, Queue: "a", User: user, Place: Place(id), Shape: shape})
			}
			for i := range 100 * shapes * 4 {
				user := fmt.Sprint(i % 100)
				turns.numbers[user] = i % 100
				add(user, &Shape{MemoryBytes: uint64(1000 + i/100%shapes)})
			}
			for b.Loop() {
				pick, _ := board.Next(Offer{Chain: []string{"a"}})
				board.Remove(pick.Job.ID)
				turns.lines["a"][turns.numbers[pick.Job.User]] = Fence(id)
				board.Served("a", pick.Job.User)
				add(pick.Job.User, pick.Job.Shape)
			}
		})
	}
}
