package payloads

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/diskio"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

const (
	// loggedFor is how long a large payload is read from the log before it is copied to a payload file.
	// Under heavy load most jobs are deleted by then, so their payloads are written only once. The copy
	// lets the node delete old segments, and survive the corruption of one.
	loggedFor = time.Minute
	// minLoggedBytes is the size of the smallest payload that is looked for in an entry.
	minLoggedBytes = 8 << 10
	// maxPayloadDepth is how deep a payload is nested: batch, command, request, child, job.
	maxPayloadDepth = 5
)

// loggedPayloads keeps large payloads where the log has already written them, and moves them to the
// payload files later.
type loggedPayloads struct {
	files *Files
	// locate returns the file and offset of an entry's data, if the log store has them.
	locate func(*raft.Log) (path string, offset int64, ok bool)
	// allowed is false while disk space is low. The log's files must then be free to go.
	allowed atomic.Bool
	wake    chan struct{}

	// Only Raft's goroutine for the state machine uses these.
	entry  *raft.Log // being applied; nil between entries
	fields []span    // its large fields; nil: not listed yet
	next   int       // the field after the last match
	bytes  int       // of the payloads that were found in it

	mu      sync.Mutex
	waiting []*loggedPayload // oldest first
	segment *payloadFile     // of the newest one
}

// span is a part of an entry's data.
type span struct{ from, to int }

// Attach connects the store to the disk's space manager and to the log, before the first Keep.
// hasRoom reports whether the disk can spare size bytes. locate returns the file and offset of an
// entry's data, if the log store has them.
func (p *Files) Attach(hasRoom func(size int64) bool, locate func(*raft.Log) (string, int64, bool)) {
	p.hasRoom, p.logged.locate = hasRoom, locate
}

// Begin names the entry whose payloads may follow.
func (p *Files) Begin(entry *raft.Log) { p.logged.entry = entry }

// End returns how many bytes of that entry are now referred to.
func (p *Files) End() (bytes int) {
	l := &p.logged
	bytes = l.bytes
	l.entry, l.fields, l.next, l.bytes = nil, nil, 0, 0
	return bytes
}

// Allow says whether disk space is ample. If it is not, all payloads move now.
func (p *Files) Allow(ample bool) {
	l := &p.logged
	if l.allowed.Swap(ample) != ample {
		l.poke()
	}
}

func (l *loggedPayloads) poke() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// keep returns a reference to a payload in the current entry, or nil if it has to be copied.
func (l *loggedPayloads) keep(payload []byte) *loggedPayload {
	if l.entry == nil || len(payload) < minLoggedBytes || !l.allowed.Load() {
		return nil
	}
	at, found := l.find(payload)
	if !found {
		return nil
	}
	path, offset, ok := l.locate(l.entry)
	if !ok {
		return nil
	}
	sums := blockSums(payload)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.segment == nil || l.segment.Name() != path {
		file, err := diskio.OpenRemovable(path) // This descriptor stays readable when the log deletes the segment.
		if err != nil {
			return nil
		}
		l.segment = &payloadFile{File: file, owner: l.files, isLog: true}
	}
	l.bytes += len(payload)
	kept := &loggedPayload{due: time.Now().Add(loggedFor)}
	kept.stored = &storedPayloads{file: l.segment, at: offset + int64(at), size: len(payload), sums: sums}
	if l.waiting = append(l.waiting, kept); len(l.waiting) == 1 {
		l.poke()
	}
	return kept
}

// find returns the offset of a payload in the current entry. Payloads mostly come in the entry's
// order, so the search starts after the last match. But finishes and output are applied first.
func (l *loggedPayloads) find(payload []byte) (offset int, found bool) {
	if l.fields == nil {
		l.fields = largeFields([]span{}, l.entry.Data, span{0, len(l.entry.Data)}, maxPayloadDepth)
	}
	for i := range l.fields {
		at := (l.next + i) % len(l.fields)
		if field := l.fields[at]; bytes.Equal(l.entry.Data[field.from:field.to], payload) {
			l.next = at + 1
			return field.from, true
		}
	}
	return 0, false
}

// largeFields appends the large fields of a protobuf message, and of the messages in it. It needs no
// schema: bytes that only look like a message add spans that match nothing, or match correctly.
func largeFields(list []span, data []byte, message span, depth int) []span {
	for at := message.from; at < message.to && depth > 0; {
		_, kind, n := protowire.ConsumeField(data[at:message.to])
		if n < 0 {
			break
		}
		if kind == protowire.BytesType && n > minLoggedBytes {
			_, _, tag := protowire.ConsumeTag(data[at:])
			value, _ := protowire.ConsumeBytes(data[at+tag:])
			field := span{at + n - len(value), at + n}
			list = largeFields(append(list, field), data, field, depth-1)
		}
		at += n
	}
	return list
}

// Run copies payloads to the payload files when they are due, until ctx ends.
func (p *Files) Run(ctx context.Context) {
	l := &p.logged
	for {
		var again <-chan time.Time
		if l.moveDue(ctx, time.Now()) {
			again = beat.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		case <-again:
		}
	}
}

// moveDue reports whether payloads remain in the log.
func (l *loggedPayloads) moveDue(ctx context.Context, now time.Time) (remain bool) {
	var buffer []byte
	for next := l.oldest(); next != nil && ctx.Err() == nil; next = l.oldest() {
		if _, freed := next.current(); !freed && (now.Before(next.due) && l.allowed.Load() || !next.move(l.files, &buffer)) {
			return true
		}
		l.mu.Lock()
		l.waiting[0] = nil
		l.waiting = l.waiting[1:]
		l.mu.Unlock()
	}
	return false
}

func (l *loggedPayloads) oldest() *loggedPayload {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) == 0 {
		l.waiting, l.segment = nil, nil
		return nil
	}
	return l.waiting[0]
}

// loggedPayload implements fsm.StoredPayloads for one payload that starts out in the log.
type loggedPayload struct {
	due time.Time

	mu     sync.Mutex
	stored *storedPayloads
	freed  bool
}

func (p *loggedPayload) current() (stored *storedPayloads, freed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stored, p.freed
}

// move copies the payload to a payload file, and reports whether that succeeded.
func (p *loggedPayload) move(files *Files, buffer *[]byte) bool {
	old, _ := p.current()
	*buffer = slices.Grow((*buffer)[:0], old.size)
	data := (*buffer)[:old.size]
	if err := old.read(data, 0); err != nil {
		files.fatal(old.file.unreadable(err))
		return false
	}
	moved := files.write(data)
	if moved == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stored = moved; p.freed {
		moved.Free(moved.size)
	}
	return true
}

func (p *loggedPayload) Read(data []byte, offset int) {
	stored, _ := p.current()
	stored.Read(data, offset)
}

func (p *loggedPayload) Free(size int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freed = true
	p.stored.Free(size)
}

func (p *loggedPayload) Sparse() bool {
	stored, _ := p.current()
	return stored.Sparse()
}
