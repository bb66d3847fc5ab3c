package replaylog

import (
	"crypto/sha256"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// Digest is the start of a SHA-256 hash.
type Digest [8]byte

// Digests describe what one log entry did. They leave out the parts of an fsm.Outcome that only say
// whom to wake, because those are not replicated and a release may improve them.
type Digests struct {
	Results, Events Digest
	// State is that of the snapshot after the entry.
	State Digest
}

var deterministic = proto.MarshalOptions{Deterministic: true}

// DigestsOf describes the entry that m has just applied. Changing what it hashes invalidates every
// recorded log.
func DigestsOf(m *fsm.Machine, out *fsm.Outcome) (Digests, error) {
	results, events := sha256.New(), sha256.New()
	for _, r := range out.Results {
		data, err := deterministic.Marshal(r)
		if err != nil {
			return Digests{}, err
		}
		fmt.Fprintln(results, len(data))
		results.Write(data)
	}
	for _, e := range out.Events {
		tick, err := deterministic.Marshal(e.Tick)
		if err != nil {
			return Digests{}, err
		}
		fmt.Fprintf(events, "%s %d %d %q %q %d %d %d %q %d %q %q %x\n", e.Kind, e.Place, e.Job, e.Queue, e.User,
			e.State, e.Fence, e.Session, e.Worker, e.Lane, e.Schedule, e.By, tick)
	}
	state, err := m.Snapshot().Digest()
	return Digests{Digest(results.Sum(nil)), Digest(events.Sum(nil)), Digest(state[:])}, err
}
