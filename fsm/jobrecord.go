package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// isPlainRecord reports whether appendJobRecord writes all that a record has. Only records that the table
// keeps decoded can have fields of a later version.
func isPlainRecord(r *jobRec) bool {
	return !keepsDecoded(r) && r.earlier == nil && len(r.job.Labels) == 0 && r.job.Limits == nil && r.job.Progress == nil
}

// appendJobRecord encodes a plain record faster than protobuf does. The bytes must be the same, because nodes
// of different versions compare the digests of their snapshots.
func appendJobRecord(b []byte, r *jobRec) []byte {
	b = openMessage(b, 1)
	at := len(b)
	b = closeMessage(appendJob(b, r.job), at)
	if f := r.finish; f != nil {
		b = openMessage(b, 3)
		at = len(b)
		b = appendText(b, 1, f.Hash)
		b = appendNumber(b, 2, uint64(f.State))
		b = appendFlag(b, 3, f.Cancelled)
		b = closeMessage(appendNumber(b, 4, f.Fence), at)
	}
	return appendText(b, 4, r.steps)
}

func appendJob(b []byte, j *logv1.Job) []byte {
	b = appendNumber(b, 1, j.Id)
	b = appendText(b, 2, j.Kind)
	b = appendText(b, 3, j.Queue)
	b = appendText(b, 4, j.User)
	b = appendNumber(b, 5, uint64(j.Priority))
	b = appendNumber(b, 6, uint64(j.State))
	b = appendText(b, 7, j.Payload)
	b = appendFlag(b, 8, j.PayloadIsJson)
	b = appendNumber(b, 9, j.MemoryBytes)
	b = appendNumber(b, 10, uint64(j.Attempt))
	b = appendNumber(b, 11, uint64(j.Charged))
	b = appendNumber(b, 12, uint64(j.MaxAttempts))
	b = appendNumber(b, 13, uint64(j.EnqueuedMs))
	b = appendNumber(b, 14, uint64(j.DueMs))
	b = appendNumber(b, 15, uint64(j.StartedMs))
	b = appendNumber(b, 16, uint64(j.FinishedMs))
	b = appendNumber(b, 17, j.Fence)
	b = appendText(b, 18, j.Worker)
	b = appendNumber(b, 19, uint64(j.Lane))
	b = appendText(b, 20, j.Result)
	b = appendText(b, 21, j.Error)
	b = appendNumber(b, 23, j.RetryOf)
	b = appendNumber(b, 24, j.RetriedAs)
	b = appendNumber(b, 25, j.Place)
	b = appendNumber(b, 27, uint64(j.PlacedMs))
	b = appendText(b, 29, j.Coordinator)
	b = appendNumber(b, 30, uint64(j.FirstDueMs))
	b = appendText(b, 31, j.Schedule)
	b = appendNumber(b, 32, j.ScheduleId)
	b = appendNumber(b, 33, uint64(j.FireMs))
	b = appendNumber(b, 34, uint64(j.FireCause))
	b = appendText(b, 35, j.By)
	b = appendText(b, 36, j.CancelledBy)
	return b
}

// readJobRecord decodes a job record faster than protobuf does, since a snapshot may have millions. It returns
// false for a record with rare fields, which protobuf must decode. into.Steps still points into data.
func readJobRecord(data []byte, into *logv1.JobRecord, names *recentNames) bool {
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

func readJob(data []byte, j *logv1.Job, names *recentNames) bool {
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
		default:
			f.odd = true
		}
	}
	return !f.odd
}

// loadJob stores the record of a job.
func (m *Machine) loadJob(body []byte, final bool, names *recentNames) error {
	rec := m.newJob.empty()
	r := &logv1.JobRecord{Job: rec.job}
	if !readJobRecord(body, r, names) {
		rec = m.newJob.empty()
		r = &logv1.JobRecord{Job: rec.job}
		if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(body, r); err != nil {
			return err
		}
	}
	j := rec.job
	if j.State <= none || j.State > cancelled || isFinal(j.State) != final || m.jobs.has(j.Id) {
		return fmt.Errorf("the record of job %d is empty, a second one, or has the wrong state", j.GetId())
	}
	rec.payload, rec.exclusions, rec.finish, rec.steps, rec.earlier = len(j.Payload), r.GetExclusions(), r.GetFinish(), r.GetSteps(), finishesBefore(r.GetEarlier())
	if keepsDecoded(rec) {
		rec = rec.edit()
		rec.steps = slices.Clone(rec.steps)
	}
	m.jobs.set(rec)
	return nil
}
