package rpc

import (
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"testing"
	"time"
)

// TestTooManyConnections: beyond the limit connections are closed at once, and each that ends makes room, whatever it spoke.
func TestTooManyConnections(t *testing.T) {
	open := newConnections()
	open.mostFromHost, open.log = 3, log.New(t.Output(), "", 0)
	server := NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "ok") }))
	server.ConnState = open.follow
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Close()
	at := listener.Addr().String()
	count := func() int {
		open.mu.Lock()
		defer open.mu.Unlock()
		return len(open.open)
	}
	for range 2 {
		var conns []net.Conn
		for range 3 {
			conn, err := net.Dial("tcp", at)
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
		}
		waitUntil(t, limited(t), "all three are counted", func() bool { return count() == 3 })
		fourth, err := net.Dial("tcp", at)
		if err != nil {
			t.Fatal(err)
		}
		_ = fourth.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := fourth.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("the fourth connection: %v", err)
		}
		fourth.Close()
		for _, conn := range conns {
			conn.Close()
		}
		waitUntil(t, limited(t), "none is counted", func() bool { return count() == 0 })
		for _, client := range []*http.Client{{Transport: &http.Transport{}}, h2c(t)} {
			response, err := client.Get("http://" + at)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			client.CloseIdleConnections()
		}
		waitUntil(t, limited(t), "those that served are gone too", func() bool { return count() == 0 })
	}
}
