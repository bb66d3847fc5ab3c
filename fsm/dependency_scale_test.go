package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// linked is a machine with default settings whose job 1 is a batch, the head of a chain, or the
// prerequisite of all other jobs.
type linked struct {
	tb                  testing.TB
	m                   *fsm.Machine
	index               uint64
	nowMs               int64
	slowest, repairTime time.Duration
	mostEvents          int
}

func (l *linked) apply(commands ...*logv1.Command) fsm.Outcome {
	l.index++
	b := &logv1.Batch{Rules: fsm.Rules, NowMs: l.nowMs, MonotonicMs: 1, Leadership: 1, Commands: commands}
	start := time.Now()
	out := l.m.Apply(l.index, b)
	l.slowest, l.mostEvents = max(l.slowest, time.Since(start)), max(l.mostEvents, len(out.Events))
	return out
}

// drain applies the commands, and then the empty entries that the leader would add.
func (l *linked) drain(commands ...*logv1.Command) (entries int) {
	for more := l.apply(commands...).More; more; entries++ {
		more = l.apply().More
	}
	return entries
}

func (l *linked) enqueue(count int, options func(id uint64) *logv1.Limits) {
	for left := count; left > 0; left -= fsm.MaxJobsAtOnce {
		e, last := &logv1.Enqueue{}, l.m.Totals().Enqueued
		for i := range uint64(min(left, fsm.MaxJobsAtOnce)) {
			e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "draw", User: "ana", Payload: []byte("payload of the job: 32 bytes...."), Limits: options(last + i + 1)})
		}
		for _, o := range l.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}}).Results[0].GetEnqueue().GetOutcomes() {
			if o.GetRefusal() != nil {
				l.tb.Fatal(o.GetRefusal())
			}
		}
	}
}

var linkedShapes = map[string]func(id uint64) *logv1.Limits{
	"batch":   func(uint64) *logv1.Limits { return &logv1.Limits{Batch: proto.Uint64(1)} },
	"chain":   func(id uint64) *logv1.Limits { return &logv1.Limits{After: []uint64{id - 1}} },
	"fan-out": func(uint64) *logv1.Limits { return &logv1.Limits{After: []uint64{1}} },
	"nested": func(id uint64) *logv1.Limits {
		return &logv1.Limits{Batch: proto.Uint64(id - 1), Open: proto.Bool(true)}
	},
}

func newLinked(tb testing.TB, shape string, jobs int) *linked {
	l := &linked{tb: tb, m: fsm.New(), nowMs: 1_700_000_000_000}
	l.apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1,
		Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1000}}}}})
	l.enqueue(1, func(uint64) *logv1.Limits {
		return &logv1.Limits{Open: proto.Bool(shape == "batch" || shape == "nested")}
	})
	l.enqueue(jobs, linkedShapes[shape])
	if shape == "batch" {
		l.apply(&logv1.Command{Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: 1}}})
	}
	return l
}

// complete runs all jobs, up to 1,000 at a time.
func (l *linked) complete() {
	var commands []*logv1.Command
	for {
		for range min(l.m.Backlog(func(string) bool { return true }).Pending, int64(1000-len(commands))) {
			commands = append(commands, claimCommand())
		}
		out := l.apply(commands...)
		if len(commands) == 0 && !out.More {
			return
		}
		commands = nil
		for _, res := range out.Results {
			if fence := max(res.GetClaim().GetFence(), res.GetFinish().GetNext().GetFence()); fence != 0 {
				commands = append(commands, finishCommand(fence, true))
			}
		}
	}
}

func cancelCommand(id uint64) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: id}}}
}

func (l *linked) cancel() { l.drain(cancelCommand(1)) }

// expire lets retention delete everything, which proves that all jobs have finished.
func (l *linked) expire() {
	l.nowMs += dayMillis
	for due := true; due; {
		l.drain()
		at, _, has, _ := l.m.NextTimers()
		due = has && at <= l.nowMs
	}
	if l.m.Totals().Jobs+l.m.Totals().Final != 0 {
		l.tb.Fatalf("jobs are left: %+v", l.m.Totals())
	}
}

