package endpoint

import (
	"context"
	"net"
	"strconv"
	"syscall"
	"testing"
	"time"
)

func TestDialGetsPastAnAddressThatDropsPackets(t *testing.T) {
	good, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer good.Close()
	port := good.Addr().(*net.TCPAddr).Port
	// Linux drops the packets for a listener whose backlog is full.
	dead, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(dead)
	if err := syscall.Bind(dead, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 2}}); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Listen(dead, 0); err != nil {
		t.Fatal(err)
	}
	filler, err := net.Dial("tcp", "127.0.0.2:"+strconv.Itoa(port))
	if err != nil {
		t.Fatal(err)
	}
	defer filler.Close()

	d := &Dialer{
		lookup:   func(context.Context, string) ([]string, error) { return []string{"127.0.0.2", "127.0.0.1"}, nil },
		failedAt: map[string]time.Time{"127.0.0.1": time.Now()},
	}
	conn, err := d.DialContext(t.Context(), "tcp", "nodes.test:"+strconv.Itoa(port))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if peers, _ := d.resolve(t.Context(), "nodes.test"); peers[0] != "127.0.0.1" {
		t.Errorf("the next connection tries %v, want the address that worked first", peers)
	}
}
