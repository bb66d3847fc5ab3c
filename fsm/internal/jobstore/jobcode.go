package jobstore

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// An encoded record is: its length (4 bytes), a bit for each field that it has (4 bytes), state and
// rounding in one byte, kind, queue, then the fields in the order of these constants. Fields that are zero are left out. For names
// see appendName. This form never leaves the process: a snapshot holds protobuf.
const (
	hasUser = iota
	hasPriority
	hasPayload
	isJSON          // this and the next have no value
	placedAtEnqueue // PlacedMs = EnqueuedMs
	hasMemory
	hasAttempt
	hasCharged
	hasMaxAttempts
	hasEnqueued
	hasDue
	hasStarted
	hasFinished
	hasFence
	hasWorker
	hasLane
	hasResult
	hasError
	hasRetryOf
	hasRetriedAs
	hasPlace
	hasPlaced
	hasCoordinator
	hasFirstDue
	hasSchedule
	hasBy
	hasCancelledBy
	hasStartBy
	hasLabels
	hasSteps
	hasFinish
	hasOthers // fields that few jobs have, in protobuf
)

// The messages that can follow hasOthers.
const (
	withLimits = 1 << iota
	withPrerequisites
	withLineage
	withResume
	withRare // a logv1.JobRecord with the remaining fields
)

const (
	recordHead = 8
	stateBits  = 4
)

// recordWriter appends fields to a record.
type recordWriter struct {
	page *jobPage
	data []byte
	has  uint32
}

func (w *recordWriter) number(field int, n uint64) {
	if n != 0 {
		w.has |= 1 << field
		w.data = binary.AppendUvarint(w.data, n)
	}
}

func (w *recordWriter) name(field int, name string) {
	if name != "" {
		w.has |= 1 << field
		w.appendName(name)
	}
}

func (w *recordWriter) flag(field int, set bool) {
	if set {
		w.has |= 1 << field
	}
}

func (w *recordWriter) bytes(field int, data []byte) {
	if len(data) > 0 {
		w.has |= 1 << field
		w.data = append(binary.AppendUvarint(w.data, uint64(len(data))), data...)
	}
}

// maxPageNames is how many names the records of a page share. Each is a pointer that the garbage
// collector follows, so a page whose jobs all have different users must not keep one for each.
const maxPageNames = 16

// appendName appends the index of a name that the page shares. Any other name is written out, after
// its length plus maxPageNames.
func (w *recordWriter) appendName(name string) {
	p := w.page
	at := slices.Index(p.names, name)
	if at < 0 && len(p.names) < maxPageNames {
		at, p.names = len(p.names), append(p.names, name)
	}
	if at >= 0 {
		w.data = append(w.data, byte(at))
		return
	}
	w.data = append(binary.AppendUvarint(w.data, uint64(maxPageNames+len(name))), name...)
}

// encode appends a record without the id and the payload of its job. It has no exclusions.
func (p *jobPage) encode(data []byte, r *Record) []byte {
	j, start := r.Job, len(data)
	w := recordWriter{page: p, data: append(data, make([]byte, recordHead)...)}
	w.data = binary.AppendUvarint(w.data, uint64(j.State)|uint64(j.Rounding)<<stateBits)
	w.appendName(j.Kind)
	w.appendName(j.Queue)
	w.name(hasUser, j.User)
	w.number(hasPriority, uint64(uint32(j.Priority<<1^j.Priority>>31))) // zigzag: small negative ones are short too
	w.number(hasPayload, uint64(r.Payload))
	w.flag(isJSON, j.PayloadIsJson)
	w.flag(placedAtEnqueue, j.PlacedMs == j.EnqueuedMs)
	w.number(hasMemory, j.MemoryBytes)
	w.number(hasAttempt, uint64(uint32(j.Attempt)))
	w.number(hasCharged, uint64(uint32(j.Charged)))
	w.number(hasMaxAttempts, uint64(uint32(j.MaxAttempts)))
	w.number(hasEnqueued, uint64(j.EnqueuedMs))
	w.number(hasDue, uint64(j.DueMs))
	w.number(hasStarted, uint64(j.StartedMs))
	w.number(hasFinished, uint64(j.FinishedMs))
	w.number(hasFence, j.Fence)
	w.name(hasWorker, j.Worker)
	w.number(hasLane, uint64(j.Lane))
	w.bytes(hasResult, j.Result)
	if j.Error != "" {
		w.bytes(hasError, []byte(j.Error))
	}
	w.number(hasRetryOf, j.RetryOf)
	w.number(hasRetriedAs, j.RetriedAs)
	w.number(hasPlace, j.Place)
	if j.PlacedMs != j.EnqueuedMs {
		w.number(hasPlaced, uint64(j.PlacedMs))
	}
	w.name(hasCoordinator, j.Coordinator)
	w.number(hasFirstDue, uint64(j.FirstDueMs))
	w.schedule(j)
	w.name(hasBy, j.By)
	w.name(hasCancelledBy, j.CancelledBy)
	w.number(hasStartBy, uint64(j.StartByMs))
	w.labels(j.Labels)
	w.bytes(hasSteps, r.Steps)
	w.finish(r.Finish)
	w.others(r)
	binary.LittleEndian.PutUint32(w.data[start:], uint32(len(w.data)-start))
	binary.LittleEndian.PutUint32(w.data[start+4:], w.has)
	return w.data
}

