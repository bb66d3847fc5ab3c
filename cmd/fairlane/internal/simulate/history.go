package simulate

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/trace"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// history is what is drawn from a replay to live through its time again. Jobs and sessions have their recorded numbers here.
type history struct {
	from, to int64 // wall clock, ms
	// present are the workers that live when the window begins.
	present []*workerLife
	// held jobs ran in the hands of those when the window began.
	held  []uint64
	steps []step // by time
	plans map[uint64]*plan
	means map[meanKey]*mean
	// retries has the retry in place, or the copy of a callback, by the job that it follows. origins has
	// the origin of each retry in place.
	retries, origins map[uint64]uint64
	// children has the origins of those that were enqueued in the window, after the job lastBefore.
	children   map[uint64]bool
	lastBefore uint64
	// limits has the name of each limit that existed at some time.
	limits        map[string]bool
	queues, users nameSet
	// start is the initial state. The file is read only once, because it can be a pipe.
	start *fsm.Snapshot
}

// step is one thing from outside. One field beside at is set.
type step struct {
	at      int64
	jobs    []arrival
	cancel  uint64
	seal    uint64
	retry   *retry
	signal  *logv1.SignalJob
	update  *logv1.UpdateJob
	operate *logv1.Command // settings of queues, users, limits and the cluster
	opens   *workerLife
	leaves  uint64
	drains  uint64 // or takes a drain back
	undo    bool
}

type arrival struct {
	id  uint64 // 0 for a duplicate of a unique job
	job *logv1.NewJob
}

// plan is how the runs of a job went, the first first. Runs that were given back are not in it: they are run again whole.
type plan struct {
	runs []planned
	// letGo is how long its worker took to let go after a cancel.
	letGo int64
	// children have been enqueued since the last of runs.
	children []child
	// stepped: a step has been saved since the last of runs.
	stepped bool
}

type planned struct {
	ms int64
	// atLeast: it ran so long, and nobody saw how long it would have taken.
	atLeast  bool
	outcome  *logv1.Finish // its outcome alone; nil: success
	cost     *int64        // as its worker reported; nil: the estimate stands
	children []child
	stepped  bool
	waits    []*logv1.NewWait // for which it suspended the job
}

// meanKey: an empty queue is the mean over all queues.
type meanKey struct{ kind, queue string }

type mean struct{ sum, count int64 }

// read replays the trace and gives its history and what was observed.
func read(ctx context.Context, path string, mostOrder int) (*history, *observer, trace.Summary, error) {
	h := &history{plans: map[uint64]*plan{}, means: map[meanKey]*mean{}, limits: map[string]bool{}, queues: nameSet{"default": true}, users: nameSet{},
		retries: map[uint64]uint64{}, origins: map[uint64]uint64{}, children: map[uint64]bool{}}
	o := newObserver(mostOrder)
	summary, err := trace.Replay(path, trace.Visitor{
		Begin: func(m *fsm.Machine) {
			at, _ := m.Clocks()
			o.begin(m, at)
			h.start = m.Snapshot()
			if newest, _ := m.Insight().Jobs(fsm.JobFilter{Limit: 1}); len(newest) > 0 {
				h.lastBefore = newest[0].GetId()
			}
			h.noteNames(m)
			for _, l := range m.LimitStatuses(at) {
				h.limits[l.Name] = true
			}
			for _, session := range sorted(o.workers) {
				copied := *o.workers[session]
				h.present = append(h.present, &copied)
			}
			for _, fence := range sorted(o.byFence) {
				if r := o.byFence[fence]; r.session != 0 && r.cancelled == 0 {
					h.held = append(h.held, r.job)
				}
			}
		},
		Batch: func(m *fsm.Machine, b *logv1.Batch, out *fsm.Outcome) error {
			_, ended := o.observe(m, b, out)
			for _, r := range ended {
				h.ran(r, waitsOf(m, r))
			}
			h.gather(m, b, out, o)
			return ctx.Err()
		},
	})
	if err != nil {
		return nil, nil, summary, err
	}
	for _, fence := range sorted(o.byFence) {
		if r := o.byFence[fence]; r.cancelled == 0 {
			h.planOf(r.job).add(planned{ms: o.now - r.start, atLeast: true})
		}
	}
	for _, session := range sorted(o.workers) {
		if w := o.workers[session]; w.closed {
			h.steps = append(h.steps, step{at: w.seen, leaves: session})
		}
	}
	slices.SortStableFunc(h.steps, func(a, b step) int { return int(a.at - b.at) })
	h.from, h.to = o.from, o.now
	return h, o, summary, nil
}