// A log entry handles at most 1,024 dependents and members, whatever the shape, and a snapshot taken
// in between continues in the same way.
func TestFollowUpsAreBounded(t *testing.T) {
	const jobs = 2_500
	for shape := range linkedShapes {
		t.Run(shape, func(t *testing.T) {
			t.Parallel()
			l := newLinked(t, shape, jobs)
			l.mostEvents = 0
			if out := l.apply(cancelCommand(1)); !out.More {
				t.Fatalf("one entry did all the work: %d events", len(out.Events))
			}
			half := *l
			var err error
			if half.m, err = restored(l.m); err != nil {
				t.Fatal(err)
			}
			if at, _, has, _ := half.m.NextTimers(); !has || at > l.nowMs {
				t.Errorf("a new leader would not continue at once, but at %d", at)
			}
			entries := l.drain()
			if half.drain(); digest(t, l.m) != digest(t, half.m) {
				t.Error("the restored machine went on differently")
			}
			if cancelled := l.m.Totals().Final; cancelled != jobs+1 || l.mostEvents > 1024+1 || entries > 4*jobs/1024 {
				t.Errorf("%d jobs were cancelled in %d more entries, with up to %d events each", cancelled, entries, l.mostEvents)
			}
			l.expire()
			if err := l.m.CheckInvariants(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestLargeCancelDelaysNoOtherDependency(t *testing.T) {
	t.Parallel()
	const jobs = 2_500
	l := newLinked(t, "fan-out", jobs)
	l.enqueue(1, func(uint64) *logv1.Limits { return nil })
	l.enqueue(1, func(id uint64) *logv1.Limits {
		return &logv1.Limits{After: []uint64{id - 1}, When: logv1.When_WHEN_ENDED.Enum()}
	})
	l.apply(cancelCommand(1), cancelCommand(jobs+2))
	if j, _ := l.m.Job(jobs + 3); j.GetState() != logv1.State_STATE_PENDING {
		t.Errorf("the other job is %v", j.GetState())
	}
}

// The work that remains does not need the job that caused it.
func TestDeletedPrerequisiteStrandsNobody(t *testing.T) {
	for _, shape := range []string{"fan-out", "batch"} {
		l := newLinked(t, shape, 1_500)
		out := l.apply(cancelCommand(1), &logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: 1}}})
		if err := l.m.CheckInvariants(); err != nil || out.Results[1].GetRefusal() != nil {
			t.Fatal(shape, err, out.Results[1])
		}
		l.drain()
		l.expire()
	}
}

// A snapshot with valid checksums is refused if a job in it would wait forever, or run too early.
func TestRestoreChecksDependencies(t *testing.T) {
	l := newLinked(t, "fan-out", 1_100)
	l.apply(cancelCommand(1))
	whole := snapshotBytes(t, l.m)
	frames := framesOf(whole)
	without := func(kind byte) [][]byte {
		at := slices.IndexFunc(frames, func(frame []byte) bool { return frame[0] == kind })
		return slices.Delete(slices.Clone(frames), at, at+1)
	}
	job := func(change func(*logv1.Job)) [][]byte {
		return changed(t, frames, frameJob, &logv1.JobRecord{}, func(r *logv1.JobRecord) { change(r.Job) })
	}
	if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], frames))); err != nil {
		t.Fatal(err)
	}
	for name, bad := range map[string][][]byte{
		"a missing edge":            without(frameEdge),
		"a missing follow-up":       without(frameVisit),
		"an edge to an unknown job": changed(t, frames, frameEdge, &logv1.EdgeRecord{}, func(r *logv1.EdgeRecord) { r.Dependent = 9_999 }),
		"a missing outcome":         changed(t, frames, frameVisit, &logv1.VisitRecord{}, func(r *logv1.VisitRecord) { r.State = 0 }),
		"a wrong count":             job(func(j *logv1.Job) { j.Prerequisites.Unfinished++ }),
		"no counts":                 job(func(j *logv1.Job) { j.Prerequisites = nil }),
		"a pending job that waits":  job(func(j *logv1.Job) { j.State = logv1.State_STATE_PENDING }),
		"a member of itself":        job(func(j *logv1.Job) { j.Limits.Batch = &j.Id }),
	} {
		_, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bad)))
		if damaged := new(fsm.DamagedError); !errors.As(err, &damaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Failure statistics must not miss the members that a batch keeps out of the history.
func TestEndedIncludesKeptMembers(t *testing.T) {
	l := newLinked(t, "nested", 0)
	l.enqueue(4, func(id uint64) *logv1.Limits { return &logv1.Limits{Batch: proto.Uint64(id % 2)} })
	l.complete()
	var ended []uint64
	l.m.Insight().Ended(0, l.nowMs+1, func(j *logv1.Job) { ended = append(ended, j.GetId()) })
	if fmt.Sprint(ended) != "[2 3 4 5]" {
		t.Errorf("ended: %v", ended)
	}
}

// BenchmarkDependencies is the whole life of a large batch or chain: enqueue, complete or cancel,
// and delete. The time per job must not grow with the size.
func BenchmarkDependencies(b *testing.B) {
	for _, c := range []struct {
		shape string
		jobs  int
	}{{"batch", 100_000}, {"batch", 1_000_000}, {"chain", 10_000}, {"chain", 100_000}, {"fan-out", 1_000_000}} {
		for _, end := range []string{"complete", "cancel"} {
			b.Run(fmt.Sprintf("%s=%d/%s", c.shape, c.jobs, end), func(b *testing.B) {
				var slowest time.Duration
				for b.Loop() {
					l := newLinked(b, c.shape, c.jobs)
					map[string]func(){"complete": l.complete, "cancel": l.cancel}[end]()
					l.expire()
					slowest = max(slowest, l.slowest)
				}
				b.ReportMetric(b.Elapsed().Seconds()*1e6/float64(b.N*c.jobs), "µs/job")
				b.ReportMetric(slowest.Seconds()*1e3, "slowest-entry-ms")
			})
		}
	}
}

// BenchmarkWidestEnqueue is the costliest request: 1,000 jobs, all or nothing, with as many different
// prerequisites as one request can name.
func BenchmarkWidestEnqueue(b *testing.B) {
	l := newLinked(b, "batch", fsm.MaxAfterAtOnce)
	e := &logv1.Enqueue{AllOrNothing: true}
	for i := range uint64(fsm.MaxJobsAtOnce) {
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "zip", User: "ana", Limits: &logv1.Limits{}})
		for k := range uint64(fsm.MaxAfterAtOnce / fsm.MaxJobsAtOnce) {
			e.Jobs[i].Limits.After = append(e.Jobs[i].Limits.After, 2+i+k*fsm.MaxJobsAtOnce)
		}
	}
	for b.Loop() {
		l.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})
	}
}

