package jobstore

import (
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// IsPlainRecord reports whether AppendJobRecord writes all that a record has. Only records that the table
// keeps decoded can have fields of a later version.
func IsPlainRecord(r *Record) bool {
	return !KeepsDecoded(r) && r.Earlier == nil && len(r.Job.Labels) == 0 && r.Job.Limits == nil && r.Job.Progress == nil && r.Job.Trace == nil &&
		!r.Job.AffinityIgnored && r.Errors == nil && r.Job.Prerequisites == nil && r.Job.Lineage == nil && r.Job.Resume == nil
}

// AppendJobRecord encodes a plain record faster than protobuf does. The bytes must be the same, because nodes
// of different versions compare the digests of their snapshots.
func AppendJobRecord(b []byte, r *Record) []byte {
	b = wire.OpenMessage(b, 1)
	at := len(b)
	b = wire.CloseMessage(appendJob(b, r.Job), at)
	if f := r.Finish; f != nil {
		b = wire.OpenMessage(b, 3)
		at = len(b)
		b = wire.AppendText(b, 1, f.Hash)
		b = wire.AppendNumber(b, 2, uint64(f.State))
		b = wire.AppendFlag(b, 3, f.Cancelled)
		b = wire.CloseMessage(wire.AppendNumber(b, 4, f.Fence), at)
	}
	return wire.AppendText(b, 4, r.Steps)
}

func appendJob(b []byte, j *logv1.Job) []byte {
	b = wire.AppendNumber(b, 1, j.Id)
	b = wire.AppendText(b, 2, j.Kind)
	b = wire.AppendText(b, 3, j.Queue)
	b = wire.AppendText(b, 4, j.User)
	b = wire.AppendNumber(b, 5, uint64(j.Priority))
	b = wire.AppendNumber(b, 6, uint64(j.State))
	b = wire.AppendText(b, 7, j.Payload)
	b = wire.AppendFlag(b, 8, j.PayloadIsJson)
	b = wire.AppendNumber(b, 9, j.MemoryBytes)
	b = wire.AppendNumber(b, 10, uint64(j.Attempt))
	b = wire.AppendNumber(b, 11, uint64(j.Charged))
	b = wire.AppendNumber(b, 12, uint64(j.MaxAttempts))
	b = wire.AppendNumber(b, 13, uint64(j.EnqueuedMs))
	b = wire.AppendNumber(b, 14, uint64(j.DueMs))
	b = wire.AppendNumber(b, 15, uint64(j.StartedMs))
	b = wire.AppendNumber(b, 16, uint64(j.FinishedMs))
	b = wire.AppendNumber(b, 17, j.Fence)
	b = wire.AppendText(b, 18, j.Worker)
	b = wire.AppendNumber(b, 19, uint64(j.Lane))
	b = wire.AppendText(b, 20, j.Result)
	b = wire.AppendText(b, 21, j.Error)
	b = wire.AppendNumber(b, 23, j.RetryOf)
	b = wire.AppendNumber(b, 24, j.RetriedAs)
	b = wire.AppendNumber(b, 25, j.Place)
	b = wire.AppendNumber(b, 27, uint64(j.PlacedMs))
	b = wire.AppendText(b, 29, j.Coordinator)
	b = wire.AppendNumber(b, 30, uint64(j.FirstDueMs))
	b = wire.AppendText(b, 31, j.Schedule)
	b = wire.AppendNumber(b, 32, j.ScheduleId)
	b = wire.AppendNumber(b, 33, uint64(j.FireMs))
	b = wire.AppendNumber(b, 34, uint64(j.FireCause))
	b = wire.AppendText(b, 35, j.By)
	b = wire.AppendText(b, 36, j.CancelledBy)
	b = wire.AppendNumber(b, 37, uint64(j.Rounding))
	b = wire.AppendNumber(b, 38, uint64(j.StartByMs))
	b = wire.AppendFlag(b, 44, j.ValuesDropped)
	return wire.AppendNumber(b, 45, j.Arrival)
}

// ReadJobRecord decodes a job record faster than protobuf does, since a snapshot may have millions. It returns
// false for a record with rare fields, which protobuf must decode. into.Steps still points into data.
func ReadJobRecord(data []byte, into *logv1.JobRecord, names *RecentNames) bool {
	f := fieldReader{data: data}
	for f.next() {
		switch f.tag {
		case 1<<3 | bytesField:
			f.odd = !readJob(f.bytes, into.Job, names)
		case 3<<3 | bytesField:
			into.Finish = &logv1.FinishRecord{}
			f.odd = proto.Unmarshal(f.bytes, into.Finish) != nil
		case 4<<3 | bytesField:
			into.Steps = f.bytes
		default:
			f.odd = true
		}
	}
	return !f.odd
}

func readJob(data []byte, j *logv1.Job, names *RecentNames) bool {
	f := fieldReader{data: data}
	for f.next() {
		switch f.tag {
		case 1<<3 | varintField:
			j.Id = f.number
		case 2<<3 | bytesField:
			j.Kind = names.text(&f)
		case 3<<3 | bytesField:
			j.Queue = names.text(&f)
		case 4<<3 | bytesField:
			j.User = names.text(&f)
		case 5<<3 | varintField:
			j.Priority = int32(f.number)
		case 6<<3 | varintField:
			j.State = logv1.State(f.number)
		case 7<<3 | bytesField:
			j.Payload = f.copied()
		case 8<<3 | varintField:
			j.PayloadIsJson = f.number != 0
		case 9<<3 | varintField:
			j.MemoryBytes = f.number
		case 10<<3 | varintField:
			j.Attempt = int32(f.number)
		case 11<<3 | varintField:
			j.Charged = int32(f.number)
		case 12<<3 | varintField:
			j.MaxAttempts = int32(f.number)
		case 13<<3 | varintField:
			j.EnqueuedMs = int64(f.number)
		case 14<<3 | varintField:
			j.DueMs = int64(f.number)
		case 15<<3 | varintField:
			j.StartedMs = int64(f.number)
		case 16<<3 | varintField:
			j.FinishedMs = int64(f.number)
		case 17<<3 | varintField:
			j.Fence = f.number
		case 18<<3 | bytesField:
			j.Worker = names.text(&f)
		case 19<<3 | varintField:
			j.Lane = uint32(f.number)
		case 20<<3 | bytesField:
			j.Result = f.copied()
		case 25<<3 | varintField:
			j.Place = f.number
		case 27<<3 | varintField:
			j.PlacedMs = int64(f.number)
		case 30<<3 | varintField:
			j.FirstDueMs = int64(f.number)
		case 35<<3 | bytesField:
			j.By = names.text(&f)
		case 37<<3 | varintField:
			j.Rounding = logv1.Rounding(f.number)
		case 38<<3 | varintField:
			j.StartByMs = int64(f.number)
		case 44<<3 | varintField:
			j.ValuesDropped = f.number != 0
		case 45<<3 | varintField:
			j.Arrival = f.number
		default:
			f.odd = true
		}
	}
	return !f.odd
}
