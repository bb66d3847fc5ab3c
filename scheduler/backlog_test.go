package scheduler

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestBacklog lets jobs come and go in many ways: mostly in order, some late, some from the middle,
// some with ids that are far from the others; the first, the first but some, and the number are
// always those of a plain list.
func TestBacklog(t *testing.T) {
	listed, late, most := 0, 0, 0
	for _, seed := range testenv.Seeds(t, 200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		store, by := newJobs(), ranking(seed%2)
		var b backlog
		var model []standing
		middle, far := rng.IntN(3) == 0, rng.IntN(3) == 0
		id := JobID(rng.Uint64()) // it may wrap around
		for place := range Place(600) {
			if rng.IntN(50) == 0 {
				store.copy()
			}
			if rng.IntN(5) > 0 || place < 100 {
				if id++; far {
					id += JobID(rng.Uint64N(1 << 32))
				}
				e := entry{place: place}
				if rng.IntN(8) == 0 {
					e.priority, e.place = int32(rng.IntN(3)), Place(rng.IntN(int(place)+1))
				}
				b.add(&store, by, id, store.add(id, e))
				model = append(model, e.standing(id))
			} else if len(model) > 0 {
				at := 0
				if middle || rng.IntN(10) == 0 {
					at = rng.IntN(len(model))
				}
				b.remove(&store, by, model[at].id, store.edit(model[at].id))
				store.remove(model[at].id)
				model = slices.Delete(model, at, at+1)
			}
			slices.SortFunc(model, func(x, y standing) int {
				if by.before(&jobs{}, &x, &y) {
					return -1
				}
				return 1
			})
			if err := checkBacklog("backlog", &store, &b, by); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			if err := checkJobs(&store); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			skipped := map[JobID]bool{}
			for range rng.IntN(4) {
				if len(model) > 0 {
					skipped[model[rng.IntN(min(5, len(model)))].id] = true
				}
			}
			want := slices.DeleteFunc(slices.Clone(model), func(s standing) bool { return skipped[s.id] })
			got := b.topExcept(&store, by, func(id JobID) bool { return skipped[id] })
			if b.len(&store) != len(model) || (got != nil) != (len(want) > 0) || got != nil && *got != want[0] ||
				len(model) > 0 && b.top(&store, by) != model[0] {
				t.Fatalf("seed %d, place %d: %d jobs, want %d; the first but some is %v", seed, place, b.len(&store), len(model), got)
			}
			listed, late, most = listed+int(b.listed), late+len(b.heap(&store)), max(most, len(b.heap(&store)))
		}
	}
	if most < 64 || late > listed {
		t.Errorf("%d times in the list, %d times in heaps of up to %d: both should be used, the list more often", listed, late, most)
	}
}

// TestMemoryIsGivenBack: one old job waits on while thousands come and go, in new places and in old
// ones.
func TestMemoryIsGivenBack(t *testing.T) {
	for _, old := range []bool{false, true} {
		b := NewBoard(facts{}, RoundRobin)
		b.Add(Job{ID: 1, Queue: "a", Place: 1})
		b.Add(Job{ID: 2, Queue: "a", Place: 1_000_000})
		for id := JobID(10); id < 10_000; id++ {
			place := Place(2_000_000 + id)
			if old {
				place = Place(10 + id)
			}
			b.Add(Job{ID: id, Queue: "a", Place: place})
			if id >= 1000 {
				b.Remove(id - 900)
			}
		}
		for id := JobID(100); id < 10_000; id++ {
			b.Remove(id)
		}
		if err := checkBoard(b); err != nil {
			t.Fatalf("old places %v: %v", old, err)
		}
		room := 0
		for _, p := range b.roll.jobs.pages {
			room += cap(p.jobs)
		}
		if waits := b.Waiting(); waits != 92 || room > 4*waits {
			t.Errorf("old places %v: room for %d jobs is kept for %d", old, room, waits)
		}
	}
}
