package fairlane

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/client/internal/goroutine"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// longGrace is how long an attempt with concurrent branches has to be idle before it is suspended.
const longGrace = time.Second

// idleness decides when an attempt has nothing left to do but wait.
type idleness struct {
	// busy counts the requests and open operations, except blocked waits and the steps around them.
	busy int
	// mustRelease is true once the cluster has no space for another step.
	mustRelease bool
	// parked is true if that or a shutdown keeps a step from starting. That step counts as blocked.
	parked bool
	// blocked numbers the blocked waits in the order in which they blocked.
	blocked    map[*operation]int
	blocks     int
	concurrent bool      // a step's function has run beside another operation, or a branch has called a wait
	nextPoll   time.Time // zero if no wait is known to be open
	polling    bool
}

// suspension is the error of a wait that suspends the job.
type suspension struct {
	wait    string // the name of the first wait, or empty for children
	request *fairlanev1.Suspend
	// began is set while the handler could turn out to have been busy.
	began time.Time
	// receivers has the goroutines of the waits. Whatever they do next is their reaction.
	receivers map[uint64]bool
}

func untilChildrenEnd() *suspension { return &suspension{request: &fairlanev1.Suspend{}} }

func (s *suspension) Error() string {
	switch kind, name, _ := strings.Cut(s.wait, ":"); kind {
	case "signal":
		return fmt.Sprintf("fairlane: the job is suspended until it gets the signal %q", name)
	case "sleep":
		return fmt.Sprintf("fairlane: the job is suspended until the sleep %q ends", name)
	}
	return "fairlane: the job is suspended until its children have ended"
}

func (s *suspension) Unwrap() []error { return []error{ErrSuspended, ErrSnoozed} }

// setBlocked marks a wait as blocked or not. r.mu is held.
func (r *resumption) setBlocked(op *operation, blocked bool) {
	if op.blocked == blocked {
		return
	}
	change := -1
	if op.blocked = blocked; blocked {
		r.blocks++
		change, r.blocked[op], r.active = 1, r.blocks, time.Now()
	} else {
		delete(r.blocked, op)
	}
	r.busy -= change
	for step := op.parent; step != nil; step = step.parent {
		before := step.blockedWaits
		step.blockedWaits += change
		if step.running && (before == 0 || step.blockedWaits == 0) {
			r.busy -= change
		}
	}
}

// blockIfSuspended returns any error but a *suspension. That stands for a wait that the cluster has no
// open record of, which blocks until the job is suspended.
func (r *resumption) blockIfSuspended(ctx context.Context, op *operation, err error) error {
	s, ok := errors.AsType[*suspension](err)
	if !ok {
		return err
	}
	r.mu.Lock()
	if op.record != nil {
		delete(op.record.callers, op)
	}
	op.plain = s
	r.setBlocked(op, true)
	r.unlock()
	return r.await(ctx, op)
}

// watchIdle releases or suspends an attempt that is idle, and otherwise polls. r.mu is held.
func (r *resumption) watchIdle(a *alarm) {
	limited := r.grants.waiting // these steps count as blocked, but cannot suspend the job
	release := r.parked || len(limited) > 0 && (limited[0].overdue || r.isReleasing())
	if release && r.busy == 0 {
		r.claim.cancel(ErrDraining)
		r.abort(ErrDraining)
		return
	}
	if len(r.blocked) == len(limited) {
		return
	}
	if r.busy == 0 && len(limited) == 0 {
		if !a.reached(r.active.Add(r.pace.grace)) && !r.concurrent {
			return
		}
		grace := r.grace()
		if a.reached(r.active.Add(grace)) {
			r.suspend()
			return
		}
		if grace < longGrace {
			return
		}
	}
	if !r.polling && !r.nextPoll.IsZero() && a.reached(r.nextPoll) {
		r.polling, r.nextPoll = true, time.Time{}
		go r.poll(pollsOf(r.blockedRecords()))
	}
}

// grace returns how long the attempt has to be idle. A wait may have lost a race, and the
// handler may be working outside a step.
func (r *resumption) grace() time.Duration {
	grace, hold := r.pace.grace, time.Duration(math.MaxInt64)
	for op := range r.blocked {
		if op.plain != nil {
			hold = 0
		} else {
			hold = min(hold, op.record.hold)
		}
		if r.concurrent || op.plain == nil && op.record.after < r.delivered {
			grace = longGrace
		}
	}
	return grace + hold
}

// suspend makes all blocked waits return ErrSuspended. r.mu is held.
func (r *resumption) suspend() {
	defer r.halt()
	var plain *operation
	for op, position := range r.blocked {
		if op.plain != nil && (plain == nil || position < r.blocked[plain]) {
			plain = op
		}
	}
	if plain != nil {
		r.suspended = plain.plain
		return
	}
	records := r.blockedRecords()
	s := &suspension{wait: records[0].name, request: &fairlanev1.Suspend{}, began: time.Now(), receivers: map[uint64]bool{}}
	for op := range r.blocked {
		s.receivers[op.goroutine] = true
	}
	for _, rec := range records {
		s.request.Waits = append(s.request.Waits, rec.number)
	}
	if r.replayedError {
		s.request.Skipped = r.skipped()
	}
	r.suspended = s
}

// wentOn notes that the calling goroutine has called an operation, or that the handler or a step has
// returned err. After a suspension, that can mean that the attempt was not idle. r.mu is held.
func (r *resumption) wentOn(err error) {
	s := r.suspended
	if s == nil || s.began.IsZero() {
		return
	}
	if err != nil && (errors.Is(err, ErrSuspended) || strings.Contains(err.Error(), s.Error())) || s.receivers[goroutine.ID()] {
		return
	}
	busyMs := time.Since(s.began).Milliseconds() + 1
	if s.began = (time.Time{}); !r.closed {
		s.request.BusyMs = busyMs
	} else if r.claim != nil {
		go r.reportBusy(busyMs)
	}
}

// reportBusy is for a branch that has outlived the handler, whose outcome may have been sent.
func (r *resumption) reportBusy(busyMs int64) {
	res, err := r.cluster.SaveCheckpoints(r.session, &fairlanev1.SaveCheckpointsRequest{BusyMs: busyMs})
	switch {
	case err != nil && r.session.Err() == nil:
		r.warn("cannot resume the job for a step or a wait that was called after its suspension", "err", err)
	case res.GetWarning() != "":
		r.warn(res.GetWarning())
	}
}
