package endpoint

import (
	"net"

	"github.com/fairlane-scheduler/fairlane/internal/neterr"
)

// uploadConn leaves it to Read to report a reset. A proxy that rejects a large request responds and
// closes during the upload, and net/http discards that response if it sees the write error first.
type uploadConn struct{ net.Conn }

func (c uploadConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if neterr.Reset(err) {
		return len(p), nil // as if the reset had arrived just after the write
	}
	return n, err
}