func (w *recordWriter) schedule(j *logv1.Job) {
	if j.Schedule == "" && j.ScheduleId == 0 && j.FireMs == 0 && j.FireCause == 0 {
		return
	}
	w.has |= 1 << hasSchedule
	w.appendName(j.Schedule)
	for _, n := range [...]uint64{j.ScheduleId, uint64(j.FireMs), uint64(j.FireCause)} {
		w.data = binary.AppendUvarint(w.data, n)
	}
}

// labels are among the others if one has fields of a later version.
func (w *recordWriter) labels(list []*logv1.Label) {
	if len(list) == 0 || !plainLabels(list) {
		return
	}
	w.number(hasLabels, uint64(len(list)))
	for _, l := range list {
		w.appendName(l.GetKey())
		w.appendName(l.GetValue())
	}
}

func plainLabels(list []*logv1.Label) bool {
	for _, l := range list {
		if !wire.IsKnown(l) {
			return false
		}
	}
	return true
}

func (w *recordWriter) finish(f *logv1.FinishRecord) {
	if f == nil {
		return
	}
	w.has |= 1 << hasFinish
	state := uint64(f.GetState()) << 1
	if f.GetCancelled() {
		state |= 1
	}
	w.data = binary.AppendUvarint(binary.AppendUvarint(w.data, f.GetFence()), state)
	w.data = append(binary.AppendUvarint(w.data, uint64(len(f.GetHash()))), f.GetHash()...)
}

// others appends a byte that says which of its five messages follow. The options and the counts
// have their own, because a JobRecord around them would triple the cost of every read.
func (w *recordWriter) others(r *Record) {
	j := r.Job
	strange := len(j.Labels) > 0 && w.has>>hasLabels&1 == 0
	rare := j.Progress != nil || j.Trace != nil || r.Earlier != nil || r.Errors != nil || j.AffinityIgnored || strange
	if j.Limits == nil && j.Prerequisites == nil && j.Lineage == nil && j.Resume == nil && !rare {
		return
	}
	w.has |= 1 << hasOthers
	at := len(w.data)
	w.data = append(w.data, 0)
	if j.Limits != nil {
		w.message(at, withLimits, j.Limits)
	}
	if j.Prerequisites != nil {
		w.message(at, withPrerequisites, j.Prerequisites)
	}
	if j.Lineage != nil {
		w.message(at, withLineage, j.Lineage)
	}
	if j.Resume != nil {
		w.message(at, withResume, j.Resume)
	}
	if !rare {
		return
	}
	few := &logv1.JobRecord{Job: &logv1.Job{Progress: j.Progress, Trace: j.Trace, AffinityIgnored: j.AffinityIgnored}, Earlier: r.Before(), Errors: r.Errors}
	if strange {
		few.Job.Labels = j.Labels
	}
	w.message(at, withRare, few)
}

// message appends a message after its length, and sets its bit in the byte at a position.
func (w *recordWriter) message(at int, bit byte, m proto.Message) {
	w.data[at] |= bit
	data, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(binary.AppendUvarint(w.data, uint64(proto.Size(m))), m)
	if err != nil {
		panic("broken invariant: the record of a job cannot be encoded: " + err.Error())
	}
	w.data = data
}

// recordReader reads the fields of a record in their order.
type recordReader struct {
	page *jobPage
	data []byte
	has  uint32
}

func (r *recordReader) next() uint64 {
	if b := r.data[0]; b < 0x80 {
		r.data = r.data[1:]
		return uint64(b)
	}
	n, size := binary.Uvarint(r.data)
	r.data = r.data[size:]
	return n
}

func (r *recordReader) is(field int) bool { return r.has>>field&1 != 0 }

func (r *recordReader) number(field int) uint64 {
	if !r.is(field) {
		return 0
	}
	return r.next()
}

func (r *recordReader) name(field int) string {
	if !r.is(field) {
		return ""
	}
	return r.nextName()
}

func (r *recordReader) nextName() string {
	n := r.next()
	if n < maxPageNames {
		return r.page.names[n]
	}
	name := string(r.data[:n-maxPageNames])
	r.data = r.data[len(name):]
	return name
}

// bytes returns a part of the page's data.
func (r *recordReader) bytes(field int) []byte {
	if !r.is(field) {
		return nil
	}
	return r.take()
}

func (r *recordReader) take() []byte {
	n := r.next()
	data := r.data[:n:n]
	r.data = r.data[n:]
	return data
}

