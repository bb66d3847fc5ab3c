package fairlane

import (
	"context"
	"errors"
	"slices"

	"github.com/fairlane-scheduler/fairlane/client/internal/savederror"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// stepFailure is a saved error that the handler has received.
type stepFailure struct {
	op     *operation
	number uint64
}

func (r *resumption) noteFailure(op *operation, number uint64, err error) {
	id := savederror.Identify(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures[id] = append(r.failures[id], stepFailure{op, number})
	r.hasErrors, r.replayedError = true, r.replayedError || op.record != nil
}

// raised returns the numbers of the saved errors that err is or wraps. Many steps can return one
// sentinel, so each occurrence stands for the latest, with the steps inside it. r.mu is held.
func (r *resumption) raised(err error) (numbers []uint64) {
	id := savederror.Identify(err)
	var outer *operation
	for i, failure := range slices.Backward(r.failures[id]) {
		if outer != nil && failure.op.parent != outer {
			break
		}
		outer, numbers, r.failures[id] = failure.op, append(numbers, failure.number), r.failures[id][:i]
	}
	if outer == nil {
		for _, cause := range savederror.Causes(err) {
			numbers = append(numbers, r.raised(cause)...)
		}
	}
	return numbers
}

// forget tells the cluster that the handler has failed, so that failed steps can run again.
func (r *resumption) forget(err error) {
	r.mu.Lock()
	var forget *fairlanev1.ForgetErrors
	if r.hasErrors && r.suspended == nil && r.aborted == nil && r.attempt.Err() == nil {
		forget = &fairlanev1.ForgetErrors{Raised: r.raised(err)}
	}
	r.mu.Unlock()
	if forget == nil {
		return
	}
	if err := r.send(r.attempt, &fairlanev1.SaveCheckpointsRequest{Forget: forget}, nil); err != nil && r.attempt.Err() == nil {
		r.warn("cannot clear the errors of failed steps, so the next attempt gets them again", "err", err)
	}
}

// checkSignal precedes the delivery of a signal's value, which may approve what another path proposed.
func (r *resumption) checkSignal(ctx context.Context, name string) error {
	r.mu.Lock()
	rec := r.records[checkpointKey{checkpointWait, "signal:" + name}]
	twice := rec.satisfied
	rec.satisfied = true
	r.abandoned = slices.DeleteFunc(r.abandoned, func(rec *record) bool { return rec.called })
	diverged := len(r.abandoned) > 0
	var check *fairlanev1.CheckPath
	if r.retried {
		check = &fairlanev1.CheckPath{Signal: name, Skipped: r.skipped(), Last: r.last}
	}
	r.mu.Unlock()
	if twice {
		r.warn("one signal has satisfied a second wait of the same name; to wait for a new signal, give each wait its own name", "signal", name)
	}
	if diverged {
		r.warn("the handler receives a signal, but has not called a concurrent step or wait of an earlier attempt; it may have taken another path", "signal", name)
	}
	if check == nil {
		return nil
	}
	err := r.send(ctx, &fairlanev1.SaveCheckpointsRequest{CheckPath: check}, nil)
	if errors.Is(err, ErrPathChanged) {
		err = Discard(err)
	}
	return r.failAttempt(err)
}
