package fairlane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fairlane-scheduler/fairlane/client/internal/goroutine"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	maxWaitTime = 30 * 24 * time.Hour
	// maxWaits limits the waits in one request, and maxWaitsPerSave those that a save polls.
	maxWaits        = 1000
	maxWaitsPerSave = 100
	pollInterval    = time.Second
)

// Sleep waits for d without holding a slot. Like the other waits, it returns [ErrSuspended] once the
// handler has nothing else to do, and the handler runs again when the time is up. The time counts
// from the first call with this name, so a later attempt does not sleep again.
//
// d is at most 30 days. If it is 0 or less, Sleep returns immediately. Each sleep of an attempt needs
// its own name. See docs/features/replay.md.
func Sleep(ctx context.Context, job RunningJob, name string, d time.Duration) error {
	if err := checkName("sleep", name); err != nil {
		return Discard(err)
	}
	if d > maxWaitTime {
		return Discard(invalidArgument("duration", fmt.Sprintf("of the sleep %q is %v; it must be at most 30 days", name, d)))
	}
	r, key := job.resumption(), checkpointKey{checkpointWait, "sleep:" + name}
	if err := r.begin(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	twice, begun := r.completed[key], r.records[key] != nil
	r.completed[key] = true
	r.mu.Unlock()
	if twice {
		return usedTwice("sleep", name)
	}
	if d <= 0 && !begun { // a sleep until a fixed time keeps its place in a replay
		return nil
	}
	wait := &fairlanev1.NewWait{Name: key.name, TimeoutMs: max((d + time.Millisecond - 1).Milliseconds(), 1)}
	return r.wait(ctx, wait, func(_ context.Context, over bool) error {
		switch {
		case over:
			return nil
		case r.cluster == noCluster{}:
			return errNoWorker
		}
		return &Error{Reason: ErrClusterTooOld, Message: "a sleep needs format version 10; upgrade every node of the cluster"}
	})
}

// wait blocks until a wait is over and its turn has come, and then calls read for the outcome. An
// older cluster knows no waits, so over is false there, and read returns a *suspension if it finds none.
func (r *resumption) wait(ctx context.Context, wait *fairlanev1.NewWait, read func(ctx context.Context, over bool) error) error {
	ctx = unobserved(ctx)
	op, err := r.call(ctx, wait.GetName(), r.callWait)
	if err != nil {
		return err
	}
	defer r.end(op)
	steady, cancel := until(context.WithoutCancel(ctx), r.attempt)
	defer cancel()
	if op.record.received { // the handler's own deadline must not take it back
		ctx = steady
	}
	if err := r.catchUp(steady, op); err != nil {
		return err
	}
	if !r.replay.Load() {
		if err := r.confirm(); err != nil {
			return err
		}
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if !r.replay.Load() {
		return r.blockIfSuspended(ctx, op, read(steady, false))
	}
	for reopened := false; ; reopened = true {
		if err := r.beginWait(steady, op, wait); err != nil {
			return permanent(err)
		}
		if err := r.await(ctx, op); err != nil {
			return err
		}
		if err := r.showSkipped(steady, op.order); err != nil {
			return r.failAttempt(err)
		}
		err := read(steady, true)
		if errors.Is(err, ErrStore) {
			return r.failAttempt(err)
		}
		if !errors.Is(err, ErrSuspended) {
			return err
		}
		r.reopen(op)
		if reopened {
			return r.blockIfSuspended(ctx, op, err)
		}
	}
}

// reopen takes back the end of a wait for children, one of which has been retried since.
func (r *resumption) reopen(op *operation) {
	r.mu.Lock()
	defer r.unlock()
	r.delivering, op.queued, op.record.order = nil, false, 0
	r.replaying--
	op.record.addCaller(op)
}

func (rec *record) addCaller(op *operation) {
	if rec.callers == nil {
		rec.callers = map[*operation]bool{}
	}
	rec.callers[op] = true
}

func (r *resumption) callWait(ctx context.Context, name string) *operation {
	caller := goroutine.ID()
	r.mu.Lock()
	defer r.unlock()
	op, key := r.newOperation(ctx), checkpointKey{checkpointWait, name}
	// The suspension of one branch often cancels the others, so they need time to call an operation.
	// Every request of a script has its own goroutine.
	op.goroutine, r.concurrent = caller, r.concurrent || caller != r.slot.goroutine && !r.script
	if r.records[key] == nil {
		r.records[key] = &record{checkpointKey: key, after: op.after}
	}
	rec := r.records[key]
	op.record, rec.called = rec, true
	switch {
	case ctx.Err() != nil && !rec.received:
	case rec.order > 0:
		r.queue(op, rec.order, r.sequence)
	default:
		rec.addCaller(op)
	}
	return op
}

// beginWait sends a wait unless it is over, and marks it as blocked if it is still open.
func (r *resumption) beginWait(ctx context.Context, op *operation, wait *fairlanev1.NewWait) error {
	wait.After, wait.Parent, wait.IdleMs = op.after, op.parentKey(), op.idle.Milliseconds()
	r.mu.Lock()
	over, awaits := op.queued, len(wait.GetChildren()) > 0 && r.isAlone(op) && !r.isReleasing()
	r.mu.Unlock()
	if over {
		return nil
	}
	// The first request orders all waits that ended during the suspension, so no other may overtake it.
	if err := r.reopening.enter(ctx); err != nil {
		return err
	}
	others := slices.DeleteFunc(r.openWaits, func(rec *record) bool { return rec == op.record })
	if r.openWaits = nil; len(others) > 0 {
		defer r.reopening.leave()
	} else {
		r.reopening.leave()
	}
	waits := append(pollsOf(others[max(len(others)+1-maxWaits, 0):]), wait)
	req := &fairlanev1.SaveCheckpointsRequest{Waits: waits, AwaitChildren: awaits}
	return r.sendPatiently(ctx, req, func(*fairlanev1.SaveCheckpointsResponse) { r.setBlocked(op, !op.queued) })
}

// isAlone reports whether nothing is open but an operation and the steps around it. r.mu is held.
func (r *resumption) isAlone(op *operation) bool {
	for ; op != nil; op = op.parent {
		if r.scopeOf(op).open > 1 {
			return false
		}
	}
	return true
}

func pollsOf(records []*record) (waits []*fairlanev1.NewWait) {
	for _, rec := range records {
		waits = append(waits, &fairlanev1.NewWait{Name: rec.name})
	}
	return waits
}

// blockedRecords returns the distinct records of the blocked waits, oldest first. r.mu is held.
func (r *resumption) blockedRecords() (records []*record) {
	byNumber := map[uint64]*record{}
	for op := range r.blocked {
		if op.record != nil && op.plain == nil {
			byNumber[op.record.number] = op.record
		}
	}
	for _, number := range slices.Sorted(maps.Keys(byNumber)) {
		records = append(records, byNumber[number])
	}
	return records
}

// updateWait applies what the cluster says about a wait. r.mu is held.
func (r *resumption) updateWait(name string, status *fairlanev1.WaitStatus) {
	rec := r.records[checkpointKey{checkpointWait, name}]
	if rec.order > 0 {
		return
	}
	rec.number, rec.order, rec.after = status.GetNumber(), status.GetOrder(), status.GetAfter()
	if rec.order == 0 {
		rec.hold = time.Duration(status.GetHoldMs()) * time.Millisecond
		wait := pollInterval
		if status.GetRemainingMs() > 0 {
			wait = min(wait, time.Duration(status.GetRemainingMs())*time.Millisecond)
		}
		if due := time.Now().Add(wait); r.nextPoll.IsZero() || due.Before(r.nextPoll) {
			r.nextPoll = due
		}
		return
	}
	for op := range rec.callers {
		r.setBlocked(op, false)
		r.queue(op, rec.order, r.sequence)
	}
	rec.callers = nil
}

// poll asks whether waits are over.
func (r *resumption) poll(waits []*fairlanev1.NewWait) {
	var err error
	for part := range slices.Chunk(waits, maxWaits) {
		err = errors.Join(err, r.send(r.attempt, &fairlanev1.SaveCheckpointsRequest{Waits: part}, nil))
	}
	r.mu.Lock()
	defer r.unlock()
	if r.polling = false; err != nil {
		r.nextPoll = time.Now().Add(pollInterval)
	}
}
