// Package walformat verifies the segment files of raft-wal. The library writes checksums, but it
// only ever checks that of the last write.
//
// A segment is a 32-byte header followed by batches. A batch is one write and one sync: entry
// frames, an index frame if the batch seals the segment, and a commit frame with the CRC-32C of
// everything since the previous commit frame. Frames are aligned to 8 bytes. The rest of the file is
// zeros.
package walformat

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const (
	// HeaderBytes is the size of the file header, which is written with the first batch.
	HeaderBytes = 32
	// frameHeaderBytes are the type (1), zeros (3), and the length or checksum (4).
	frameHeaderBytes = 8
	// An entry ends with an extension field and a timestamp. The field is empty, unless an older
	// version has stored a checksum that it received from a leader on raft-boltdb.
	minEntryTrailer, maxEntryTrailer = 16, 21
	// windowBytes are read at a time, unless a batch is larger. They fit into the CPU's cache.
	windowBytes = 1 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrChecksum reports that an entry has changed since it was written or verified.
var ErrChecksum = errors.New("its checksum does not match")

// Entry locates an encoded log entry in a segment.
type Entry struct{ offset, size, checksum uint32 }

// Read returns the encoded entry, or ErrChecksum. It uses buffer if that is large enough.
func (e Entry) Read(file io.ReaderAt, buffer []byte) ([]byte, error) {
	data := slices.Grow(buffer[:0], int(e.size))[:e.size]
	if n, err := file.ReadAt(data, int64(e.offset)); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	} else if n < len(data) || crc32.Checksum(data, castagnoli) != e.checksum {
		return nil, ErrChecksum
	}
	return data, nil
}

// DataOffset returns where the data of the log entry starts in the segment.
func (e Entry) DataOffset(log *raft.Log) int64 {
	var header []byte
	for _, field := range []uint64{log.Index, log.Term, uint64(log.Type), uint64(len(log.Data))} {
		header = binary.AppendUvarint(header, field)
	}
	return int64(e.offset) + int64(len(header))
}

// Contents describes the valid batches at the start of a segment.
type Contents struct {
	// Entries[i] has the log index BaseIndex + i.
	Entries []Entry
	// NonCommands has the indexes of the scanned entries of other types. Append doesn't extend it.
	NonCommands []uint64
	// The last valid batch is the bytes [LastBatch, End).
	LastBatch, End int
	// IndexStart is the offset of the index in a sealed segment, or 0 if no valid batch seals it.
	IndexStart uint64
}

// Scan verifies the batches in the first size bytes of a segment, up to the first invalid one. rest
// has the bytes from c.End on.
func Scan(file io.ReaderAt, size int, baseIndex uint64) (c Contents, rest []byte, err error) {
	return ScanThrough(file, size, baseIndex, math.MaxUint64)
}

// ScanThrough is Scan that stops reading, without rest, once it has verified the entry at an index.
func ScanThrough(file io.ReaderAt, size int, baseIndex, index uint64) (c Contents, rest []byte, err error) {
	var buffer []byte // between two rounds, what was read from c.End on
	for window := windowBytes; baseIndex+uint64(len(c.Entries)) <= index; {
		start, length, kept := c.End, min(window, size-c.End), len(buffer)
		buffer = slices.Grow(buffer, length-kept)[:length]
		if _, err := file.ReadAt(buffer[kept:], int64(start+kept)); err != nil {
			return c, nil, err
		}
		for c.IndexStart == 0 && c.scanBatch(buffer[c.End-start:], baseIndex) {
		}
		if start+length == size {
			return c, buffer[c.End-start:], nil
		}
		if c.End == start {
			window, buffer = 2*window, buffer[:0] // The scrub recognizes a stuck scan by the repeated offset.
		} else {
			buffer = buffer[:copy(buffer, buffer[c.End-start:])]
		}
	}
	return c, nil, nil
}

// firstFrame returns where the next batch has its first frame, relative to c.End.
func (c Contents) firstFrame() int { return max(HeaderBytes-c.End, 0) }

