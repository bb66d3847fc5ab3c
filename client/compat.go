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
	if name := compat.TimelineSetting(s); name != "" {
		return c.requireTimeline(ctx, name)
	}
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

func (c *Client) supportsRepair(ctx context.Context) (bool, error) {
	if c.repairs.Load() {
		return true, nil
	}
	ok, err := compat.SupportsRepair(ctx, func() (*fairlanev1.StatusResponse, error) {
		return read(ctx, c, attemptLimit, (*node).Status, &fairlanev1.StatusRequest{})
	})
	if ok {
		c.repairs.Store(true)
		c.current.Store(true)
	}
	return ok, err
}

// requireRepair is requireCurrent for a feature of format version 9.
func (c *Client) requireRepair(ctx context.Context, feature string) error {
	if ok, err := c.supportsRepair(ctx); ok || err != nil {
		return err
	}
	return repairTooOld(feature)
}

// requireTimeline is requireCurrent for a feature of format version 10.
func (c *Client) requireTimeline(ctx context.Context, feature string) error {
	if c.timeline.Load() {
		return nil
	}
	ok, err := compat.SupportsTimeline(ctx, func() (*fairlanev1.StatusResponse, error) {
		return read(ctx, c, attemptLimit, (*node).Status, &fairlanev1.StatusRequest{})
	})
	if c.timeline.Store(ok); ok || err != nil {
		return err
	}
	return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.TimelineTooOld(feature), Metadata: map[string]string{"code": "FL1109"}}
}

func repairTooOld(feature string) error {
	return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.RepairTooOld(feature), Metadata: map[string]string{"code": "FL1109"}}
}

func clusterTooOld(feature string) error {
	return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.TooOld(feature), Metadata: map[string]string{"code": "FL1109"}}
}
