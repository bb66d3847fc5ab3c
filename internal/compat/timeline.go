package compat

import (
	"context"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TimelineVersion is the format version of retries from a step, dry runs of retries, and the filters and
// the setting below. Older nodes can ignore these fields.
const TimelineVersion = 10

// SupportsTimeline reports whether the cluster has reached TimelineVersion. The error is that of status or ctx.
func SupportsTimeline(ctx context.Context, status func() (*v1.StatusResponse, error)) (bool, error) {
	return reaches(ctx, TimelineVersion, status)
}

// TimelineTooOld is the message for a cluster that does not support such a feature.
func TimelineTooOld(feature string) string { return tooOld(feature, TimelineVersion) }

// TimelineFilter names a field of a filter that needs TimelineVersion, or returns "".
func TimelineFilter(f *v1.JobFilter) string {
	switch {
	case f.GetSuspended():
		return "the filter suspended"
	case f.GetSignal() != "":
		return "the filter signal"
	case f.GetNotRetried():
		return "the filter not_retried"
	}
	return ""
}

// TimelineSetting is TimelineFilter for the settings of a queue.
func TimelineSetting(s *v1.QueueSettings) string {
	if s != nil && s.KeepStepValues != nil {
		return "the setting keep_step_values"
	}
	return ""
}
