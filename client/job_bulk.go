package fairlane

import (
	"cmp"
	"context"
	"errors"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// CancelMany cancels the matching unfinished jobs. The filter needs at least one condition.
//
// Like the other bulk changes, it works in batches and is not atomic. It returns the number of jobs
// that it changed, also with an error. That number can be too low if a batch had to be resent.
func (c *Client) CancelMany(ctx context.Context, f JobFilter) (int, error) {
	return c.changeMany(ctx, f, func(ctx context.Context, k *call, before uint64) (bulkResponse, error) {
		return do(ctx, k, (*node).CancelMany, func(bool) *fairlanev1.CancelManyRequest {
			return &fairlanev1.CancelManyRequest{Filter: f.filter, BeforeId: before}
		})
	})
}

// RetryMany retries the matching failed, timed-out and cancelled jobs that have not been retried
// yet. If some are refused, it continues unless the cluster is full, and returns the first refusal.
func (c *Client) RetryMany(ctx context.Context, f JobFilter) (int, error) {
	return c.retryMany(ctx, f, false)
}

// RetryManyFresh is [Client.RetryMany] with a [Client.RetryFresh] of each job.
func (c *Client) RetryManyFresh(ctx context.Context, f JobFilter) (int, error) {
	if err := c.requireRepair(ctx, "a fresh retry"); err != nil {
		return 0, err
	}
	return c.retryMany(ctx, f, true)
}

func (c *Client) retryMany(ctx context.Context, f JobFilter, fresh bool) (int, error) {
	c.warnNotRenewed()
	return c.changeMany(ctx, f, func(ctx context.Context, k *call, before uint64) (bulkResponse, error) {
		return do(ctx, k, (*node).RetryMany, func(bool) *fairlanev1.RetryManyRequest {
			return &fairlanev1.RetryManyRequest{Filter: f.filter, BeforeId: before, Fresh: fresh}
		})
	})
}

// UpdateMany is [Client.Update] for the matching scheduled and pending jobs. If some are refused,
// it still updates the others, and returns the first refusal.
func (c *Client) UpdateMany(ctx context.Context, f JobFilter, update JobUpdate) (int, error) {
	m, err := update.message()
	if err != nil {
		return 0, err
	}
	return c.changeMany(ctx, f, func(ctx context.Context, k *call, before uint64) (bulkResponse, error) {
		res, err := administer(ctx, k, (*node).UpdateMany, &fairlanev1.UpdateManyRequest{Filter: f.filter, BeforeId: before, Update: m})
		return res, explainOldUpdate(err)
	})
}

// DeleteMany is [Client.Delete] for the matching finished jobs. If some are refused, it still
// deletes the others, and returns the first refusal.
func (c *Client) DeleteMany(ctx context.Context, f JobFilter) (int, error) {
	return c.changeMany(ctx, f, func(ctx context.Context, k *call, before uint64) (bulkResponse, error) {
		return administer(ctx, k, (*node).DeleteMany, &fairlanev1.DeleteManyRequest{Filter: f.filter, BeforeId: before})
	})
}

type bulkResponse interface {
	GetChanged() uint64
	GetNextBeforeId() uint64
}

func (c *Client) changeMany(ctx context.Context, f JobFilter, send func(context.Context, *call, uint64) (bulkResponse, error)) (changed int, refused error) {
	if err := c.checkFilter(ctx, f); err != nil {
		return 0, err
	}
	ctx, cancel := c.bound(ctx)
	defer cancel()
	for before := uint64(0); ; {
		res, err := send(ctx, &call{client: c, limit: attemptLimit}, before)
		if err != nil {
			return changed, err
		}
		changed += int(res.GetChanged())
		if r, ok := res.(*fairlanev1.RetryManyResponse); ok {
			c.warnOf(ctx, r.GetWarnings()...)
		}
		if r, ok := res.(interface{ GetRefused() *fairlanev1.ErrorBody }); ok {
			err = fromBody(r.GetRefused())
			refused = cmp.Or(refused, err)
		}
		next := res.GetNextBeforeId()
		if next == 0 || before != 0 && next >= before || errors.Is(err, ErrStateFull) {
			return changed, refused
		}
		before = next
	}
}
