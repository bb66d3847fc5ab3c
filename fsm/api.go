package fsm

// The api*.go files are the state machine's whole interface. Its types are opaque handles, because
// Go compiles every generic instantiation that a type can reach, even through private fields, again
// in each package that uses the type. For the state's B-trees, that takes half a minute each time.
//
// So a handle holds its implementation as an interface value, none of its methods has an
// implementation type in its signature, and no function that mentions one may be inlined into
// another package. TestTreesAreCompiledOnce checks the effect.

import (
	"io"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Machine is the whole replicated state. Create one with New, Restore or Reopen.
//
// It takes no locks. A method that needs exclusive access, such as Apply, must not run concurrently
// with any other. The remaining methods are reads, which may run concurrently with each other unless
// their comment says otherwise. Messages and lists that a read returns or visits can be shared with
// the state, and must not be changed.
type Machine struct{ impl any } // *machine

// Snapshot is the state at one log index. It may be used on another goroutine while the machine
// applies further entries, and more than once.
type Snapshot struct{ impl any } // *snapshot

// New returns an empty machine in epoch 1 with the default settings.
func New() *Machine { return NewWith(nil) }

// NewWith is New with a store for payloads. With nil, they stay in memory.
//
//go:noinline
func NewWith(store PayloadStore) *Machine { return &Machine{newMachine(store)} }

// Restore reads a snapshot, and verifies all of it before it returns a machine. It returns a
// *DamagedError for a corrupt snapshot, or the reader's error.
func Restore(r io.Reader) (*Machine, error) { return RestoreWith(r, nil) }

// RestoreWith is Restore with a store for payloads. With nil, they stay in memory.
//
//go:noinline
func RestoreWith(r io.Reader, store PayloadStore) (*Machine, error) {
	return handleOf(restoreMachine(r, store))
}

// RestoreVerified is RestoreWith for a reader that has a checksum of the whole snapshot, and returns
// an error instead of io.EOF if that does not match. It checks each frame, but skips the SHA-256,
// which is most of the work on a CPU without SHA instructions.
//
//go:noinline
func RestoreVerified(r io.Reader, store PayloadStore) (*Machine, error) {
	return handleOf(restoreMachine(verifiedReader{r}, store))
}

// Reopen returns the state with which a cluster continues after a restore or a recovery: the same
// data in a higher epoch. All claims, sessions and stored responses end, because their work may have
// been repeated since, or never done. Running jobs become pending in their old position without
// using an attempt, unless they were cancelled or superseded. Fences and session IDs include the new
// epoch, so none is reused. m is not changed, and must not Apply meanwhile. An error names the
// invalid value.
//
//go:noinline
func Reopen(m *Machine, o Reopening) (*Machine, error) {
	return handleOf(reopen(m.impl.(*machine), o))
}

func handleOf(m *machine, err error) (*Machine, error) {
	if err != nil {
		return nil, err
	}
	return &Machine{m}, nil
}

// Applying the log.

// Apply runs one log entry and returns the result of each command (docs/architecture.md#the-log).
// It needs exclusive access. It panics with *UnknownCommandError, before it changes anything, if it
// does not know a command. After any other panic the state is partly changed and must be discarded.
//
//go:noinline
func (m *Machine) Apply(index uint64, b *logv1.Batch) Outcome {
	return m.impl.(*machine).apply(index, b, true)
}

// Follow is Apply without Outcome.Ready and Outcome.Reoffer, which only the leader needs, to wake
// parked claims.
//
//go:noinline
func (m *Machine) Follow(index uint64, b *logv1.Batch) Outcome {
	return m.impl.(*machine).apply(index, b, false)
}

// Reuse lets the next entry reuse the memory of an outcome's events, which nobody may read
// afterward. It needs exclusive access.
//
//go:noinline
func (m *Machine) Reuse(o *Outcome) { m.impl.(*machine).Reuse(o) }

// Observe sets a function that Apply calls for each transition of a job. The function must not use
// the machine, and has no effect on the state. Observe needs exclusive access.
//
//go:noinline
func (m *Machine) Observe(observer func(Transition)) { m.impl.(*machine).Observe(observer) }

// CheckInvariants recomputes all counts, indexes and sizes from the stored records, and returns an
// error for the first difference. Its cost grows with the whole state.
//
//go:noinline
func (m *Machine) CheckInvariants() error { return m.impl.(*machine).CheckInvariants() }

// Position in the log.

// Epoch returns the epoch, which increases when a cluster is restored from a backup or recovered.
//
//go:noinline
func (m *Machine) Epoch() uint32 { return m.impl.(*machine).Epoch() }

// AppliedIndex returns the log index of the last applied entry.
//
//go:noinline
func (m *Machine) AppliedIndex() uint64 { return m.impl.(*machine).AppliedIndex() }

// Rules returns the highest format version of the applied entries.
//
//go:noinline
func (m *Machine) Rules() uint32 { return m.impl.(*machine).Rules() }

// Clocks returns the wall clock and the lease clock in milliseconds.
//
//go:noinline
func (m *Machine) Clocks() (wallMs, leaseMs int64) { return m.impl.(*machine).Clocks() }

// SkipTo advances the lease clock to a later Batch.MonotonicMs, which would otherwise take one entry
// for each second. It is only for simulations: a replica that calls it diverges from its log.
//
//go:noinline
func (m *Machine) SkipTo(monotonicMs int64) { m.impl.(*machine).SkipTo(monotonicMs) }

// NextTimers returns when the next timer of each clock is due, in milliseconds.
//
//go:noinline
func (m *Machine) NextTimers() (wallMs, leaseMs int64, hasWall, hasLease bool) {
	return m.impl.(*machine).NextTimers()
}

// LastFence returns the highest fencing token of this epoch.
//
//go:noinline
func (m *Machine) LastFence() Fence { return m.impl.(*machine).LastFence() }

// Snapshots.

// Snapshot copies the state in O(1). It must not run concurrently with Apply, Insight or another
// Snapshot.
//
//go:noinline
func (m *Machine) Snapshot() *Snapshot { return &Snapshot{m.impl.(*machine).Snapshot()} }

// SnapshotBytes estimates the size of a snapshot of the state, erring on the high side.
//
//go:noinline
func (m *Machine) SnapshotBytes() int64 { return m.impl.(*machine).SnapshotBytes() }

// Index returns the log index of the snapshot.
//
//go:noinline
func (s *Snapshot) Index() uint64 { return s.impl.(*snapshot).Index() }

// WriteTo writes the snapshot. Equal states produce equal bytes.
//
//go:noinline
func (s *Snapshot) WriteTo(w io.Writer) (int64, error) { return s.impl.(*snapshot).WriteTo(w) }

// Digest returns the SHA-256 of the bytes that WriteTo writes.
//
//go:noinline
func (s *Snapshot) Digest() ([32]byte, error) { return s.impl.(*snapshot).Digest() }

// Measure returns the number and the SHA-256 of the bytes that WriteTo writes.
//
//go:noinline
func (s *Snapshot) Measure() (size int64, sum [32]byte, err error) {
	return s.impl.(*snapshot).Measure()
}
