//go:build failpoint

package logentry

import (
	"os"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Failpoint imitates a bug in the state machine. With FAIRLANE_FAILPOINT=in_apply:KIND, it panics
// if the batch enqueues a job of that kind. It is called once the batch has changed the state.
func Failpoint(batch *logv1.Batch) {
	kind, ok := strings.CutPrefix(os.Getenv("FAIRLANE_FAILPOINT"), "in_apply:")
	if !ok {
		return
	}
	for _, command := range batch.GetCommands() {
		for _, job := range command.GetEnqueue().GetJobs() {
			if job.GetKind() == kind {
				panic("failpoint in_apply")
			}
		}
	}
}
