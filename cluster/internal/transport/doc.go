// Package transport carries the traffic between nodes: Raft's messages and forwarded requests.
//
//	port.go        one listener for both, with optional mutual TLS
//	handshake.go   checks that a connection reaches the intended node of the same cluster
//	transport.go   raft.Transport on top of the port; tracks how far each follower's log reaches
//	requests.go    corrects the Raft library's departures from the Raft paper
//	commits.go     tells followers of new commits
//	heartbeats.go  aligns the heartbeats to all followers
//	raftlog.go     rate-limits the Raft library's log lines
//
// The package knows the node behind it only through [Config] and [Self].
package transport
