package compat

import (
	"context"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// ColdStartVersion is the format version of the queue setting cold_start. Older nodes drop it.
const ColdStartVersion = 9

// ColdStartTooOld is the message for a cluster that does not support cold_start.
var ColdStartTooOld = tooOld("the setting cold_start", ColdStartVersion)

// SetsColdStart reports whether cold_start is present, even if it is 0.
func SetsColdStart(s *v1.QueueSettings) bool { return s != nil && s.ColdStartMs != nil }

// DropsColdStart reports whether s has a cold_start that a node of the cluster would ignore. It calls
// status only if s has one. The error is that of status or ctx.
func DropsColdStart(ctx context.Context, s *v1.QueueSettings, status func() (*v1.StatusResponse, error)) (bool, error) {
	if !SetsColdStart(s) {
		return false, nil
	}
	ok, err := reaches(ctx, ColdStartVersion, status)
	return !ok && err == nil, err
}
