package transport

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

type hookedStable struct {
	*raft.InmemStore
	beforeWrite func()
}

func (s hookedStable) SetUint64(key []byte, value uint64) error {
	s.beforeWrite()
	return s.InmemStore.SetUint64(key, value)
}

// restrictedTransport belongs to a node that discarded its last write.
func restrictedTransport(t *testing.T, beforeWrite func()) *Transport {
	store := raft.NewInmemStore()
	if err := store.SetUint64([]byte("DiscardedIn"), 1); err != nil {
		t.Fatal(err)
	}
	stores, err := raftstore.Over(store, hookedStable{store, beforeWrite}, raft.NewInmemSnapshotStore())
	if err != nil {
		t.Fatal(err)
	}
	w := testTransport(t)
	w.log, w.discarded = stores.Log, newDiscarded("to", stores.Log, hclog.NewNullLogger())
	return w
}

// The node closes its stores next. A write to a closed store would end a clean shutdown with an error.
func TestCloseWaitsForTheStores(t *testing.T) {
	var to *Transport
	var written atomic.Bool
	writing := make(chan struct{})
	to = restrictedTransport(t, func() {
		close(writing)
		<-to.closing
		time.Sleep(50 * time.Millisecond)
		written.Store(true)
	})
	from, answered := testTransport(t), make(chan error, 1)
	go func() {
		request := &raft.AppendEntriesRequest{Term: 1, RPCHeader: said("from"), Entries: []*raft.Log{{Index: 1, Term: 1}}}
		answered <- from.AppendEntries("to", to.LocalAddr(), request, &raft.AppendEntriesResponse{})
	}()
	rpc := <-to.Consumer()
	rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
	<-writing
	if err := to.Close(); err != nil || !written.Load() {
		t.Errorf("Close returned %v; the write had ended: %v", err, written.Load())
	}
	<-answered
}

// A response to a request for a vote, or a status request, can arrive after Close.
func TestRestrictionOutlastsClose(t *testing.T) {
	w := restrictedTransport(t, func() { t.Error("a write after Close") })
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if w.discarded.caughtUp(); w.discarded.ended {
		t.Error("the restriction ended without being recorded")
	}
}
