package transport

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// What is done about the faults of hashicorp/raft between nodes: see package raftstore.

func testTransport(t *testing.T) *Transport {
	w, err := Open(Config{Listen: "127.0.0.1:0", Logger: hclog.NewNullLogger()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	return w
}

// #695: heartbeats that are handled beside raft's main loop can let replicas diverge. So they come in by the same door as everything else.
func TestHeartbeatsTakeTheCommonDoor(t *testing.T) {
	from, to := testTransport(t), testTransport(t)
	to.SetHeartbeatHandler(func(raft.RPC) { t.Error("a heartbeat went by the fast path") })
	answered := make(chan error, 1)
	go func() {
		heartbeat := &raft.AppendEntriesRequest{Term: 1, RPCHeader: raft.RPCHeader{Addr: []byte("leader")}}
		answered <- from.AppendEntries("to", to.LocalAddr(), heartbeat, &raft.AppendEntriesResponse{})
	}()
	select {
	case rpc := <-to.Consumer():
		rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
	case <-time.After(10 * time.Second):
		t.Fatal("the heartbeat did not arrive")
	}
	if err := <-answered; err != nil {
		t.Error(err)
	}
}

// #612: pipelined appends can wedge the replication to a follower. So there are none.
func TestNoPipeline(t *testing.T) {
	w := testTransport(t)
	if _, err := w.AppendEntriesPipeline("to", raft.ServerAddress(testenv.RefusingAddress())); !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
		t.Errorf("a pipeline opens: %v", err)
	}
}

// raft would send an entry that met the connections of a node's former process again only after its CommitTimeout.
func TestAppendAfterARestart(t *testing.T) {
	from, to := testTransport(t), testTransport(t)
	for range 2 {
		answered := make(chan error, 1)
		go func() {
			answered <- from.AppendEntries("to", to.LocalAddr(), &raft.AppendEntriesRequest{Term: 1, RPCHeader: said("from")}, &raft.AppendEntriesResponse{})
		}()
		select {
		case rpc := <-to.Consumer():
			rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
			if err := <-answered; err != nil {
				t.Fatal(err)
			}
		case err := <-answered:
			t.Fatalf("refused: %v", err)
		}
		at := string(to.LocalAddr())
		if err := to.Close(); err != nil {
			t.Fatal(err)
		}
		var err error
		if to, err = Open(Config{Listen: at, Logger: hclog.NewNullLogger()}); err != nil {
			t.Fatal(err)
		}
	}
	to.Close()
}

// A response that arrives late says nothing about the time since its request was sent.
func TestOnlyANewRequestShowsThatANodeIsAlive(t *testing.T) {
	from, to := testTransport(t), testTransport(t)
	var since time.Time
	for _, want := range []bool{false, true} {
		answered := make(chan error, 1)
		go func() {
			answered <- from.AppendEntries("to", to.LocalAddr(), &raft.AppendEntriesRequest{Term: 1, RPCHeader: said("from")}, &raft.AppendEntriesResponse{})
		}()
		rpc := <-to.Consumer()
		if since.IsZero() {
			since = time.Now()
			time.Sleep(time.Millisecond) // for coarse clocks
		}
		rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
		if err := <-answered; err != nil {
			t.Fatal(err)
		}
		if got := from.Contact("to").AliveAfter(since); got != want {
			t.Errorf("AliveAfter is %v, want %v", got, want)
		}
	}
}

// plainTransport is raft's own, as a node of any version has it below ours.
func plainTransport(t *testing.T) *raft.NetworkTransport {
	wire, err := raft.NewTCPTransportWithLogger("127.0.0.1:0", nil, 1, 5*time.Second, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { wire.Close() })
	return wire
}

// said is the header of a node's requests.
func said(by raft.ServerID) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(by), Addr: []byte(by)}
}

// appliedData tells what raft applies.
type appliedData chan string

func (c appliedData) Apply(l *raft.Log) any             { c <- string(l.Data); return nil }
func (appliedData) Snapshot() (raft.FSMSnapshot, error) { return nil, io.EOF }
func (appliedData) Restore(io.ReadCloser) error         { return nil }

// A follower has an entry that was never committed behind those that the leader's request compares. It applies that entry if the leader's commit index
// reaches it, unless one of the two sides bounds the index.
func TestFollowerAppliesOnlyWhatWasCompared(t *testing.T) {
	for _, c := range []struct {
		name                 string
		oldLeader, oldFollow bool
		want                 string
	}{
		{"raft alone has the fault: else the bounds can go", true, true, "never committed"},
		{"a leader of an older version", true, false, "committed"},
		{"a follower of an older version", false, true, "committed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var follower raft.Transport = testTransport(t)
			if c.oldFollow {
				follower = plainTransport(t)
			}
			var leader raft.Transport = testTransport(t)
			if c.oldLeader {
				leader = plainTransport(t)
			}
			log, stable := raft.NewInmemStore(), raft.NewInmemStore()
			settings := raft.DefaultConfig()
			settings.LocalID, settings.Logger = "a", hclog.NewNullLogger()
			members := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: follower.LocalAddr()}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"}}}
			if err := raft.BootstrapCluster(settings, log, stable, raft.NewInmemSnapshotStore(), follower, members); err != nil {
				t.Fatal(err)
			}
			// The follower once led alone.
			if err := errors.Join(log.StoreLog(&raft.Log{Index: 2, Term: 2, Data: []byte("never committed")}), stable.SetUint64([]byte("CurrentTerm"), 2)); err != nil {
				t.Fatal(err)
			}
			applied := make(appliedData, 2)
			r, err := raft.NewRaft(settings, applied, log, stable, raft.NewInmemSnapshotStore(), follower)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Shutdown()
			send := func(request *raft.AppendEntriesRequest) {
				t.Helper()
				request.RPCHeader, request.Term, request.PrevLogEntry, request.PrevLogTerm, request.LeaderCommitIndex = said("b"), 3, 1, 1, 2
				var answer raft.AppendEntriesResponse
				if err := leader.AppendEntries("a", follower.LocalAddr(), request, &answer); err != nil || !answer.Success {
					t.Fatal(answer, err)
				}
			}
			send(&raft.AppendEntriesRequest{}) // the leader committed its entry 2 after it chose how far this request goes
			send(&raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: 2, Term: 3, Data: []byte("committed")}}})
			if got := <-applied; got != c.want {
				t.Errorf("applied: %s", got)
			}
		})
	}
}
