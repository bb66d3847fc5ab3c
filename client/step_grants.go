package fairlane

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/scripted"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// ReleaseAfter releases a job whose [Step] has waited for a named limit for d, once none of its steps is
// running. That frees its slot and its coordinator, and code outside steps runs again. It applies to the
// given kinds or, without any, to all other kinds. By default, and if d is 0, the job keeps its slot.
// Run returns [ErrInvalidArgument] if d is negative. See docs/features/step-limits.md.
func ReleaseAfter(d time.Duration, kinds ...string) WorkerOption {
	if len(kinds) == 0 {
		kinds = []string{""}
	}
	return func(c *workerConfig) {
		for _, kind := range kinds {
			c.releaseAfter[kind] = d
		}
	}
}

// grantWait is how long the cluster holds one AwaitSteps request.
const grantWait = 10 * time.Second

// grants counts an attempt's unsaved steps against the cluster's grant; see "Limits on steps" in
// docs/replay-protocol.md. The resumption's mutex guards it.
type grants struct {
	latest *fairlanev1.StepGrant // nil unless a limit applies to steps
	paid   uint32
	// running counts the started steps that enclose no counted step.
	running uint32
	reports uint32 // of costs, for which no step has ended yet
	waiting []*stepWaiter
	waited  bool
	// asked is the grant that the waiting steps of the latest request need.
	asked uint32
	// interrupt aborts a poll whose counts are out of date. It is nil unless pollGrants runs.
	interrupt context.CancelFunc
}

type stepWaiter struct {
	op      *operation
	since   time.Time
	overdue bool // the cluster has refused it for as long as ReleaseAfter allows
	granted chan struct{}
}

func (g *grants) isOpen() bool { return g.paid+g.running < g.latest.GetSteps() }

// report returns the counts for a request.
func (g *grants) report() *fairlanev1.StepCounts {
	if g.latest == nil {
		return nil
	}
	counts := &fairlanev1.StepCounts{Paid: g.paid, Running: g.running, Waiting: uint32(len(g.waiting))}
	g.asked = 0
	if len(g.waiting) > 0 {
		g.asked = g.paid + g.running + counts.GetWaiting()
	}
	return counts
}

// acceptGrant adopts the grant of a response, unless a later one has overtaken it. r.mu is held.
func (r *resumption) acceptGrant(grant *fairlanev1.StepGrant) {
	if grant != nil && r.claim != nil && grant.GetRevision() >= r.grants.latest.GetRevision() {
		r.grants.latest = grant
		r.moveDeadline()
	}
}

func (r *resumption) moveDeadline() {
	if g := &r.grants; g.waited && r.claim.timed != nil {
		r.claim.timed.setRemaining(time.Duration(g.latest.GetRemainingRunMs())*time.Millisecond, len(g.waiting) > 0)
	}
}

// noteCost counts a cost report toward the next step that ends.
func (r *resumption) noteCost() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.grants.reports = min(r.grants.reports+1, max(r.grants.running, 1))
}

// isReleasing reports whether the job should be released instead of starting a step. r.mu is held.
func (r *resumption) isReleasing() bool {
	return r.claim != nil && (r.mustRelease || r.claim.lane.session.draining.Load())
}

// awaitGrant blocks until the job's limits admit a step. The caller then calls leaveGrants, even after an error.
func (r *resumption) awaitGrant(ctx context.Context, op *operation) error {
	w := r.enterGrants(op)
	if w == nil {
		return nil
	}
	caller := scripted.Caller(ctx)
	for drain := r.claim.lane.session.drainBegun; ; drain = nil {
		select {
		case <-drain:
			r.mu.Lock()
			r.unlock()
			continue
		case <-w.granted:
			if err := r.confirm(); err != nil {
				return r.failAttempt(err)
			}
		case <-caller.Done():
		case <-r.attempt.Done():
		case <-r.halted:
		}
		r.mu.Lock()
		err := cmp.Or(r.refusal(ctx), context.Cause(caller))
		r.mu.Unlock()
		return err
	}
}

// enterGrants counts a step, and returns nil if it can start without waiting.
func (r *resumption) enterGrants(op *operation) *stepWaiter {
	r.mu.Lock()
	g := &r.grants
	if g.latest == nil {
		r.mu.Unlock()
		return nil
	}
	defer r.unlock()
	inherits := op.parent.isLeaf()
	if inherits {
		g.running--
	}
	if op.parent != nil {
		op.parent.countedInside++
	}
	op.counted = true
	if g.isOpen() && (inherits || len(g.waiting) == 0) || r.enclosesRecords(op) {
		g.running++
		return nil
	}
	w := &stepWaiter{op: op, since: time.Now(), granted: make(chan struct{})}
	g.waiting, g.waited = append(g.waiting, w), true
	r.setBlocked(op, true)
	r.moveDeadline()
	if g.interrupt == nil {
		g.interrupt = func() {}
		go r.pollGrants()
	}
	return w
}

