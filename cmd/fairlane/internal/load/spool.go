package load

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	stdhash "hash"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// Limits of one "enqueue --from". They are what a cluster holds by default.
const (
	maxLoadRows  = 2_000_000
	maxLoadBytes = 1 << 30
)

var errLoadTooLarge = errors.New("the input exceeds 2,000,000 rows or 1 GiB: split it into several files")

// jobRow is the part of a job that comes from the input.
type jobRow struct {
	line               uint32
	user, key, payload string
	options            string // an encoded JobOptions
}

func (r jobRow) size() int { return len(r.user) + len(r.key) + len(r.options) + len(r.payload) }

// spool keeps validated rows in a temporary file. The input is read only once, so the jobs are the
// ones that were validated even if it is a pipe or changes later.
type spool struct {
	file        *os.File
	writer      *bufio.Writer
	reader      *bufio.Reader
	digest      stdhash.Hash // of the rows, without their line numbers
	rows, bytes int
	payloads    int // total bytes
	buffer      []byte
	keyed       bool
}

// keyDigest has 96 bits of the hash of a user and an idempotency key.
type keyDigest struct {
	high      uint64
	low, line uint32
}

func newSpool() (*spool, error) {
	file, err := os.CreateTemp("", "fairlane-rows-")
	if err == nil {
		err = os.Remove(file.Name()) // leaves nothing behind, even after SIGKILL
	}
	return &spool{file: file, writer: bufio.NewWriterSize(file, 64<<10), digest: sha256.New()}, spoolError(err)
}

func spoolError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot use a temporary file: %w. Set TMPDIR to a writable directory with enough disk space", err)
}

func (s *spool) add(r jobRow) error {
	if len(r.payload) > fsm.MaxPayloadBytes {
		return fmt.Errorf("the payload is %d bytes, and the limit is 1 MiB: store large data elsewhere, and put a reference to it in the row", len(r.payload))
	}
	s.rows++
	s.payloads += len(r.payload)
	if s.bytes += r.size(); s.rows > maxLoadRows || s.bytes > maxLoadBytes {
		return errLoadTooLarge
	}
	b := s.buffer[:0]
	for _, n := range []int{int(r.line), len(r.user), len(r.key), len(r.options), len(r.payload)} {
		b = binary.BigEndian.AppendUint32(b, uint32(n))
	}
	s.buffer = append(append(append(append(b, r.user...), r.key...), r.options...), r.payload...)
	s.digest.Write(s.buffer[4:])
	s.keyed = r.key != ""
	_, err := s.writer.Write(s.buffer)
	return spoolError(err)
}

// finish rejects duplicate keys, and prepares for next.
func (s *spool) finish() error {
	defer s.rewind()
	if err := s.writer.Flush(); err != nil || !s.keyed {
		return spoolError(err)
	}
	defer runtime.GC() // otherwise the heap grows to twice the size of the digests
	return s.checkKeys()
}

func (s *spool) rewind() {
	s.reader = bufio.NewReaderSize(io.NewSectionReader(s.file, 0, 2*maxLoadBytes), 64<<10)
}

// checkKeys sorts digests, which takes 16 bytes per row: a fraction of the memory of a map.
func (s *spool) checkKeys() error {
	s.rewind()
	keys := make([]keyDigest, s.rows)
	for i := range keys {
		h, body, err := s.read()
		if err != nil {
			return err
		}
		sum := sha256.Sum256(append(body[:h.keyEnd], byte(h.userEnd)))
		keys[i] = keyDigest{binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint32(sum[8:]), h.line}
	}
	slices.SortFunc(keys, func(a, b keyDigest) int {
		return cmp.Or(cmp.Compare(a.high, b.high), cmp.Compare(a.low, b.low), cmp.Compare(a.line, b.line))
	})
	var first, second uint32
	for i := 1; i < len(keys); i++ {
		if a, b := keys[i-1], keys[i]; a.high == b.high && a.low == b.low && (second == 0 || b.line < second) {
			first, second = a.line, b.line
		}
	}
	if second != 0 {
		return fmt.Errorf("line %d: the row has the same user and idempotency key as the one on line %d: remove one, or choose a field that is unique", second, first)
	}
	return nil
}

// rowHeader has a row's line, and the offsets in its body.
type rowHeader struct{ line, userEnd, keyEnd, optionsEnd uint32 }

// read returns the next row's user, key, options and payload in body, which is valid until the next
// call.
func (s *spool) read() (h rowHeader, body []byte, err error) {
	header := s.buffer[:20]
	if _, err := io.ReadFull(s.reader, header); err != nil {
		return h, nil, spoolError(err)
	}
	number := func(i int) uint32 { return binary.BigEndian.Uint32(header[4*i:]) }
	h = rowHeader{number(0), number(1), number(1) + number(2), number(1) + number(2) + number(3)}
	body = s.buffer[:h.optionsEnd+number(4)] // add has grown it to the largest row
	_, err = io.ReadFull(s.reader, body)
	return h, body, spoolError(err)
}

// next returns the next of s.rows rows.
func (s *spool) next() (jobRow, error) {
	h, body, err := s.read()
	text := string(body)
	return jobRow{h.line, text[:h.userEnd], text[h.userEnd:h.keyEnd], text[h.optionsEnd:], text[h.keyEnd:h.optionsEnd]}, err
}

// checkRowField validates a user or a key. An empty name means that there is none.
func checkRowField(name, value string, maxBytes int) error {
	switch {
	case name == "":
	case value == "":
		return fmt.Errorf("the field %q is empty: every row needs a value there", name)
	case len(value) > maxBytes:
		return fmt.Errorf("the field %q is %d bytes, and the limit is %d: shorten it", name, len(value), maxBytes)
	case strings.TrimSpace(value) != value:
		return fmt.Errorf("the field %q is %q: remove the white space around it", name, value)
	case strings.Contains(value, "\x00"), strings.Contains(value, "\uFFFD"):
		return fmt.Errorf("the field %q is %q: remove the NUL or invalid character", name, value)
	}
	return nil
}

// loadLimiter fails after maxLoadBytes, which also ends an endless stream of empty rows.
type loadLimiter struct {
	in    io.Reader
	bytes int
}

func (l *loadLimiter) Read(p []byte) (int, error) {
	n, err := l.in.Read(p)
	if l.bytes += n; l.bytes > maxLoadBytes {
		return 0, errLoadTooLarge
	}
	return n, err
}
