package cluster

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// simWindow is how many unread bytes one direction of a connection holds.
	simWindow = 128 << 10
	// simRetransmit is TCP's first retransmission timeout, and simRetransmitSYN that of a connection
	// attempt. Both double, so a connection resumes some time after its link does.
	simRetransmit    = 200 * time.Millisecond
	simRetransmitSYN = time.Second
	// simSlowRate is the speed of a connection over a slow link, in bytes per second.
	simSlowRate = 100 << 10
	// simBulk is a segment size that only snapshots reach.
	simBulk = 8 << 10
)

// simLink is the state of the path from one host to another.
type simLink int

const (
	linkUp      simLink = iota
	linkDrops           // loses all packets in this direction, including responses
	linkBlocks          // a stateful firewall silences the connections that are opened in this direction
	linkRejects         // the same, but it refuses and resets them
	linkSlow            // carries simSlowRate
)

func (l simLink) String() string {
	return [...]string{"is up", "drops packets", "blocks connections", "rejects connections", "is slow"}[l]
}

// simNetwork is an in-memory network that behaves like TCP, for use in a synctest bubble. A host is
// a number, and runs at most one process at a time.
type simNetwork struct {
	latency time.Duration // one way; each packet takes up to twice as long

	mu      sync.Mutex // guards all sockets and connections too
	links   map[[2]int]simLink
	sockets map[int]*simSocket // of the latest process on each host
	bulk    chan [2]int        // receives the hosts between which a snapshot is in transit, if it has a reader
}

func simAddress(host int) string { return fmt.Sprintf("10.0.0.%d:7000", host) }

func simTCPAddr(host int) net.Addr {
	return &net.TCPAddr{IP: net.IPv4(10, 0, 0, byte(host)), Port: 7000}
}

func (n *simNetwork) delay() time.Duration { return n.latency + rand.N(n.latency) }

func (n *simNetwork) setLink(from, to int, state simLink) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links[[2]int{from, to}] = state
}

// nextBulk waits until a snapshot is in transit, and returns its sender and receiver.
func (n *simNetwork) nextBulk(limit time.Duration) (hosts [2]int, ok bool) {
	bulk := make(chan [2]int)
	n.mu.Lock()
	n.bulk = bulk
	n.mu.Unlock()
	select {
	case hosts = <-bulk:
		return hosts, true
	case <-time.After(limit):
		return hosts, false
	}
}

// simSocket is the network as one process sees it: its listener, its dialer and its connections.
type simSocket struct {
	net     *simNetwork
	host    int
	changed sync.Cond
	backlog []*simConn
	conns   map[*simConn]bool
	closed  bool // the listener
	killed  bool // the process
	frozen  bool // the process does nothing, but its kernel still accepts connections and data
	off     bool // the machine sends nothing
}

// listen starts a process on a host, and the host too if it was off.
func (n *simNetwork) listen(host int) *simSocket {
	s := &simSocket{net: n, host: host, conns: make(map[*simConn]bool)}
	s.changed.L = &n.mu
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sockets[host] = s
	return s
}

// update changes the socket under the lock, and wakes everything that waits on it.
func (s *simSocket) update(change func()) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	change()
	s.changed.Broadcast()
	for c := range s.conns {
		c.changed.Broadcast()
	}
}

func (s *simSocket) freeze(frozen bool) { s.update(func() { s.frozen = frozen }) }

// powerOff makes the following kill silent.
func (s *simSocket) powerOff() { s.update(func() { s.off = true }) }

// strand silences the open connections of a host permanently, while new ones work. That happens when
// a firewall loses its state, or a host name moves to another IP address.
func (s *simSocket) strand() {
	s.update(func() {
		for c := range s.conns {
			c.stranded, c.peer.stranded = true, true
		}
	})
}

// kill closes everything, as the kernel does when a process dies.
func (s *simSocket) kill() {
	s.update(func() {
		s.killed, s.closed, s.frozen = true, true, false
		for c := range s.conns {
			c.close()
		}
	})
}

func (s *simSocket) isFrozen() bool {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	return s.frozen
}

// awaitThaw blocks while the process is frozen, and reports whether it is alive.
func (s *simSocket) awaitThaw() bool {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	for s.frozen {
		s.changed.Wait()
	}
	return !s.killed
}

func (s *simSocket) Addr() net.Addr { return simTCPAddr(s.host) }

func (s *simSocket) Close() error {
	s.update(func() { s.closed = true })
	return nil
}

func (s *simSocket) Accept() (net.Conn, error) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	for !s.closed && (s.frozen || len(s.backlog) == 0) {
		s.changed.Wait()
	}
	if s.closed {
		return nil, net.ErrClosed
	}
	c := s.backlog[0]
	s.backlog = s.backlog[1:]
	return c, nil
}

func (s *simSocket) dial(address string, timeout time.Duration) (net.Conn, error) {
	var host int
	if _, err := fmt.Sscanf(address, "10.0.0.%d:7000", &host); err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: &net.AddrError{Err: "unknown host", Addr: address}}
	}
	end := time.Now().Add(timeout)
	for retry := simRetransmitSYN; time.Now().Before(end); retry *= 2 {
		time.Sleep(s.net.delay() + s.net.delay())
		if !s.awaitThaw() {
			return nil, net.ErrClosed
		}
		if c, refused := s.connect(host); refused {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
		} else if c != nil {
			return c, nil
		}
		time.Sleep(min(retry, time.Until(end)))
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
}

