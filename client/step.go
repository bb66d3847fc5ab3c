package fairlane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fairlane-scheduler/fairlane/client/internal/savederror"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Step returns the value that an earlier attempt saved under name. If there is none, it calls f,
// and returns once the cluster has stored f's value or error. See
// docs/features/resumable-jobs.md#steps.
//
//	outline, err := fairlane.Step(ctx, job, "outline", func(ctx context.Context) ([]string, error) {
//		return model.Outline(ctx, job.Args.Topic, job.StepKey("outline"))
//	})
//
// The value is encoded like a result, and Step returns the decoded copy in every attempt. It is saved
// even if ctx is done by then, unless an outage has interrupted the handler; see [Worker].
// Steps with different names can run concurrently. An error that
// another attempt would repeat, such as a value that is too large, matches [ErrDiscarded].
//
// If the handler continues after an error of f, a resumed attempt gets a copy of that error. Test it
// with errors.Is and errors.As, not with == or a type assertion. If the handler returns the error, the
// step runs again. The output of f and of the goroutines that it starts is replayed too. See
// docs/features/replay.md.
//
// If one of the job's limits has [LimitSteps], f waits for that limit or until ctx is done. The wait does
// not count toward [MaxRun], so it postpones the Deadline of the handler's context.
//
// For a job that was built by hand, Step calls f and saves nothing.
func Step[T any](ctx context.Context, job RunningJob, name string, f func(context.Context) (T, error)) (T, error) {
	var none, value T
	if err := checkName("step", name); err != nil {
		return none, Discard(err)
	}
	r := job.resumption()
	op, err := r.call(ctx, name, r.callStep)
	if err != nil {
		return none, err
	}
	defer r.end(op)
	s := stepCall{r, op, name, fmt.Sprintf("step %q", name)}
	data, err := s.outcome(ctx, func(ctx context.Context) (err error) {
		value, err = f(ctx)
		return err
	}, func() ([]byte, error) { return encodeValue(s.what, value) })
	if err != nil {
		return none, err
	}
	return decodeValue[T](s.what, data)
}

// StepKey returns an idempotency key for the external call that the step with this name makes. It
// is the same in every attempt, and in every manual retry that keeps all of the job's checkpoints. It differs
// between clusters.
func (m JobMeta) StepKey(name string) string {
	owner := cmp.Or(m.Origin, m.ID)
	if m.resume != nil {
		owner = cmp.Or(m.resume.owner, owner)
	}
	return fmt.Sprintf("%d:%s", owner, name)
}

// stepCall is one call of a step.
type stepCall struct {
	r          *resumption
	op         *operation
	name, what string
}

func (r *resumption) callStep(ctx context.Context, name string) *operation {
	r.stepped.Store(true)
	r.mu.Lock()
	defer r.unlock()
	op := r.newOperation(ctx)
	op.key = r.countCall(op, name)
	if failed := r.records[checkpointKey{checkpointError, op.key}]; failed != nil {
		failed.called = true // even if it has been forgotten
	}
	if op.record = r.outcomeOf(op.key); op.record != nil {
		op.record.called = true
		r.queue(op, op.record.order, 0)
	} else {
		r.starting = append(r.starting, op)
	}
	return op
}

// outcome replays or runs the step. Only its function sees whether ctx is done, because an outcome
// that depended on that would not be the same in a replay.
func (s stepCall) outcome(ctx context.Context, run func(context.Context) error, encode func() ([]byte, error)) ([]byte, error) {
	r, op := s.r, s.op
	steady, cancel := until(context.WithoutCancel(ctx), r.attempt)
	defer cancel()
	if err := r.catchUp(steady, op); err != nil {
		return nil, err
	}
	if op.record != nil {
		return s.replay(steady)
	}
	if err := s.start(steady); err != nil {
		return nil, err
	}
	defer r.steps.Done()
	took, err := s.call(ctx, run)
	c := &fairlanev1.NewCheckpoint{Type: CheckpointStep, Name: s.name, DurationMs: took.Milliseconds()}
	r.mu.Lock()
	r.wentOn(err)
	err = cmp.Or(err, op.interrupted)
	r.mu.Unlock()
	if err != nil {
		return nil, s.fail(steady, c, err)
	}
	data, err := encode()
	if err != nil {
		return nil, err
	}
	c.Value = data
	return data, r.complete(checkpointKey{CheckpointStep, s.name}, func() error {
		if _, err := r.save(ctx, s.what, c, op); err != nil {
			return err
		}
		_ = r.await(steady, op) // a handler that has to stop still gets the value
		r.watchForEcho(op, s.name)
		return nil
	})
}

