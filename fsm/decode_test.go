package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestBatchReader compares what it reads with what protobuf reads, of random batches and of the same with
// changed bytes. Two nodes that read an entry differently would drift apart.
func TestBatchReader(t *testing.T) {
	eachSeed(t, func(seed uint64) error {
		h, m := newHistory(seed), fsm.New()
		h.extremes = true
		var r fsm.BatchReader
		for range *batches {
			b := h.batch()
			h.observe(b, m.Apply(h.index, b))
			data := wire(b)
			if err := readsLikeProtobuf(&r, data); err != nil {
				return err
			}
			for range 3 {
				data := spoiled(&h.dice, data)
				for range 2 { // what the first reading leaves behind must not change the second
					if err := readsLikeProtobuf(&r, data); err != nil {
						return err
					}
				}
			}
		}
		return nil
	})
}

// FuzzBatchReader checks that BatchReader and protobuf accept the same input and decode it equally.
func FuzzBatchReader(f *testing.F) {
	for seed := uint64(1); seed <= 20; seed++ {
		h, m := newHistory(seed), fsm.New()
		for range 8 {
			b := h.batch()
			h.observe(b, m.Apply(h.index, b))
			f.Add(wire(b))
		}
	}
	// Invalid fields, before and after a valid claim in a command, and inside the claim.
	claim := []byte{7<<3 | 2, 2, 1 << 3, 1}
	for _, bad := range [][]byte{
		{0, 0}, {2, 0}, {1, 0, 0, 0, 0, 0, 0, 0, 0}, {0x80, 0, 0}, // field number 0
		{0x80, 0x80, 0x80, 0x80, 0x10, 0}, // field number 2^29
		{1<<3 | 4}, {1<<3 | 6},            // wire types
		{2 << 3, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2}, // a varint of 65 bits
		{0xfa, 1, 1, 0xff}, // text that is not UTF-8
	} {
		f.Add(bad)
		for _, command := range [][]byte{slices.Concat(bad, claim), slices.Concat(claim, bad), protowire.AppendBytes(claim[:1:1], bad)} {
			f.Add(protowire.AppendBytes([]byte{5<<3 | 2}, command))
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var r fsm.BatchReader
		for range 2 { // the second time with cached names
			if err := readsLikeProtobuf(&r, data); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func readsLikeProtobuf(r *fsm.BatchReader, data []byte) error {
	want := &logv1.Batch{}
	bad := proto.Unmarshal(data, want)
	got, err := r.Read(data)
	if (err == nil) != (bad == nil) {
		return fmt.Errorf("%x: error %q, protobuf has %q", data, fmt.Sprint(err), fmt.Sprint(bad))
	}
	if err == nil && !proto.Equal(got, want) {
		return fmt.Errorf("%x: %v, protobuf has %v", data, got, want)
	}
	return nil
}

// spoiled data have a byte or a few that are wrong, missing or there twice.
func spoiled(d *dice, data []byte) []byte {
	data = slices.Clone(data)
	for range 1 + d.below(3) {
		if len(data) == 0 {
			return data
		}
		at := d.below(len(data))
		end := min(len(data), at+1+d.below(12))
		switch d.below(4) {
		case 0:
			data[at] = byte(d.next())
		case 1:
			data[at] ^= 1 << d.below(8)
		case 2:
			data = slices.Delete(data, at, end)
		case 3:
			data = slices.Insert(data, at, slices.Clone(data[at:end])...)
		}
	}
	return data
}
