package transport

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// stalling yields some bytes, and then blocks until stop is closed.
type stalling struct {
	left int
	stop chan struct{}
}

func (p *stalling) Read(b []byte) (int, error) {
	if p.left == 0 {
		<-p.stop
		return 0, io.EOF
	}
	n := min(len(b), p.left)
	p.left -= n
	return n, nil
}

func TestFollowerVotesAfterASnapshotStalls(t *testing.T) {
	inGroup(t, 3, func(g *group) {
		leader, receiver := g.leader(), g.followers()[0]
		request := &raft.InstallSnapshotRequest{
			RPCHeader: said(leader.server().ID), SnapshotVersion: 1, Term: leader.CurrentTerm(), LastLogIndex: 100, LastLogTerm: leader.CurrentTerm(),
			Configuration: raft.EncodeConfiguration(leader.GetConfiguration().Configuration()), Size: 2 << 20,
		}
		data := &stalling{left: 1 << 20, stop: make(chan struct{})}
		defer close(data.stop)
		sender := g.add() // Its connection outlives the leader, as that of a frozen process would.
		at := withID(receiver.server().ID, receiver.server().Address)
		go func() {
			_ = sender.wire.NetworkTransport.InstallSnapshot(receiver.server().ID, at, request, &raft.InstallSnapshotResponse{}, data)
		}()
		synctest.Wait()
		g.kill(leader)
		if time.Sleep(receiveStall - time.Millisecond); g.leader() != nil {
			g.t.Fatal("the snapshot did not block the follower")
		}
		g.commitWithin(10 * electionTimeout)
	})
}

func TestServerConnMayIdleOnlyBetweenRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		go func() {
			for range 2 {
				time.Sleep(time.Hour)
				for range 10 {
					_, _ = far.Write([]byte("x"))
					time.Sleep(receiveStall / 2)
				}
				_, _ = far.Read(make([]byte, 1))
			}
			_, _ = far.Write([]byte("x"))
		}()
		conn := &serverConn{Conn: near}
		for range 2 {
			if _, err := io.ReadFull(conn, make([]byte, 10)); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write([]byte("y")); err != nil {
				t.Fatal(err)
			}
		}
		began := time.Now()
		if _, err := io.ReadFull(conn, make([]byte, 10)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != receiveStall {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if _, err := far.Write([]byte("x")); err == nil {
			t.Error("the connection is still open")
		}
	})
}

func TestWritesNeedProgressOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		const chunks = 10
		go func() {
			for range chunks {
				time.Sleep(transportTimeout / 2)
				_, _ = io.CopyN(io.Discard, far, writeChunk)
			}
		}()
		conn := &clientConn{Conn: near}
		_ = conn.SetDeadline(time.Now().Add(transportTimeout))
		began := time.Now()
		n, err := conn.Write(bytes.Repeat([]byte("x"), 2*chunks*writeChunk))
		if n != chunks*writeChunk || !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != (chunks/2+1)*transportTimeout {
			t.Errorf("wrote %d bytes in %v: %v", n, time.Since(began), err)
		}
	})
}

func TestWaitForAResponse(t *testing.T) {
	for name, c := range map[string]struct{ allowed, alive, want time.Duration }{
		"entries":                       {transportTimeout, time.Hour, transportTimeout},
		"a snapshot":                    {time.Minute, time.Hour, time.Minute},
		"a snapshot for a silent node":  {time.Hour, 0, transportTimeout},
		"a snapshot for a node it lost": {time.Hour, 22 * time.Second, 22*time.Second + transportTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, _ := net.Pipe()
				began := time.Now()
				conn := &clientConn{Conn: near, answered: func() time.Time { return began.Add(min(time.Since(began), c.alive)) }}
				_ = conn.SetDeadline(began.Add(c.allowed))
				if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != c.want {
					t.Errorf("after %v: %v; want a timeout after %v", time.Since(began), err, c.want)
				}
			})
		})
	}
}
