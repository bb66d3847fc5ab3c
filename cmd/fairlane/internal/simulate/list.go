package simulate

import (
	"context"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/joblist"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	// listStartMs is the wall clock at the first arrival. The observer takes 0 for unset.
	listStartMs = 1_000_000_000_000
	// foreverMs is the lease of a listed job, so that it needs no heartbeats to stay alive.
	foreverMs = 1 << 52
	// At each simulated instant, minBeats jobs and workers can send a heartbeat, or beatBudget divided
	// by the list's length. Large clusters thus send them less often, and the work stays linear.
	minBeats, beatBudget = 4, 1_000_000
	// reviewEvery is after how many jumps the machine runs its once-a-second reviews. They are
	// expensive, and rarely change anything while the workers stay the same.
	reviewEvery = 64
)

// RunList simulates a list of jobs on a new cluster that has the workers and settings of o.Changes,
// and again with every queue in the mode fifo. Both sides run every job once, or RunList fails.
func RunList(ctx context.Context, list *joblist.List, o Options) (*ListReport, error) {
	h := listHistory(list.Jobs)
	if err := o.Changes.checkForList(); err != nil {
		return nil, err
	}
	report := &ListReport{Input: list, Baseline: baselineText, Warnings: o.Changes.unknownNames(h, nil)}
	if len(h.users) == 1 && h.users[""] {
		report.Warnings = append(report.Warnings, "no job has a user, so the modes do not differ; name the column with --field user=COLUMN")
	}
	groups := groupJobs(list.Jobs)
	report.UseOf, report.MeanUseMs = groups.resource, groups.meanUseMs
	names := []string{"simulation", "baseline"}
	for i, side := range []*ListSide{&report.Simulated, &report.FCFS} {
		e, err := newEngine(h, Options{Changes: o.Changes.forList(side == &report.FCFS), Order: math.MaxInt, Progress: o.Progress}, names[i])
		if err != nil {
			return nil, err
		}
		r := &listRun{engine: e, jobs: list.Jobs, shares: e.changes.usesShares()}
		if err := r.runAll(ctx); err != nil {
			return nil, err
		}
		*side = groups.side(e.obs, o.Order)
	}
	return report, nil
}

// listHistory has the run time of each job. The job at index i gets the ID i+1.
func listHistory(jobs []joblist.Job) *history {
	h := &history{from: listStartMs, start: fsm.New().Snapshot(), plans: map[uint64]*plan{}, queues: nameSet{}, users: nameSet{}}
	for i := range jobs {
		h.planOf(uint64(i + 1)).add(planned{ms: jobs[i].RunMs})
		h.queues[jobs[i].Queue], h.users[jobs[i].User] = true, true
	}
	return h
}

// listRun drives the engine through a list. Unlike a recording, a list can span years, so the clock
// jumps from each instant to the next.
type listRun struct {
	*engine
	jobs    []joblist.Job
	arrived int
	jumps   int
	shares  bool // some queue has the mode share
	unbeat  int  // instants since the last heartbeats
}

func (r *listRun) runAll(ctx context.Context) error {
	r.now, r.beat, r.nextBeat = listStartMs, foreverMs, foreverMs
	if err := r.prepare(); err != nil {
		return err
	}
	for lastActive := r.now; r.obs.claims < len(r.jobs) || len(r.live) > 0; {
		next, ok := r.next()
		if r.arrived < len(r.jobs) && (!ok || r.nextArrival() < next) {
			next, ok = r.nextArrival(), true
		}
		if len(r.live) > 0 || r.arrived < len(r.jobs) {
			lastActive = next
		}
		if !ok || next-lastActive > idleLimit && !r.awaitsLimit() {
			return r.stuck()
		}
		if err := r.advance(next); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		r.progress(r.obs.claims-len(r.live), len(r.jobs))
	}
	return nil
}

func (r *listRun) nextArrival() int64 { return listStartMs + r.jobs[r.arrived].ArrivalMs }

// advance moves to an instant, at which runs end, then jobs arrive, and then idle workers claim.
func (r *listRun) advance(to int64) error {
	if to-listStartMs > joblist.CenturyMs {
		return &RefusedError{"the list", "its jobs would take more than 100 years; add workers, or check the unit of the run times"}
	}
	if err := r.chargeShares(to); err != nil {
		return err
	}
	r.jump(to)
	if err := r.instant(); err != nil {
		return err
	}
	if err := r.arrive(); err != nil {
		return err
	}
	return r.claims()
}

func (r *listRun) jump(to int64) {
	r.now = to
	r.jumps++
	if r.jumps%reviewEvery == 0 || len(r.live) == 0 {
		to -= longestStep
	}
	r.m.SkipTo(to)
}

// chargeShares sends the last heartbeats that are due by an instant, because they charge run time.
// Nothing is decided between two instants, so the earlier ones can be left out.
func (r *listRun) chargeShares(by int64) error {
	at := by - by%beatEvery
	r.unbeat++
	if !r.shares || at <= r.now || r.unbeat*max(minBeats, beatBudget/len(r.jobs)) < len(r.live)+len(r.workers) {
		return nil
	}
	r.jump(at)
	r.unbeat, r.nextBeat = 0, at
	return r.apply(r.heartbeats())
}

func (r *listRun) arrive() error {
	for r.arrived < len(r.jobs) && r.nextArrival() <= r.now {
		j := &r.jobs[r.arrived]
		r.arrived++
		job := &logv1.NewJob{Kind: "job", Queue: j.Queue, User: j.User, MemoryBytes: j.MemoryBytes, Limits: &logv1.Limits{Cost: j.Cost}}
		if j.Needs != "" {
			job.Limits.Needs = proto.String(j.Needs)
		}
		if j.Affinity != "" {
			job.Limits.Affinity = proto.String(j.Affinity)
		}
		results, err := r.applied([]*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}})
		if err != nil {
			return err
		}
		refusal := results[0].GetRefusal()
		if refusal == nil {
			refusal = results[0].GetEnqueue().GetOutcomes()[0].GetRefusal()
		}
		if refusal != nil {
			return &RefusedError{fmt.Sprintf("the job on line %d", j.Line), reasonText(refusal) +
				"; correct the row, or raise the limit with --set, --set-queue, --set-user or --set-limit"}
		}
	}
	return nil
}

func (r *listRun) stuck() error {
	started := make([]bool, len(r.jobs))
	for _, c := range r.obs.order {
		started[c.Job-1] = true
	}
	return &RefusedError{"the simulation", fmt.Sprintf("%d of the jobs can never start, such as the one on line %d; check for a paused queue, "+
		"or memory that is reserved for another lane", len(r.jobs)-r.obs.claims, r.jobs[slices.Index(started, false)].Line)}
}
