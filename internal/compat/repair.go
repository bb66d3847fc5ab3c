package compat

import (
	"context"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// RepairVersion is the format version of repairs, callbacks and atomic chains. An older node would
// treat a repair, and even its dry run, as a plain retry.
const RepairVersion = 9

// SupportsRepair reports whether the cluster is at RepairVersion or later. The error is that of
// status or ctx.
func SupportsRepair(ctx context.Context, status func() (*v1.StatusResponse, error)) (bool, error) {
	return reaches(ctx, RepairVersion, status)
}

// RepairTooOld is the message for a feature of RepairVersion that the cluster does not support.
func RepairTooOld(feature string) string { return tooOld(feature, RepairVersion) }
