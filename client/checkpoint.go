package fairlane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Checkpoint is a step, cursor, child or signal of a job.
type Checkpoint = fairlanev1.JobCheckpoint

// The types of a [Checkpoint].
const (
	CheckpointStep   = fairlanev1.CheckpointType_CHECKPOINT_TYPE_STEP
	CheckpointCursor = fairlanev1.CheckpointType_CHECKPOINT_TYPE_CURSOR
	CheckpointChild  = fairlanev1.CheckpointType_CHECKPOINT_TYPE_CHILD
	CheckpointSignal = fairlanev1.CheckpointType_CHECKPOINT_TYPE_SIGNAL
)

// Checkpoints yields a job's checkpoints by type and name, with their values. For a job that has
// succeeded, use [Client.KeptCheckpoints].
//
// If a request fails, the last element carries the error. If the [Codec] or the [Store] fails for one
// value, its checkpoint comes with the error, and the iteration can continue.
func (c *Client) Checkpoints(ctx context.Context, id JobID) iter.Seq2[*Checkpoint, error] {
	return c.checkpoints(ctx, id, false)
}

// KeptCheckpoints is [Client.Checkpoints], but also yields those of a job that has succeeded. They have
// ValueDropped instead of a value, unless its queue keeps step values.
func (c *Client) KeptCheckpoints(ctx context.Context, id JobID) iter.Seq2[*Checkpoint, error] {
	return c.checkpoints(ctx, id, true)
}

func (c *Client) checkpoints(ctx context.Context, id JobID, kept bool) iter.Seq2[*Checkpoint, error] {
	stored := pages(func(after string) ([]*Checkpoint, string, error) {
		if err := c.requireRepair(ctx, "listing checkpoints"); err != nil {
			return nil, "", err
		}
		res, err := read(ctx, c, attemptLimit, (*node).ListCheckpoints, &fairlanev1.ListCheckpointsRequest{Id: uint64(id), Values: true, Kept: kept, After: after, Limit: maxListed})
		return res.GetCheckpoints(), res.GetNextAfter(), err
	}, func(next, after string) bool { return next != after })
	return func(yield func(*Checkpoint, error) bool) {
		for checkpoint, err := range stored {
			if err == nil && !checkpoint.GetValueDropped() {
				var value []byte
				if value, _, err = c.open(ctx, fmt.Sprintf("checkpoint %q of job %d", checkpoint.GetName(), id), checkpoint.GetValue()); err == nil {
					checkpoint.Value = value
				}
			}
			if !yield(checkpoint, err) {
				return
			}
		}
	}
}

// Checkpoints yields the job's checkpoints; see [Client.Checkpoints].
func (h *Handle) Checkpoints(ctx context.Context) iter.Seq2[*Checkpoint, error] {
	return h.client.Checkpoints(ctx, h.ID)
}

const (
	maxCheckpointBytes = 256 << 10
	// checkpointThreshold keeps a job with many large values below the limit on their total size.
	checkpointThreshold = 16 << 10
)

func (s valueStore) forCheckpoints() valueStore {
	s.threshold = min(s.threshold, checkpointThreshold)
	return s
}

func checkCheckpointSize(what string, size int) error {
	if size <= maxCheckpointBytes {
		return nil
	}
	return &Error{Reason: ErrTooLarge, Code: "FL1502",
		Message: fmt.Sprintf("the value of the %s is %d bytes, and the limit is %d (256 KiB). Save less data, or put large values into a store; see docs/features/large-values.md",
			what, size, maxCheckpointBytes),
		Metadata: map[string]string{"code": "FL1502", "field": "value", "value": strconv.Itoa(size), "most": strconv.Itoa(maxCheckpointBytes)}}
}

// encodeValue encodes the value of a step or a cursor like a result.
func encodeValue(what string, value any) ([]byte, error) {
	if data, ok := value.(Raw); ok {
		return bytes.Clone(data), nil
	}
	data, err := marshal(value)
	if errors.Is(err, errNotUTF8) { // the work is done, so this must not fail the job
		return bytes.ToValidUTF8(data, []byte("\uFFFD")), nil
	}
	if err != nil {
		return nil, Discard(fmt.Errorf("fairlane: cannot encode the value of the %s as JSON: %w", what, err))
	}
	return data, nil
}

// decodeValue fails permanently, because another attempt would read the same bytes.
func decodeValue[T any](what string, data []byte) (value T, err error) {
	if len(data) == 0 {
		return value, nil
	}
	if raw, ok := any(&value).(*Raw); ok {
		*raw = bytes.Clone(data)
	} else if err := unmarshal(data, &value); err != nil {
		return value, Discard(fmt.Errorf("fairlane: cannot decode the value of the %s: %w; use a type that fits it, or retry the job without its checkpoints", what, err))
	}
	return value, nil
}
