package walformat

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// Scan finds every entry that raft-wal wrote, in batches smaller and larger than its window. A
// flipped bit in any batch but the last is told from a torn write.
func TestScanOfLargeBatches(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, rng := t.TempDir(), rand.New(rand.NewPCG(1, 0))
	log, err := wal.Open(dir, wal.WithSegmentSize(8*windowBytes))
	check(err)
	var written []*raft.Log
	for _, size := range []int{10, windowBytes / 3, windowBytes / 3, windowBytes + 1, 0, windowBytes / 2, 100} {
		for range 2 {
			written = append(written, &raft.Log{Index: uint64(len(written) + 1), Term: 1, Data: bytes.Repeat([]byte{byte(rng.Uint32())}, size)})
		}
		check(log.StoreLogs(written[len(written)-2:]))
	}
	check(log.Close())
	paths, _ := filepath.Glob(filepath.Join(dir, "*.wal"))
	data, err := os.ReadFile(paths[0])
	check(err)

	intact, rest, err := Scan(bytes.NewReader(data), len(data), 1)
	check(err)
	if len(intact.Entries) != len(written) || !slices.Equal(rest, make([]byte, len(data)-intact.End)) {
		t.Fatalf("%d entries of %d, then %d bytes", len(intact.Entries), len(written), len(rest))
	}
	for i, entry := range intact.Entries {
		var got raft.Log
		encoded, err := entry.Read(bytes.NewReader(data), nil)
		check(err)
		if check(new(wal.BinaryCodec).Decode(encoded, &got)); !bytes.Equal(got.Data, written[i].Data) {
			t.Errorf("entry %d differs", i+1)
		}
		at := int(entry.offset) - frameHeaderBytes + rng.IntN(frameHeaderBytes+16)
		data[at] ^= 4
		c, rest, err := Scan(bytes.NewReader(data), intact.End, 1)
		check(err)
		if last := i >= len(written)-2; len(c.Entries) != i/2*2 || c.FollowedByValidBatch(rest, 1) == last {
			t.Errorf("byte %d of entry %d flipped: %d entries are valid, corruption: %v", at, i+1, len(c.Entries), c.FollowedByValidBatch(rest, 1))
		}
		data[at] ^= 4
	}
}