func (h *history) planOf(job uint64) *plan {
	p := h.plans[job]
	if p == nil {
		p = &plan{}
		h.plans[job] = p
	}
	return p
}

func (p *plan) add(r planned) {
	r.children, r.stepped, p.children, p.stepped = p.children, p.stepped, nil, false
	p.runs = append(p.runs, r)
}

// ran notes a run that ended.
func (h *history) ran(r *run, waits []*logv1.NewWait) {
	p, ms := h.planOf(r.job), r.end-r.start
	var cost *int64
	if r.outcome != nil {
		cost = r.outcome.Cost
	}
	switch {
	case r.how == byRelease:
	case r.cancelled > 0:
		p.letGo = r.end - r.cancelled
		p.add(planned{ms: ms, atLeast: true, cost: cost})
	case r.how == byLoss:
		p.add(planned{ms: ms, outcome: failure(&logv1.Failure{Error: "lost", Discard: r.final, RetryAfterMs: proto.Int64(0)})})
	default:
		p.add(planned{ms: ms, outcome: outcomeOf(r.outcome), cost: cost, waits: waits})
		if r.early || r.outcome.GetSnooze().GetLimit() != "" {
			return // its beginning was not seen, or a service rejected it before it did its work
		}
		for _, key := range []meanKey{{r.kind, r.queue}, {r.kind, ""}} {
			if h.means[key] == nil {
				h.means[key] = &mean{}
			}
			h.means[key].sum += ms
			h.means[key].count++
		}
	}
}

func failure(f *logv1.Failure) *logv1.Finish {
	return &logv1.Finish{Outcome: &logv1.Finish_Failure{Failure: f}}
}

// outcomeOf a finish without its results and texts: they decide nothing.
func outcomeOf(f *logv1.Finish) *logv1.Finish {
	switch o := f.GetOutcome().(type) {
	case *logv1.Finish_Failure:
		return failure(&logv1.Failure{Discard: o.Failure.GetDiscard(), RetryAfterMs: o.Failure.RetryAfterMs, Cause: o.Failure.GetCause()})
	case *logv1.Finish_Snooze, *logv1.Finish_Suspend:
		return &logv1.Finish{Outcome: o}
	}
	return nil
}

// gather what came from outside in this batch.
func (h *history) gather(m *fsm.Machine, b *logv1.Batch, out *fsm.Outcome, o *observer) {
	add := func(steps ...step) {
		for _, s := range steps {
			s.at = out.WallMs
			h.steps = append(h.steps, s)
		}
	}
	for i := range out.Events {
		e := &out.Events[i]
		h.queues[e.Queue], h.users[e.User] = true, true
		switch e.Kind {
		case fsm.JobEnqueued:
			h.noteRetry(m, e.Job)
		case fsm.SessionOpened:
			if w := o.workers[uint64(e.Session)]; w != nil {
				copied := *w
				add(step{opens: &copied})
			}
		case fsm.WorkerDraining:
			if w := o.workers[uint64(e.Session)]; w != nil {
				add(step{drains: w.session, undo: !w.draining})
			}
		}
	}
	for i, c := range b.GetCommands() {
		res := out.Results[i]
		if res.GetRefusal() != nil || res.GetIndex() != out.Index || res.GetPlace() != uint32(i) {
			continue // nothing came of it, or it was a repeat
		}
		for _, update := range updatesOf(c, res) {
			add(step{update: update})
		}
		switch op := c.GetOp().(type) {
		case *logv1.Command_Enqueue:
			add(enqueueSteps(op.Enqueue, res.GetEnqueue())...)
		case *logv1.Command_SealBatch:
			add(step{seal: op.SealBatch.GetJob()})
		case *logv1.Command_EnqueueChildren:
			h.noteChildren(o.byFence[op.EnqueueChildren.GetFence()], op.EnqueueChildren, res.GetChildren())
		case *logv1.Command_SaveCheckpoints:
			h.noteSteps(o.byFence[op.SaveCheckpoints.GetFence()], op.SaveCheckpoints, res.GetSave())
			h.noteResumed(res.GetSave().GetResumed())
		case *logv1.Command_SignalJob:
			if res.GetSignal().GetStored() {
				add(signalStep(m, op.SignalJob, res.GetSignal()))
			}
		case *logv1.Command_Retry:
			add(h.retrySteps(m, op.Retry, res.GetRetry())...)
		case *logv1.Command_RetryMany:
			add(h.retryManySteps(m, op.RetryMany, res.GetMany())...)
		case *logv1.Command_Cancel:
			if res.GetCancel().GetCancelled() {
				add(step{cancel: h.currentOf(op.Cancel.GetJob())})
			}
		case *logv1.Command_CancelMany:
			for _, one := range res.GetMany().GetOutcomes() {
				if one.GetChanged() {
					add(step{cancel: one.GetJob()})
				}
			}
		case *logv1.Command_SetQueue, *logv1.Command_DeleteQueue, *logv1.Command_SetUser,
			*logv1.Command_DeleteLimit, *logv1.Command_PauseLimit, *logv1.Command_ResumeLimit:
			add(step{operate: &logv1.Command{Op: c.GetOp()}})
		case *logv1.Command_SetSettings:
			add(step{operate: setSettings(op.SetSettings.GetSettings())})
		case *logv1.Command_SetLimit:
			h.limits[op.SetLimit.GetName()] = true
			add(step{operate: &logv1.Command{Op: op}})
		}
	}
}

