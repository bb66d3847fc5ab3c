package raftstore

import "github.com/fairlane-scheduler/fairlane/cluster/internal/boltfile"

// After a crash, an invalid last write is either torn, and was never acknowledged, or it was
// complete and has been corrupted since. The node can't tell which, so it discards the write and
// records that. Package transport then restricts its vote.

// mayHaveLostWrites reports whether the log may end before an entry that this node acknowledged.
func (in *inspection) mayHaveLostWrites() bool {
	if _, clean := in.stable.values[string(keyClosedAt)]; clean && in.stable.verified {
		return false // compare has checked where the log ends.
	}
	switch log := in.log.(type) {
	case *scannedWAL:
		if len(log.segments) == 0 {
			return false
		}
		tail := log.segments[len(log.segments)-1]
		return tail.tornBytes > 0 || tail.End%sectorBytes == 0 && !tail.marked && tail.Contents.IndexStart == 0
	case *boltReader:
		file, both := mappedBolt{path: log.path}, false
		defer file.Close()
		_ = file.read(func(data []byte) error { both = boltfile.HasBothMetas(data); return nil }) // An error counts as no.
		return !both
	}
	return false
}

// DiscardedIn returns the node's term at the time when it last discarded the end of its log, or 0
// if no committed entry can be missing. It survives restarts.
func (a *Log) DiscardedIn() uint64 {
	if a == nil || a.stable == nil {
		return 0
	}
	term, _ := a.stable.GetUint64(keyDiscardedIn) // The only error is a missing key.
	return term
}

// ClearDiscarded makes DiscardedIn return 0. A failure stops the node.
func (a *Log) ClearDiscarded() error { return a.stable.SetUint64(keyDiscardedIn, 0) }
