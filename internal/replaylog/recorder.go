package replaylog

import (
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Format is the newest format version of the state machine that this package is compiled against.
const Format = fsm.Rules

// Recorder applies batches to a new state machine and keeps them. It is not safe for concurrent
// use.
type Recorder struct {
	Entries []Entry
	machine any // *fsm.Machine, hidden so that users do not compile an old release's B-trees again
}

// NewRecorder returns a recorder with an empty state.
//
//go:noinline
func NewRecorder() *Recorder { return &Recorder{machine: fsm.New()} }

// Apply records a batch. It returns the results, and whether work is left for another entry.
func (r *Recorder) Apply(b *logv1.Batch) (results []*logv1.Result, more bool, err error) {
	data, err := deterministic.Marshal(b)
	if err != nil {
		return nil, false, err
	}
	m := r.machine.(*fsm.Machine)
	out := m.Apply(uint64(len(r.Entries)+1), b)
	digests, err := DigestsOf(m, &out)
	r.Entries = append(r.Entries, Entry{data, digests})
	for _, result := range out.Results {
		results = append(results, proto.CloneOf(result)) // the machine can share and reuse them
	}
	return results, out.More, err
}
