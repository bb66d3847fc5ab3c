package fsm_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const fleetStepMs = 250

// fleet runs workers against a machine in simulated time. As the leader arranges it, the lanes take
// turns when something becomes free.
type fleet struct {
	still
	dice
	minRunMs, maxRunMs int
	lanes              []fsm.LaneRef // whose turn it is first
	running            []fleetRun
	started            func(*logv1.Job)
}

type fleetRun struct {
	session, fence uint64
	endMs          int64
	memory         uint64
}

func newFleet(seed uint64, minRunMs, maxRunMs int) *fleet {
	f := &fleet{still: still{m: fsm.New(), wall: 1_000_000, lead: 1}, dice: dice{seed}, minRunMs: minRunMs, maxRunMs: maxRunMs}
	f.apply(settingsCommand(&logv1.Settings{RetentionMs: proto.Int64(0), Limits: &logv1.Limits{LeaseMs: proto.Int64(1 << 40)}}))
	return f
}

func (f *fleet) register(r *logv1.Register) {
	r.Name, r.Nonce = fmt.Sprint("w", len(f.lanes)), 1
	session := f.apply(&logv1.Command{Op: &logv1.Command_Register{Register: r}}).Results[0].GetSession().GetSession()
	for lane := range r.GetLanes() {
		f.lanes = append(f.lanes, fsm.LaneRef{Session: fsm.SessionID(session), Lane: uint32(lane)})
	}
}

func (f *fleet) enqueue(j *logv1.NewJob) uint64 {
	out := f.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{j}}}})
	return out.Results[0].GetEnqueue().GetOutcomes()[0].GetJob()
}

// step lets time pass, finishes the runs that are over, and claims until no lane gets a job.
func (f *fleet) step() (err error) {
	f.wall, f.mono = f.wall+fleetStepMs, f.mono+fleetStepMs
	f.apply()
	f.running = slices.DeleteFunc(f.running, func(r fleetRun) bool {
		if r.endMs <= f.wall {
			err = errors.Join(err, f.finish(r.session, r.fence))
		}
		return r.endMs <= f.wall
	})
	for {
		at := slices.IndexFunc(f.lanes, func(l fsm.LaneRef) bool { return f.m.Peek(l.Session, l.Lane) == fsm.PeekJob })
		if at < 0 {
			return err
		}
		l := f.lanes[at]
		c := f.apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: uint64(l.Session), Lane: l.Lane}}}).Results[0].GetClaim()
		if c.GetJob() == nil { // it began a hold
			continue
		}
		f.lanes = append(slices.Delete(f.lanes, at, at+1), l)
		f.running = append(f.running, fleetRun{uint64(l.Session), c.GetFence(), f.wall + int64(f.minRunMs+f.below(f.maxRunMs-f.minRunMs+1)), c.GetJob().GetMemoryBytes()})
		f.started(c.GetJob())
	}
}

// A 16 GiB job arrives every two minutes at a 24 GiB worker that another user keeps full with 4 GiB
// jobs of 5 to 15 s.
func TestLargeJobsStartAndMemoryStaysUsed(t *testing.T) {
	f := newFleet(1, 5_000, 15_000)
	f.register(&logv1.Register{Lanes: lanesOf("default:6"), MemoryBytes: 24 * gib})
	small := &logv1.NewJob{Kind: "k", User: "ana", MemoryBytes: 4 * gib}
	var waits []int64
	f.started = func(j *logv1.Job) {
		if j.GetUser() == "ana" {
			f.enqueue(small)
		} else {
			waits = append(waits, f.wall-j.GetEnqueuedMs())
		}
	}
	for range 12 {
		f.enqueue(small)
	}
	const large, steps = 30, 120_000 / fleetStepMs
	used := uint64(0)
	for i := range large * steps {
		if err := f.step(); err != nil {
			t.Fatal(err)
		}
		if i%steps == 0 {
			f.enqueue(&logv1.NewJob{Kind: "k", User: "ben", MemoryBytes: 16 * gib})
		}
		for _, r := range f.running {
			used += r.memory / gib
		}
	}
	percent := float64(used) * 100 / (24 * large * steps)
	t.Logf("%d large jobs waited at most %d ms, and %.1f%% of the memory was used", len(waits), slices.Max(waits), percent)
	if len(waits) != large || slices.Max(waits) > 60_000 || percent < 95 {
		t.Error("want all of them within 60 s, and 95%")
	}
}

