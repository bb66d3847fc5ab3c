package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// fleet is a stage with equal workers that claim as the SDKs do.
type fleet struct {
	*stage
	slots   int
	credit  int // claims that a worker parks at most: all its slots on a stream, else one
	waiting map[uint64][]*Ticket
}

func newFleet(t testing.TB, workers, slots, credit int, resources string, memory uint64) *fleet {
	f := &fleet{stage: newStage(t, 1), slots: slots, credit: credit, waiting: map[uint64][]*Ticket{}}
	t.Cleanup(f.close)
	for i := range workers {
		f.submit(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: fmt.Sprint("w", i), Nonce: uint64(i + 1),
			Resources: resources, MemoryBytes: memory, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: uint32(slots)}}}}})
	}
	f.run()
	return f
}

// run applies batches and renews claims until nothing happens. No time passes.
func (f *fleet) run() {
	for f.busy() {
		if _, err := f.round(func() {}); err != nil {
			f.t.Fatal(err)
		}
		for _, w := range f.workers() {
			id := uint64(w.Session)
			f.waiting[id] = slices.DeleteFunc(f.waiting[id], func(t *Ticket) bool { return t.where == isAnswered })
			for len(f.waiting[id]) < min(f.credit, f.slots-len(w.Fences)) {
				f.waiting[id] = append(f.waiting[id], f.parks(claim(id))...)
			}
		}
	}
}

// burst enqueues jobs of two users in one request.
func (f *fleet) burst(n int, like *logv1.NewJob) {
	e := &logv1.Enqueue{}
	for i := range n {
		job := proto.CloneOf(like)
		job.Kind, job.User = "k", fmt.Sprint("user", 2*i/n)
		e.Jobs = append(e.Jobs, job)
	}
	f.submit(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})
	f.run()
}

func (f *fleet) wantRunning(want ...int) {
	f.t.Helper()
	var got []int
	for _, w := range f.workers() {
		got = append(got, len(w.Fences))
	}
	if !slices.Equal(got, want) {
		f.t.Fatalf("the workers run %v jobs, want %v", got, want)
	}
}

func oneGPU() *logv1.NewJob {
	return &logv1.NewJob{Limits: &logv1.Limits{Needs: proto.String("gpu=1")}}
}

func TestPlacementDoesNotDependOnHowJobsArrive(t *testing.T) {
	arrivals := map[string]func(*fleet, *logv1.NewJob){
		"one by one": func(f *fleet, job *logv1.NewJob) {
			for range 8 {
				f.burst(1, job)
			}
		},
		"burst": func(f *fleet, job *logv1.NewJob) { f.burst(8, job) },
		"delayed": func(f *fleet, job *logv1.NewJob) {
			job.DelayMs = 500
			f.burst(8, job)
			f.clock.wall += 1000
			f.tick()
			f.run()
		},
	}
	for name, arrive := range arrivals {
		for _, credit := range []int{1, 16} {
			t.Run(fmt.Sprintf("%s/%d claims", name, credit), func(t *testing.T) {
				f := newFleet(t, 4, 16, credit, "", 0)
				arrive(f, &logv1.NewJob{})
				f.wantRunning(2, 2, 2, 2)
				f = newFleet(t, 4, 16, credit, "gpu=8", 0)
				arrive(f, oneGPU())
				f.wantRunning(8, 0, 0, 0)
				f = newFleet(t, 4, 16, credit, "", 12<<30)
				arrive(f, &logv1.NewJob{MemoryBytes: 3 << 30})
				f.wantRunning(4, 4, 0, 0)
			})
		}
	}
}

func TestPlacementAfterAPause(t *testing.T) {
	f := newFleet(t, 4, 8, 8, "gpu=8", 0)
	f.paused(true)
	f.burst(6, oneGPU())
	f.paused(false)
	f.run()
	f.wantRunning(6, 0, 0, 0)
}

