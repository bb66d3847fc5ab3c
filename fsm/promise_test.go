package fsm_test

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

var worlds = flag.Int("worlds", 0, "random clusters of TestPromises; 0: as many as -histories")

// TestPromises runs random clusters with affinities, failing and dying workers, single attempts and
// limits, in any combination. It checks what the manual promises, and knows none of the rules that
// are meant to bring that about.
func TestPromises(t *testing.T) {
	seen, worst := map[string]int{}, 0.0
	eachOfSeeds(t, cmp.Or(*worlds, *histories), func(seed uint64) error {
		p := &promises{world: newWorld(seed, fsm.New(), nil), seen: seen, oldest: map[[2]string]oldestJob{}, held: map[fsm.JobID]int64{}}
		err := p.run()
		if worst = max(worst, p.worst); err != nil {
			return fmt.Errorf("after %d ms: %w\n%v", p.mono, err, p.traits)
		}
		return nil
	})
	t.Logf("the longest wait was %.2f times its bound; checked: %v", worst, seen)
}

// TestWorldsAgree feeds the start of such clusters to the naive machine and to one that is restored
// again and again. Random histories rarely reach the states of a busy cluster.
func TestWorldsAgree(t *testing.T) {
	eachOfSeeds(t, (*histories+9)/10, func(seed uint64) error {
		n, twin, parked := newNaive(), fsm.New(), parkedLanes{}
		modelled := newWorld(seed, fsm.NewWithFormerTurns(), func(w *world, b *logv1.Batch, out fsm.Outcome) error {
			want := n.apply(w.index, b)
			for i, res := range out.Results {
				if got := answerText(b.Commands[i], res); got != want[i] {
					return fmt.Errorf("%v\nmachine %s\nnaive   %s", b.Commands[i], got, want[i])
				}
			}
			return samePeeks(w.m, n)
		})
		followed := newWorld(seed, fsm.New(), func(w *world, b *logv1.Batch, out fsm.Outcome) (err error) {
			if twin.Follow(w.index, reread(b)); w.index%32 == 0 {
				if twin, err = restored(twin); err != nil || !bytes.Equal(snapshotBytes(t, twin), snapshotBytes(t, w.m)) {
					return errors.Join(errors.New("a restored machine differs"), err)
				}
			}
			return parked.after(w.m, out)
		})
		for _, w := range []*world{modelled, followed} {
			for end := w.wall + 30_000; w.wall < end && w.err == nil; {
				w.advance(end)
			}
		}
		return errors.Join(modelled.err, followed.err)
	})
}

type oldestJob struct {
	id      uint64
	sinceMs int64
}

// promises checks one world.
type promises struct {
	*world
	seen   map[string]int
	oldest map[[2]string]oldestJob // by user and queue
	held   map[fsm.JobID]int64     // since when each job has held a limit without a break
	worst  float64                 // the longest wait, as a share of its bound
	// The looks at which the limit per cluster was closed, and all of them.
	closed, looks int64
}

func (p *promises) run() error {
	for end := p.wall + 9*p.bound()/4; p.wall < end; {
		for look := p.wall + 500; p.wall < look && p.err == nil; {
			p.advance(look)
		}
		if err := cmp.Or(p.err, p.checkWaits(), p.checkIdleLanes()); err != nil {
			return err
		}
	}
	return errors.Join(p.checkShares(), p.m.CheckInvariants())
}

// bound is that of docs/guarantees.md#how-long-a-job-can-wait, for a first attempt.
func (p *promises) bound() int64 {
	const users = 4
	run := int64(worldMaxRunMs) // which is also the longest that a rate takes to regain a job
	if p.deaths {
		run += worldLeaseMs
	}
	return users * (worldHoldMs + worldAffinityMs + int64(len(p.lanes)+2)*run)
}

func (p *promises) isPaused(spec *logv1.NewJob, withinMs int64) bool {
	return strings.Contains(spec.GetLimits().GetLimitedBy(), "api") && p.pausedFrom <= p.wall-withinMs && p.wall < p.pausedUntil
}

// pending lists the pending jobs, oldest first.
func (p *promises) pending() []*worldJob {
	list := slices.DeleteFunc(slices.Collect(maps.Values(p.jobs)), func(j *worldJob) bool { return j.pendingMs == 0 })
	slices.SortFunc(list, func(a, b *worldJob) int { return cmp.Compare(a.place, b.place) })
	return list
}

