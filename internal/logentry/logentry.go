// Package logentry applies a stored log entry outside a node, and describes an entry at which the
// state machine panics. Nodes and offline commands report such a panic with the same error.
package logentry

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Apply decodes an entry and applies it to state. dir is the data directory that holds the entry,
// or empty if it comes from elsewhere. A panic is returned as by Recovered. After an error, state
// may contain a part of the entry and must not be used.
func Apply(state *fsm.Machine, dir string, index uint64, data []byte) (batch *logv1.Batch, outcome fsm.Outcome, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = Recovered(cause, dir, index, data)
		}
	}()
	batch = &logv1.Batch{}
	if err := proto.Unmarshal(data, batch); err != nil {
		return nil, outcome, fmt.Errorf("log entry %d cannot be read: %w", index, err)
	}
	outcome = state.Apply(index, batch)
	Failpoint(batch)
	return batch, outcome, nil
}
