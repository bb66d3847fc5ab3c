package jobstore

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Record is a job as it is used. Once it is stored, neither it nor what it points to is ever changed.
type Record struct {
	Job        *logv1.Job // perhaps without its payload and result: see Table.Whole
	Payload    int        // bytes of the payload
	Exclusions []*logv1.ExclusionRecord
	Finish     *logv1.FinishRecord // how its last claim was finished; nil: it was not
	Steps      []byte              // an encoded logv1.Steps
	// Earlier finishes, of claims before the last one: the newest mostEarlier, oldest first. None before rules 6.
	// A pointer, as few jobs have any: a job is copied at each step of its life.
	Earlier *[]*logv1.FinishRecord
	Errors  *logv1.AttemptErrors // nil unless a failed attempt was retried

	keptResult int32 // the size of the result, if the table keeps it as a value and it is unchanged
	shared     bool  // the table's own record, without its payload; readers may have it too
}

// Before are the earlier finishes.
func (r *Record) Before() []*logv1.FinishRecord {
	if r.Earlier == nil {
		return nil
	}
	return *r.Earlier
}

// FinishesBefore is what a record keeps of earlier finishes.
func FinishesBefore(list []*logv1.FinishRecord) *[]*logv1.FinishRecord {
	if len(list) == 0 {
		return nil
	}
	return &list
}

// Finished visits the finishes of a job that are kept.
func (r *Record) Finished(visit func(*logv1.FinishRecord) bool) {
	for _, f := range r.Before() {
		if !visit(f) {
			return
		}
	}
	if r.Finish != nil {
		visit(r.Finish)
	}
}

func JobBytes(j *logv1.Job) int64 {
	n := JobOverhead + len(j.Kind) + len(j.Queue) + len(j.User) + len(j.Payload) + len(j.Result) + len(j.Error) + len(j.Coordinator) +
		len(j.Schedule) + len(j.By) + len(j.CancelledBy)
	if p := j.Progress; p != nil {
		n += progressOverhead + len(p.GetMessage())
	}
	if r := j.Resume; r != nil {
		n += resumeOverhead + len(r.Name) + len(r.Suspension.GetSignal()) + costOverhead*len(r.Costs)
		n += len(r.FullQuota.GetName()) + len(r.Suspension.GetQuota().GetName())
		n += len(r.FailedStep) + len(r.Live.GetRaised().GetName())
		for _, step := range r.Live.GetRunning() {
			n += labelOverhead + len(step.Name)
		}
		if r.Suspension.GetRecorded() {
			n += waitBytes(r.Suspension)
		}
	}
	return int64(n) + LabelBytes(j.Labels) + OptionBytes(j.Limits) + TraceBytes(j.Trace)
}

func waitBytes(s *logv1.Suspension) int {
	n := len(s.Sleep) + watchedChildBytes*len(s.Watched)
	for _, name := range s.OtherSignals {
		n += len(name)
	}
	return n
}

// TraceBytes is what a job's trace context counts in the bytes of the state.
func TraceBytes(t *logv1.TraceContext) int64 {
	return int64(len(t.GetTraceparent()) + len(t.GetTracestate()))
}

// OptionBytes is the length of the text in a job's nested options, and the cost of indexing them.
// Other numbers are part of JobOverhead.
func OptionBytes(l *logv1.Limits) (n int64) {
	if l == nil {
		return 0
	}
	for _, field := range textOptions {
		n += int64(len(l.ProtoReflect().Get(field).String()))
	}
	if l.GetUnique() != "" {
		n += uniqueOverhead
	}
	return n + edgeOverhead*int64(len(l.GetAfter()))
}

