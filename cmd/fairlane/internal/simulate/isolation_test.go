package simulate

import (
	"cmp"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// whatIf simulates runs of 10 s each, with the changes that change makes.
func whatIf(t *testing.T, path string, change func(*Changes) error) *Side {
	t.Helper()
	o := Options{RunMs: 10_000, Resimulate: true, Order: 1000}
	if err := change(&o.Changes); err != nil {
		t.Fatal(err)
	}
	return simulated(t, path, o).Simulated
}

func sized(queue string, gib uint64, needs string) *logv1.NewJob {
	j := job("ana", queue)
	if j.MemoryBytes = gib << 30; needs != "" {
		j.Limits = &logv1.Limits{Needs: &needs}
	}
	return j
}

func TestBudgetsAndResources(t *testing.T) {
	s := newScene(t)
	s.at(0, &logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{
		Name: "w", Nonce: 1, Lanes: lanesOf(t, "a:4 b:4"), MemoryBytes: 24 << 30, Resources: "gpu=1"}}})
	s.at(0, enqueue(sized("a", 10, "gpu=1"), sized("b", 10, "gpu=1"), sized("b", 10, "gpu=1"), sized("b", 10, "gpu=1")))
	path := s.end()
	for name, c := range map[string]struct {
		change   func(*Changes) error
		makespan int64
	}{
		// Lane b gets the GPU only if it claims again when lane a frees it.
		"as recorded":       {func(*Changes) error { return nil }, 40_000},
		"memory binds":      {func(c *Changes) error { return c.SetResources("w", "gpu=4") }, 20_000},
		"nothing binds":     {func(c *Changes) error { return cmp.Or(c.SetResources("*", "gpu=4"), c.SetMemory("w", "0")) }, 10_000},
		"with one more GPU": {func(c *Changes) error { return cmp.Or(c.AddWorker("x", "*:4"), c.SetResources("x", "gpu=1")) }, 20_000},
	} {
		if got := whatIf(t, path, c.change); got.MakespanMs != c.makespan || got.Jobs != 4 {
			t.Errorf("%s: %d jobs in %d ms, want 4 in %d", name, got.Jobs, got.MakespanMs, c.makespan)
		}
	}
	typo := Options{RunMs: 10_000}
	if err := typo.Changes.SetMemory("v", "1GiB"); err != nil {
		t.Fatal(err)
	}
	if r, err := Run(t.Context(), path, typo); err != nil || len(r.Warnings) != 1 {
		t.Errorf("a budget for an unknown worker: %+v, %v", r, err)
	}
}

func TestQuotasAndExpiry(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:1")
	s.at(1, enqueue(job("ana", "q"), job("ana", "q"), job("ana", "q"), job("ben", "q")))
	s.at(2, &logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: 2}}})
	path := s.end()
	// Ben's job gets the number of the job that was cancelled in the recording, and must still run.
	if got := whatIf(t, path, func(c *Changes) error { return c.SetUser("ana", "max_jobs", "1") }); got.Refused != 2 || got.Jobs != 2 {
		t.Errorf("with a quota, %d jobs were rejected and %d ran, want 2 and 2", got.Refused, got.Jobs)
	}
	got := whatIf(t, path, func(c *Changes) error { return c.SetQueue("q", "start_within", "15s") })
	if got.Jobs != 2 || got.Expired != 1 || got.Waiting != 0 {
		t.Errorf("with a deadline, %d jobs ran, %d expired and %d wait, want 2, 1 and 0", got.Jobs, got.Expired, got.Waiting)
	}
}

func TestHoldAfter(t *testing.T) {
	s := newScene(t)
	s.worker("w", "*:6@24GiB")
	for i := range int64(100) { // a small job every 2 s keeps five running
		if s.at(i*2000, enqueue(sized("small", 4, ""))); i == 10 {
			s.at(s.ms, enqueue(sized("large", 16, "")))
		}
	}
	path := s.end()
	wait := func(holdAfter string) int64 {
		got := whatIf(t, path, func(c *Changes) error { return c.Set("hold_after", holdAfter) })
		if got.Jobs != 101 {
			t.Errorf("hold_after %s: %d of 101 jobs ran", holdAfter, got.Jobs)
		}
		return got.Queues[0].MaxMs
	}
	if without, with := wait("0"), wait("20s"); without < 150_000 || with < 20_000 || with > 35_000 {
		t.Errorf("the large job waits %d ms without a hold, and %d ms with one after 20 s", without, with)
	}
}

// A worker's pause is measured on the lease clock, which must also advance while nothing runs. No job
// has an attempt to spare, so the probe comes after two pauses.
func TestBackoffEndsWhileIdle(t *testing.T) {
	s := newScene(t)
	good, bad := s.worker("good", "a>q:1"), s.worker("bad", "q:1")
	s.at(0, enqueue(job("ana", "q")))
	s.work(good, 10)
	s.at(s.ms, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "q", Settings: &logv1.QueueSettings{
		Limits: &logv1.Limits{MaxAttempts: proto.Int32(1)}}}}})
	for range 10 {
		s.at(s.ms, enqueue(job("ana", "q")))
		got := s.at(s.ms, claim(bad, 0))[0].GetClaim()
		if got.GetFence() == 0 {
			break
		}
		s.at(s.ms+1, failed(bad, got.GetFence(), &logv1.Failure{}))
	}
	if len(s.m.Workers(0, 2)[1].Backoffs) == 0 {
		t.Fatal("the worker is not backed off")
	}
	s.at(s.ms, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "q", Paused: proto.Bool(true)}}})
	s.fromHere()
	s.at(s.ms+30_000, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "q", Paused: proto.Bool(false)}}}, enqueue(job("ana", "q")))
	got := whatIf(t, s.end(), func(*Changes) error { return nil })
	if len(got.Order) != 2 || got.Order[1].Worker == got.Order[0].Worker || got.Order[1].AtMs != 30_000 {
		t.Errorf("want a claim of each worker after 30 s: %+v", got.Order)
	}
}

func TestWorkersTakeTurnsAtALimit(t *testing.T) {
	s := newScene(t)
	s.worker("a", "q:2")
	s.worker("b", "q:2")
	s.at(0, enqueue(job("ana", "q"), job("ana", "q"), job("ana", "q"), job("ana", "q")))
	got := whatIf(t, s.end(), func(c *Changes) error { return c.SetQueue("q", "max_running", "1") })
	if got.Lanes[0].Claims != 2 || got.Lanes[1].Claims != 2 {
		t.Errorf("want two jobs on each worker: %+v", got.Order)
	}
}
