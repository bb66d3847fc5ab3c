package history

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const startMs = 1000 * 24 * hourMs

func attempts(s *Store, atMs int64, queue string, succeeded, failed int) {
	for i := range succeeded + failed {
		move := fsm.Transition{AtMs: atMs, Job: fsm.JobID(i + 1), Queue: queue, From: logv1.State_STATE_RUNNING, To: logv1.State_STATE_SUCCEEDED}
		if i >= succeeded {
			move.To, move.AttemptFailed = logv1.State_STATE_SCHEDULED, true
		}
		s.Observe(move)
	}
}

func TestPointsMatchTheTransitions(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 20) {
		random, s, now := rand.New(rand.NewPCG(seed, 0)), New(startMs), int64(startMs)
		var moves []fsm.Transition
		pending := map[string]int64{}
		for range 1000 {
			now += random.Int64N(1 << random.IntN(18))
			move := fsm.Transition{AtMs: now, Queue: []string{"a_1", "a_2", "b"}[random.IntN(3)], To: logv1.State_STATE_PENDING, Change: fsm.Backlog{Pending: 1}}
			if pending[move.Queue] > 0 && random.IntN(2) == 0 {
				move.From, move.To, move.Change.Pending = move.To, logv1.State_STATE_CANCELLED, -1
			}
			pending[move.Queue] += move.Change.Pending
			move.Backlog.Pending = pending[move.Queue]
			moves = append(moves, move)
			s.Observe(move)
		}
		for _, q := range []Query{{}, {Queue: "b"}, {Prefix: "a_"}, {Range: Day}, {Range: Day, Prefix: "a_"}} {
			q.NowMs, q.Current = now+40_000, true
			until := func(ms int64) (enqueued uint32, backlog fsm.Backlog) {
				for _, move := range moves {
					if move.AtMs < ms && q.Selects(move.Queue) {
						backlog.Add(move.Change, 1)
						enqueued += uint32(max(0, move.Change.Pending))
					}
				}
				return enqueued, backlog
			}
			got := s.series(q)
			_, current := until(math.MaxInt64)
			fillBacklogs(got.Points, current)
			for _, p := range got.Points {
				before, _ := until(p.AtMs)
				after, backlog := until(p.AtMs + got.StepMs)
				if known := p.AtMs >= startMs; known != (p.CoveredMs > 0) || known && (p.Enqueued != after-before || *p.Backlog != backlog) {
					t.Fatalf("seed %d, %+v: got %+v with %v, want %d enqueued and %v", seed, q, p, p.Backlog, after-before, backlog)
				}
			}
		}
	}
}

func TestPercentilesAreClose(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 100) {
		random := rand.New(rand.NewPCG(seed, 0))
		var h histogram
		values := make([]int64, 200)
		for i := range values {
			values[i] = random.Int64N(2 << (seed % 31))
			h.add(values[i])
		}
		slices.Sort(values)
		for _, percent := range []uint64{50, 95, 99} {
			if got, want := float64(h.percentile(percent)), float64(values[2*percent-1]); math.Abs(got-want) > want/8 {
				t.Errorf("seed %d: p%d is %v, want %v", seed, percent, got, want)
			}
		}
	}
}

func TestUnknownStepsAreGaps(t *testing.T) {
	s := New(startMs)
	attempts(s, startMs+1, "q", 1, 0)
	s.Restored(startMs+45_000, fsm.Backlog{}) // steps 1 and 2 were missed
	for i := range maxRows {
		attempts(s, startMs+60_000, fmt.Sprint("busy", i), 2, 0)
	}
	attempts(s, startMs+60_000, "q", 1, 0) // step 4 has no space for it
	attempts(s, startMs+75_000, "q", 1, 0)
	for q, want := range map[Query][]int64{
		{Current: true}:                 {0, 3, 4, 5, 6},
		{Current: true, Queue: "busy7"}: {0, 3, 4, 5, 6},
		{Current: true, Queue: "q"}:     {0, 3, 5, 6},
		{}:                              {0, 3, 4, 5},
	} {
		q.NowMs = startMs + 100_000
		var got []int64
		for _, p := range s.Read(q, fsm.New()).Points {
			got = append(got, (p.AtMs-startMs)/15_000)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%+v: steps %v, want %v", q, got, want)
		}
	}
}

func TestSamplesFollowThePaceOfTheQueue(t *testing.T) {
	s := New(startMs)
	attempts(s, startMs, "old", 0, 50)
	for minute := range int64(30) {
		attempts(s, startMs+hourMs+minute*60_000, "fast", 1000, 0)
		attempts(s, startMs+hourMs+minute*60_000, "slow", 1, 1)
	}
	now := int64(startMs + hourMs + 31*60_000)
	attempts(s, now, "fast", 0, 30)
	got := s.Samples(now)
	if want := (Sample{Failed: 30, FromMs: now, LastFailed: 30, LastFailedMs: now}); got["fast"] != want {
		t.Errorf("earlier successes dilute an outage: %+v", got["fast"])
	}
	if len(got) != 2 || got["slow"].Failed != 10 || got["slow"].Succeeded != 10 {
		t.Errorf("got %+v", got)
	}
}

func TestLabelsAreStable(t *testing.T) {
	s := New(startMs)
	attempts(s, startMs-1, "q0", 5, 0) // a replay
	var loads []Load
	for i := range MaxLabels + 1 {
		loads = append(loads, Load{fmt.Sprint("q", i), 10})
		attempts(s, startMs, loads[i].Queue, 1, 0)
	}
	for _, load := range []int64{20, 30} {
		loads[MaxLabels].Load = load
		own, others := s.Relabel(loads)
		if _, labelled := own[loads[MaxLabels].Queue]; labelled != (load > 20) || len(own) != MaxLabels || others.Succeeded != 1 || own["q0"].Succeeded != 1 {
			t.Errorf("load %d: labelled %v, %d labels, %+v, %+v", load, labelled, len(own), others, own["q0"])
		}
	}
}

// TestMemoryIsBounded fills every step of both ranges with 10,000 queues of the longest name.
func TestMemoryIsBounded(t *testing.T) {
	testenv.Long(t)
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	names := make([]string, 10_000)
	for i := range names {
		names[i] = fmt.Sprintf("%064d", i)
	}
	before, s := heap(), New(startMs)
	for at, step := int64(0), int64(300_000); at < 30*hourMs; at += step {
		if at >= 28*hourMs {
			step = 15_000
		}
		active := names[:maxRows+1] // more would only take longer
		if at+2*step >= 30*hourMs {
			active = names
		}
		for _, name := range active {
			attempts(s, startMs+at, name, 1, 0)
		}
	}
	used := heap() - before
	if t.Logf("%.1f MB", float64(used)/1e6); used > 32e6 {
		t.Error("want at most 32 MB")
	}
	runtime.KeepAlive(s)
	runtime.KeepAlive(names)
}

// BenchmarkJob is the cost of one job's three transitions.
func BenchmarkJob(b *testing.B) {
	for _, queues := range []int{1, 10_000} {
		b.Run(fmt.Sprint("queues=", queues), func(b *testing.B) {
			s, names := New(startMs), make([]string, queues)
			for i := range names {
				names[i] = fmt.Sprint("queue-", i)
			}
			for i := 0; b.Loop(); i++ {
				attempts(s, startMs+int64(i/10), names[i%queues], 3, 0)
			}
		})
	}
}
