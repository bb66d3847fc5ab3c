// Package wire appends protobuf fields to a buffer. The state machine uses it for the few messages
// that it encodes for every job. Each function writes the same bytes as package proto.
package wire

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// appendTag is protowire.AppendTag in a form that the compiler can inline.
func appendTag(b []byte, field protowire.Number, kind protowire.Type) []byte {
	return binary.AppendUvarint(b, protowire.EncodeTag(field, kind))
}

func AppendNumber(b []byte, field protowire.Number, n uint64) []byte {
	if n == 0 {
		return b
	}
	return binary.AppendUvarint(appendTag(b, field, protowire.VarintType), n)
}

func AppendText[T string | []byte](b []byte, field protowire.Number, text T) []byte {
	if len(text) == 0 {
		return b
	}
	b = binary.AppendUvarint(appendTag(b, field, protowire.BytesType), uint64(len(text)))
	return append(b, text...)
}

func AppendFlag(b []byte, field protowire.Number, set bool) []byte {
	if !set {
		return b
	}
	return append(appendTag(b, field, protowire.VarintType), 1)
}

// OpenMessage begins a field that is a message, with room for a short length.
func OpenMessage(b []byte, field protowire.Number) []byte {
	return append(appendTag(b, field, protowire.BytesType), 0)
}

// CloseMessage writes the length of the message that begins at a position, before it.
func CloseMessage(b []byte, at int) []byte {
	n := len(b) - at
	if more := protowire.SizeVarint(uint64(n)) - 1; more > 0 {
		var room [binary.MaxVarintLen64]byte
		b = append(b, room[:more]...)
		copy(b[at+more:], b[at:at+n])
	}
	binary.PutUvarint(b[at-1:], uint64(n))
	return b
}

// IsKnown: a message has no fields of a later version.
func IsKnown(m proto.Message) bool { return len(m.ProtoReflect().GetUnknown()) == 0 }

// MaxScratch is how many bytes of room for encoding are kept between two commands. An enqueue of
// 1,000 jobs of usual size fits.
const MaxScratch = 1 << 20