// scanBatch adds the next batch if it is valid. data starts at c.End.
func (c *Contents) scanBatch(data []byte, baseIndex uint64) bool {
	entries, others, indexStart := c.Entries, c.NonCommands, uint64(0)
	for at := c.firstFrame(); ; {
		kind, body, next := frameAt(data, at)
		switch kind {
		case segment.FrameEntry:
			if index, _ := binary.Uvarint(body); index != baseIndex+uint64(len(entries)) || indexStart != 0 || next > len(data) {
				return false
			}
			if !isCommand(body) {
				others = append(others, baseIndex+uint64(len(entries)))
			}
			entries = append(entries, entryOf(c.End+at, body))
		case segment.FrameIndex:
			if indexStart != 0 {
				return false
			}
			indexStart = uint64(c.End + at + frameHeaderBytes)
		case segment.FrameCommit:
			if at == 0 || crc32.Checksum(data[:at], castagnoli) != binary.LittleEndian.Uint32(data[at+4:]) {
				return false
			}
			*c = Contents{Entries: entries, NonCommands: others, LastBatch: c.End, End: c.End + next, IndexStart: indexStart}
			return true
		default:
			return false
		}
		at = next
	}
}

// Append returns the contents after raft-wal has written the entries as one batch. It doesn't
// account for an index frame, since nothing follows the batch that has one.
func (c Contents) Append(batch []types.LogEntry) Contents {
	at := c.End + c.firstFrame()
	for _, e := range batch {
		c.Entries = append(c.Entries, entryOf(at, e.Data))
		at += frameBytes(len(e.Data))
	}
	c.LastBatch, c.End = c.End, at+frameHeaderBytes
	return c
}

// FollowedByValidBatch reports whether a valid batch comes after the invalid bytes at c.End. A batch
// is written only after the previous one is synced, so those bytes are then corrupt, not torn.
// data starts at c.End.
func (c Contents) FollowedByValidBatch(data []byte, baseIndex uint64) bool {
	firstLost := baseIndex + uint64(len(c.Entries))
	inStep := true // at is known to be the start of a frame
	for at := c.firstFrame(); at < len(data); {
		kind, body, next := frameAt(data, at)
		index, isEntry := uint64(0), false
		if kind == segment.FrameEntry {
			index, isEntry = entryIndex(body, binary.LittleEndian.Uint32(data[at+4:]))
		}
		if isEntry && index > firstLost || kind == segment.FrameIndex {
			if later := (Contents{End: c.End + at}); later.scanBatch(data[at:], index) {
				return true
			}
		}
		// An entry's payload is chosen by a client and may look like a batch, so it is skipped.
		if inStep = inStep && isEntry; inStep {
			at = next
		} else {
			at += frameHeaderBytes
		}
	}
	return false
}

// entryIndex returns the log index of an encoded entry, and whether the length in the entry agrees
// with the length of its frame.
func entryIndex(body []byte, frameLength uint32) (index uint64, ok bool) {
	var fields [4]uint64 // index, term, type, length of the data
	rest := uint64(frameLength)
	for i := range fields {
		value, n := binary.Uvarint(body)
		if n <= 0 {
			return 0, false
		}
		fields[i], body, rest = value, body[n:], rest-uint64(n)
	}
	trailer := rest - fields[3]
	return fields[0], trailer >= minEntryTrailer && trailer <= maxEntryTrailer
}

// isCommand reports whether an encoded entry has the type raft.LogCommand.
func isCommand(body []byte) bool {
	var field uint64
	for range 3 { // index, term, type
		var n int
		if field, n = binary.Uvarint(body); n <= 0 {
			return false
		}
		body = body[n:]
	}
	return field == uint64(raft.LogCommand)
}

// frameAt returns the frame at an offset and the offset of the next one. Its kind is FrameInvalid if
// there is none. The body is cut short if the data ends inside it.
func frameAt(data []byte, at int) (kind uint8, body []byte, next int) {
	if at+frameHeaderBytes > len(data) {
		return segment.FrameInvalid, nil, 0
	}
	start := at + frameHeaderBytes
	switch word, size := binary.LittleEndian.Uint32(data[at:]), binary.LittleEndian.Uint32(data[at+4:]); {
	case word == uint32(segment.FrameCommit):
		return segment.FrameCommit, nil, start
	case word != uint32(segment.FrameEntry) && word != uint32(segment.FrameIndex), size > segment.MaxEntrySize:
		return segment.FrameInvalid, nil, 0
	default:
		return uint8(word), data[start:min(start+int(size), len(data))], at + frameBytes(int(size))
	}
}

func frameBytes(bodyBytes int) int { return frameHeaderBytes + (bodyBytes+7)&^7 }

func entryOf(frame int, body []byte) Entry {
	return Entry{offset: uint32(frame + frameHeaderBytes), size: uint32(len(body)), checksum: crc32.Checksum(body, castagnoli)}
}
