package compat

import (
	"context"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// UnsetVersion is the format version of SetQueueRequest.unset. Older nodes drop the field.
const UnsetVersion = 10

// UnsetTooOld is the message for a cluster that cannot unset a queue's setting.
var UnsetTooOld = tooOld("unsetting a queue's setting", UnsetVersion)

// DropsUnset reports whether a node of the cluster would ignore unset. The error is that of status
// or ctx.
func DropsUnset(ctx context.Context, status func() (*v1.StatusResponse, error)) (bool, error) {
	ok, err := reaches(ctx, UnsetVersion, status)
	return !ok && err == nil, err
}
