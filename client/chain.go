package fairlane

import (
	"context"
	"fmt"
	"slices"
)

// Chain atomically adds jobs that run one at a time, each after the previous one; see
// docs/features/dependencies-and-batches.md#chains. It returns their handles in order. Later jobs default to the first
// job's user, and an [IdempotencyKey] on the first job makes the whole chain safe to enqueue again.
//
// A chain is one request, so it is limited to 1,000 jobs, including callbacks, and 1 MiB of payloads.
// If any job is rejected, none is added, and the error names that job.
func (c *Client) Chain(ctx context.Context, jobs ...NewJob) ([]*Handle, error) {
	if len(jobs) == 0 {
		return nil, nil
	}
	if err := c.requireRepair(ctx, "a chain"); err != nil {
		return nil, err
	}
	first, _ := jobs[0].inspect()
	jobs = slices.Clone(jobs)
	for i := 1; i < len(jobs); i++ {
		jobs[i] = jobs[i].with(defaultUser(first.GetUser()), func(j *newJobMessage) { optionsOf(j).AfterPositions = []uint32{uint32(i - 1)} })
	}
	outcomes, err := c.enqueueList(ctx, jobs, func(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
		if n := len(jobs); n > maxMany {
			return nil, invalidArgument("jobs", fmt.Sprintf("has %d jobs, and the limit of a chain is %d; enqueue several chains, and link them with AfterJobs", n, maxMany))
		}
		return c.enqueueAtomically(ctx, jobs)
	})
	if err != nil {
		return nil, err
	}
	if i := firstCause(outcomes); i >= 0 {
		return nil, fmt.Errorf("jobs[%d]: %w", i, outcomes[i].Err)
	}
	handles := make([]*Handle, len(outcomes))
	for i, outcome := range outcomes {
		handles[i] = outcome.Handle
	}
	return handles, nil
}

// Chain adds a chain whose jobs are all members; see [Client.Chain].
func (b *Batch) Chain(ctx context.Context, jobs ...NewJob) ([]*Handle, error) {
	return b.Job.client.Chain(ctx, b.members(jobs)...)
}
