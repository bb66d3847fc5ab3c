package fsm

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func compareStamps(a, b stamp) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.id, b.id)) }

// TestTimeline compares a timeline and its copies with sorted slices, while it grows and drains at
// its ends and in its middle.
func TestTimeline(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 10) {
		random := rand.New(rand.NewPCG(seed, 0))
		var line, copied timeline
		var want, wantCopied []stamp
		for phase := range 12 {
			spread, addsInTen := []int{1, 5, 2000}[random.IntN(3)], []int{9, 5, 1, 0}[phase%4]
			for step := range 1000 {
				s := stamp{int64(phase*1000+step-random.IntN(spread)) / 4, random.Uint64N(8)}
				adds := random.IntN(10) < addsInTen
				if !adds && len(want) > 0 && random.IntN(10) > 0 {
					s = want[random.IntN(min(spread, len(want)))]
				}
				at, found := slices.BinarySearchFunc(want, s, compareStamps)
				if first, ok := line.From(s); ok != (at < len(want)) || ok && first != want[at] || line.Has(s) != found {
					t.Fatalf("seed %d: From(%v) = %v, %v", seed, s, first, ok)
				}
				if adds {
					line.Set(s)
				} else {
					line.Delete(s)
				}
				if adds && !found {
					want = slices.Insert(want, at, s)
				} else if !adds && found {
					want = slices.Delete(want, at, at+1)
				}
				if random.IntN(100) == 0 {
					checkTimeline(t, seed, &line, want)
					checkTimeline(t, seed, &copied, wantCopied)
					copied, wantCopied = line.Copy(), slices.Clone(want)
				}
			}
		}
	}
}

func checkTimeline(t *testing.T, seed uint64, line *timeline, want []stamp) {
	t.Helper()
	got := slices.Collect(line.Backward)
	slices.Reverse(got)
	oldest, _ := line.Min()
	newest, ok := line.Max()
	if !slices.Equal(got, want) || line.Len() != len(want) || ok != (len(want) > 0) || ok && (oldest != want[0] || newest != want[len(want)-1]) {
		t.Fatalf("seed %d: got %v from %v to %v, want %v", seed, got, oldest, newest, want)
	}
	for i := 1; i < len(line.blocks); i++ {
		if n := len(line.blocks[i-1].stamps) + len(line.blocks[i].stamps); n <= blockStamps/2 {
			t.Fatalf("seed %d: blocks %d and %d hold only %d stamps", seed, i-1, i, n)
		}
	}
}