// updatesOf returns one update for each job whose priority, start or limits a command changed.
func updatesOf(c *logv1.Command, res *logv1.Result) (updates []*logv1.UpdateJob) {
	if c.GetUpdateJob() != nil && res.GetUpdate().GetChanged() {
		return []*logv1.UpdateJob{c.GetUpdateJob()}
	}
	for _, one := range res.GetMany().GetOutcomes() {
		if many := c.GetUpdateMany(); many != nil && one.GetChanged() {
			updates = append(updates, &logv1.UpdateJob{Job: one.GetJob(), Update: many.GetUpdate()})
		}
	}
	return updates
}

// enqueueSteps returns a step for each job of a command with positions, so that a job's prerequisites
// have their simulated IDs when it arrives. Any other command is one step.
func enqueueSteps(e *logv1.Enqueue, res *logv1.EnqueueResult) (steps []step) {
	jobs := arrivals(e, res)
	size := max(len(jobs), 1)
	if slices.ContainsFunc(e.GetJobs(), func(j *logv1.NewJob) bool { return len(j.GetLimits().GetAfterPositions()) > 0 }) {
		size = 1
	}
	for part := range slices.Chunk(jobs, size) {
		steps = append(steps, step{jobs: part})
	}
	return steps
}

// arrivals of an enqueue: the jobs that it made. Keys that guard against repeats have done their work.
// Duplicates of unique jobs come again too, because they extend a debounce or may find the key free.
// Only their idempotency keys tell them from repeats, so unique jobs keep those.
func arrivals(e *logv1.Enqueue, res *logv1.EnqueueResult) (jobs []arrival) {
	for k, outcome := range res.GetOutcomes() {
		if outcome.GetRefusal() != nil || k >= len(e.GetJobs()) {
			continue
		}
		job := proto.CloneOf(e.GetJobs()[k])
		if l := job.GetLimits(); l != nil {
			for _, position := range l.GetAfterPositions() {
				l.After = append(l.After, res.GetOutcomes()[position].GetJob())
			}
			l.AfterPositions = nil
		}
		unique := job.GetLimits().GetUnique() != ""
		if !unique {
			job.IdempotencyKey = ""
		}
		if !outcome.GetDeduplicated() {
			jobs = append(jobs, arrival{outcome.GetJob(), job})
		} else if unique {
			jobs = append(jobs, arrival{0, job})
		}
	}
	return jobs
}

// again is a job that was retried by hand, as a new one.
func again(m *fsm.Machine, id uint64) []arrival {
	j, ok := m.Job(fsm.JobID(id))
	if !ok {
		return nil
	}
	return []arrival{{id, &logv1.NewJob{Kind: j.GetKind(), Queue: j.GetQueue(), User: j.GetUser(), Priority: j.GetPriority(), Payload: j.GetPayload(),
		PayloadIsJson: j.GetPayloadIsJson(), MemoryBytes: j.GetMemoryBytes(), Limits: j.GetLimits(), Labels: j.GetLabels()}}}
}

// meanOf the recorded runs of a kind, in its queue if there are any there.
func (h *history) meanOf(kind, queue string) (ms int64, ok bool) {
	for _, key := range []meanKey{{kind, queue}, {kind, ""}} {
		if m := h.means[key]; m != nil {
			return (m.sum + m.count/2) / m.count, true
		}
	}
	return 0, false
}