// enclosesRecords reports whether a step replays operations, whose order a wait would change. r.mu is held.
func (r *resumption) enclosesRecords(op *operation) bool {
	for _, rec := range r.records {
		if rec.listed.GetParent() == op.key {
			return true
		}
	}
	return false
}

func (op *operation) isLeaf() bool { return op != nil && op.counted && op.countedInside == 0 }

// leaveGrants removes a step whose function has ended or will not start.
func (r *resumption) leaveGrants(op *operation) {
	if !op.counted { // only the caller's goroutine writes it
		return
	}
	r.mu.Lock()
	defer r.unlock()
	g := &r.grants
	switch {
	case op.blocked && r.attempt.Err() != nil:
		return // the cluster must see that the job is released while it waits
	case op.blocked:
		r.endGrantWait(slices.IndexFunc(g.waiting, func(w *stepWaiter) bool { return w.op == op }))
	default:
		if op.isLeaf() {
			g.running--
		}
		if g.reports > 0 {
			g.reports--
			g.paid++
		}
	}
	op.counted = false
	if op.parent != nil {
		op.parent.countedInside--
	}
	if op.parent.isLeaf() {
		g.running++
	}
}

// admitSteps starts the waiting steps that the grant covers. r.mu is held.
func (r *resumption) admitSteps() {
	for g := &r.grants; len(g.waiting) > 0 && g.isOpen() && !r.isReleasing(); g.running++ {
		close(g.waiting[0].granted)
		r.endGrantWait(0)
	}
}

func (r *resumption) endGrantWait(i int) {
	g := &r.grants
	r.setBlocked(g.waiting[i].op, false)
	g.waiting = slices.Delete(g.waiting, i, i+1)
	r.moveDeadline()
	if g.interrupt != nil {
		g.interrupt()
	}
}

// pollGrants sends AwaitSteps until no step waits, and the cluster knows that.
func (r *resumption) pollGrants() {
	r.mu.Lock()
	defer r.unlock()
	g := &r.grants
	// An open grant that no step takes means that the job is about to be released.
	for r.stopped() == nil && (len(g.waiting) > 0 && !g.isOpen() || len(g.waiting) == 0 && g.asked > g.latest.GetSteps()) {
		r.pollGrant()
	}
	g.interrupt = nil
}

// pollGrant sends one request. r.mu is held, except during the request.
func (r *resumption) pollGrant() {
	g, c := &r.grants, r.claim
	byKind := c.lane.session.worker.config.releaseAfter
	patience, named := byKind[c.raw.Kind]
	if !named {
		patience = byKind[""]
	}
	var first *stepWaiter
	var wait time.Duration
	if len(g.waiting) > 0 {
		first, wait = g.waiting[0], min(grantWait, r.lease/3)
		if patience > 0 && !first.overdue {
			wait = min(wait, max(patience-time.Since(first.since), 0)+time.Millisecond)
		}
	}
	r.sequence++
	r.noteReturned(r.sequence) // it brings no outcome, so none has to wait for it
	asked := g.asked
	req := &fairlanev1.AwaitStepsRequest{
		Session: c.lane.session.id, Fence: c.fence, Sequence: r.sequence, Cost: r.cost.Load(), Steps: g.report(), WaitMs: wait.Milliseconds(),
	}
	ctx, cancel := context.WithCancel(r.attempt)
	defer cancel()
	g.interrupt = cancel
	r.unlock()

	sent := r.client.clock.now()
	res, err := sendForClaim(ctx, c, (*node).AwaitSteps, req)
	switch {
	case res.GetCancelled():
		c.cancel(ErrCancelled)
	case isQuota(err):
		sleep(ctx, jitter(pauseMost))
	case ctx.Err() == nil:
		_ = r.failAttempt(err)
	}

	r.mu.Lock()
	if err != nil {
		g.asked = max(g.asked, asked) // the cluster may not have these counts
		return
	}
	if first != nil && patience > 0 {
		first.overdue = time.Since(first.since) >= patience
	}
	r.noteConfirmed(sent)
	r.acceptGrant(res.GetGrant())
	if r.stopped() == nil {
		r.admitSteps()
	}
}
