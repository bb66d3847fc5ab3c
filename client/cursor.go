package fairlane

import (
	"context"
	"fmt"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// cursor is a value that this attempt saved, before the codec and the store.
type cursor struct {
	sequence uint64
	data     []byte
}

// Save stores a cursor, which [Load] returns in this and later attempts. It overwrites the previous
// value, and returns once the cluster has stored the new one. It still works when ctx is done, so a
// handler that is told to stop can record how far it got. If an outage has interrupted the handler,
// it returns [ErrClaimLost] instead. See docs/features/resumable-jobs.md#cursors.
func Save(ctx context.Context, job RunningJob, name string, value any) error {
	if err := checkName("cursor", name); err != nil {
		return Discard(err)
	}
	r, what := job.resumption(), fmt.Sprintf("cursor %q", name)
	if err := r.claim.cutError(); err != nil {
		return err
	}
	data, err := encodeValue(what, value)
	if err != nil {
		return err
	}
	defer r.occupy()()
	sequence, err := r.save(ctx, what, &fairlanev1.NewCheckpoint{Type: CheckpointCursor, Name: name, Value: data}, nil)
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
	ctx = unobserved(ctx)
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
		r.mu.Lock()
		r.cursorOrder = max(r.cursorOrder, saved.GetOrder())
		r.mu.Unlock()
		if data, _, err = r.client.open(ctx, what, saved.GetValue()); err != nil {
			return value, false, err
		}
	}
	value, err = decodeValue[T](what, data)
	return value, err == nil, err
}
