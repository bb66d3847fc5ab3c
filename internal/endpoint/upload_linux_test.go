package endpoint

import (
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
)

func TestAResetIsReportedAfterTheResponse(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := WithSockets(&http.Transport{}).DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.WriteString(server, "too large")
	if err = errors.Join(err, server.(*net.TCPConn).SetLinger(0), server.Close()); err != nil {
		t.Fatal(err)
	}
	chunk := make([]byte, 1<<20)
	for range 64 { // more than the kernel buffers, so some write follows the reset
		if n, err := conn.Write(chunk); n != len(chunk) || err != nil {
			t.Fatalf("wrote %d bytes: %v", n, err)
		}
	}
	if got, _ := io.ReadAll(conn); string(got) != "too large" {
		t.Errorf("read %q", got)
	}
	_ = conn.Close()
	if _, err := conn.Write(chunk); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a write after Close returned %v", err)
	}
}
