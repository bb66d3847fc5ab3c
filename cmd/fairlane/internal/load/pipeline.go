package load

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/fsm"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// OnFinish is [fairlane.OnFinish] for a message, which can be nil.
func OnFinish(callback *fairlanev1.NewJob) fairlane.EnqueueOption {
	if callback == nil {
		return nil
	}
	return fairlane.OnFinish(fairlane.NewJob{Kind: callback.GetKind(), Options: []fairlane.EnqueueOption{func(j *fairlanev1.NewJob) { proto.Merge(j, callback) }}})
}

func (l *loader) jobsPerRow() int {
	if l.callback != nil {
		return 2
	}
	return 1
}

// checkChain rejects a chain that does not fit into one request.
func (l *loader) checkChain() error {
	const remedy = "split the input, and link each part to the last job of the previous one with --after"
	payloads := l.spool.payloads + l.spool.rows*(len(l.callback.GetJson())+len(l.callback.GetData()))
	switch {
	case !l.chain:
	case l.spool.rows*l.jobsPerRow() > maxBatchRows:
		return fmt.Errorf("--chain takes at most %d rows, or half as many with --on-finish, and the input has %d: %s", maxBatchRows, l.spool.rows, remedy)
	case payloads > fsm.MaxPayloadBytes:
		return fmt.Errorf("--chain takes at most 1 MiB of payloads, and the input has %d bytes: %s", payloads, remedy)
	}
	return nil
}
