package fairlane

import (
	"context"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Kinds returns the kinds that live workers have declared, and that they would run for this client's
// API key in a queue, sorted by name. A worker that takes every kind adds none.
func (c *Client) Kinds(ctx context.Context, queue string) ([]*fairlanev1.ServedKind, error) {
	var kinds []*fairlanev1.ServedKind
	for after := ""; ; {
		res, err := read(ctx, c, attemptLimit, (*node).ListKinds, &fairlanev1.ListKindsRequest{Queue: queue, After: after})
		if err != nil {
			return nil, err
		}
		kinds = append(kinds, res.GetKinds()...)
		if res.GetNextAfter() <= after {
			return kinds, nil
		}
		after = res.GetNextAfter()
	}
}

// WhoAmI returns the client's roles, and its API key's restrictions and quotas.
func (c *Client) WhoAmI(ctx context.Context) (*fairlanev1.WhoAmIResponse, error) {
	return read(ctx, c, attemptLimit, (*node).WhoAmI, &fairlanev1.WhoAmIRequest{})
}
