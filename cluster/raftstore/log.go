package raftstore

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
)

// failStop ends the node when its log cannot be written, or when one write stalls. raft itself would go on: a leader whose
// disk hangs keeps its followers quiet and answers nobody.
type failStop struct {
	raft.LogStore
	disk  *Disk
	stall time.Duration
	fatal func(error)
}

func (s *failStop) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

func (s *failStop) StoreLogs(logs []*raft.Log) error {
	done := s.watch("a write to the log")
	began := time.Now()
	err := hookWrite()
	if err == nil {
		err = s.LogStore.StoreLogs(logs)
	}
	done()
	s.disk.stepped()
	size := 0
	for _, log := range logs {
		size += len(log.Data)
	}
	s.disk.wrote(time.Since(began), size)
	if err != nil {
		err = s.disk.broken("a write to the log", err)
		s.fatal(err)
	}
	return err
}

func (s *failStop) DeleteRange(lowest, highest uint64) error {
	done := s.watch("truncating the log")
	err := s.LogStore.DeleteRange(lowest, highest)
	done()
	s.disk.stepped()
	if err != nil {
		err = s.disk.broken("truncating the log", err)
		s.fatal(err)
	}
	return err
}

// IsMonotonic passes on what the store says: raft handles a gap after a restore differently for raft-wal.
func (s *failStop) IsMonotonic() bool {
	store, ok := s.LogStore.(raft.MonotonicLogStore)
	return ok && store.IsMonotonic()
}

// watch a write that starts now; the caller calls done when it is over.
func (s *failStop) watch(what string) (done func()) {
	return diskio.WatchSteps(s.stall, s.disk.steps.Load, func() {
		s.fatal(&fault.RestartError{Err: fmt.Errorf("%s did not complete within %v: the disk is unresponsive", what, s.stall)})
	})
}

// The cache holds logCacheBytes, but at least logCacheEntries. Raft reads the previous entry for every
// request, and the slower follower is usually a few entries behind. Older entries come from the disk.
const logCacheBytes, logCacheEntries = 2 << 20, 6

// logCache keeps the newest entries in memory, for the replication to followers that are almost caught up.
type logCache struct {
	raft.LogStore

	mu sync.RWMutex
	// entries follow each other without a gap: entries[i].Index = entries[0].Index + i.
	entries []*raft.Log
	bytes   int
}

func newLogCache(store raft.LogStore) *logCache { return &logCache{LogStore: store} }

func (c *logCache) GetLog(index uint64, log *raft.Log) error {
	c.mu.RLock()
	if n := len(c.entries); n > 0 && index >= c.entries[0].Index && index < c.entries[0].Index+uint64(n) {
		*log = *c.entries[index-c.entries[0].Index]
		c.mu.RUnlock()
		return nil
	}
	c.mu.RUnlock()
	return c.LogStore.GetLog(index, log)
}

func (c *logCache) StoreLog(log *raft.Log) error { return c.StoreLogs([]*raft.Log{log}) }

func (c *logCache) StoreLogs(logs []*raft.Log) error {
	if err := c.LogStore.StoreLogs(logs); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, log := range logs {
		if n := len(c.entries); n > 0 && log.Index != c.entries[n-1].Index+1 {
			c.entries, c.bytes = nil, 0
		}
		c.entries = append(c.entries, log)
		c.bytes += cost(log)
	}
	drop := 0
	for ; c.bytes > logCacheBytes && drop < len(c.entries)-logCacheEntries; drop++ {
		c.bytes -= cost(c.entries[drop])
		c.entries[drop] = nil // the slice below keeps the array alive
	}
	c.entries = c.entries[drop:]
	return nil
}

// cost of an entry, with what Go needs beside its data.
func cost(log *raft.Log) int { return len(log.Data) + len(log.Extensions) + 128 }

func (c *logCache) DeleteRange(lowest, highest uint64) error {
	c.mu.Lock()
	c.entries, c.bytes = nil, 0
	c.mu.Unlock()
	return c.LogStore.DeleteRange(lowest, highest)
}

// IsMonotonic passes on what the store says.
func (c *logCache) IsMonotonic() bool {
	store, ok := c.LogStore.(raft.MonotonicLogStore)
	return ok && store.IsMonotonic()
}
