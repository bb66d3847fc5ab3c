package rpc

import (
	"sync"
	"time"
)

// defaultKeepalive is half of the 60 s after which proxies typically close an idle connection.
const defaultKeepalive = 30 * time.Second

// keepalive sends a filler on a stream that is idle. Connect and gRPC have no ping that passes a
// proxy, so a filler is an ordinary message that tells the client nothing new.
type keepalive[M any] struct {
	server *server
	out    func(*M) error
	filler func(last *M) *M

	mu      sync.Mutex
	timer   *time.Timer // nil until the response has started
	last    *M
	stopped bool
}

// keepAlive wraps a stream's Send. filler gets the last message, or nil if only headers were sent,
// and can return nil to send nothing. The handler must call stop before it returns.
func keepAlive[M any](s *server, out func(*M) error, filler func(last *M) *M) *keepalive[M] {
	return &keepalive[M]{server: s, out: out, filler: filler}
}

func (k *keepalive[M]) send(m *M) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last = m
	if k.timer == nil {
		k.timer = time.AfterFunc(k.server.keepalive, k.fill)
	} else {
		k.timer.Reset(k.server.keepalive)
	}
	return k.out(m)
}

func (k *keepalive[M]) fill() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.stopped {
		return
	}
	// A node that is cut off from the leader stays silent, so that clients move to another node.
	if _, _, known := k.server.lead.Leader(); known {
		if m := k.filler(k.last); m != nil && k.out(m) != nil {
			return // a failed write also cancels the handler's context
		}
	}
	k.timer.Reset(k.server.keepalive)
}

func (k *keepalive[M]) stop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stopped = true
	if k.timer != nil {
		k.timer.Stop()
	}
}
