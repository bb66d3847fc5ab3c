//go:build !failpoint

package logentry

import logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"

// Failpoint does nothing without the build tag failpoint.
func Failpoint(*logv1.Batch) {}
