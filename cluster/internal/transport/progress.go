package transport

import (
	"errors"
	"net"
	"os"
	"time"
)

// Raft's transport sets no deadline on the receiving side, and one deadline for a whole request on
// the sending side: too short for large entries on a slow link, and hours for a large snapshot. The
// connections here fail when they stop making progress instead.

const (
	// receiveStall is how long a request may pause once it has begun. It is short because a follower
	// can't vote while it waits for the rest of a snapshot.
	receiveStall = 3 * time.Second
	// writeChunk is how much must be written within transportTimeout.
	writeChunk = 64 << 10
	// maxIdle is how long a pooled connection may go unused and still be trusted. Connections die
	// silently when a firewall loses its state or a host name moves, and each would then cost
	// transportTimeout. This is shorter, so after the first timeout all the others are replaced.
	maxIdle = transportTimeout - time.Second
)

func writeWithProgress(conn net.Conn, p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		_ = conn.SetWriteDeadline(time.Now().Add(transportTimeout))
		var n int
		n, err = conn.Write(p[written:min(written+writeChunk, len(p))])
		written += n
	}
	return written, err
}

// serverConn is a connection on which Raft receives requests, one at a time. It may be idle between a
// response and the next request.
type serverConn struct {
	net.Conn
	closed    func() // nil: the caller didn't identify itself
	receiving bool   // a request has begun
	limited   bool   // a read deadline is set
}

func (c *serverConn) Read(p []byte) (int, error) {
	if c.receiving {
		_ = c.SetReadDeadline(time.Now().Add(receiveStall))
	} else if c.limited {
		_ = c.SetReadDeadline(time.Time{})
	}
	c.limited, c.receiving = c.receiving, true
	n, err := c.Conn.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.Conn.Close() // Raft would read on, and take the rest of a snapshot for the next request.
	}
	return n, err
}

func (c *serverConn) Write(p []byte) (int, error) {
	c.receiving = false
	return writeWithProgress(c.Conn, p)
}

func (c *serverConn) Close() error {
	if c.closed != nil {
		c.closed()
	}
	return c.Conn.Close()
}

// clientConn is a connection on which Raft sends requests, one at a time.
type clientConn struct {
	net.Conn
	answered func() time.Time // when the other node last answered, on any connection
	allowed  time.Duration    // for the response, from the end of the request
	redial   func() (net.Conn, error)
	lastRead time.Time // zero before the first response
	stale    bool      // the request that begins now needs a new connection
}

// SetDeadline is called by Raft before each request.
func (c *clientConn) SetDeadline(deadline time.Time) error {
	c.allowed = time.Until(deadline)
	c.stale = !c.lastRead.IsZero() && time.Since(c.lastRead) > maxIdle
	return nil
}

func (c *clientConn) Write(p []byte) (int, error) {
	if c.stale {
		c.Conn.Close()
		conn, err := c.redial()
		if err != nil {
			return 0, err
		}
		c.Conn, c.stale = conn, false
	}
	return writeWithProgress(c.Conn, p)
}

// Read waits longer than transportTimeout only for a node that is installing a large snapshot, and
// only while that node answers heartbeats.
func (c *clientConn) Read(p []byte) (int, error) {
	began := time.Now()
	for deadline := began.Add(transportTimeout); ; {
		_ = c.SetReadDeadline(deadline)
		n, err := c.Conn.Read(p)
		c.lastRead = time.Now()
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) >= c.allowed {
			return n, err
		}
		if deadline = c.answered().Add(transportTimeout); time.Until(deadline) <= 0 {
			return n, err
		}
	}
}
