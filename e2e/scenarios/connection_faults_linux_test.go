package scenarios

import (
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
)

// machineOff returns an address that drops packets, as Linux does for a listener with a full backlog.
func machineOff(t *testing.T, _ *site) string {
	listener := listen(t, "127.0.0.1:0")
	raw, err := listener.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if failed := raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 0) }); failed != nil || err != nil {
		t.Fatal(failed, err)
	}
	filler, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = filler.Close() })
	return listener.Addr().String()
}

// hangsUp returns an address that closes each connection, as a published port of a stopped container does.
func hangsUp(t *testing.T, _ *site) string {
	listener := listen(t, "127.0.0.1:0")
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_ = conn.Close()
		}
	}()
	return listener.Addr().String()
}

// firewall relays connections. It closes one that it has forgotten only when the client uses it.
type firewall struct {
	address    string
	generation atomic.Int32
}

func newFirewall(t *testing.T, to string) *firewall {
	listener := listen(t, "127.0.0.1:0")
	f := &firewall{address: listener.Addr().String()}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			go f.relay(near, to)
		}
	}()
	return f
}

func (f *firewall) forget() { f.generation.Add(1) }

func (f *firewall) relay(near net.Conn, to string) {
	defer near.Close()
	far, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer far.Close()
	go func() { _, _ = io.Copy(near, far) }()
	generation, buffer := f.generation.Load(), make([]byte, 32<<10)
	for {
		n, err := near.Read(buffer)
		if err != nil || f.generation.Load() != generation {
			return
		}
		if _, err := far.Write(buffer[:n]); err != nil {
			return
		}
	}
}
