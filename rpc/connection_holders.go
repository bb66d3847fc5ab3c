package rpc

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/fairlane-scheduler/fairlane/internal/headroom"
)

// A connection counts against the API key of its latest request, also while it is idle. The limit
// per host is shared too: a proxy, or a follower that forwards, is one host for all teams.

// connectionHolders is the part of connections that counts by API key. connections.mu guards it.
type connectionHolders struct {
	byConn map[net.Conn]headroom.Holder
	atPort headroom.Counts[headroom.Holder]
	atHost headroom.Counts[hostHolder]
}

type hostHolder struct {
	host   netip.Prefix
	holder headroom.Holder
}

// connection is what a request knows of the connection that carries it.
type connection struct {
	of   *connections
	conn net.Conn
	// holder repeats the entry in byConn, so that most requests need no lock.
	holder atomic.Pointer[headroom.Holder]
}

type connectionKey struct{}

// remember a connection for chargeConnection. See http.Server.ConnContext.
func (c *connections) remember(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, &connection{of: c, conn: conn})
}

// chargeConnection counts a request's connection against a holder. It returns false if that has
// too many, and the connection should then be closed.
func chargeConnection(ctx context.Context, holder headroom.Holder) bool {
	own, known := ctx.Value(connectionKey{}).(*connection)
	if !known {
		return true
	}
	if charged := own.holder.Load(); charged != nil && *charged == holder {
		return true
	}
	return own.charge(holder)
}

func (own *connection) charge(holder headroom.Holder) bool {
	c := own.of
	c.mu.Lock()
	defer c.mu.Unlock()
	host, open := c.open[own.conn]
	if charged, found := c.holders.byConn[own.conn]; !open || found && charged == holder {
		return true
	}
	if !headroom.Admits(c.holders.atPort[holder], 1, len(c.open)-1, c.most) ||
		host.IsValid() && !headroom.Admits(c.holders.atHost[hostHolder{host, holder}], 1, c.hosts[host]-1, c.mostFromHost) {
		return false
	}
	c.holders.release(own.conn, host)
	c.holders.byConn[own.conn] = holder
	c.holders.add(host, holder, 1)
	own.holder.Store(&holder)
	return true
}

func (h *connectionHolders) add(host netip.Prefix, holder headroom.Holder, n int) {
	h.atPort.Add(holder, n)
	h.atHost.Add(hostHolder{host, holder}, n)
}

func (h *connectionHolders) release(conn net.Conn, host netip.Prefix) {
	if holder, charged := h.byConn[conn]; charged {
		delete(h.byConn, conn)
		h.add(host, holder, -1)
	}
}
