package fairlane

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/internal/compat"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// checkSupported refuses options that the cluster would silently ignore. It asks the cluster only
// if m has such an option, and only until it has seen that the cluster supports them.
func (c *Client) checkSupported(ctx context.Context, m proto.Message) error {
	if c.current.Load() {
		return nil
	}
	option := compat.NewOption(m)
	if option == "" {
		return nil
	}
	return c.requireCurrent(ctx, "the option "+option)
}

// checkQueueSettings is checkSupported for the settings of a queue.
func (c *Client) checkQueueSettings(ctx context.Context, s *fairlanev1.QueueSettings) error {
	drops, err := compat.DropsColdStart(ctx, s, func() (*fairlanev1.StatusResponse, error) {
		return read(ctx, c, attemptLimit, (*node).Status, &fairlanev1.StatusRequest{})
	})
	if err != nil {
		return err
	}
	if drops {
		return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.ColdStartTooOld, Metadata: map[string]string{"code": "FL1109"}}
	}
	return c.checkSupported(ctx, s)
}

// requireCurrent returns [ErrClusterTooOld] for the feature unless every node runs this release.
func (c *Client) requireCurrent(ctx context.Context, feature string) error {
	if c.current.Load() {
		return nil
	}
	ok, err := compat.Supported(ctx, func() (*fairlanev1.StatusResponse, error) {
		return read(ctx, c, attemptLimit, (*node).Status, &fairlanev1.StatusRequest{})
	})
	if err != nil {
		return err
	}
	if !ok {
		return clusterTooOld(feature)
	}
	c.current.Store(true)
	return nil
}

func clusterTooOld(feature string) error {
	return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.TooOld(feature), Metadata: map[string]string{"code": "FL1109"}}
}
