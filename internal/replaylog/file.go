// Package replaylog records and reads the logs that pin what each released format version means. A
// log holds the entries that a release applied, each with digests of what that release made of it.
// TestReleasedLogs in package fsm replays them.
//
// The script record-release compiles this package against a release, so it can use only what all
// recorded releases of fsm export.
package replaylog

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// Entry is one log entry. Its index is its position in the log, counted from 1.
type Entry struct {
	// Batch is an encoded logv1.Batch.
	Batch []byte
	Digests
}

// A file is a gzip stream of entries, each a big-endian header followed by the batch.
type header struct {
	BatchBytes uint32
	Digests    Digests
}

// Read returns the entries of a file.
func Read(path string) (entries []Entry, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for {
		var h header
		if err = binary.Read(r, binary.BigEndian, &h); errors.Is(err, io.EOF) {
			return entries, nil
		}
		batch := make([]byte, h.BatchBytes)
		if err == nil {
			_, err = io.ReadFull(r, batch)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: entry %d: %w", path, len(entries)+1, err)
		}
		entries = append(entries, Entry{batch, h.Digests})
	}
}

// Write stores entries in a file.
func Write(path string, entries []Entry) error {
	var file bytes.Buffer
	w, err := gzip.NewWriterLevel(&file, gzip.BestCompression)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := binary.Write(w, binary.BigEndian, header{uint32(len(e.Batch)), e.Digests}); err != nil {
			return err
		}
		if _, err := w.Write(e.Batch); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	return os.WriteFile(path, file.Bytes(), 0o644)
}
