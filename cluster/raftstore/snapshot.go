package raftstore

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
)

// State is what raft writes into a snapshot, while the node goes on.
type State struct {
	Of      io.WriterTo
	Dir     string          // of the node's data; empty: nobody works beside, so nothing waits
	Closing <-chan struct{} // closed when the node begins to shut down
}

// Persist implements raft.FSMSnapshot.
func (s State) Persist(sink raft.SnapshotSink) error {
	w, done := s.writer(sink)
	defer done()
	if _, err := s.Of.WriteTo(w); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (s State) writer(sink raft.SnapshotSink) (w io.Writer, done func()) {
	if s.Dir == "" {
		return sink, func() {}
	}
	return newPaced(sink, s.Dir, s.Closing)
}

// Release implements raft.FSMSnapshot.
func (State) Release() {}

const (
	// paceSlice of a snapshot is written without a pause: about a millisecond of work.
	paceSlice = 256 << 10
	// paceMost is the longest pause after a slice. It bounds how much a pause adds to a snapshot: 20 ms for each 256 KiB.
	paceMost = 20 * time.Millisecond
	// paceCredit is how much of a pause that took too long is taken off the next ones. Go's timers are
	// up to a millisecond late, which is as long as a slice takes.
	paceCredit = time.Millisecond
	// paceFlush bytes are handed to the disk at once.
	paceFlush = 4 << 20
)

// paced writes a snapshot beside the node's other work: after every slice it rests as long as the slice took, so that it has at most half of one
// core, and less while others want it; once the node closes it rests no more. What it wrote goes to the disk bit by bit: written out in one go at the end, hundreds of megabytes would stand
// before the next write of the log. One caller at a time.
type paced struct {
	io.Writer
	flush func(offset, size int64) // hands a part of what was written to the disk
	rest  func(time.Duration)

	written, flushed int64
	slice            int64         // bytes since the last rest
	begun            time.Time     // when the slice began; zero: at the next write
	owed             time.Duration // rest that is due; negative after one that took too long
}

func (p *paced) Write(data []byte) (int, error) {
	if p.begun.IsZero() {
		p.begun = time.Now()
	}
	n, err := p.Writer.Write(data)
	p.written += int64(n)
	p.slice += int64(n)
	if p.slice < paceSlice || err != nil {
		return n, err
	}
	if size := p.written - p.flushed; size >= paceFlush {
		p.flush(p.flushed, size)
		p.flushed = p.written
	}
	now := time.Now()
	if p.owed += min(now.Sub(p.begun), paceMost); p.owed > 0 {
		p.rest(p.owed)
		p.owed = max(p.owed-time.Since(now), -paceCredit)
		p.owed = min(p.owed, 0) // a rest ends early when the node closes
	}
	p.slice, p.begun = 0, time.Now()
	return n, nil
}

// newPaced writes to the sink of a snapshot in the directory of raft's store. It rests no more once closing is closed: the end of
// the node waits for the snapshot. done gives back what it opened.
func newPaced(sink raft.SnapshotSink, dir string, closing <-chan struct{}) (p *paced, done func()) {
	p = &paced{Writer: sink, flush: func(int64, int64) {}}
	p.rest = func(d time.Duration) {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-closing:
		}
	}
	file, err := os.OpenFile(filepath.Join(dir, snapshotDirectory, sink.ID()+temporarySuffix, snapshotStateFile), os.O_WRONLY, 0)
	if err != nil {
		return p, func() {} // the sink's own fsync is what makes it durable
	}
	p.flush = func(offset, size int64) { WriteOut(file, offset, size) }
	return p, func() { _ = file.Close() }
}
