// Package ports reserves loopback ports for servers that tests and benchmarks start, stop and start
// again. Tests in other languages use it through the command in the directory reserve.
//
// A server binds its ports only while it runs, so probing cannot keep concurrent processes apart.
// A port is therefore locked by holding the UDP port that is span above it. Both ranges are below
// the one from which the kernel picks the ports of outgoing connections.
package ports

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

const lowest, span = 10_000, 10_000

// held maps each reserved port to its lock, which the garbage collector would otherwise close.
var held sync.Map

// Address returns the loopback address of a port.
func Address(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }

// Reserve returns an unused port, and also reserves those at the given offsets above it. They stay
// reserved until release is called or the process exits. It is safe for concurrent use.
func Reserve(offsets ...int) (port int, release func(), err error) {
	for range 1000 {
		port = lowest + rand.IntN(span)
		var locked []int
		release = func() {
			for _, port := range locked {
				if lock, ok := held.LoadAndDelete(port); ok {
					lock.(io.Closer).Close()
				}
			}
			locked = nil
		}
		for _, offset := range append([]int{0}, offsets...) {
			if err = lock(port + offset); err != nil {
				break
			}
			locked = append(locked, port+offset)
		}
		if err == nil {
			return port, release, nil
		}
		release()
	}
	return 0, nil, fmt.Errorf("no free port found in 1,000 tries: %w", err)
}

func lock(port int) error {
	if port >= lowest+span {
		return fmt.Errorf("port %d is out of range", port)
	}
	lock, err := net.ListenPacket("udp", Address(port+span))
	if err != nil {
		return err
	}
	probe, err := net.Listen("tcp", Address(port))
	if err != nil {
		lock.Close()
		return err
	}
	held.Store(port, lock)
	return probe.Close()
}