// kindOf returns the kind of the job with whose record data begins.
func (p *jobPage) kindOf(data []byte) string {
	r := recordReader{page: p, data: data[recordHead:]}
	r.next()
	return r.nextName()
}

// decode reads the record with which data begins. It overwrites every field but the id.
func (p *jobPage) decode(data []byte, into *Record) {
	r := recordReader{page: p, data: data[recordHead:], has: binary.LittleEndian.Uint32(data[4:])}
	j := into.Job
	state := r.next()
	j.State, j.Rounding = logv1.State(state&(1<<stateBits-1)), logv1.Rounding(state>>stateBits)
	j.Kind, j.Queue = r.nextName(), r.nextName()
	j.User = r.name(hasUser)
	priority := uint32(r.number(hasPriority))
	j.Priority = int32(priority>>1) ^ -int32(priority&1)
	j.Payload, into.Payload, j.PayloadIsJson = nil, int(r.number(hasPayload)), r.is(isJSON)
	j.MemoryBytes = r.number(hasMemory)
	j.Attempt = int32(r.number(hasAttempt))
	j.Charged = int32(r.number(hasCharged))
	j.MaxAttempts = int32(r.number(hasMaxAttempts))
	j.EnqueuedMs = int64(r.number(hasEnqueued))
	j.DueMs = int64(r.number(hasDue))
	j.StartedMs = int64(r.number(hasStarted))
	j.FinishedMs = int64(r.number(hasFinished))
	j.Fence = r.number(hasFence)
	j.Worker = r.name(hasWorker)
	j.Lane = uint32(r.number(hasLane))
	j.Result = r.bytes(hasResult)
	j.Error = string(r.bytes(hasError))
	j.RetryOf = r.number(hasRetryOf)
	j.RetriedAs = r.number(hasRetriedAs)
	j.Place = r.number(hasPlace)
	if j.PlacedMs = int64(r.number(hasPlaced)); r.is(placedAtEnqueue) {
		j.PlacedMs = j.EnqueuedMs
	}
	j.Coordinator = r.name(hasCoordinator)
	j.FirstDueMs = int64(r.number(hasFirstDue))
	if j.Schedule, j.ScheduleId, j.FireMs, j.FireCause = "", 0, 0, 0; r.is(hasSchedule) {
		j.Schedule, j.ScheduleId, j.FireMs, j.FireCause = r.nextName(), r.next(), int64(r.next()), logv1.FireCause(r.next())
	}
	j.By = r.name(hasBy)
	j.CancelledBy = r.name(hasCancelledBy)
	j.StartByMs = int64(r.number(hasStartBy))
	j.Labels = r.labels()
	into.Steps = r.bytes(hasSteps)
	into.Finish = r.finish()
	into.Exclusions, into.Earlier, j.Limits, j.Progress, j.Trace, j.AffinityIgnored = nil, nil, nil, nil, nil, false
	if into.Errors, j.Prerequisites, j.Lineage, j.Resume = nil, nil, nil, nil; r.is(hasOthers) {
		r.others(into)
	}
}

func (r *recordReader) labels() []*logv1.Label {
	n := r.number(hasLabels)
	if n == 0 {
		return nil
	}
	room, list := make([]logv1.Label, n), make([]*logv1.Label, n)
	for i := range list {
		room[i].Key, room[i].Value = r.nextName(), r.nextName()
		list[i] = &room[i]
	}
	return list
}

func (r *recordReader) finish() *logv1.FinishRecord {
	if !r.is(hasFinish) {
		return nil
	}
	f := &logv1.FinishRecord{Fence: r.next()}
	state := r.next()
	f.State, f.Cancelled, f.Hash = logv1.State(state>>1), state&1 != 0, r.take()
	return f
}

func (r *recordReader) others(into *Record) {
	j, with := into.Job, r.next()
	if with&withLimits != 0 {
		j.Limits = &logv1.Limits{}
		r.message(j.Limits)
	}
	if with&withPrerequisites != 0 {
		j.Prerequisites = &logv1.Prerequisites{}
		r.message(j.Prerequisites)
	}
	if with&withLineage != 0 {
		j.Lineage = &logv1.Lineage{}
		r.message(j.Lineage)
	}
	if with&withResume != 0 {
		j.Resume = &logv1.Resume{}
		r.message(j.Resume)
	}
	if with&withRare == 0 {
		return
	}
	few := &logv1.JobRecord{}
	r.message(few)
	into.Earlier, into.Errors = FinishesBefore(few.GetEarlier()), few.GetErrors()
	j.Progress, j.Trace, j.AffinityIgnored = few.GetJob().GetProgress(), few.GetJob().GetTrace(), few.GetJob().GetAffinityIgnored()
	if len(few.GetJob().GetLabels()) > 0 {
		j.Labels = few.GetJob().GetLabels()
	}
}

// message decodes into an empty message.
func (r *recordReader) message(into proto.Message) {
	if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(r.take(), into); err != nil {
		panic("broken invariant: the record of a job cannot be decoded: " + err.Error())
	}
}
