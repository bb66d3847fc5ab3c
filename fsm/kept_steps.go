package fsm

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Since format version 10, a job that has succeeded keeps the record of what it did. Unless its queue sets
// keep_step_values, its checkpoints are packed without their values, which can hold secrets. A checkpoint
// takes 300 bytes of memory, whereas a pack of hundreds is one value on disk.
//
// A pack is stored like a checkpoint, with the type and name of the last one in it. Its owner is the job's
// ID plus packOwner, so it is apart from the originals while a follow-up deletes those.

const packOwner = 1 << 63

func isPack(c *checkpoint) bool { return c.Owner >= packOwner }

// appendPacked appends a logv1.CheckpointRecord with its length. value is empty, or the kind of a child.
func appendPacked(pack []byte, c *checkpoint, value []byte) []byte {
	var space [512]byte
	r := wire.AppendNumber(space[:0], 2, uint64(c.Type))
	r = wire.AppendText(wire.AppendText(r, 3, c.Name), 4, value)
	r = wire.AppendNumber(wire.AppendNumber(r, 5, uint64(c.SavedMs)), 6, c.Job)
	r = wire.AppendNumber(wire.AppendNumber(r, 7, uint64(c.Attempt)), 9, uint64(c.DurationMs))
	r = wire.AppendFlag(wire.AppendNumber(r, 10, c.Child), 11, c.TimedOut)
	r = wire.AppendNumber(wire.AppendText(r, 12, c.By), 13, c.Number)
	r = wire.AppendText(wire.AppendNumber(r, 14, c.Order), 16, c.Parent)
	r = wire.AppendNumber(r, 26, uint64(c.Cost))
	return protowire.AppendBytes(pack, r)
}

// packsOf encodes the checkpoints of a job, and counts them.
func (f *facts) packsOf(j *logv1.Job) (packs []*checkpoint, count uint32) {
	var data []byte
	var last *checkpoint
	closePack := func() {
		packs = append(packs, &checkpoint{Owner: j.Id + packOwner, Type: last.Type, Name: last.Name, Value: jobstore.ValueOf(slices.Clone(data))})
		data = data[:0]
	}
	for c := range f.allCheckpointsOf(j) {
		if c.Type == signalCheckpoint && !isSet(c, j) {
			continue
		}
		var kind []byte
		if c.Type == childCheckpoint {
			kind = f.jobs.Bytes(c.Value, nil)
		}
		if data, last, count = appendPacked(data, c, kind), c, count+1; len(data) >= packBytes {
			closePack()
		}
	}
	if len(data) > 0 {
		closePack()
	}
	return packs, count
}

// packCheckpoints replaces the checkpoints of an edit that has succeeded, and returns its work. The caller
// counts the change of the job's bytes in the ledger.
func (m *machine) packCheckpoints(j *logv1.Job) (work int) {
	packs, count := m.packsOf(j)
	work = m.dropCheckpoints(j) + int(count)/packedPerWeight
	r := editResume(j)
	r.Checkpoints, r.Bytes, r.Replay, r.Packed = 0, 0, nil, count
	for _, pack := range packs {
		m.checkpoints.Set(pack)
		m.keepValues(pack, nil)
		r.Bytes += sizeOf(pack)
		m.bytes += sizeOf(pack) + checkpointRecordBytes
	}
	return work
}

// eachPacked is eachCheckpoint for a job whose checkpoints are packed. It may read from disk.
func (f *facts) eachPacked(j *logv1.Job, from CheckpointKey, visit func(*checkpoint) bool) {
	first := &checkpoint{Owner: j.Id + packOwner, Type: from.Type, Name: from.Name}
	f.checkpoints.Ascend(first, func(pack *checkpoint) bool {
		if pack.Owner != first.Owner {
			return false
		}
		for data := f.jobs.Bytes(pack.Value, nil); len(data) > 0; {
			encoded, n := protowire.ConsumeBytes(data)
			r := &logv1.CheckpointRecord{}
			if n < 0 || proto.Unmarshal(encoded, r) != nil { // only a damaged snapshot could have such a pack
				return false
			}
			data, r.Owner = data[n:], first.Owner
			if c := checkpointOfRecord(r); !checkpointLess(c, first) && !visit(c) {
				return false
			}
		}
		return true
	})
}
