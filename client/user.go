package fairlane

import (
	"context"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// UserOption is a setting for [Client.SetUser].
type UserOption func(*fairlanev1.SetUserRequest)

// UserWeight sets the user's share of slot time in the mode [Share], and of a scarce limit, relative
// to other users. It is 1 (the default) to 1,000.
func UserWeight(weight int32) UserOption {
	return func(req *fairlanev1.SetUserRequest) { req.Settings.Weight = &weight }
}

// UserMaxJobs sets the quota on the user's unfinished jobs. 0 means no limit.
func UserMaxJobs(jobs int64) UserOption {
	return func(req *fairlanev1.SetUserRequest) { req.Settings.MaxJobs = &jobs }
}

// UserMaxBytes sets the quota on the size of the user's unfinished jobs. 0 means no limit.
func UserMaxBytes(bytes int64) UserOption {
	return func(req *fairlanev1.SetUserRequest) { req.Settings.MaxBytes = &bytes }
}

// ClearUser removes the user's settings before the other options are applied.
func ClearUser() UserOption { return func(req *fairlanev1.SetUserRequest) { req.Clear = true } }

// SetUser changes the given settings of a user and returns all of them. An empty name is the default
// user. It requires the operator role. A weight that has no effect is saved, and logs a warning.
func (c *Client) SetUser(ctx context.Context, name string, options ...UserOption) (*fairlanev1.UserSettings, error) {
	req := &fairlanev1.SetUserRequest{Name: name, Settings: &fairlanev1.UserSettings{}}
	for _, option := range options {
		option(req)
	}
	res, err := administer(ctx, &call{client: c}, (*node).SetUser, req)
	for _, warning := range res.GetWarnings() {
		c.logger.Warn("user settings saved with a warning", "user", name, "warning", warning)
	}
	return res.GetUser().GetSettings(), err
}

// Shares compares the recent slot time of up to 1,000 users of a queue, or of "*", with what their
// weights entitle them to. It is empty unless the mode is [Share]. A queue that follows the
// cluster's mode has the shares of "*" while only lanes that serve "*" have slot time.
func (c *Client) Shares(ctx context.Context, queue string) ([]*fairlanev1.UserShare, error) {
	req := &fairlanev1.ListSharesRequest{Line: queue, Limit: maxListed}
	res, err := administer(ctx, &call{client: c, harmless: true}, (*node).ListShares, req)
	return res.GetShares(), err
}
