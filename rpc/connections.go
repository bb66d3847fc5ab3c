package rpc

import (
	"log"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/headroom"
)

const (
	// maxConnections to a port, and how many of them one host may have. Programs that wait for jobs over HTTP/1.1 hold one for each free slot: that is thousands
	// for a host with hundreds of workers, and a proxy brings those of many hosts.
	maxConnections, maxFromHost = 65_536, 16_384
	// crowdedLogEvery so long the log says that connections were refused.
	crowdedLogEvery = time.Minute
)

// connections of one port, bounded. A silent one ends by the server's deadlines.
type connections struct {
	most, mostFromHost int
	log                *log.Logger // nil: that of the process

	mu    sync.Mutex
	hosts map[netip.Prefix]int
	open  map[net.Conn]netip.Prefix
	said  time.Time

	holders connectionHolders
}

// connectionLimit returns how many connections one port accepts.
func connectionLimit() int {
	if files := openFiles(); files > 0 {
		return min(maxConnections, files/4*3) // the log and the other nodes need some too
	}
	return maxConnections
}

func newConnections() *connections {
	most := connectionLimit()
	return &connections{
		most: most, mostFromHost: min(maxFromHost, most/4*3), hosts: make(map[netip.Prefix]int), open: make(map[net.Conn]netip.Prefix),
		holders: connectionHolders{byConn: make(map[net.Conn]headroom.Holder)},
	}
}

// follow a connection through its states: see http.Server.ConnState. One too many is closed.
func (c *connections) follow(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if !c.enter(conn) {
			conn.Close()
		}
	case http.StateClosed, http.StateHijacked:
		c.leave(conn)
	}
}

func (c *connections) enter(conn net.Conn) bool {
	host := hostPrefix(conn.RemoteAddr())
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.open) < c.most && (c.hosts[host] < c.mostFromHost || !host.IsValid()) {
		c.open[conn] = host
		c.hosts[host]++
		return true
	}
	if now := time.Now(); now.Sub(c.said) > crowdedLogEvery {
		c.said = now
		say := log.Printf
		if c.log != nil {
			say = c.log.Printf
		}
		say("too many connections: closed one from %s; %d are open, %d of them from that host", conn.RemoteAddr(), len(c.open), c.hosts[host])
	}
	return false
}

func (c *connections) leave(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	host, known := c.open[conn]
	if !known {
		return
	}
	delete(c.open, conn)
	c.holders.release(conn, host)
	if c.hosts[host]--; c.hosts[host] == 0 {
		delete(c.hosts, host)
	}
}

// hostPrefix is an address, or the network that one host has with IPv6; none for other kinds of connections.
func hostPrefix(address net.Addr) netip.Prefix {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return netip.Prefix{}
	}
	at := tcp.AddrPort().Addr().Unmap()
	bits := at.BitLen()
	if at.Is6() {
		bits = 64
	}
	prefix, _ := at.WithZone("").Prefix(bits)
	return prefix
}
