package fairlane

import (
	"cmp"
	"context"
	"fmt"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// RepairReport says what a repair has done, or what it would do.
type RepairReport = fairlanev1.RepairReport

// OriginOf returns the ID of the first job in this job's place in a chain or batch. It is the same
// for all retries in that place, and is the job's own ID for any other job.
func OriginOf(job *JobInfo) JobID { return JobID(cmp.Or(job.GetOrigin(), job.GetId())) }

// Repair retries a job, the unsuccessful jobs that it needs, and those that its failure cancelled;
// see docs/features/repair.md#repair. It returns the current job in that place, as [Client.Retry] does, with
// [Handle.Repaired] set. The job can be in any state.
//
// If one of the jobs cannot be retried, the others still are, and Repair returns the handle together
// with that job's error. Repeating the repair continues it.
func (c *Client) Repair(ctx context.Context, id JobID) (*Handle, error) {
	if err := c.requireRepair(ctx, "a repair"); err != nil {
		return nil, err
	}
	c.warnNotRenewed()
	res, err := numbered(ctx, c, false, (*node).Retry, func(r *fairlanev1.Repeat) *fairlanev1.RetryRequest {
		return &fairlanev1.RetryRequest{Id: uint64(id), Repeat: r, Repair: true}
	})
	if err != nil {
		return nil, err
	}
	if res.GetRepair() == nil { // it could hide a refusal
		return nil, unknownOutcome(errTruncated)
	}
	job := &Handle{ID: JobID(res.GetId()), Deduplicated: res.GetDeduplicated(), Repaired: res.GetRepair(), client: c}
	if refused := res.GetRepair().GetRefused(); refused != nil {
		e := refusalOf(refused)
		e.Message = fmt.Sprintf("the repair of job %d is incomplete (jobs retried: %d); remove the cause and repeat the repair to continue: %s",
			id, res.GetRepair().GetRetried(), e.Message)
		return job, e
	}
	return job, nil
}

// PlanRepair reports what [Client.Repair] would retry, and changes nothing. A job that could not be
// retried is in the report's Refused field, and is not an error. Quotas are not checked.
func (c *Client) PlanRepair(ctx context.Context, id JobID) (*RepairReport, error) {
	if err := c.requireRepair(ctx, "a repair"); err != nil {
		return nil, err
	}
	res, err := read(ctx, c, attemptLimit, (*node).Retry, &fairlanev1.RetryRequest{Id: uint64(id), Repair: true, DryRun: true})
	return res.GetRepair(), err
}

// RepairMany is [Client.RetryMany] with a repair of each job. It returns the number of new jobs. A
// job that was cancelled on purpose matches only if [JobFilter.IDs] lists it.
func (c *Client) RepairMany(ctx context.Context, f JobFilter) (int, error) {
	if err := c.requireRepair(ctx, "a repair"); err != nil {
		return 0, err
	}
	c.warnNotRenewed()
	return c.changeMany(ctx, f, func(ctx context.Context, k *call, before uint64) (bulkResponse, error) {
		return do(ctx, k, (*node).RetryMany, func(bool) *fairlanev1.RetryManyRequest {
			return &fairlanev1.RetryManyRequest{Filter: f.filter, BeforeId: before, Repair: true}
		})
	})
}

// PlanRepairMany is [Client.PlanRepair] for [Client.RepairMany].
func (c *Client) PlanRepairMany(ctx context.Context, f JobFilter) (*RepairReport, error) {
	if err := c.requireRepair(ctx, "a repair"); err != nil {
		return nil, err
	}
	if err := c.checkFilter(ctx, f); err != nil {
		return nil, err
	}
	res, err := read(ctx, c, attemptLimit, (*node).RetryMany, &fairlanev1.RetryManyRequest{Filter: f.filter, Repair: true, DryRun: true})
	return res.GetRepair(), err
}

// Repair repairs the job's pipeline; see [Client.Repair].
func (h *Handle) Repair(ctx context.Context) (*Handle, error) { return h.client.Repair(ctx, h.ID) }

// PlanRepair reports what a repair would retry; see [Client.PlanRepair].
func (h *Handle) PlanRepair(ctx context.Context) (*RepairReport, error) {
	return h.client.PlanRepair(ctx, h.ID)
}