// connect makes one attempt. Without a response it returns nil and false.
func (s *simSocket) connect(host int) (_ *simConn, refused bool) {
	n := s.net
	n.mu.Lock()
	defer n.mu.Unlock()
	opened, other := [2]int{s.host, host}, n.sockets[host]
	switch link := n.links[opened]; {
	case link == linkRejects, s.killed:
		return nil, true
	case link == linkDrops, link == linkBlocks, n.links[[2]int{host, s.host}] == linkDrops, other == nil, other.off:
		return nil, false
	case other.closed:
		return nil, true
	}
	near, far := s.newConn(opened), other.newConn(opened)
	near.peer, far.peer = far, near
	other.backlog = append(other.backlog, far)
	other.changed.Broadcast()
	return near, false
}

func (s *simSocket) newConn(opened [2]int) *simConn {
	c := &simConn{socket: s, opened: opened}
	c.changed.L = &s.net.mu
	s.conns[c] = true
	return c
}

// simConn is one end of a connection.
type simConn struct {
	socket  *simSocket
	peer    *simConn
	opened  [2]int // by which host, to which
	changed sync.Cond

	unsent, unread  []byte
	sending         bool // a segment is in transit, or waits for its retransmission
	closed          bool
	stranded        bool
	eof, reset      bool // received
	readBy, writeBy time.Time
}

// await blocks until ready is true or the connection fails. The caller holds the lock.
func (c *simConn) await(op string, deadline *time.Time, ready func() bool) error {
	for {
		var err error
		switch {
		case c.socket.frozen:
			c.changed.Wait()
			continue
		case c.closed:
			err = net.ErrClosed
		case !deadline.IsZero() && !time.Now().Before(*deadline):
			err = os.ErrDeadlineExceeded
		case c.reset:
			err = os.NewSyscallError(op, syscall.ECONNRESET)
		case ready():
			return nil
		case deadline.IsZero():
			c.changed.Wait()
			continue
		default:
			timer := time.AfterFunc(time.Until(*deadline), func() { c.update(func() {}) })
			c.changed.Wait()
			timer.Stop()
			continue
		}
		return &net.OpError{Op: op, Net: "tcp", Err: err}
	}
}

func (c *simConn) update(change func()) {
	c.socket.net.mu.Lock()
	defer c.socket.net.mu.Unlock()
	change()
	c.changed.Broadcast()
}

func (c *simConn) Read(p []byte) (int, error) {
	c.socket.net.mu.Lock()
	defer c.socket.net.mu.Unlock()
	if err := c.await("read", &c.readBy, func() bool { return len(c.unread) > 0 || c.eof }); err != nil {
		return 0, err
	}
	if len(c.unread) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	c.peer.changed.Broadcast()
	return n, nil
}

func (c *simConn) Write(p []byte) (written int, err error) {
	c.socket.net.mu.Lock()
	defer c.socket.net.mu.Unlock()
	room := func() int { return simWindow - len(c.unsent) - len(c.peer.unread) }
	for written < len(p) {
		if err := c.await("write", &c.writeBy, func() bool { return room() > 0 }); err != nil {
			return written, err
		}
		n := min(room(), len(p)-written)
		c.unsent = append(c.unsent, p[written:written+n]...)
		written += n
		c.send()
	}
	return written, nil
}

// send transmits the next segment, unless one is in transit. An empty segment is the FIN.
func (c *simConn) send() {
	if c.sending || c.reset || len(c.unsent) == 0 && (!c.closed || c.peer.eof) {
		return
	}
	c.sending = true
	n := c.socket.net
	size, delay := min(len(c.unsent), simWindow/2), n.delay()
	if n.links[[2]int{c.socket.host, c.peer.socket.host}] == linkSlow {
		size = min(size, simSlowRate/10)
		delay += time.Duration(size) * time.Second / simSlowRate
	}
	c.deliverAfter(delay, size, simRetransmit)
}

func (c *simConn) deliverAfter(delay time.Duration, size int, retry time.Duration) {
	time.AfterFunc(delay, func() { c.update(func() { c.deliver(size, retry) }) })
}

func (c *simConn) deliver(size int, retry time.Duration) {
	n, from, to := c.socket.net, c.socket.host, c.peer.socket.host
	switch firewall := n.links[c.opened]; {
	case c.socket.off, c.stranded:
	case firewall == linkRejects:
		c.reset = true
	case firewall == linkBlocks, n.links[[2]int{from, to}] == linkDrops, n.sockets[to].off:
		c.deliverAfter(retry, size, 2*retry)
	case (c.peer.closed || c.peer.reset) && n.links[[2]int{to, from}] == linkDrops: // The reset is lost.
		c.deliverAfter(retry, size, 2*retry)
	case c.peer.closed || c.peer.reset:
		c.reset = true
	default:
		c.peer.unread, c.unsent = append(c.peer.unread, c.unsent[:size]...), c.unsent[size:]
		c.peer.eof = size == 0
		c.peer.changed.Broadcast()
		if size >= simBulk {
			select {
			case n.bulk <- [2]int{from, to}:
			default:
			}
		}
		c.sending = false
		c.send()
	}
}

// close sends what was written and then the FIN. The caller holds the lock.
func (c *simConn) close() {
	c.closed, c.unread = true, nil
	delete(c.socket.conns, c)
	c.changed.Broadcast()
	c.peer.changed.Broadcast()
	c.send()
}

func (c *simConn) Close() error {
	c.update(c.close)
	return nil
}

func (c *simConn) SetDeadline(t time.Time) error {
	c.update(func() { c.readBy, c.writeBy = t, t })
	return nil
}

func (c *simConn) SetReadDeadline(t time.Time) error {
	c.update(func() { c.readBy = t })
	return nil
}

func (c *simConn) SetWriteDeadline(t time.Time) error {
	c.update(func() { c.writeBy = t })
	return nil
}

func (c *simConn) LocalAddr() net.Addr  { return c.socket.Addr() }
func (c *simConn) RemoteAddr() net.Addr { return c.peer.socket.Addr() }
