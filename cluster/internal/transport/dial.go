//go:build !failpoint

package transport

import (
	"net"
	"time"

	"github.com/hashicorp/raft"
)

func hookDial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", string(target), timeout)
}
