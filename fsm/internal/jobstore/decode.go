package jobstore

import (
	"encoding/binary"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// BatchReader decodes log entries. It gives what protobuf gives, but reads the commands of every job's
// life by hand, with a fifth of the allocations: each node decodes each job. What is unusual in a
// command leaves it to protobuf. One caller at a time.
type BatchReader struct {
	names RecentNames
	// Borrow lets a large payload point into the entry, if that keeps at most five times its size alive.
	Borrow     bool
	entryBytes int
}

// Read an entry.
func (r *BatchReader) Read(data []byte) (*logv1.Batch, error) {
	r.entryBytes = len(data)
	b := &logv1.Batch{}
	f := fieldReader{data: data, repeated: batchCommands}
	for f.next() {
		switch f.tag {
		case 1<<3 | varintField:
			b.Rules = uint32(f.number)
		case 2<<3 | varintField:
			b.NowMs = int64(f.number)
		case 3<<3 | varintField:
			b.MonotonicMs = int64(f.number)
		case 4<<3 | fixedField:
			b.Leadership = f.number
		case batchCommands:
			if b.Commands == nil {
				b.Commands = make([]*logv1.Command, 0, 1+f.count())
			}
			c := r.command(f.bytes)
			if c == nil {
				c = &logv1.Command{}
				if err := proto.Unmarshal(f.bytes, c); err != nil {
					return nil, err
				}
			}
			b.Commands = append(b.Commands, c)
		default:
			f.odd = true
		}
	}
	if f.odd {
		b = &logv1.Batch{}
		return b, proto.Unmarshal(data, b)
	}
	return b, nil
}

// Tags of fields.
const (
	varintField = uint64(protowire.VarintType)
	fixedField  = uint64(protowire.Fixed64Type)
	bytesField  = uint64(protowire.BytesType)

	batchCommands = 5<<3 | bytesField
	enqueueJobs   = 1<<3 | bytesField
	outputParts   = 2<<3 | bytesField
)

// The messages of a command lie together.

type (
	commandRoom struct {
		logv1.Command
		repeat logv1.Repeat
	}
	enqueueRoom struct {
		commandRoom
		op      logv1.Command_Enqueue
		enqueue logv1.Enqueue
	}
	claimRoom struct {
		commandRoom
		op    logv1.Command_Claim
		claim logv1.Claim
	}
	finishRoom struct {
		commandRoom
		op      logv1.Command_Finish
		finish  logv1.Finish
		outcome logv1.Finish_Success
		success logv1.Success
		next    logv1.NextClaim
	}
	outputRoom struct {
		commandRoom
		op     logv1.Command_Output
		output logv1.Output
	}
)

// command is nil for what protobuf has to read.
func (r *BatchReader) command(data []byte) *logv1.Command {
	var repeat, op []byte
	var by string
	var kind uint64
	f := fieldReader{data: data}
	for f.next() {
		switch f.tag {
		case 1<<3 | bytesField:
			repeat = f.bytes
		case 31<<3 | bytesField:
			by = r.names.text(&f)
		default:
			f.odd = kind != 0 // of two, protobuf takes the last
			kind, op = f.tag, f.bytes
		}
	}
	var room *commandRoom
	read := false
	switch kind {
	case 6<<3 | bytesField:
		one := new(enqueueRoom)
		room, read = &one.commandRoom, r.enqueue(op, &one.enqueue)
		one.op.Enqueue, one.Op = &one.enqueue, &one.op
	case 7<<3 | bytesField:
		one := new(claimRoom)
		room, read = &one.commandRoom, readClaim(op, &one.claim)
		one.op.Claim, one.Op = &one.claim, &one.op
	case 9<<3 | bytesField:
		one := new(finishRoom)
		room, read = &one.commandRoom, readFinish(op, one)
		one.op.Finish, one.Op = &one.finish, &one.op
	case 18<<3 | bytesField:
		one := new(outputRoom)
		room, read = &one.commandRoom, readOutput(op, &one.output)
		one.op.Output, one.Op = &one.output, &one.op
	}
	if f.odd || !read {
		return nil
	}
	if room.By = by; repeat != nil {
		if room.Repeat = &room.repeat; !readRepeat(repeat, &room.repeat) {
			return nil
		}
	}
	return &room.Command
}

func readRepeat(data []byte, into *logv1.Repeat) bool {
	var fields [3]uint64
	ok := readNumbers(data, fields[:])
	into.Session, into.Number, into.Lowest = fields[0], fields[1], fields[2]
	return ok
}

func readClaim(data []byte, into *logv1.Claim) bool {
	var fields [2]uint64
	ok := readNumbers(data, fields[:])
	into.Session, into.Lane = fields[0], uint32(fields[1])
	return ok
}

// readNumbers reads a message whose fields are varints, numbered from 1. It returns false if the
// message has anything else, or has them out of order.
func readNumbers(data []byte, fields []uint64) bool {
	for i := range fields {
		if len(data) > 0 && uint64(data[0]) == uint64(i+1)<<3|varintField {
			n, size := protowire.ConsumeVarint(data[1:])
			if size < 0 {
				return false
			}
			fields[i], data = n, data[1+size:]
		}
	}
	return len(data) == 0
}

// readFinish of a job that succeeded.
func readFinish(data []byte, room *finishRoom) bool {
	f, into := fieldReader{data: data}, &room.finish
	for f.next() {
		switch f.tag {
		case 1<<3 | varintField:
			into.Session = f.number
		case 2<<3 | varintField:
			into.Fence = f.number
		case 3<<3 | bytesField:
			room.outcome.Success, into.Outcome = &room.success, &room.outcome
			result := f.only(1<<3 | bytesField)
			room.success.Result = result.copied()
		case 6<<3 | bytesField:
			into.Next = &room.next
			room.next.Lane = uint32(f.only(1<<3 | varintField).number)
		default:
			f.odd = true
		}
	}
	return !f.odd
}

func readOutput(data []byte, into *logv1.Output) bool {
	f := fieldReader{data: data, repeated: outputParts}
	var room []logv1.OutputPart
	for f.next() {
		switch f.tag {
		case 1<<3 | varintField:
			into.Session = f.number
		case outputParts:
			if room == nil {
				n := 1 + f.count()
				room, into.Parts = make([]logv1.OutputPart, n), make([]*logv1.OutputPart, 0, n)
			}
			part := &room[len(into.Parts)]
			f.odd = !readOutputPart(f.bytes, part)
			into.Parts = append(into.Parts, part)
		default:
			f.odd = true
		}
	}
	return !f.odd
}

// readOutputPart reads a part without progress.
func readOutputPart(data []byte, into *logv1.OutputPart) bool {
	f := fieldReader{data: data}
	for f.next() {
		switch f.tag {
		case 1<<3 | varintField:
			into.Fence = f.number
		case 2<<3 | varintField:
			into.Offset = f.number
		case 3<<3 | bytesField:
			into.Data = f.copied()
		default:
			f.odd = true
		}
	}
	return !f.odd
}

func (r *BatchReader) enqueue(data []byte, into *logv1.Enqueue) bool {
	f := fieldReader{data: data, repeated: enqueueJobs}
	var room []logv1.NewJob
	for f.next() {
		switch f.tag {
		case enqueueJobs:
			if room == nil {
				n := 1 + f.count()
				room, into.Jobs = make([]logv1.NewJob, n), make([]*logv1.NewJob, 0, n)
			}
			j := &room[len(into.Jobs)]
			f.odd = !r.job(f.bytes, j)
			into.Jobs = append(into.Jobs, j)
		case 2<<3 | varintField:
			into.AllOrNothing = f.number != 0
		default:
			f.odd = true
		}
	}
	return !f.odd
}

// job without limits and labels.
func (r *BatchReader) job(data []byte, into *logv1.NewJob) bool {
	f := fieldReader{data: data}
	for f.next() {
		switch f.tag {
		case 1<<3 | bytesField:
			into.Kind = r.names.text(&f)
		case 2<<3 | bytesField:
			into.Queue = r.names.text(&f)
		case 3<<3 | bytesField:
			into.User = r.names.text(&f)
		case 4<<3 | varintField:
			into.Priority = int32(f.number)
		case 5<<3 | bytesField:
			if into.Payload = f.bytes; !r.Borrow || len(f.bytes) < max(leastLarge, r.entryBytes/5) {
				into.Payload = f.copied()
			}
		case 6<<3 | varintField:
			into.PayloadIsJson = f.number != 0
		case 7<<3 | varintField:
			into.MemoryBytes = f.number
		case 8<<3 | varintField:
			into.DelayMs = int64(f.number)
		case 9<<3 | varintField:
			into.RunAtMs = int64(f.number)
		case 10<<3 | bytesField:
			into.IdempotencyKey = f.text()
		case 13<<3 | varintField:
			into.InsertFront = f.number != 0
		case 14<<3 | bytesField:
			into.Coordinator = r.names.text(&f)
		default:
			f.odd = true
		}
	}
	return !f.odd
}

// RecentNames caches the names that came last, by a hash of their bytes. Most are those of a few users,
// queues and kinds.
type RecentNames [64]string

// text of a field, without a copy if it is in the cache.
func (r *RecentNames) text(f *fieldReader) string {
	b := f.bytes
	if len(b) == 0 {
		return ""
	}
	known := &r[(len(b)*31+int(b[len(b)-1])*7+int(b[0]))%len(r)]
	if string(b) == *known {
		return *known
	}
	text := f.text()
	if !f.odd { // else protobuf refuses it, each time
		*known = text
	}
	return text
}

// fieldReader reads the fields of a message, one after the other. A field that this package never writes
// sets odd and ends the reading. The message is then left to protobuf.
type fieldReader struct {
	data     []byte
	repeated uint64 // the tag of the only field that may come more than once; 0: none
	seen     uint64 // a bit for each field
	odd      bool

	// Of the present field: its tag, and number or bytes.
	tag, number uint64
	bytes       []byte
}

// next advances to the next field. It returns false at the end, or if the message is odd.
func (f *fieldReader) next() bool {
	data := f.data
	if len(data) == 0 || f.odd {
		return false
	}
	f.odd = true // until the whole field is read
	tag, at := uint64(data[0]), 1
	if tag >= 0x80 {
		tag, at = binary.Uvarint(data)
	}
	bit := uint64(1) << (tag >> 3 & 63)
	if at <= 0 || at >= len(data) || tag>>3 > 63 || tag>>3 == 0 || f.seen&bit != 0 && tag != f.repeated {
		return false
	}
	number, size := uint64(data[at]), 1
	switch {
	case tag&7 == fixedField && len(data)-at >= 8:
		number, size = binary.LittleEndian.Uint64(data[at:]), 8
	case tag&7 != varintField && tag&7 != bytesField:
		return false
	case number >= 0x80:
		if number, size = binary.Uvarint(data[at:]); size <= 0 {
			return false
		}
	}
	data = data[at+size:]
	if tag&7 == bytesField {
		if number > uint64(len(data)) {
			return false
		}
		f.bytes, data = data[:number:number], data[number:]
	}
	f.data, f.tag, f.number, f.seen, f.odd = data, tag, number, f.seen|bit, false
	return true
}

// count the fields like the present one that follow.
func (f *fieldReader) count() (n int) {
	tag := f.tag
	for rest := *f; rest.next(); {
		if rest.tag == tag {
			n++
		}
	}
	return n
}

// only reads the message in the present field. If it has a field with another tag, f becomes odd.
func (f *fieldReader) only(tag uint64) fieldReader {
	inner := fieldReader{data: f.bytes}
	f.odd = inner.next() && (inner.tag != tag || len(inner.data) > 0) || inner.odd
	return inner
}

// copied bytes of the present field: the entry is not kept.
func (f *fieldReader) copied() []byte { return append([]byte(nil), f.bytes...) }

func (f *fieldReader) text() string {
	f.odd = f.odd || !utf8.Valid(f.bytes)
	return string(f.bytes)
}
