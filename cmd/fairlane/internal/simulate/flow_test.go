package simulate

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func unchanged(*Changes) error { return nil }

func setLimit(name string, per logv1.LimitPer, n *logv1.LimitNumbers) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: &logv1.SetLimit{Name: name, Settings: &logv1.LimitSettings{Per: &per, Numbers: n}}}}
}

func jobsWith(n int, user string, limits *logv1.Limits) (jobs []*logv1.NewJob) {
	for range n {
		jobs = append(jobs, &logv1.NewJob{Kind: "k", Queue: "q", User: user, Limits: limits})
	}
	return jobs
}

func wantStarts(t *testing.T, what string, got *Side, want ...int64) {
	t.Helper()
	var starts []int64
	for _, c := range got.Order {
		starts = append(starts, c.AtMs)
	}
	if !slices.Equal(starts, want) {
		t.Errorf("%s: jobs start at %v ms, want %v", what, starts, want)
	}
}

// The waits are longer than idleLimit.
func TestRates(t *testing.T) {
	const hour = 3_600_000
	for entry, per := range map[string]logv1.LimitPer{"llm": logv1.LimitPer_LIMIT_PER_CLUSTER, "llm:k": logv1.LimitPer_LIMIT_PER_KEY} {
		s := newScene(t)
		s.worker("w", "*:3")
		s.at(0, setLimit("llm", per, &logv1.LimitNumbers{Rate: &logv1.Rate{Amount: 1, PeriodMs: hour}}))
		s.at(0, enqueue(jobsWith(3, "ana", &logv1.Limits{LimitedBy: &entry})...))
		path := s.end()
		wantStarts(t, entry, whatIf(t, path, unchanged), 0, hour, 2*hour)
		wantStarts(t, entry+" at 12/h", whatIf(t, path, func(c *Changes) error { return c.SetLimit("llm", "rate", "12/h") }), 0, 0, hour/12)
		wantStarts(t, entry+" without a rate", whatIf(t, path, func(c *Changes) error {
			return cmp.Or(c.SetLimit("llm", "rate", "0"), c.SetLimit("llm", "max_running", "2"))
		}), 0, 0, 10_000)
	}
}

func TestNewLimitOnAQueue(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:3")
	s.at(0, enqueue(jobsWith(2, "ana", nil)...), enqueue(job("ben", "q")))
	path, changes := s.end(), filepath.Join(t.TempDir(), "changes.toml")
	if err := os.WriteFile(changes, []byte("[limit.db]\nper = 'user'\nmax_running = 1\n[queue.q]\nlimited_by = ['db']\n[warm]\nw = 2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantStarts(t, "one job per user", whatIf(t, path, func(c *Changes) error { return c.ReadFile(changes) }), 0, 0, 10_000)

	var typo Options
	if err := typo.Changes.SetLimit("bd", "max_running", "1"); err != nil {
		t.Fatal(err)
	}
	if _, err := Run(t.Context(), path, typo); !errors.As(err, new(*RefusedError)) {
		t.Errorf("a limit that nothing names: %v", err)
	}
}

func TestRecordedCostsAndPauses(t *testing.T) {
	s := newScene(t)
	w := s.worker("w", "*:1")
	s.at(0, setLimit("llm", logv1.LimitPer_LIMIT_PER_CLUSTER, &logv1.LimitNumbers{CostRate: &logv1.Rate{Amount: 1, PeriodMs: 1000}, CostBurst: proto.Int64(100)}))
	s.at(0, enqueue(jobsWith(3, "ana", &logv1.Limits{LimitedBy: proto.String("llm"), Cost: proto.Int64(500)})...))
	run := func(at int64, f *logv1.Finish, during ...*logv1.Command) {
		f.Session, f.Fence, f.Cost = w, s.at(at, claim(w, 0))[0].GetClaim().GetFence(), proto.Int64(1)
		s.at(at+50, during...)
		if res := s.at(at+100, &logv1.Command{Op: &logv1.Command_Finish{Finish: f}})[0]; f.GetFence() == 0 || res.GetRefusal() != nil {
			t.Fatalf("the run at %d ms: %v", at, res)
		}
	}
	success := func() *logv1.Finish { return &logv1.Finish{Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}} }
	run(0, success()) // without its refund, the next job would wait for 400 s
	run(100, &logv1.Finish{Outcome: &logv1.Finish_Snooze{Snooze: &logv1.Snooze{DelayMs: 30_000, Limit: "llm"}}})
	run(30_200, success(), &logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: &logv1.PauseLimit{Name: "llm"}}})
	s.at(50_000, &logv1.Command{Op: &logv1.Command_ResumeLimit{ResumeLimit: &logv1.ResumeLimit{Name: "llm"}}})
	run(50_000, success())
	path := s.end()
	got := whatIf(t, path, unchanged)
	wantStarts(t, "as recorded", got, 0, 100, 30_200, 50_000)
	if wait := got.Order[2].WaitMs; wait != 30_000 {
		t.Errorf("the rate-limited job waits for %d ms, want the 30 s of the pause", wait)
	}
	wantStarts(t, "with a shorter pause", whatIf(t, path, func(c *Changes) error { return c.SetLimit("llm", "max_pause", "5s") }), 0, 100, 5200, 5300)
}

func TestWeights(t *testing.T) {
	s := newScene(t)
	s.worker("w", "q:1")
	s.at(0, enqueue(jobsWith(40, "ana", nil)...), enqueue(jobsWith(40, "ben", nil)...))
	got := whatIf(t, s.end(), func(c *Changes) error {
		return cmp.Or(c.SetQueue("q", "mode", "share"), c.SetUser("ana", "weight", "3"))
	})
	if ben := len(slices.DeleteFunc(got.Order[:40], func(c claimed) bool { return c.User == "ana" })); ben < 9 || ben > 11 {
		t.Errorf("ben has %d of the first 40 jobs, want a quarter", ben)
	}
}

func TestAffinities(t *testing.T) {
	model := func(name string) *logv1.Limits { return &logv1.Limits{Affinity: &name} }
	s := newScene(t)
	s.worker("w", "q:1")
	s.at(0, enqueue(jobsWith(4, "ana", model("a"))...), enqueue(jobsWith(4, "ben", model("b"))...))
	path := s.end()
	for _, c := range []struct {
		wait, warm string
		loads      int
	}{{"0", "1", 8}, {"1h", "1", 2}, {"0", "2", 2}} {
		got := whatIf(t, path, func(changes *Changes) error {
			return cmp.Or(changes.Set("affinity_wait", c.wait), changes.SetWarm("*", c.warm))
		})
		if got.Loads != c.loads {
			t.Errorf("affinity_wait %s, warm %s: %d loads, want %d", c.wait, c.warm, got.Loads, c.loads)
		}
	}

	s = newScene(t)
	s.worker("w1", "q:1")
	s.worker("w2", "q:1")
	for i, name := range []string{"a", "a", "b", "b", "a"} {
		s.at(int64(i)*20_000, enqueue(jobsWith(1, "ana", model(name))...))
	}
	if got := whatIf(t, s.end(), unchanged); got.Loads != 2 {
		t.Errorf("idle workers: %d loads, want one for each model: %+v", got.Loads, got.Order)
	}
}
