package raftstore

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"
)

// workload uses the stores as raft does, and keeps a model of them.
type workload struct {
	*Stores
	dir, store string
	rng        *rand.Rand
	now        model
	committed  uint64 // never truncated
	// announce is told what a step will change, before it does.
	announce func(step string, before, after model)
}

func newWorkload(s *Stores, dir, store string, seed uint64) (*workload, error) {
	now, err := readModel(s)
	return &workload{Stores: s, dir: dir, store: store, rng: rand.New(rand.NewPCG(seed, 0)), now: now, committed: now.end(),
		announce: func(string, model, model) {}}, err
}

// run takes one step for each letter of the script.
func (w *workload) run(script string) error {
	steps := map[rune]func() error{
		'a': w.append, 'v': w.vote, 't': w.truncate, 'c': w.commit, 's': w.snapshot, 'i': w.install, 'r': w.restore, 'o': w.reopen,
	}
	for _, letter := range script {
		if err := steps[letter](); err != nil {
			return fmt.Errorf("step %c: %w", letter, err)
		}
	}
	w.announce("end", w.now, w.now)
	return nil
}

func (w *workload) step(name string, change func(*model), do func() error) error {
	after := w.now.clone()
	change(&after)
	w.announce(name, w.now, after)
	w.now = after
	return do()
}

func (w *workload) bytes(n int) []byte {
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(w.rng.Uint32())
	}
	return data
}

func (w *workload) append() error {
	entries := make([]*raft.Log, 1+w.rng.IntN(4))
	for i := range entries {
		entries[i] = &raft.Log{Index: w.now.end() + 1 + uint64(i), Term: w.now.Term, Data: w.bytes(w.rng.IntN(3000) >> w.rng.IntN(3)),
			AppendedAt: time.Unix(1_800_000_000, w.rng.Int64N(1e9))}
	}
	return w.step("append", func(m *model) {
		for _, e := range entries {
			m.Log[e.Index] = entryDigest(e)
		}
	}, func() error { return w.Log.StoreLogs(entries) })
}

func (w *workload) vote() error {
	term, candidate := w.now.Term+2, fmt.Sprint("node", w.rng.IntN(100))
	if err := w.step("term", func(m *model) { m.Term = term }, func() error { return w.Stable.SetUint64(keyCurrentTerm, term) }); err != nil {
		return err
	}
	return w.step("vote", func(m *model) { m.Vote = fmt.Sprint(term, candidate) }, func() error {
		return errors.Join(w.Stable.SetUint64(keyVoteTerm, term), w.Stable.Set(keyVoteCandidate, []byte(candidate)))
	})
}

// truncate deletes a divergent tail.
func (w *workload) truncate() error {
	last := w.now.end()
	if last == w.committed {
		return errors.New("nothing to truncate")
	}
	return w.delete("truncation", last-w.rng.Uint64N(last-w.committed), last)
}

func (w *workload) delete(name string, from, to uint64) error {
	return w.step(name, func(m *model) {
		maps.DeleteFunc(m.Log, func(index uint64, _ string) bool { return index >= from && index <= to })
	}, func() error { return w.Log.DeleteRange(from, to) })
}

func (w *workload) commit() error {
	w.committed = w.now.end()
	return w.step("applied index", func(*model) {}, func() error { return w.NoteApplied(w.committed) })
}

// snapshot writes the node's own snapshot and compacts the log.
func (w *workload) snapshot() error {
	var last raft.Log
	if err := w.Log.GetLog(w.now.end(), &last); err != nil {
		return err
	}
	if err := w.writeSnapshot("snapshot", last.Index, last.Term); err != nil {
		return err
	}
	return w.delete("compaction", 1, last.Index-min(last.Index-1, w.rng.Uint64N(6)))
}

// install stores a leader's snapshot, which replaces the whole log.
func (w *workload) install() error {
	return w.writeSnapshot("snapshot installation", w.now.end()+1+w.rng.Uint64N(50), w.now.Term)
}

func (w *workload) restore() error {
	if err := w.step("restore", func(*model) {}, func() error { return MarkRestore(w.dir, 2) }); err != nil {
		return err
	}
	if err := errors.Join(w.writeSnapshot("restore", w.now.end()+1, w.now.Term), w.append()); err != nil {
		return err
	}
	return w.step("restore", func(*model) {}, func() error { return ClearRestore(w.dir) })
}

func (w *workload) writeSnapshot(name string, index, term uint64) error {
	members := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a:1"}, {ID: "b", Address: "b:1", Suffrage: raft.Nonvoter}}}
	state := w.bytes(6000)
	w.committed = index
	return w.step(name, func(m *model) {
		if m.Log[index] == "" {
			clear(m.Log)
		}
		m.SnapshotIndex, m.Snapshot = index, snapshotDigest(index, term, members, 1, state)
	}, func() error {
		_, wire := raft.NewInmemTransport("a:1")
		sink, err := w.Snapshots.Create(1, index, term, members, 1, wire)
		if err != nil {
			return err
		}
		_, err = sink.Write(state)
		return errors.Join(err, sink.Close())
	})
}

func (w *workload) reopen() error {
	return w.step("restart", func(*model) {}, func() (err error) {
		if err = w.Close(); err == nil {
			w.Stores, err = openNode(w.dir, w.store)
		}
		return err
	})
}
