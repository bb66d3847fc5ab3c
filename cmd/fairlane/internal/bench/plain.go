package bench

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// plainTransport makes calls to nodes without TLS in the goroutine of the caller. net/http hands each call to two goroutines of its
// connection and back, which costs as much processor time as the cluster spends on the call. Answers are read whole, so it is not for
// streams. Safe for many goroutines.
type plainTransport struct {
	rest   http.RoundTripper // for what is not http://
	dialer net.Dialer
	mu     sync.Mutex
	idle   map[string][]*plainConn // by host
}

// plainConn is a connection, which carries one call at a time.
type plainConn struct {
	net.Conn
	in        *bufio.Reader
	out, body bytes.Buffer
}

// RoundTrip implements http.RoundTripper.
func (t *plainTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "http" {
		return t.rest.RoundTrip(req)
	}
	c, err := t.take(req)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(req.Context(), func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	res, err := c.call(req)
	inTime := stop()
	switch {
	case err != nil && !inTime:
		err = context.Cause(req.Context())
		fallthrough
	case err != nil:
		_ = c.Close()
		return nil, err
	case !inTime || res.Close:
		_ = c.Close()
	default:
		t.put(req.URL.Host, c)
	}
	return res, nil
}

func (t *plainTransport) take(req *http.Request) (*plainConn, error) {
	t.mu.Lock()
	free := t.idle[req.URL.Host]
	if n := len(free); n > 0 {
		c := free[n-1]
		t.idle[req.URL.Host] = free[:n-1]
		t.mu.Unlock()
		return c, nil
	}
	t.mu.Unlock()
	conn, err := t.dialer.DialContext(req.Context(), "tcp", net.JoinHostPort(req.URL.Hostname(), cmp.Or(req.URL.Port(), "80")))
	if err != nil {
		return nil, err
	}
	return &plainConn{Conn: conn, in: bufio.NewReader(conn)}, nil
}

func (t *plainTransport) put(host string, c *plainConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.idle == nil {
		t.idle = make(map[string][]*plainConn)
	}
	t.idle[host] = append(t.idle[host], c)
}

// CloseIdleConnections is called by http.Client.
func (t *plainTransport) CloseIdleConnections() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, free := range t.idle {
		for _, c := range free {
			_ = c.Close()
		}
	}
	t.idle = nil
}

// call writes the request at once and reads the whole answer.
func (c *plainConn) call(req *http.Request) (*http.Response, error) {
	c.body.Reset()
	if req.Body != nil {
		_, err := c.body.ReadFrom(req.Body)
		_ = req.Body.Close()
		if err != nil {
			return nil, err
		}
	}
	c.out.Reset()
	c.line(req.Method, " ", req.URL.RequestURI(), " HTTP/1.1")
	c.line("Host: ", req.URL.Host)
	for name, values := range req.Header {
		for _, value := range values {
			c.line(name, ": ", value)
		}
	}
	c.line("Content-Length: ", strconv.Itoa(c.body.Len()))
	c.line()
	c.out.Write(c.body.Bytes())
	if _, err := c.Write(c.out.Bytes()); err != nil {
		return nil, err
	}
	res, err := http.ReadResponse(c.in, req)
	if err != nil {
		return nil, err
	}
	answer := bytes.NewBuffer(make([]byte, 0, max(0, min(res.ContentLength, 4<<20))+bytes.MinRead))
	if _, err := answer.ReadFrom(res.Body); err != nil {
		return nil, err
	}
	res.Body = io.NopCloser(answer)
	return res, nil
}

func (c *plainConn) line(parts ...string) {
	for _, part := range parts {
		c.out.WriteString(part)
	}
	c.out.WriteString("\r\n")
}