// isPromised reports whether the bound covers a job: the jobs with which it shares a limit must be
// in its queue, and need no less of a worker. A rate per cluster that reopens within hold_after does
// not count for a job that needs only a slot.
func (p *promises) isPromised(j *logv1.NewJob) bool {
	costRate := p.cluster.GetCostRate()
	reopens := p.cluster.GetRate() != nil || worldMaxCost*costRate.GetPeriodMs() < worldHoldMs*costRate.GetAmount()
	holdsSlot := reopens && j.GetMemoryBytes() == 0 && j.GetLimits().GetNeeds() == ""
	return !slices.ContainsFunc(p.sorts, func(s *jobSort) bool {
		o := s.spec
		shares := o.GetUser() == j.GetUser() && (p.perUserTotal > 0 || p.perUserInQueue > 0 && o.GetQueue() == j.GetQueue())
		for _, limit := range strings.Fields(j.GetLimits().GetLimitedBy()) {
			if limit == "api" && holdsSlot {
				continue
			}
			shares = shares || strings.Contains(o.GetLimits().GetLimitedBy(), limit) && (limit == "api" || o.GetUser() == j.GetUser())
		}
		return shares && (o.GetQueue() != j.GetQueue() || o.GetKind() != j.GetKind() || o.GetMemoryBytes() < j.GetMemoryBytes() ||
			o.GetLimits().GetNeeds() < j.GetLimits().GetNeeds())
	})
}

// checkWaits: the oldest pending job of each user and queue starts within the bound.
func (p *promises) checkWaits() error {
	checked := map[[2]string]bool{}
	for _, j := range p.pending() {
		spec := j.sort.spec
		of := [2]string{spec.GetUser(), spec.GetQueue()}
		if checked[of] {
			continue
		}
		if checked[of] = true; p.oldest[of].id != j.id || p.isPaused(spec, 0) || !p.isPromised(spec) {
			p.oldest[of] = oldestJob{j.id, p.wall}
		}
		waited, bound := p.wall-max(p.oldest[of].sinceMs, j.pendingMs), p.bound()+count(len(j.failedOn) > 0)*worldWindowMs
		if p.affinities && strings.Contains(spec.GetLimits().GetLimitedBy(), "api") {
			bound += p.bound()
		}
		if p.worst = max(p.worst, float64(waited)/float64(bound)); waited > bound {
			a, _ := p.m.Insight().Why(fsm.JobID(j.id))
			return fmt.Errorf("job %d {%v} has been its user's oldest for more than %d ms: %+v", j.id, spec, bound, a.Constraints)
		}
	}
	return nil
}

// checkIdleLanes: a lane idles beside a job that it could run only for a reason that Why gives, and
// that the manual allows.
func (p *promises) checkIdleLanes() error {
	limit, _ := p.m.LimitStatus("api", p.wall)
	p.closed, p.looks = p.closed+count(p.cluster != nil && !limit.State.Open), p.looks+1
	reasons, checked, held := p.m.Insight().Reasons(), map[*jobSort]bool{}, map[fsm.JobID]int64{}
	for _, j := range p.pending() {
		if len(j.failedOn) == 0 && checked[j.sort] { // it is behind a job that is alike
			continue
		}
		checked[j.sort] = checked[j.sort] || len(j.failedOn) == 0
		for _, l := range p.lanes {
			if !l.takes(j.sort.spec, l.runs) {
				continue
			}
			list := reasons.Of(fsm.JobID(j.id)).Constraints
			at := slices.IndexFunc(list, func(c fsm.Constraint) bool {
				if c.Kind == fsm.BoundLimitHeld {
					held[c.Head] = cmp.Or(p.held[c.Head], p.wall)
				}
				return (c.Lane == nil || uint64(c.Lane.Session) == l.session && int(c.Lane.Lane) == l.lane) && p.allows(c, j, l.worker)
			})
			if at >= 0 {
				p.seen[reasonNames[list[at].Kind]]++
			} else if !p.isBehindItsKey(j) {
				return fmt.Errorf("lane %d of %s idles beside job %d {%v}, for which Why gives %+v", l.lane, l.GetName(), j.id, j.sort.spec, list)
			}
		}
	}
	p.held = held
	return nil
}

var reasonNames = map[fsm.ConstraintKind]string{
	fsm.BoundUserLimit: "cap", fsm.BoundUserQueueLimit: "cap", fsm.BoundLimitRunning: "full", fsm.BoundLimitRate: "rate", fsm.BoundLimitPaused: "pause",
	fsm.BoundHeldForOther: "held room", fsm.BoundLimitHeld: "held limit", fsm.BoundWorkerExcluded: "exclusion", fsm.BoundWorkerBackoff: "back-off",
}

