package scheduler

import (
	"math/rand/v2"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// releasedLane is the grammar of one lane before format version 9, for numbers that cannot overflow.
var releasedLane = regexp.MustCompile(`^((?:\w{1,64}>)*(?:\w{1,64}|\*)):([1-9]\d*)(?:@(?:([1-9]\d*)([KMG])iB\.\.)?([1-9]\d*)([KMG])iB)?$`)

// parseReleased shares no code with ParseLanes. It returns nil for a string that was rejected.
func parseReleased(s string) (lanes []Lane) {
	size := func(digits, unit string) uint64 {
		n, _ := strconv.ParseUint(digits, 10, 64) // 0 if it is absent
		return n << (10 * (1 + strings.Index("KMG", unit)))
	}
	for token := range strings.FieldsSeq(strings.TrimPrefix(strings.TrimSpace(s), "--")) {
		parts := releasedLane.FindStringSubmatch(token)
		if parts == nil {
			return nil
		}
		slots, _ := strconv.ParseUint(parts[2], 10, 31)
		lane := Lane{Slots: uint32(slots), ReservedBytes: size(parts[3], parts[4]), MemoryBytes: size(parts[5], parts[6])}
		if lane.ReservedBytes > lane.MemoryBytes {
			return nil
		}
		for name := range strings.SplitSeq(parts[1], ">") {
			if !slices.Contains(lane.Chain, name) {
				lane.Chain = append(lane.Chain, name)
			}
		}
		lanes = append(lanes, lane)
	}
	return lanes
}

// drawLanes returns a lane string, often with stray hyphens, dots and other marks in any position.
func drawLanes(r *rand.Rand) string {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	s := pick("", "", "--", "-- ", " \t--")
	for range 1 + r.IntN(3) {
		for range r.IntN(3) {
			s += pick("a", "_", "fast_lane", "42", "2GiB", strings.Repeat("n", 64)) + ">"
		}
		s += pick("a", "manual", "7", "*") + ":" + pick("1", "5", "300") + pick("", "", "@64KiB", "@2GiB..4GiB", "@512MiB..1GiB") + pick(" ", "\n")
	}
	for range r.IntN(3) {
		at := r.IntN(len(s) + 1)
		s = s[:at] + pick("-", "-", "--", ".", ".", "..", " ", ">", ":", "@", "*", "0") + s[at:]
	}
	return s
}

// TestReleasedLanesKeepTheirMeaning also checks that only a hyphen or dot inside a name makes a
// rejected string valid.
func TestReleasedLanesKeepTheirMeaning(t *testing.T) {
	punctuated := func(l Lane) bool { return strings.ContainsAny(strings.Join(l.Chain, ""), "-.") }
	for _, seed := range testenv.Seeds(t, 3) {
		r := rand.New(rand.NewPCG(seed, 0))
		var same, added int
		for range 10_000 {
			s := drawLanes(r)
			got, _, err := ParseLanes(s)
			switch want := parseReleased(s); {
			case want != nil:
				if same++; !reflect.DeepEqual(got, want) {
					t.Fatalf("seed %d: %q is %v (%v), and was %v", seed, s, got, err, want)
				}
			case err == nil:
				if added++; !slices.ContainsFunc(got, punctuated) {
					t.Fatalf("seed %d: %q is %v, and was rejected", seed, s, got)
				}
			}
		}
		if same < 1000 || added < 100 {
			t.Errorf("seed %d: only %d strings were valid before, and %d more are now", seed, same, added)
		}
	}
}
