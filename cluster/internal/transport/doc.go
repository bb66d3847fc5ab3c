// Package transport carries the traffic between nodes: Raft's messages and forwarded requests.
//
//	port.go        one listener for both, with optional mutual TLS
//	handshake.go   checks that a connection reaches the intended node of the same cluster
//	transport.go   raft.Transport on top of the port; tracks how far each follower's log reaches
//	requests.go    corrects the Raft library's departures from the Raft paper
//	votes.go       lets a voter that missed a membership change vote for the new member
//	ballot.go      lets an election last as long as slow disks need
//	replay.go      keeps a node that replays its log responsive, and lets another lead
//	discarded.go   keeps a node that discarded a write from electing a log that lacks it
//	early.go       starts an election at once when the leader's process has died
//	witness.go     asks the other voters whether they see the same
//	replicate.go   resumes replication as soon as a follower is back
//	readdress.go   changes a follower's address without a data race in the Raft library
//	progress.go    progress deadlines for Raft's connections
//	commits.go     tells followers of new commits
//	heartbeats.go  aligns the heartbeats to all followers
//	raftlog.go     rate-limits the Raft library's log lines
//
// The package knows the node behind it only through [Config] and [Self].
package transport
