package harness

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports lie below the range from which Linux takes the ports of outgoing connections: else a connection of a test could
// sit on the port of a node that is about to start again.
const (
	lowestPort  = 20000 // below it are the ports of testenv.ReservedAddress
	highestPort = 32000
	blockSize   = 50
)

// ports hands out each port once. A node binds its ports only while it runs, so probing cannot keep
// concurrent test processes apart. Each process therefore takes whole blocks, and locks one by
// holding the UDP port at its start.
type ports struct {
	sync.Mutex
	locks     []net.PacketConn
	next, end int
}

var given ports

// free returns a loopback port that nobody listens on now and that no other test was given.
func (p *ports) free() (int, error) {
	p.Lock()
	defer p.Unlock()
	for range 1000 {
		if p.next == p.end {
			first := lowestPort + blockSize*rand.IntN((highestPort-lowestPort)/blockSize)
			lock, err := net.ListenPacket("udp", fmt.Sprintf("127.0.0.1:%d", first))
			if err != nil {
				continue
			}
			p.locks, p.next, p.end = append(p.locks, lock), first+1, first+blockSize
		}
		port := p.next
		p.next++
		if l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			return port, l.Close()
		}
	}
	return 0, errors.New("no free port found in 1,000 tries")
}
