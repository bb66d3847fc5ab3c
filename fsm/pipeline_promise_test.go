package fsm_test

import (
	"fmt"
	"runtime/debug"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestPipelinePromises builds random graphs of chains, nested batches and callbacks, with failures,
// cancels, retries, repairs, retention, restores, an upgrade, and follow-ups that fall behind. It
// checks only what docs/features/repair.md promises, and shares no rule with the machine.
func TestPipelinePromises(t *testing.T) { checkPipelinePromises(t, false) }

// TestResumablePipelinePromises adds steps, children, suspensions and signals to the same graphs.
func TestResumablePipelinePromises(t *testing.T) {
	checkPipelinePromises(t, true, "a retry inherited checkpoints", "a retry was fresh", "children woke their parent", "a signal woke a job",
		"a signal timed out", "a cancel reached a child", "a parent retried its child", "a child brought back its parent")
}

func checkPipelinePromises(t *testing.T, resumes bool, wanted ...string) {
	seen := map[string]int{}
	seeds := max(*histories/5, 1)
	eachCoveringSeed(t, seeds, func(seed uint64) (err error) {
		defer func() {
			switch why := recover().(type) {
			case nil:
			case error:
				err = fmt.Errorf("%w\n%s", why, debug.Stack())
			default:
				err = fmt.Errorf("%v", why)
			}
		}()
		w := newPipelines(seed, resumes, seen)
		for range 3 * *batches {
			w.act()
		}
		w.repairTheRest()
		return nil
	}, 127, 139, 226) // a child brings back its parent, as in about one seed of 75
	for _, want := range append(wanted, "a repaired job succeeded", "a job came back", "a callback was copied", "a repair needed a stopped job",
		"a repair retried several jobs", "retention deleted a job") {
		if seen[want] == 0 && seeds >= 50 {
			t.Errorf("never happened: %s", want)
		}
	}
}

// observe learns from one entry, and checks the promises that hold at all times.
func (w *pipelines) observe(c *logv1.Command, res *logv1.Result, out fsm.Outcome) {
	for _, e := range out.Events {
		if e.Kind == fsm.JobEnqueued {
			w.added(uint64(e.Job), c.GetRetry() != nil && !c.GetRetry().GetRepair() || c.GetRetryMany() != nil && !c.GetRetryMany().GetRepair())
			j, _ := w.m.Job(e.Job)
			s := w.ofJob[j.GetId()]
			w.addedResumable(s, j, c.GetRetry().GetFresh() && res.GetRetry().GetJob() == j.GetId())
		}
		if s := w.ofJob[uint64(e.Job)]; s != nil && s.job == uint64(e.Job) && e.State == logv1.State_STATE_SUCCEEDED && s.state != e.State {
			if s.state, s.successes, s.succeededAt = e.State, s.successes+1, w.index; s.successes > 1 {
				w.failf("step %d succeeded twice", s.origin)
			}
		}
	}
	for _, s := range w.steps {
		j, stored := w.m.Job(fsm.JobID(s.job))
		if s.stored = stored; stored {
			s.state, s.abandoned, s.byFailure = j.GetState(), j.GetPrerequisites().GetCancelsMembers(), j.GetPrerequisites().GetCause() != 0
			s.stopped = s.stopped || s.parent != 0 && fsm.IsCancelledOnPurpose(j) // with its parent
		}
	}
	if res.GetCancel().GetState() == logv1.State_STATE_CANCELLED {
		s := w.ofJob[c.GetCancel().GetJob()]
		s.stopped = s.stopped || w.rules >= 9 || res.GetCancel().GetCancelled() // earlier versions do not record a second cancel
		if s.cancelling = true; s.callbackOf != 0 {
			w.steps[s.callbackOf].muted = true
		}
	}
	for _, e := range out.Events {
		if s := w.ofJob[uint64(e.Job)]; e.Kind == fsm.JobReady && s.waits != nil {
			s.started = true // a restore can start a job without an event
			w.checkResumption(s)
		} else if e.Kind == fsm.JobReady && s.job == uint64(e.Job) && !s.started {
			s.started = true
			w.checkStart(s)
		}
	}
	if claim := res.GetClaim(); claim.GetFence() != 0 {
		w.claimed(claim)
	}
}

func (w *pipelines) checkFinishedJobs() {
	for id := range w.ofJob {
		if j, stored := w.m.Job(fsm.JobID(id)); stored && isFinal(j.GetState()) {
			now := fmt.Sprint(j.GetState(), j.GetFinishedMs(), j.GetAttempt(), j.GetResult(), j.GetError())
			if j.GetAttempt() > 0 {
				now += fmt.Sprint(j.GetPrerequisites().GetUnfinished(), j.GetPrerequisites().GetSucceeded(), j.GetPrerequisites().GetFailed())
			}
			if before, finished := w.final[id]; finished && before != now {
				w.failf("the finished job %d changed from %s to %s", id, before, now)
			}
			w.final[id] = now
		}
	}
}

// added learns of a new job. plain is true if the entry's command is a plain retry.
func (w *pipelines) added(id uint64, plain bool) {
	j, _ := w.m.Job(fsm.JobID(id))
	l, origin := j.GetLimits(), uint64(fsm.OriginOf(j))
	s := w.steps[origin]
	switch named := slices.Contains(w.named, origin); {
	case s == nil:
		s = &pipelineStep{origin: id, batch: l.GetBatch(), after: l.GetAfter(), isBatch: l.GetOpen(), tolerant: l.GetWhen() == logv1.When_WHEN_ENDED}
		if w.steps[id] = s; s.batch != 0 {
			w.steps[s.batch].members = append(w.steps[s.batch].members, id)
		}
		if l.GetCallback() {
			s.callbackOf, w.steps[s.after[0]].hasCallback = s.after[0], true
			w.seen["a callback was copied"] += int(count(j.GetRetryOf() != 0))
		}
		if from := w.ofJob[j.GetRetryOf()]; from != nil && (from.stopped || !l.GetCallback()) {
			w.failf("job %d is a copy of job %d", id, j.GetRetryOf())
		}
	case s.successes > 0:
		w.failf("step %d has succeeded, and was retried as job %d", origin, id)
	case !named && (s.stopped || s.batch != 0 && w.steps[s.batch].abandoned && s.state == logv1.State_STATE_CANCELLED):
		w.failf("step %d was cancelled on purpose, and returned as job %d", origin, id)
	default:
		s.byHand = named && plain || s.byHand && s.causedBy != 0 // a repaired child continues a parent that had started
		w.seen["a job came back"] += int(count(!named && s.state == logv1.State_STATE_CANCELLED))
	}
	s.job, s.busySince, s.started, s.stopped, s.abandoned, w.ofJob[id] = id, w.index, false, false, false, s
}

// checkStart is for a job that becomes pending for the first time.
func (w *pipelines) checkStart(s *pipelineStep) {
	if s.claims > 0 {
		w.failf("job %d started while an earlier job of its step was running", s.job)
	}
	for _, id := range slices.Concat(s.after, s.members) {
		need := w.steps[id]
		if busy := w.busyIn(need); busy != nil && w.rules >= 9 && !w.lossy && !w.isOld(need) {
			w.failf("job %d started before job %d had ended", s.job, busy.job)
		}
		if need.successes == 0 && !s.tolerant && !s.byHand {
			w.failf("job %d started although its prerequisite %d has not succeeded", s.job, need.job)
		}
	}
}

// isOld reports whether a step is a batch that may have been counted before the upgrade.
func (w *pipelines) isOld(s *pipelineStep) bool {
	return s.isBatch && s.job == s.origin && s.busySince < w.upgradedAt
}

// busyIn returns a step in a tree that has been unfinished since before this entry, or nil. A batch
// that has started, or was deleted, is no longer concerned with its members.
func (w *pipelines) busyIn(s *pipelineStep) *pipelineStep {
	if s.claims > 0 || !isFinal(s.state) && s.busySince < w.index {
		return s
	}
	for _, id := range s.children {
		if busy := w.busyIn(w.steps[id]); busy != nil && s.stored && s.busySince < w.index && (s.successes == 0 || busy.busySince < s.succeededAt) {
			return busy
		}
	}
	for _, id := range s.members {
		if busy := w.busyIn(w.steps[id]); busy != nil && s.stored && !s.started && s.busySince < w.index && !w.isOld(s) {
			return busy
		}
	}
	return nil
}

// claimed checks that a job can read the results that its counts describe.
func (w *pipelines) claimed(claim *logv1.ClaimResult) {
	j := claim.GetJob()
	s := w.ofJob[j.GetId()]
	w.held[claim.GetFence()] = j.GetId()
	s.claims, w.generations[claim.GetFence()] = s.claims+1, s.generation
	s.lacksRoom = false
	w.checkCheckpoints(s)
	var listed, succeeded uint64
	missing := w.m.Prerequisites(fsm.JobID(j.GetId()), 0, func(one *logv1.Job) bool {
		listed, succeeded = listed+1, succeeded+uint64(count(one.GetState() == logv1.State_STATE_SUCCEEDED))
		if of := w.steps[s.callbackOf]; of != nil {
			of.calledBackOn = max(of.calledBackOn, one.GetId())
		}
		if !isFinal(one.GetState()) && !w.lossy {
			w.failf("job %d reads the unfinished job %d", j.GetId(), one.GetId())
		}
		return true
	})
	if w.lossy || s.callbackOf != 0 && s.job != s.origin { // a finished callback keeps nothing
		return
	}
	if want := uint64(len(s.after) + len(s.members)); missing > 0 || listed != want || succeeded != j.GetPrerequisites().GetSucceeded() {
		w.failf("job %d reads %d of its %d prerequisites, of which %d succeeded, and counts %v", j.GetId(), listed, want, succeeded, j.GetPrerequisites())
	}
}

// repairTheRest stops the failures, and repairs one step at a time.
func (w *pipelines) repairTheRest() {
	if w.rules < 9 {
		w.upgrade()
	}
	w.apply(settingsCommand(&logv1.Settings{MaxJobsPerUser: proto.Int64(0)}))
	w.work()
	tried := map[uint64]bool{}
	for {
		for before := -1; before != w.m.Totals().Final; w.apply(nil) { // until retention has caught up
			before = w.m.Totals().Final
		}
		left := w.all(func(s *pipelineStep) bool {
			return isUnsuccessful(s) && !s.stopped && !tried[s.origin] && s.callbackOf == 0
		})
		if len(left) == 0 {
			break
		}
		s := pick(&w.dice, left...)
		tried[s.origin] = true
		w.repairAndCheck(s)
	}
	for _, s := range w.steps {
		if s.hasCallback && s.calledBackOn != s.job && !s.muted && !w.lossy {
			w.failf("no callback saw the outcome of job %d", s.job)
		}
	}
	w.seen["retention deleted a job"] += int(count(w.m.Totals().Final < len(w.ofJob) && !w.lossy))
	w.nowMs += 30 * dayMillis
	for range 2 * len(w.ofJob) {
		if w.apply(nil); w.m.Totals().Final == 0 {
			w.drain()
			w.compareTwin()
			if left := w.m.CheckpointsStored(); left > 0 {
				w.failf("%d checkpoints outlived their jobs", left)
			}
			return
		}
	}
	w.failf("%d finished jobs are kept forever", w.m.Totals().Final)
}

func (w *pipelines) repairAndCheck(s *pipelineStep) {
	doomed, first := w.isDoomed(s), w.m.Totals().Enqueued+1
	canReturn := w.all(func(d *pipelineStep) bool {
		return d.state == logv1.State_STATE_CANCELLED && !d.stopped && !d.abandoned && !w.isAbandoned(d) && !d.started && (d.batch == 0 || w.isOpenTo(d.batch)) && d.byFailure
	})
	parent := w.steps[s.parent]
	bringsBack := parent != nil && parent.stored && parent.causedBy != 0 && !s.disowned && !doomed && (parent.batch == 0 || w.isOpenTo(parent.batch)) &&
		!w.isAbandoned(parent)
	if bringsBack { // a callback that has been copied is represented by its copy
		j, _ := w.m.Job(fsm.JobID(parent.job))
		bringsBack = j.GetRetriedAs() == 0
	}
	plan := w.m.Insight().PlanRepair(func(*logv1.Job) {})
	_ = plan.Add(fsm.JobID(s.job), true)
	number := w.repair(s).GetRetry().GetRepair()
	w.drain()
	report, ended := w.m.Repair(number)
	if made := w.m.Totals().Enqueued + 1 - first; !ended || report.Retried != made || plan.Retried < made || plan.Retried > made && plan.Refusal == nil ||
		(plan.Refusal == nil) != (report.Refusal == nil) && !w.lossy {
		w.failf("the repair made %d jobs, reports %+v, and planned %+v", made, report, plan.RepairReport)
	}
	last := w.m.Totals().Enqueued
	if w.work(); w.lossy {
		return
	}
	if doomed == (s.successes == 1) || doomed && report.Refusal == nil {
		w.failf("step %d needs a job that was cancelled on purpose: %v; its repair ended as %v with %+v", s.origin, doomed, s.state, report)
	}
	if bringsBack && parent.successes == 0 {
		w.failf("the repair of step %d did not bring back its parent, job %d", s.origin, parent.job)
	}
	w.seen["a child brought back its parent"] += int(count(bringsBack))
	for _, d := range canReturn {
		needs := slices.Concat(d.after, d.members)
		fixed := slices.ContainsFunc(needs, func(id uint64) bool { return w.steps[id].job >= first })
		// A child that its parent retries later is no part of the repair.
		lacked := slices.ContainsFunc(needs, func(id uint64) bool {
			need := w.steps[id]
			return need.successes == 0 || need.parent != 0 && need.job > last
		})
		if fixed && d.successes == 0 && !lacked {
			w.failf("the repair of step %d did not bring back job %d", s.origin, d.job)
		}
	}
	w.seen["a repaired job succeeded"] += s.successes
	w.seen["a repair needed a stopped job"] += int(count(doomed))
	w.seen["a repair retried several jobs"] += int(count(report.Retried > 3))
}

// isOpenTo reports whether a batch is stored, and has not cancelled its members.
func (w *pipelines) isOpenTo(batch uint64) bool {
	return w.steps[batch].stored && !w.steps[batch].abandoned
}

// isDoomed reports whether a step cannot succeed without one that was cancelled on purpose. A repair
// can reach a member before the batch that brings it back, so this searches until it finds no new step.
func (w *pipelines) isDoomed(s *pipelineStep) (doomed bool) {
	repaired := map[uint64]bool{}
	for before := -1; before < len(repaired); {
		before = len(repaired)
		doomed = w.needsStopped(s, map[uint64]bool{s.origin: true}, repaired)
	}
	return doomed
}

// needsStopped is one search of isDoomed. It adds the steps that the repair retries to repaired.
func (w *pipelines) needsStopped(s *pipelineStep, visited, repaired map[uint64]bool) (found bool) {
	if repaired[s.origin] = true; s.tolerant {
		return false
	}
	for _, id := range slices.Concat(s.after, s.members) {
		need := w.steps[id]
		if need.successes > 0 || visited[id] {
			continue
		}
		inCancelledBatch := need.batch != 0 && !repaired[need.batch] && !w.isOpenTo(need.batch) &&
			(need.state == logv1.State_STATE_CANCELLED || w.steps[need.batch].abandoned && w.steps[need.batch].stored)
		if visited[id] = true; need.stopped || inCancelledBatch || w.isAbandoned(need) && !visited[need.parent] || w.needsStopped(need, visited, repaired) {
			found = true
		}
	}
	return found
}
