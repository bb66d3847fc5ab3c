package cluster

import (
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Otherwise one log entry could hold a hundred of them, and keep the state locked for that long.
func TestBulkChangesWeighTheirJobs(t *testing.T) {
	jobs := make([]uint64, 1000)
	for _, command := range []*logv1.Command{
		{Op: &logv1.Command_CancelMany{CancelMany: &logv1.CancelMany{Jobs: jobs}}},
		{Op: &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: jobs}}},
		{Op: &logv1.Command_UpdateMany{UpdateMany: &logv1.UpdateMany{Jobs: jobs}}},
		{Op: &logv1.Command_DeleteMany{DeleteMany: &logv1.DeleteMany{Jobs: jobs}}},
	} {
		if weight := newPending(command).weight; weight != len(jobs) {
			t.Errorf("%T weighs %d", command.GetOp(), weight)
		}
	}
}
