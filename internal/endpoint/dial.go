package endpoint

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	dialLimit = 2 * time.Second
	// lookupLimit leaves time for a second DNS server after the resolver's usual timeout of 5 s.
	lookupLimit = 15 * time.Second
	// minDial is the least time that one of many addresses gets.
	minDial = 250 * time.Millisecond
	// maxFailures bounds the addresses whose failure is remembered.
	maxFailures = 256
)

// Dialer connects to any address of a DNS name. A net.Dialer gives the first address at least two
// seconds, so with a short timeout it never gets past a machine that is down. The zero value is
// ready for concurrent use.
type Dialer struct {
	lookup func(ctx context.Context, host string) ([]string, error) // nil: the system's resolver

	mu       sync.Mutex
	failedAt map[string]time.Time
}

// DialContext tries the addresses in random order, because a frozen node still accepts connections.
// Addresses that have failed come last.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (conn net.Conn, err error) {
	host, port, err := net.SplitHostPort(address)
	var peers []string
	if err == nil {
		peers, err = d.resolve(ctx, host)
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	deadline := time.Now().Add(dialLimit)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for i, peer := range peers {
		share := max(time.Until(deadline)/time.Duration(len(peers)-i), minDial)
		dialer := net.Dialer{Timeout: share, KeepAlive: 15 * time.Second}
		if conn, err = dialer.DialContext(ctx, network, net.JoinHostPort(peer, port)); err == nil {
			return conn, nil
		}
		d.failed(peer)
		if ctx.Err() != nil {
			break
		}
	}
	return nil, err
}

func (d *Dialer) resolve(ctx context.Context, host string) ([]string, error) {
	lookup := d.lookup
	if lookup == nil {
		lookup = net.DefaultResolver.LookupHost
	}
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	peers, err := lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	if host != "localhost" { // whose addresses are one machine, where two programs can have the same port
		rand.Shuffle(len(peers), func(i, k int) { peers[i], peers[k] = peers[k], peers[i] })
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	slices.SortStableFunc(peers, func(a, b string) int { return d.failedAt[a].Compare(d.failedAt[b]) })
	return peers, nil
}

func (d *Dialer) failed(peer string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failedAt == nil || len(d.failedAt) >= maxFailures {
		d.failedAt = map[string]time.Time{}
	}
	d.failedAt[peer] = time.Now()
}
