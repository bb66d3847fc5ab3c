package testenv

import (
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"testing"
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

// ReservedAddress returns a loopback address at which a server can listen, stop and listen again
// until the test ends. Its port is below the range from which the kernel picks, and other tests,
// also in other processes, avoid it because this one holds the UDP port of the same number.
func ReservedAddress(t testing.TB) string {
	t.Helper()
	var err error
	for range 100 {
		address := "127.0.0.1:" + strconv.Itoa(10_000+rand.IntN(10_000))
		var lock, probe io.Closer
		if lock, err = net.ListenPacket("udp", address); err != nil {
			continue
		}
		if probe, err = net.Listen("tcp", address); err != nil {
			lock.Close()
			continue
		}
		probe.Close()
		t.Cleanup(func() { lock.Close() })
		return address
	}
	t.Fatal("no free port: ", err)
	return ""
}