// repair lets job 1 fail, and repairs it or the last job. It returns the number of further entries.
func (l *linked) repair(last bool) (entries int) {
	fence := l.apply(claimCommand()).Results[0].GetClaim().GetFence()
	l.drain(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: 1, Fence: fence,
		Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Discard: true}}}}})
	named, jobs := uint64(1), l.m.Totals().Enqueued
	if last {
		named = jobs
	}
	l.slowest, l.mostEvents = 0, 0
	start := time.Now()
	entries = l.drain(retryCommand(named, true))
	if l.repairTime = time.Since(start); l.m.Totals().Enqueued != 2*jobs {
		l.tb.Fatalf("%d of %d jobs were retried", l.m.Totals().Enqueued-jobs, jobs)
	}
	return entries
}

// The entries that a repair takes grow with the jobs, and each does a bounded part.
func TestRepairIsLinear(t *testing.T) {
	t.Parallel()
	const jobs = 3_000
	ladder := func(id uint64) *logv1.Limits {
		return &logv1.Limits{After: slices.Compact([]uint64{max(id, 3) - 2, id - 1})}
	}
	for _, shape := range []func(uint64) *logv1.Limits{linkedShapes["chain"], ladder} {
		for _, last := range []bool{false, true} {
			l := newLinked(t, "chain", 0)
			l.enqueue(jobs, shape)
			if entries := l.repair(last); entries > jobs/40 || l.mostEvents > 256 {
				t.Errorf("%d entries, with up to %d events", entries, l.mostEvents)
			}
			if l.complete(); l.m.Totals().Finished != jobs+2 {
				t.Errorf("%d attempts finished", l.m.Totals().Finished)
			}
			l.expire()
		}
	}
}

// BenchmarkRepair repairs a chain whose first job failed, from either end.
func BenchmarkRepair(b *testing.B) {
	for _, jobs := range []int{10_000, 100_000} {
		for _, last := range []bool{false, true} {
			b.Run(fmt.Sprintf("chain=%d/last=%v", jobs, last), func(b *testing.B) {
				var slowest, total time.Duration
				for b.Loop() {
					l := newLinked(b, "chain", jobs)
					l.repair(last)
					slowest, total = max(slowest, l.slowest), total+l.repairTime
				}
				b.ReportMetric(total.Seconds()*1e6/float64(b.N*jobs), "µs/job")
				b.ReportMetric(slowest.Seconds()*1e3, "slowest-entry-ms")
			})
		}
	}
}
