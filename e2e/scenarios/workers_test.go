package scenarios

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// drain drains a worker, as an operator does.
func (r *run) drain(ctx context.Context, worker string) error {
	return r.cluster.Any(ctx, func(ctx context.Context, api harness.API) error {
		_, err := api.Workers.Drain(ctx, &fairlanev1.DrainRequest{Name: worker})
		return err
	})
}

// sessions saves the number of sessions that have the worker's name.
func (r *run) sessions(ctx context.Context, worker, variable string) error {
	if _, err := r.cluster.Digests(ctx); err != nil { // The list must not be stale.
		return err
	}
	var list *fairlanev1.ListWorkersResponse
	err := r.cluster.Any(ctx, func(ctx context.Context, api harness.API) (err error) {
		list, err = api.Workers.ListWorkers(ctx, &fairlanev1.ListWorkersRequest{Limit: 1000})
		return err
	})
	if err != nil {
		return err
	}
	count := 0
	for _, w := range list.GetWorkers() {
		if w.GetName() == worker {
			count++
		}
	}
	return r.save(variable, json.Number(strconv.Itoa(count)))
}