// isBehindItsKey reports whether an earlier job that is alike has the same key. Such jobs start in order.
func (p *promises) isBehindItsKey(j *worldJob) bool {
	limits := j.sort.spec.GetLimits().GetLimitedBy()
	return strings.Contains(limits, ":") && slices.ContainsFunc(p.pending(), func(o *worldJob) bool {
		return o.place < j.place && o.sort.spec.GetUser() == j.sort.spec.GetUser() && o.sort.spec.GetLimits().GetLimitedBy() == limits
	})
}

// allows reports whether the manual lets a constraint keep a job from an idle worker now.
func (p *promises) allows(c fsm.Constraint, j *worldJob, k *worker) bool {
	spec := j.sort.spec
	switch c.Kind {
	case fsm.BoundUserLimit, fsm.BoundUserQueueLimit, fsm.BoundLimitRunning:
		return p.runningUnder(c) >= c.Most
	case fsm.BoundLimitRate:
		return c.UntilMs-p.wall <= worldMaxRunMs
	case fsm.BoundLimitPaused:
		return p.isPaused(spec, 0)
	case fsm.BoundHeldForOther:
		return p.jobs[uint64(c.Head)].pendingMs != 0
	case fsm.BoundLimitHeld:
		holder := p.jobs[uint64(c.Head)]
		return holder.sort.spec.GetUser() == spec.GetUser() && holder.place < j.place && !p.isPaused(holder.sort.spec, 1_000) &&
			p.wall-cmp.Or(p.held[c.Head], p.wall) <= 32*worldHoldMs
	case fsm.BoundWorkerExcluded:
		return j.failedOn[k] && p.wall-j.pendingMs <= worldWindowMs && p.anotherCouldRun(j, k)
	case fsm.BoundWorkerBackoff:
		of := j.sort.track()
		pause := worldBackoffMs << min(max(k.failures[of]-3, 0), 5)
		if slices.ContainsFunc(k.runs, func(r *worldRun) bool { return r.job.sort.track() == of }) { // a probe
			pause = 48 * worldBackoffMs
		}
		return k.failures[of] >= 3 && p.wall-k.lastFailureMs[of] <= int64(2*pause+2_000) && p.anotherCouldRun(j, k)
	}
	return false
}

// runningUnder counts the attempts that count toward a constraint, including those of dead workers.
func (p *promises) runningUnder(c fsm.Constraint) (n int64) {
	for _, k := range p.workers {
		for _, r := range k.runs {
			s := r.job.sort.spec
			n += count((c.User == "" || s.GetUser() == c.User) && (c.Queue == "" || s.GetQueue() == c.Queue) &&
				strings.Contains(s.GetLimits().GetLimitedBy(), strings.TrimSuffix(c.Limit+":"+c.LimitKey, ":")))
		}
	}
	return n
}

// anotherCouldRun reports whether another worker could run a job and is alive, or cannot be known
// to be dead yet.
func (p *promises) anotherCouldRun(j *worldJob, k *worker) bool {
	return slices.ContainsFunc(p.workers, func(other *worker) bool {
		silentMs := (p.wall - other.diedMs) * count(other.diedMs != 0)
		seemsAlive := silentMs <= worldHeartbeatMs+3_000 || silentMs <= 3*worldLeaseMs && p.wall-j.pendingMs <= 3_000
		for lane := range other.GetLanes() {
			if other != k && seemsAlive && (worldLane{other, lane}).takes(j.sort.spec, nil) {
				return true
			}
		}
		return false
	})
}

// checkShares compares A and B, who always wait and whose jobs differ only in run time and cost.
func (p *promises) checkShares() error {
	a, b := p.sorts[0], p.sorts[1]
	what, of := "starts", func(s *jobSort) int64 { return s.starts }
	switch isLimited := a.spec.GetLimits().GetLimitedBy() != ""; {
	case p.perUserInQueue+p.perUserTotal > 0 || p.deaths || !p.isPromised(a.spec) || isLimited && p.closed < p.looks*9/10:
		return nil // something else decides how much they can use
	case isLimited && p.cluster.CostRate != nil:
		what, of = "cost", func(s *jobSort) int64 { return s.starts * s.spec.GetLimits().GetCost() }
	case isLimited && p.cluster.MaxRunning != nil:
		what, of = "time under the limit", func(s *jobSort) int64 { return s.usedMs }
	case !isLimited && p.shares:
		what, of = "slot time", func(s *jobSort) int64 { return s.usedMs }
	}
	p.seen["share of "+what]++
	slack := 3 * of(a) / max(a.starts, 1) // A's jobs are the larger ones, and cannot be divided
	if percent := 100 * of(a) / max(of(a)+of(b), 1); max(of(a)-of(b), of(b)-of(a)) > (of(a)+of(b))/5+slack {
		return fmt.Errorf("of two equal users, one had %d%% of the %s: %+v and %+v", percent, what, *a, *b)
	}
	return nil
}
