package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
)

// TestReadAhead: reads of committed entries stay within the limit of what is applied, but can
// always complete one of Raft's batches. Other reads never wait, and a shutdown ends the wait.
func TestReadAhead(t *testing.T) {
	for limit, ahead := range map[int]uint64{40_000: 40, 1: transport.MaxAppendEntries} {
		synctest.Test(t, func(t *testing.T) {
			store, closing := raft.NewInmemStore(), make(chan struct{})
			for index := range uint64(200) {
				_ = store.StoreLog(&raft.Log{Index: index + 1, Data: make([]byte, 1000)})
			}
			log, committed := &readAhead{LogStore: store, machine: &machine{closing: closing}, limit: limit}, func() uint64 { return 100 }
			log.committed.Store(&committed)
			read := make(chan uint64, 100)
			go func() {
				for index := uint64(1); index <= 100 && log.GetLog(index, &raft.Log{}) == nil; index++ {
					read <- index
				}
			}()
			for _, applied := range []uint64{0, 1, 30} {
				log.machine.advance(applied)
				if synctest.Wait(); uint64(len(read)) != applied+ahead {
					t.Errorf("%d entries are applied, and %d were read", applied, len(read))
				}
			}
			for _, index := range []uint64{1, 35, 150} {
				if err := log.GetLog(index, &raft.Log{}); err != nil {
					t.Error(err)
				}
			}
			close(closing)
		})
	}
}
