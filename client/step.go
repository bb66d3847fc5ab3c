package fairlane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Step returns the value that an earlier attempt saved under name. If there is none, it calls f,
// and returns once the cluster has stored f's value. An error of f is returned and not saved. See
// docs/features/resumable-jobs.md#steps.
//
//	outline, err := fairlane.Step(ctx, job, "outline", func(ctx context.Context) ([]string, error) {
//		return model.Outline(ctx, job.Args.Topic, job.StepKey("outline"))
//	})
//
// The value is encoded like a result, and Step returns the decoded copy in every attempt. It is saved
// even if ctx is done by then. Steps with different names can run concurrently. An error that
// another attempt would repeat, such as a value that is too large, matches [ErrDiscarded].
//
// For a job that was built by hand, Step calls f and saves nothing.
func Step[T any](ctx context.Context, job RunningJob, name string, f func(context.Context) (T, error)) (T, error) {
	what := fmt.Sprintf("step %q", name)
	data, err := job.resumption().step(ctx, name, what, func(ctx context.Context) ([]byte, error) {
		value, err := f(ctx)
		if err != nil {
			return nil, err
		}
		return encodeValue(what, value)
	})
	if err != nil {
		var none T
		return none, err
	}
	return decodeValue[T](what, data)
}

// StepKey returns an idempotency key for the external call that the step with this name makes. It
// is the same in every attempt, and in every manual retry that keeps the job's checkpoints.
func (m JobMeta) StepKey(name string) string {
	owner := cmp.Or(m.Origin, m.ID)
	if m.resume != nil {
		owner = cmp.Or(m.resume.owner, owner)
	}
	return fmt.Sprintf("%d:%s", owner, name)
}

func (r *resumption) step(ctx context.Context, name, what string, run func(context.Context) ([]byte, error)) ([]byte, error) {
	if err := checkName("step", name); err != nil {
		return nil, Discard(err)
	}
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	key := checkpointKey{CheckpointStep, name}
	if saved := r.find(key); saved != nil {
		data, _, err := r.client.open(ctx, what, saved.GetValue())
		if err != nil {
			return nil, err
		}
		return data, r.complete(key, func() error { return nil })
	}
	if err := r.confirm(ctx); err != nil {
		return nil, err
	}
	if err := r.startStep(ctx, key); err != nil {
		return nil, err
	}
	defer r.steps.Done()
	began, own := time.Now(), &runningStep{outer: r.enclosingStep(ctx)}
	data, err := run(context.WithValue(ctx, r, own))
	if err == nil {
		r.mu.Lock()
		err = own.interrupted
		r.mu.Unlock()
	}
	if err != nil {
		return nil, err
	}
	step := &fairlanev1.NewCheckpoint{Type: CheckpointStep, Name: name, Value: data, DurationMs: time.Since(began).Milliseconds()}
	return data, r.complete(key, func() error {
		_, err := r.save(ctx, what, step)
		return err
	})
}

// runningStep is in the context of a step's function, with the resumption as its key.
type runningStep struct {
	outer *runningStep
	// interrupted is a suspension that the function has received. A value that it returns all the same
	// is not the step's, and is not saved. The resumption's mutex guards it.
	interrupted error
}

func (r *resumption) enclosingStep(ctx context.Context) *runningStep {
	step, _ := ctx.Value(r).(*runningStep)
	return step
}

// interrupt returns the suspension for a caller, and marks the steps that enclose it. r.mu is held.
func (r *resumption) interrupt(ctx context.Context) error {
	for step := r.enclosingStep(ctx); step != nil; step = step.outer {
		step.interrupted = r.suspended
	}
	return r.suspended
}

func (r *resumption) startStep(ctx context.Context, key checkpointKey) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.refusal(ctx); err != nil {
		return err
	}
	if r.completed[key] {
		return usedTwice("step", key.name)
	}
	r.steps.Add(1)
	return nil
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

// maxConfirms keeps a slow connection from delaying a step forever.
const maxConfirms = 3

