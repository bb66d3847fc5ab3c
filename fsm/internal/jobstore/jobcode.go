package jobstore

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// An encoded record has its length (2 bytes, unused in a long record), a bit for each field that is
// not zero (4 bytes), the state and rounding (1 byte), the kind, the queue, and then those fields in
// the order of these constants. Times and places are relative to those of the page's first job.
// For names see appendName. This form never leaves the process: a snapshot holds protobuf.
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
	withRare    // a logv1.JobRecord with the remaining fields
	withArrival // a number, which precedes the messages
)

const (
	recordHead = 6
	// The byte after the head has the state, then the rounding, then whether the values were dropped.
	stateBits    = 4
	roundingBits = 2
	droppedBit   = 1 << (stateBits + roundingBits)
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

// near appends an optional time as its distance from a base.
func (w *recordWriter) near(field int, n, base int64) {
	if n != 0 {
		w.has |= 1 << field
		w.data = binary.AppendVarint(w.data, n-base)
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

// encode appends a record without the id, the payload and a kept result of its job. It has no exclusions.
func (p *jobPage) encode(data []byte, r *Record) []byte {
	j, start := r.Job, len(data)
	w := recordWriter{page: p, data: append(data, make([]byte, recordHead)...)}
	state := uint64(j.State) | uint64(j.Rounding)<<stateBits
	if j.ValuesDropped {
		state |= droppedBit
	}
	w.data = binary.AppendUvarint(w.data, state)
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
	w.number(hasEnqueued, protowire.EncodeZigZag(j.EnqueuedMs-p.baseMs))
	w.near(hasDue, j.DueMs, p.baseMs)
	w.near(hasStarted, j.StartedMs, p.baseMs)
	w.near(hasFinished, j.FinishedMs, p.baseMs)
	w.number(hasFence, j.Fence)
	w.name(hasWorker, j.Worker)
	w.number(hasLane, uint64(j.Lane))
	if size := r.ResultBytes(); size >= leastStored {
		w.number(hasResult, uint64(size))
	} else {
		w.bytes(hasResult, j.Result)
	}
	if j.Error != "" {
		w.bytes(hasError, []byte(j.Error))
	}
	w.number(hasRetryOf, j.RetryOf)
	w.number(hasRetriedAs, j.RetriedAs)
	w.number(hasPlace, protowire.EncodeZigZag(int64(j.Place-j.Id-p.placeLead)))
	if j.PlacedMs != j.EnqueuedMs {
		w.near(hasPlaced, j.PlacedMs, p.baseMs)
	}
	w.name(hasCoordinator, j.Coordinator)
	w.near(hasFirstDue, j.FirstDueMs, p.baseMs)
	w.schedule(j)
	w.name(hasBy, j.By)
	w.name(hasCancelledBy, j.CancelledBy)
	w.near(hasStartBy, j.StartByMs, p.baseMs)
	w.labels(j.Labels)
	w.bytes(hasSteps, r.Steps)
	w.finish(r.Finish, j.Fence)
	w.others(r)
	binary.LittleEndian.PutUint16(w.data[start:], uint16(len(w.data)-start))
	binary.LittleEndian.PutUint32(w.data[start+2:], w.has)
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

func (w *recordWriter) finish(f *logv1.FinishRecord, jobFence uint64) {
	if f == nil {
		return
	}
	w.has |= 1 << hasFinish
	state := uint64(f.GetState()) << 1
	if f.GetCancelled() {
		state |= 1
	}
	w.data = binary.AppendUvarint(binary.AppendUvarint(w.data, f.GetFence()^jobFence), state)
	w.data = append(binary.AppendUvarint(w.data, uint64(len(f.GetHash()))), f.GetHash()...)
}

// others appends a byte that says which of its five messages follow. The options and the counts
// have their own, because a JobRecord around them would triple the cost of every read.
func (w *recordWriter) others(r *Record) {
	j := r.Job
	strange := len(j.Labels) > 0 && w.has>>hasLabels&1 == 0
	rare := j.Progress != nil || j.Trace != nil || r.Earlier != nil || r.Errors != nil || j.AffinityIgnored || strange
	if j.Limits == nil && j.Prerequisites == nil && j.Lineage == nil && j.Resume == nil && j.Arrival == 0 && !rare {
		return
	}
	w.has |= 1 << hasOthers
	at := len(w.data)
	w.data = append(w.data, 0)
	if j.Arrival != 0 {
		w.data[at] |= withArrival
		w.data = binary.AppendUvarint(w.data, j.Arrival)
	}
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
	at   int // the next byte to read
	has  uint32
}

// next reads a varint. This package wrote it, so it is valid.
func (r *recordReader) next() (n uint64) {
	for shift := 0; ; shift += 7 {
		b := r.data[r.at]
		r.at++
		if n |= uint64(b&0x7f) << (shift & 63); b < 0x80 {
			return n
		}
	}
}

func (r *recordReader) is(field int) bool { return r.has>>field&1 != 0 }

func (r *recordReader) number(field int) uint64 {
	if !r.is(field) {
		return 0
	}
	return r.next()
}

func (r *recordReader) near(field int, base int64) int64 {
	if !r.is(field) {
		return 0
	}
	return r.nextNear(base)
}

func (r *recordReader) nextNear(base int64) int64 { return base + protowire.DecodeZigZag(r.next()) }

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
	return string(r.skip(int(n - maxPageNames)))
}

// bytes returns a part of the page's data.
func (r *recordReader) bytes(field int) []byte {
	if !r.is(field) {
		return nil
	}
	return r.take()
}

func (r *recordReader) take() []byte { return r.skip(int(r.next())) }

func (r *recordReader) skip(size int) []byte {
	r.at += size
	return r.data[r.at-size : r.at : r.at]
}

// kindOf returns the kind of the job with whose record data begins.
func (p *jobPage) kindOf(data []byte) string {
	r := recordReader{page: p, data: data[recordHead:]}
	r.next()
	return r.nextName()
}

// decode reads the record with which data begins. It overwrites every field but the id,
// which must be set. finish is optional room for the job's last finish.
func (p *jobPage) decode(data []byte, into *Record, finish *logv1.FinishRecord) {
	r := recordReader{page: p, data: data[recordHead:], has: binary.LittleEndian.Uint32(data[2:])}
	j := into.Job
	state := r.next()
	j.State, j.Rounding = logv1.State(state&(1<<stateBits-1)), logv1.Rounding(state&^droppedBit>>stateBits)
	j.ValuesDropped = state&droppedBit != 0
	j.Kind, j.Queue = r.nextName(), r.nextName()
	j.User = r.name(hasUser)
	priority := uint32(r.number(hasPriority))
	j.Priority = int32(priority>>1) ^ -int32(priority&1)
	j.Payload, into.Payload, j.PayloadIsJson = nil, int(r.number(hasPayload)), r.is(isJSON)
	j.MemoryBytes = r.number(hasMemory)
	j.Attempt = int32(r.number(hasAttempt))
	j.Charged = int32(r.number(hasCharged))
	j.MaxAttempts = int32(r.number(hasMaxAttempts))
	j.EnqueuedMs = p.baseMs + protowire.DecodeZigZag(r.number(hasEnqueued))
	j.DueMs = r.near(hasDue, p.baseMs)
	j.StartedMs = r.near(hasStarted, p.baseMs)
	j.FinishedMs = r.near(hasFinished, p.baseMs)
	j.Fence = r.number(hasFence)
	j.Worker = r.name(hasWorker)
	j.Lane = uint32(r.number(hasLane))
	j.Result, into.keptResult = nil, 0
	if size := r.number(hasResult); size >= leastStored {
		into.keptResult = int32(size)
	} else if size > 0 {
		j.Result = r.skip(int(size))
	}
	j.Error = string(r.bytes(hasError))
	j.RetryOf = r.number(hasRetryOf)
	j.RetriedAs = r.number(hasRetriedAs)
	j.Place = j.Id + p.placeLead + uint64(protowire.DecodeZigZag(r.number(hasPlace)))
	if j.PlacedMs = r.near(hasPlaced, p.baseMs); r.is(placedAtEnqueue) {
		j.PlacedMs = j.EnqueuedMs
	}
	j.Coordinator = r.name(hasCoordinator)
	j.FirstDueMs = r.near(hasFirstDue, p.baseMs)
	if j.Schedule, j.ScheduleId, j.FireMs, j.FireCause = "", 0, 0, 0; r.is(hasSchedule) {
		j.Schedule, j.ScheduleId, j.FireMs, j.FireCause = r.nextName(), r.next(), int64(r.next()), logv1.FireCause(r.next())
	}
	j.By = r.name(hasBy)
	j.CancelledBy = r.name(hasCancelledBy)
	j.StartByMs = r.near(hasStartBy, p.baseMs)
	j.Labels = r.labels()
	into.Steps = r.bytes(hasSteps)
	into.Finish = r.finish(finish, j.Fence)
	into.Exclusions, into.Earlier, j.Limits, j.Progress, j.Trace, j.AffinityIgnored = nil, nil, nil, nil, nil, false
	if into.Errors, j.Prerequisites, j.Lineage, j.Resume, j.Arrival = nil, nil, nil, nil, 0; r.is(hasOthers) {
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

// finish decodes into room, or allocates if that is nil.
func (r *recordReader) finish(room *logv1.FinishRecord, jobFence uint64) *logv1.FinishRecord {
	if !r.is(hasFinish) {
		return nil
	}
	f := room
	if f == nil {
		f = &logv1.FinishRecord{}
	}
	f.Fence = r.next() ^ jobFence
	state := r.next()
	f.State, f.Cancelled, f.Hash = logv1.State(state>>1), state&1 != 0, r.take()
	return f
}

func (r *recordReader) others(into *Record) {
	j, with := into.Job, r.next()
	if with&withArrival != 0 {
		j.Arrival = r.next()
	}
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