// call runs the step's function once the job's limits admit it, and returns how long it ran.
func (s stepCall) call(ctx context.Context, run func(context.Context) error) (time.Duration, error) {
	r := s.r
	defer r.leaveGrants(s.op)
	err := context.Cause(unobserved(ctx))
	if err == nil {
		err = r.awaitGrant(unobserved(ctx), s.op)
	}
	if err != nil {
		return 0, err
	}
	began := time.Now()
	defer r.watchStep(slowStep{s.op, s.name, began})()
	r.enter(ctx, s.op, func(ctx context.Context) { err = around(ctx, stepLayers(ctx), s.name, run) })
	probeError(err)
	return time.Since(began), cmp.Or(err, r.claim.cutError())
}

// replay returns the recorded outcome when its turn has come.
func (s stepCall) replay(ctx context.Context) ([]byte, error) {
	r, rec := s.r, s.op.record
	data, _, err := r.client.open(ctx, s.what, rec.listed.GetValue())
	if err != nil {
		return nil, r.failAttempt(err)
	}
	text, err := r.openOutput(ctx, rec)
	if err != nil {
		return nil, r.failAttempt(err)
	}
	if err := r.await(ctx, s.op); err != nil {
		return nil, err
	}
	if err := r.showSkipped(ctx, rec.order); err != nil {
		return nil, r.failAttempt(err)
	}
	r.replayOutput(rec, s.op.parent, text)
	if rec.kind == CheckpointStep {
		return data, r.complete(rec.checkpointKey, func() error { return nil })
	}
	err = savederror.Decode(data)
	r.noteFailure(s.op, rec.number, err)
	return nil, err
}

// start waits until the step's function can run, and adds it to r.steps.
func (s stepCall) start(ctx context.Context) error {
	r := s.r
	if err := r.await(ctx, s.op); err != nil {
		return err
	}
	r.mu.Lock()
	r.preparing++
	r.mu.Unlock()
	err := r.confirm()
	r.mu.Lock()
	r.preparing--
	r.active = time.Now()
	err = cmp.Or(err, r.refusal(ctx))
	if err == nil && r.completed[checkpointKey{CheckpointStep, s.name}] {
		err = usedTwice("step", s.name)
	}
	park := err == nil && s.op.parent == nil && r.isReleasing()
	if err == nil && !park {
		r.steps.Add(1)
	}
	r.unlock()
	if park {
		return s.park(ctx)
	}
	return err
}

// park waits until the other steps have ended and the job is released.
func (s stepCall) park(ctx context.Context) error {
	s.r.mu.Lock()
	s.r.parked = true
	s.r.setBlocked(s.op, true)
	s.r.unlock()
	return s.r.await(ctx, s.op)
}

// fail saves the error of the step's function, unless an interruption may have caused it.
func (s stepCall) fail(ctx context.Context, c *fairlanev1.NewCheckpoint, failure error) error {
	r := s.r
	if r.script && errors.Is(failure, ErrDraining) { // the command got the worker's signal
		return s.park(ctx)
	}
	if r.claim != nil {
		r.claim.awaitTimeout(failure)
	}
	r.mu.Lock()
	stopped := r.refusal(ctx) != nil
	r.mu.Unlock()
	if stopped || !r.replay.Load() || errors.Is(failure, ErrSuspended) {
		return failure
	}
	c.Type, c.Name, c.Value = checkpointError, s.op.key, savederror.Encode(failure)
	if _, err := r.save(ctx, "error of the "+s.what, c, s.op); err != nil {
		return r.failAttempt(fmt.Errorf("%w; that error was: %s", err, failure.Error()))
	}
	_ = r.await(ctx, s.op)
	r.noteFailure(s.op, s.op.order, failure)
	return failure
}

// complete uses up a step's name, unless save fails.
func (r *resumption) complete(key checkpointKey, save func() error) error {
	r.mu.Lock()
	twice := r.completed[key]
	r.completed[key] = true
	r.mu.Unlock()
	if twice {
		return usedTwice("step", key.name)
	}
	err := save()
	if err != nil {
		r.mu.Lock()
		delete(r.completed, key)
		r.mu.Unlock()
	}
	return err
}

func usedTwice(what, name string) error {
	return Discard(invalidArgument("name", fmt.Sprintf("%q is used by a second %s in this attempt; give each %s its own name, for example by adding an index", name, what, what)))
}