func TestPlacementLoadsAModelOnceForABurst(t *testing.T) {
	f := newFleet(t, 3, 4, 4, "", 0)
	f.burst(4, &logv1.NewJob{Limits: &logv1.Limits{Affinity: proto.String("x")}})
	f.wantRunning(4, 0, 0)
}

func TestPlacementLeavesSurplusWorkersIdle(t *testing.T) {
	for _, credit := range []int{1, 4} {
		f := newFleet(t, 4, 4, credit, "", 0)
		f.submit(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default",
			Settings: &logv1.QueueSettings{ColdStartMs: proto.Int64(60_000)}}}})
		f.run()
		for i := range 12 {
			f.burst(1+i%4, &logv1.NewJob{})
			f.wantRunning(1+i%4, 0, 0, 0)
			w := f.workers()[0]
			for _, fence := range w.Fences {
				f.submit(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: uint64(w.Session), Fence: fence,
					Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}}}})
			}
			f.run()
		}
	}
}

func TestPlacementWaitsOnlyOnceForClaimsThatDoNotCome(t *testing.T) {
	f := newFleet(t, 4, 8, 1, "gpu=8", 0)
	f.credit = 0
	f.burst(4, oneGPU())
	f.wantRunning(1, 0, 0, 0)
	if f.l.pack() != nil || time.Until(f.l.nextTick) > deferMillis*time.Millisecond {
		t.Fatalf("the next batch is due in %v", time.Until(f.l.nextTick))
	}
	f.clock.mono += deferMillis
	f.tick()
	f.run()
	f.wantRunning(1, 1, 1, 1)
	f.passSecond()
	if n := f.l.waiters.Len(); n > 0 {
		t.Errorf("%d lanes without a claim are still in the index", n)
	}
}

// The room that was reserved for one job hides the only lane from another.
func TestPlacementFreesTheRoomOfAnAbandonedClaim(t *testing.T) {
	f := newFleet(t, 1, 2, 2, "gpu=1", 0)
	job := oneGPU()
	job.DelayMs = 500
	f.burst(2, job)
	f.clock.wall += 1000
	f.tick()
	f.batch(func() {})
	f.l.abandon(f.l.woken[0], nil)
	f.settled()
	f.wantRunning(1)
}

func TestPlacementOrder(t *testing.T) {
	const gib = 1 << 30
	type worker struct {
		resources string
		memory    uint64
	}
	for name, c := range map[string]struct {
		worse, better, job worker
	}{
		"GPUs before millicores": {worker{"cpu_millis=16000,gpu=8", 0}, worker{"cpu_millis=64000,gpu=2", 0}, worker{"cpu_millis=500,gpu=1", 0}},
		"a CPU job avoids GPUs":  {worker{"cpu_millis=16000,gpu=8", 0}, worker{"cpu_millis=64000", 0}, worker{"cpu_millis=500", 0}},
		"GPUs before memory":     {worker{"gpu=8", gib}, worker{"gpu=2", 9 * gib}, worker{"gpu=1", gib}},
		"less memory":            {worker{"", 31 * gib}, worker{"", 24 * gib}, worker{"", 20 * gib}},
		"no budget comes last":   {worker{}, worker{"gpu=1", 80 * gib}, worker{"", gib}},
		"no budget is enough":    {worker{"", gib}, worker{}, worker{"", 2 * gib}},
		"a plain job":            {worker{"", gib}, worker{}, worker{}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1, 1, 1, c.worse.resources, c.worse.memory)
			f.submit(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "x", Nonce: 9,
				Resources: c.better.resources, MemoryBytes: c.better.memory, Lanes: []*logv1.Lane{{Chain: []string{"default"}, Slots: 1}}}}})
			f.run()
			f.burst(1, &logv1.NewJob{MemoryBytes: c.job.memory, Limits: &logv1.Limits{Needs: &c.job.resources}})
			f.wantRunning(0, 1)
		})
	}
}
