package rpc

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
)

// pipeURL is the address of every server of servePipes.
const pipeURL = "http://pipe.invalid"

// pipes is a listener for in-memory connections, whose deadlines follow the clock of synctest.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (*pipes) Addr() net.Addr { return &net.UnixAddr{Net: "pipe", Name: "pipe"} }

func (p *pipes) dial(context.Context, string, string) (net.Conn, error) {
	here, there := net.Pipe()
	select {
	case p.conns <- there:
		return here, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// servePipes serves handler inside a synctest bubble, and returns clients for HTTP/1.1 and HTTP/2.
func servePipes(t *testing.T, handler http.Handler) (h1, h2 *http.Client) {
	t.Helper()
	listener := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
	server := NewServer(handler)
	go func() { _ = server.Serve(listener) }()
	h1, h2 = &http.Client{Transport: &http.Transport{DialContext: listener.dial}}, h2c(t)
	h2.Transport.(*http.Transport).DialContext = listener.dial
	t.Cleanup(func() {
		h1.CloseIdleConnections()
		_ = server.Close()
	})
	return h1, h2
}
