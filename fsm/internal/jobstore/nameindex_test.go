package jobstore

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// agreesWithScan compares lookups in the name index with a scan of the whole table.
func agreesWithScan(t *testing.T, table *Table, last uint64, rng *rand.Rand) {
	t.Helper()
	if err := table.CheckIndex(); err != nil {
		t.Fatal(err)
	}
	user := fmt.Sprint("u", rng.IntN(3000))
	for _, names := range []Names{{Queues: []string{"q0"}}, {Users: []string{user}}, {Queues: []string{"q1", "q2"}, Users: []string{user, ""}}, {Queues: []string{}}} {
		var got, want []uint64
		collect := func(ids *[]uint64) func(*Record) bool {
			return func(r *Record) bool {
				if (names.Queues == nil || slices.Contains(names.Queues, r.Job.Queue)) && (names.Users == nil || slices.Contains(names.Users, r.Job.User)) {
					*ids = append(*ids, r.Job.Id)
				}
				return true
			}
		}
		least, most := rng.Uint64N(last/4), last-rng.Uint64N(last/4)
		table.Down(least, most, true, true, collect(&want))
		if table.DownNamed(names, least, most, true, true, collect(&got)); !slices.Equal(got, want) {
			t.Fatalf("%v: the index finds %d jobs, and a scan %d", names, len(got), len(want))
		}
	}
}

func TestNameIndexSurvivesDeletesCopiesAndRestores(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 2) {
		rng := rand.New(rand.NewPCG(seed, 1))
		add := func(table *Table, id uint64) {
			r := NewRecord()
			r.Job.Id, r.Job.State, r.Job.Queue = id, pending, fmt.Sprint("q", rng.IntN(3))
			if rng.IntN(2) == 0 {
				r.Job.State, r.Job.User = cancelled, fmt.Sprint("u", rng.IntN(3000))
			}
			table.Set(r)
		}
		table, last := NewTable(nil), uint64(0)
		var copies []*Table
		for range 6 {
			for range segmentJobs/2 + rng.IntN(1000) {
				last++
				add(table, last)
			}
			for range last / 3 {
				if r, ok := table.Find(1 + rng.Uint64N(last)); ok {
					table.Drop(r)
				}
			}
			fork := table.Copy()
			copies = append(copies, table.Copy(), fork)
			last++
			add(table, last)
			add(fork, last)
		}
		restored := NewTable(nil)
		for _, final := range []bool{false, true} {
			table.Scan(final, false, func(_ uint64, r *Record) bool { restored.Set(r); return true })
		}
		for _, one := range append(copies, table, restored) {
			agreesWithScan(t, one, last, rng)
		}
		table.Copy().Down(0, math.MaxUint64, true, true, func(r *Record) bool { table.Drop(r); return true })
		if table.segments.Len() > 1 {
			t.Errorf("an empty table has %d segments", table.segments.Len())
		}
	}
}
