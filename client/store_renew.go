package fairlane

import (
	"context"
	"errors"
	"fmt"

	"github.com/fairlane-scheduler/fairlane/internal/notices"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// renewObjects writes the stored arguments and checkpoints of a retry again, so that pruning counts
// their age from now. The retry exists whether or not that works, so a failure is only logged.
func (c *Client) renewObjects(ctx context.Context, id JobID) {
	if c.store.store == nil {
		c.noteStoredArguments(ctx, id)
		return
	}
	values, err := c.sealedValues(ctx, id)
	renewed := map[string]bool{}
	for _, value := range values {
		if isReference(value) && !renewed[string(value)] {
			renewed[string(value)] = true
			err = errors.Join(err, c.store.renew(ctx, fmt.Sprintf("job %d", id), value))
		}
	}
	if err != nil {
		c.logger.Warn("the job was retried, but its stored objects were not renewed, so it fails if they are pruned", "job", id, "err", err)
	}
}

// noteStoredArguments is for the CLI, which has no store. Other clients without one save the request.
func (c *Client) noteStoredArguments(ctx context.Context, id JobID) {
	if !notices.Wanted(ctx) {
		return
	}
	if job, _ := c.getSealed(ctx, id); isReference(job.GetData()) {
		notices.Send(ctx, fmt.Sprintf("The payload of job %d is in a store, and this retry does not renew it, so the job fails if it is pruned first. "+
			"A retry through an SDK client with the store renews it.", id))
	}
}

// sealedValues returns a job's arguments and the values of its checkpoints, as the cluster has
// them. With an error, it returns those that it has read.
func (c *Client) sealedValues(ctx context.Context, id JobID) ([][]byte, error) {
	job, err := c.getSealed(ctx, id)
	values := [][]byte{job.GetData()}
	if job.GetCheckpoints()+job.GetReplayRecords() == 0 {
		return values, err
	}
	checkpoints := pages(func(after string) ([]*Checkpoint, string, error) {
		res, err := read(ctx, c, attemptLimit, (*node).ListCheckpoints, &fairlanev1.ListCheckpointsRequest{
			Id: uint64(id), Values: true, After: after, Limit: maxListed, Replay: job.GetReplayRecords() > 0,
		})
		return res.GetCheckpoints(), res.GetNextAfter(), err
	}, func(next, after string) bool { return next != after })
	for checkpoint, err := range checkpoints {
		if err != nil {
			return values, err
		}
		values = append(values, checkpoint.GetValue())
	}
	return values, nil
}

// renew writes the object of a reference again.
func (s valueStore) renew(ctx context.Context, what string, ref []byte) error {
	data, isJSON, err := s.get(ctx, what, ref)
	if err == nil {
		_, err = s.put(ctx, what, data, isJSON)
	}
	return err
}

// warnNotRenewed is for repairs and bulk retries, whose responses do not name the new jobs.
func (c *Client) warnNotRenewed() {
	if c.store.store != nil {
		c.logger.Warn("a repair or a bulk retry does not renew stored objects, so its jobs fail if those are pruned first; " +
			"see docs/features/large-values.md#delete-old-objects")
	}
}
