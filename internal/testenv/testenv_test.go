package testenv

import (
	"slices"
	"testing"
)

// outcome records how a test would have ended.
type outcome struct {
	testing.TB
	ends []string
}

func (o *outcome) Name() string          { return "TestRandomHistories/part" }
func (o *outcome) Skipf(string, ...any)  { o.ends = append(o.ends, "skip") }
func (o *outcome) Fatalf(string, ...any) { o.ends = append(o.ends, "fail") }

func TestMissingProgramFailsOnlyInCI(t *testing.T) {
	for ci, want := range map[string]string{"": "skip", "true": "fail"} {
		t.Setenv("CI", ci)
		o := &outcome{TB: t}
		if Program(o, "no-such-program", "install it"); len(o.ends) == 0 || o.ends[0] != want {
			t.Errorf("CI=%q: %v, want %s", ci, o.ends, want)
		}
	}
}

func TestSeeds(t *testing.T) {
	for seed, want := range map[string][]uint64{"": append(slices.Clone(failedSeeds["TestRandomHistories"]), 1, 2), "70": {70, 71}} {
		t.Setenv("SEED", seed)
		if got := Seeds(&outcome{TB: t}, 2); !slices.Equal(got, want) {
			t.Errorf("SEED=%q: %v, want %v", seed, got, want)
		}
	}
}
