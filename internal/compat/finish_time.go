package compat

import (
	"context"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// FinishTimeVersion is the format version of the nodes that can filter by finish time. Older nodes
// reject such a filter as invalid.
const FinishTimeVersion = 9

// FinishTimeTooOld is the message for a cluster that cannot filter by finish time.
var FinishTimeTooOld = tooOld("a filter by finish time", FinishTimeVersion)

// ByFinishTime reports whether f has a limit on the finish time.
func ByFinishTime(f *v1.JobFilter) bool {
	return f.GetFinishedFromMs() != 0 || f.GetFinishedBeforeMs() != 0
}

// RejectsFinishTime reports whether f has a limit on the finish time that a node of the cluster would
// reject. It calls status only if f has one. The error is that of status or ctx.
func RejectsFinishTime(ctx context.Context, f *v1.JobFilter, status func() (*v1.StatusResponse, error)) (bool, error) {
	if !ByFinishTime(f) {
		return false, nil
	}
	ok, err := reaches(ctx, FinishTimeVersion, status)
	return !ok && err == nil, err
}