// confirm checks that the claim is live before a step runs. A worker that was frozen could
// otherwise repeat a step that another attempt has saved since.
func (r *resumption) confirm(ctx context.Context) error {
	ctx, cancel := until(ctx, r.attempt)
	defer cancel()
	if err := r.confirming.enter(ctx); err != nil {
		return err
	}
	defer r.confirming.leave()
	for range maxConfirms {
		r.mu.Lock()
		sent := r.confirmedAt
		r.mu.Unlock()
		if sent != nil && (r.lease == 0 || r.client.clock.now().since(*sent) < r.lease/3) {
			break
		}
		if _, err := r.send(ctx, &fairlanev1.SaveCheckpointsRequest{StartsStep: true}); err != nil {
			return err
		}
	}
	return nil
}

// send completes and sends a request, and returns its sequence number.
func (r *resumption) send(ctx context.Context, req *fairlanev1.SaveCheckpointsRequest) (uint64, error) {
	r.mu.Lock()
	r.sequence++
	req.Sequence = r.sequence
	if r.cost != nil {
		req.Cost = r.cost.Load()
	}
	r.mu.Unlock()
	sent := r.client.clock.now()
	if _, err := r.cluster.SaveCheckpoints(ctx, req); err != nil {
		return 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.confirmedAt == nil || sent.mono > r.confirmedAt.mono {
		r.confirmedAt = &sent
	}
	return req.GetSequence(), nil
}

// quotaPatience is how long a save is resent while a quota rejects it.
const quotaPatience = time.Minute

func isQuota(err error) bool { return errors.Is(err, ErrQuotaExceeded) || errors.Is(err, ErrStateFull) }

// save seals and stores a checkpoint. It outlives ctx, because the work has been done.
func (r *resumption) save(ctx context.Context, what string, c *fairlanev1.NewCheckpoint) (sequence uint64, err error) {
	ctx, cancel := until(context.WithoutCancel(ctx), r.session)
	defer cancel()
	if c.Value, err = r.client.sealCheckpoint(ctx, what, c.GetValue()); err != nil {
		return 0, permanent(err)
	}
	for began, pause := time.Now(), pauseFirst; ; pause = min(2*pause, pauseMost) {
		if sequence, err = r.send(ctx, &fairlanev1.SaveCheckpointsRequest{Checkpoints: []*fairlanev1.NewCheckpoint{c}}); err == nil {
			return sequence, nil
		}
		if !isQuota(err) || time.Since(began) >= quotaPatience || !sleep(r.attempt, jitter(pause)) {
			return 0, permanent(fmt.Errorf("cannot save the %s: %w", what, err))
		}
	}
}

// cursor is a value that this attempt saved, before the codec and the store.
type cursor struct {
	sequence uint64
	data     []byte
}

// Save stores a cursor, which [Load] returns in this and later attempts. It overwrites the previous
// value, and returns once the cluster has stored the new one. It still works when ctx is done, so a
// handler that is told to stop can record how far it got. See docs/features/resumable-jobs.md#cursors.
func Save(ctx context.Context, job RunningJob, name string, value any) error {
	if err := checkName("cursor", name); err != nil {
		return Discard(err)
	}
	r, what := job.resumption(), fmt.Sprintf("cursor %q", name)
	data, err := encodeValue(what, value)
	if err != nil {
		return err
	}
	sequence, err := r.save(ctx, what, &fairlanev1.NewCheckpoint{Type: CheckpointCursor, Name: name, Value: data})
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if sequence > r.cursors[name].sequence {
		r.cursors[name] = cursor{sequence, data}
	}
	return nil
}

// Load returns the latest value of a cursor. If [Save] has stored none, found is false and value is
// the zero value.
func Load[T any](ctx context.Context, job RunningJob, name string) (value T, found bool, err error) {
	if err := checkName("cursor", name); err != nil {
		return value, false, Discard(err)
	}
	r, what := job.resumption(), fmt.Sprintf("cursor %q", name)
	if err := r.load(ctx); err != nil {
		return value, false, err
	}
	r.mu.Lock()
	own, found := r.cursors[name]
	r.mu.Unlock()
	data := own.data
	if !found {
		saved := r.find(checkpointKey{CheckpointCursor, name})
		if saved == nil {
			return value, false, nil
		}
		if data, _, err = r.client.open(ctx, what, saved.GetValue()); err != nil {
			return value, false, err
		}
	}
	value, err = decodeValue[T](what, data)
	return value, err == nil, err
}
