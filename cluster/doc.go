// Package cluster runs one node of Fairlane: the raft log and its stores, the proposer that packs commands into batches,
// the duties of a leader, parked claims, and the feed of changes. It knows machines; what a batch means is fsm's.
//
// # From a call to its answer
//
//	Propose ─┐                                                    ┌─ answers by position
//	Claim   ─┼─> queue ──> proposer (one goroutine, on the leader) ┤
//	Read    ─┘     │        pack ─> stamp ─> raft ─> Apply ─> Outcome ─> wake parked claims
//	               └ parked claims: peeked when packing; no log entry while there is nothing for them
//
// At most one batch is in flight. While it is, calls gather, and the next batch carries all of them.
//
// # Leadership
//
// A leadership lasts from raft's word that this node leads to its word that it does not. It starts with a barrier, so
// that the machine holds everything that former leaders committed; then the proposer runs. It ends by one context: what
// waits in a queue is told that nothing was done, what is in flight that its outcome is unknown, and only when its
// goroutines are gone may another leadership of this node begin.
//
// Output is at the front of any batch. It gets a batch of its own only if the last one with output is not too recent.
//
// # Where to look
//
// The path of a request: queue.go, turns.go, pack.go, proposer.go, machine.go. Claims that wait: parking.go, waking.go, contenders.go. Schedules: fire.go. A new
// cluster from fresh nodes: form.go. Members, and who of them votes: members.go, voters.go. What only a leader does: duties.go.
// Connections between nodes: internal/transport. Payloads on disk: internal/payloads.
// When the log is replaced by a snapshot: compaction.go.
// How far Raft reads ahead of the state machine: readahead.go.
//
// # Locks, in order
//
// leadership.mu (the queue and parked claims), then machine.mu (the replicated state). Apply takes machine.mu, gives it back, and then publishes
// events. Package events has locks of its own.
package cluster
