package testenv

import (
	"net"
	"sync"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv/ports"
)

// RefusingAddress returns a loopback address that refuses connections for as long as this process
// lives. The port of a closed listener would not do, because the next listener may be given it.
func RefusingAddress() string { return heldPort().conn.LocalAddr().String() }

// held is a connection and its listener. The local port of a connection refuses other
// connections, and no listener is given it while it is in use.
type held struct {
	listener net.Listener
	conn     net.Conn
}

var heldPort = sync.OnceValue(func() held {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		panic(err)
	}
	return held{listener, conn}
})

// ReservedPort returns a port at which a server can listen, stop and listen again until the test
// ends. So it can at the ports that are the given offsets above it.
func ReservedPort(t testing.TB, offsets ...int) int {
	t.Helper()
	port, release, err := ports.Reserve(offsets...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return port
}

// ReservedAddress returns the loopback address of a ReservedPort.
func ReservedAddress(t testing.TB) string {
	t.Helper()
	return ports.Address(ReservedPort(t))
}
