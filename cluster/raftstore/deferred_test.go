package raftstore

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

func TestDeferredVotes(t *testing.T) {
	dir := t.TempDir()
	s, err := openNode(dir, WAL)
	must(t, err)
	defer s.Close()
	s.Log.DeferVotes()
	onDisk := func() records {
		r, err := readRecords(filepath.Join(dir, stableFile), boltConf)
		must(t, err)
		return r
	}
	for i, step := range []struct {
		name string
		do   func(term uint64) error
	}{
		{"vote", func(term uint64) error {
			return errors.Join(s.Stable.SetUint64(keyVoteTerm, term), s.Stable.Set(keyVoteCandidate, []byte("a")), s.Log.SyncVote())
		}},
		{"append", func(term uint64) error {
			return s.Log.StoreLogs([]*raft.Log{{Index: 1, Term: term}, {Index: 2, Term: term}})
		}},
		{"truncation", func(uint64) error { return s.Log.DeleteRange(2, 2) }},
		{"snapshot", func(term uint64) error {
			sink, err := s.Snapshots.Create(1, 9, term, raft.Configuration{}, 1, nil)
			must(t, err)
			return sink.Cancel()
		}},
	} {
		term, before := uint64(i+2), onDisk().txID
		must(t, s.Stable.SetUint64(keyCurrentTerm, term))
		if got, _ := s.Stable.GetUint64(keyCurrentTerm); got != term || onDisk().txID != before {
			t.Errorf("before the %s: term %d, after %d transactions", step.name, got, onDisk().txID-before)
		}
		must(t, step.do(term))
		must(t, s.Stable.SetUint64(keyCurrentTerm, term)) // as when a candidate becomes a follower
		r := onDisk()
		must(t, s.Log.SyncVote())
		if r.number(keyCurrentTerm) != term || len(r.values[string(keyVote)]) != 9 || onDisk().txID != before+2 {
			t.Errorf("after the %s: %q, after %d transactions", step.name, r.values, onDisk().txID-before)
		}
	}
}
