package transport

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleConnectionIsReplacedBetweenRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := 0
		s := &stream{dial: func(string, time.Duration) (net.Conn, error) {
			dials++
			near, far := net.Pipe()
			go func() { // It responds to every two bytes with one, until it is closed.
				for request := make([]byte, 2); ; {
					if _, err := io.ReadFull(far, request); err != nil {
						return
					}
					_, _ = far.Write(request[:1])
				}
			}()
			return near, nil
		}}
		conn, err := s.Dial("peer:1", transportTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for _, c := range []struct {
			before, during time.Duration
			dials          int
		}{{0, 0, 1}, {maxIdle, 0, 1}, {0, 2 * maxIdle, 1}, {maxIdle + 1, 0, 2}, {0, 0, 2}} {
			time.Sleep(c.before)
			_ = conn.SetDeadline(time.Now().Add(transportTimeout))
			_, _ = conn.Write([]byte{0})
			time.Sleep(c.during)
			_, _ = conn.Write([]byte{0})
			if _, err := conn.Read(make([]byte, 1)); err != nil || dials != c.dials {
				t.Fatalf("idle for %v, with a pause of %v in the request: %d dials, want %d; error: %v", c.before, c.during, dials, c.dials, err)
			}
		}
	})
}
