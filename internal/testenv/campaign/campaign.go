// Package campaign lets tests decide when raft holds an election. With the default timeouts, a
// machine that stalls for half a second deposes the leader that a test is talking to.
package campaign

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// Timeout replaces raft's heartbeat, election and lease timeouts in tests that call Start. If a
// started election ends without a winner, raft begins another after this long.
const Timeout = 10 * time.Second

// Start makes the follower at a plaintext raft address stand for election now, as the target of a
// leadership transfer does.
func Start(address string) error {
	transport, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
	if err != nil {
		return err
	}
	defer func() { _ = transport.Close() }()
	request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	return transport.TimeoutNow("", raft.ServerAddress(address), request, &raft.TimeoutNowResponse{})
}