var textOptions = func() (text []protoreflect.FieldDescriptor) {
	fields := (&logv1.Limits{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if fields.Get(i).Kind() == protoreflect.StringKind {
			text = append(text, fields.Get(i))
		}
	}
	return text
}()

func LabelBytes(labels []*logv1.Label) (n int64) {
	for _, l := range labels {
		n += int64(labelOverhead + len(l.GetKey()) + len(l.GetValue()))
	}
	return n
}

// Size is what the record counts in the bytes of the state.
func (r *Record) Size() int64 {
	missing := int64(r.Payload-len(r.Job.Payload)-len(r.Job.Result)) + r.ResultBytes()
	return JobBytes(r.Job) + missing + int64(len(r.Steps)) + ErrorBytes(r.Errors.GetList())
}

// ResultBytes is the size of the job's result, even if the record lacks it.
func (r *Record) ResultBytes() int64 { return max(int64(r.keptResult), int64(len(r.Job.Result))) }

// ErrorBytes is what the errors of attempts count in the bytes of the state.
func ErrorBytes(list []*logv1.AttemptError) (n int64) {
	for _, e := range list {
		n += int64(ErrorOverhead + len(e.GetText()))
	}
	return n
}

// CopyJob is a shallow copy, by hand: messages must not be copied by assignment, and a deep one would copy the payload. to is empty.
func CopyJob(to, j *logv1.Job) {
	to.Id, to.Kind, to.Queue, to.User, to.Priority, to.State = j.Id, j.Kind, j.Queue, j.User, j.Priority, j.State
	to.Payload, to.PayloadIsJson, to.MemoryBytes = j.Payload, j.PayloadIsJson, j.MemoryBytes
	to.Attempt, to.Charged, to.MaxAttempts = j.Attempt, j.Charged, j.MaxAttempts
	to.EnqueuedMs, to.DueMs, to.StartedMs, to.FinishedMs = j.EnqueuedMs, j.DueMs, j.StartedMs, j.FinishedMs
	to.Fence, to.Worker, to.Lane, to.Result, to.Error = j.Fence, j.Worker, j.Lane, j.Result, j.Error
	to.Labels, to.RetryOf, to.RetriedAs, to.Place = j.Labels, j.RetryOf, j.RetriedAs, j.Place
	to.Limits, to.PlacedMs, to.Progress, to.Coordinator = j.Limits, j.PlacedMs, j.Progress, j.Coordinator
	to.FirstDueMs, to.Schedule, to.ScheduleId, to.FireMs, to.FireCause = j.FirstDueMs, j.Schedule, j.ScheduleId, j.FireMs, j.FireCause
	to.By, to.CancelledBy, to.Rounding, to.StartByMs, to.Trace = j.By, j.CancelledBy, j.Rounding, j.StartByMs, j.Trace
	to.AffinityIgnored, to.Prerequisites, to.Lineage, to.Resume = j.AffinityIgnored, j.Prerequisites, j.Lineage, j.Resume
	to.ValuesDropped, to.Arrival = j.ValuesDropped, j.Arrival
}

// OwnRecord is a record and its job in one allocation.
type OwnRecord struct {
	Record
	own logv1.Job
}

// NewRecord is an empty record with an empty job.
func NewRecord() *Record { return new(OwnRecord).Empty() }

// Room for a record that will be overwritten: nothing may refer to the former one any more.
func (r *OwnRecord) Room() *Record {
	r.Job = &r.own
	return &r.Record
}

// Empty makes the record one like NewRecord, in the same place: nothing may refer to it any more.
func (r *OwnRecord) Empty() *Record {
	*r = OwnRecord{}
	return r.Room()
}

// Edit returns a copy of a record, whose job is a copy too, to be changed and then stored with put.
func (r *Record) Edit() *Record {
	next := NewRecord()
	next.become(r)
	return next
}

// become a copy of another record; r is empty but for its job.
func (r *Record) become(old *Record) {
	CopyJob(r.Job, old.Job)
	r.Payload, r.Exclusions, r.Finish, r.Steps, r.Earlier = old.Payload, old.Exclusions, old.Finish, old.Steps, old.Earlier
	r.Errors, r.keptResult = old.Errors, old.keptResult
}

// FinishedRecord is an edit with the record of its finish.
type FinishedRecord struct {
	OwnRecord
	finished logv1.FinishRecord
}

// EditFinish is Edit with an empty record of a finish. It lies in the room, if there is one: see KeepsDecoded.
func (r *Record) EditFinish(next *FinishedRecord) *Record {
	if next == nil {
		next = new(FinishedRecord)
	}
	*next = FinishedRecord{}
	next.Job = &next.own
	next.become(r)
	next.Finish = &next.finished
	return &next.Record
}

// IsFinal reports whether a job never leaves the state.
func IsFinal(s logv1.State) bool { return s >= logv1.State_STATE_SUCCEEDED }

// Message fills the message, all of it.
func (r *Record) Message(into *logv1.JobRecord) proto.Message {
	into.Job, into.Exclusions, into.Finish, into.Steps, into.Earlier = r.Job, r.Exclusions, r.Finish, r.Steps, r.Before()
	into.Errors = r.Errors
	return into
}