// The bound of docs/guarantees.md: while a user has a pending job that fits some worker, a job of that
// user starts within users x (hold_after + (lanes + 2) x the longest run). Two users flood every queue
// without end. The other two have one job at a time, so the bound is on the wait of each of their jobs.
func TestNoJobStarves(t *testing.T) {
	seeds, worst, starved := uint64(0), 0.0, 0
	eachOfSeeds(t, (*histories+3)/4, func(seed uint64) error { // fewer, because a run is long
		seeds++
		share, err := starvation(seed, 2_000)
		if worst = max(worst, share); err == nil && share > 1 {
			err = fmt.Errorf("a job waited for %.2f times the bound", share)
		}
		if starved == 0 && err == nil {
			share, err = starvation(seed, 0)
			starved += int(count(share > 1))
		}
		return err
	})
	t.Logf("the longest wait in %d runs was %.2f times the bound", seeds, worst)
	if starved == 0 && seeds >= 7 {
		t.Error("no job starves without holds either, so the runs prove nothing")
	}
}

// starvation returns the longest wait of a random cluster as a share of the bound.
func starvation(seed uint64, holdAfterMs int64) (share float64, err error) {
	const users, maxRunMs, boundHoldMs = 4, 3_000, 2_000
	f := newFleet(seed, 500, maxRunMs)
	queues := []string{"q", "r"}[:1+f.below(2)]
	f.apply(settingsCommand(&logv1.Settings{HoldAfterMs: &holdAfterMs, MaxRunningPerUser: proto.Int64(pick[int64](&f.dice, 0, 0, 3))}))
	for _, queue := range queues {
		f.apply(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: queue, Settings: &logv1.QueueSettings{
			MaxRunning: proto.Int64(pick[int64](&f.dice, 0, 0, 1, 5)), MaxRunningPerUser: proto.Int64(pick[int64](&f.dice, 0, 0, 0, 2))}}}})
	}
	// The first worker can run every job. The others can run some, and compete for the limits.
	f.register(&logv1.Register{Lanes: lanesOf(pick(&f.dice, "q:6 r:6", "q:8@16GiB r:3@2GiB..16GiB")), MemoryBytes: 18 * gib, Resources: "gpu=3"})
	for range f.below(3) {
		f.register(&logv1.Register{Lanes: lanesOf(pick(&f.dice, "q:1", "r:2@3GiB", "q:4@16GiB")), Kinds: pick(&f.dice, nil, []string{"k"}, []string{"l"}),
			Resources: pick(&f.dice, "", "gpu=1")})
	}
	waiting := map[string]*logv1.Job{} // of the users who have one job
	submit := func(user, queue string) {
		j := &logv1.NewJob{Kind: pick(&f.dice, "k", "l"), User: user, Queue: queue, MemoryBytes: pick[uint64](&f.dice, 2*gib, 3*gib)}
		needs := pick(&f.dice, "", "", "gpu=1")
		if user >= "C" {
			j.MemoryBytes, needs = pick[uint64](&f.dice, 0, 7*gib, 15*gib, 16*gib), pick(&f.dice, "", "gpu=1", "gpu=3")
		}
		j.Limits = &logv1.Limits{Needs: &needs}
		if id := f.enqueue(j); user >= "C" {
			waiting[user], _ = f.m.Job(fsm.JobID(id))
		}
	}
	f.started = func(j *logv1.Job) { submit(j.GetUser(), j.GetQueue()) }
	for _, queue := range queues {
		for range 6 {
			submit("A", queue)
			submit("B", queue)
		}
	}
	if err := f.step(); err != nil {
		return 0, err
	}
	submit("C", queues[0])
	submit("D", queues[len(queues)-1])
	bound := int64(users * (boundHoldMs + (len(f.lanes)+2)*maxRunMs))
	for i := range 3 * bound / fleetStepMs {
		if err := f.step(); err != nil {
			return 0, err
		}
		oldest := slices.MinFunc([]*logv1.Job{waiting["C"], waiting["D"]}, func(a, b *logv1.Job) int { return cmp.Compare(a.GetId(), b.GetId()) })
		share = max(share, float64(f.wall-oldest.GetEnqueuedMs())/float64(bound))
		if i%97 == 0 && holdAfterMs > 0 {
			a, _ := f.m.Insight().Why(fsm.JobID(oldest.GetId()))
			if len(a.Constraints) == 0 {
				return 0, fmt.Errorf("no lane gets job %v, but nothing is said to block it", oldest)
			}
			if err := errors.Join(f.m.CheckInvariants(), answerIsTrue(&f.still, a)); err != nil {
				return 0, fmt.Errorf("job %v: %w\nanswer %+v", oldest, err, a)
			}
		}
	}
	return share, nil
}
