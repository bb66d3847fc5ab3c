package simulate

import (
	"reflect"
	"slices"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The recording ends after the first of ten one-second jobs.
func TestSidesAreComparable(t *testing.T) {
	s := newScene(t)
	w := s.worker("w", "q:1")
	s.at(0, enqueue(slices.Repeat([]*logv1.NewJob{job("ana", "q")}, 10)...))
	s.at(1000, done(w, s.at(0, claim(w, 0))[0].GetClaim().GetFence(), 0))
	path := s.end()
	for untilMs, want := range map[int64][2]int64{0: {4500, 2000}, 2500: {2050, 1600}, 7500: {4300, 2000}} {
		r := simulated(t, path, Options{UntilMs: untilMs, Changes: Changes{Workers: []Worker{{"v", lanesOf(t, "q:1")}}}})
		for i, side := range []*Side{r.Baseline, r.Simulated} {
			if side.Wait.MeanMs != want[i] || side.Users[0].MeanMs != want[i] || side.Queues[0].MeanMs != want[i] || side.Lanes[0].SlotMs != r.Baseline.Lanes[0].SlotMs {
				t.Errorf("until %d, want a mean wait of %d: %+v", untilMs, want[i], side)
			}
		}
	}
	if r := simulated(t, path, Options{Changes: Changes{Warm: map[string]int{"w": 1}}}); !reflect.DeepEqual(r.Baseline, r.Simulated) {
		t.Errorf("a change without an effect:\n%+v\n%+v", r.Baseline, r.Simulated)
	}
	if r := simulated(t, path, Options{Resimulate: true}); !reflect.DeepEqual(&r.Recorded, r.Resimulated) || r.Simulated.Jobs != 10 {
		t.Errorf("resimulated:\n%+v\n%+v", r.Recorded, r.Resimulated)
	}
}

func TestOnlyTheBaselineLacksARunTime(t *testing.T) {
	s := newScene(t)
	s.worker("w", "q:1")
	s.at(0, enqueue(job("ana", "q")))
	if r := simulated(t, s.end(), Options{Changes: Changes{WithoutRecorded: true}}); r.Baseline != nil || len(r.Warnings) != 1 || r.Simulated.Waiting != 1 {
		t.Errorf("%+v", r)
	}
}
