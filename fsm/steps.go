package fsm

import (
	"fmt"
	"slices"
	"sort"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A job keeps its steps as an encoded logv1.Steps: perhaps the number of those that were dropped, then the steps. One is appended by hand,
// without reading the others: it happens at each of the three or more transitions of every job, and a decoded list would be rebuilt at
// each. The bytes are never changed; a new step makes a new slice.

// leastStep is the fewest bytes of an encoded step: so many that a short list need not be counted.
const leastStep = 6

// Fields of logv1.Steps and logv1.Step.
const (
	stepsStep    = protowire.Number(1)
	stepsDropped = protowire.Number(2)
	stepKind     = protowire.Number(1)
	stepIndex    = protowire.Number(2)
	stepAt       = protowire.Number(3)
	stepWorker   = protowire.Number(4)
	stepLane     = protowire.Number(5)
	stepFence    = protowire.Number(6)
	stepAttempt  = protowire.Number(7)
	stepUntil    = protowire.Number(8)
	stepBy       = protowire.Number(9)
	stepPriority = protowire.Number(10)

	stepRequestedPriority = protowire.Number(11)
	stepInsertFront       = protowire.Number(12)
	stepReason            = protowire.Number(13)
	stepFailedStep        = protowire.Number(14)
	stepFailedStepStarted = protowire.Number(15)
)

// note appends a step to an edit, before what its claim was is cleared. until: the instant that the job waits for; 0: none.
// more are further encoded fields of the step.
func (m *machine) note(rec *jobRec, kind logv1.StepKind, until int64, more ...byte) {
	var space [512]byte // more than the longest step, so it stays off the heap
	one := wire.AppendNumber(space[:0], stepKind, uint64(kind))
	one = wire.AppendNumber(one, stepIndex, m.index)
	one = wire.AppendNumber(one, stepAt, uint64(m.wall))
	if j := rec.Job; j.Fence != 0 && isOfAttempt(kind) {
		if j.Worker != "" {
			one = protowire.AppendString(protowire.AppendTag(one, stepWorker, protowire.BytesType), j.Worker)
		}
		one = wire.AppendNumber(one, stepLane, uint64(j.Lane))
		one = wire.AppendNumber(one, stepFence, j.Fence)
		one = wire.AppendNumber(one, stepAttempt, uint64(j.Attempt))
	}
	one = wire.AppendNumber(one, stepUntil, uint64(until))
	one = wire.AppendText(one, stepBy, m.batch.by)
	if kind == logv1.StepKind_STEP_KIND_PRIORITY_CHANGED {
		one = wire.AppendNumber(one, stepPriority, uint64(rec.Job.Priority))
	}
	one = append(one, more...)
	if rec != &m.newJob.Record && rec != &m.ending.Record {
		rec.Steps = appendStep(nil, rec.Steps, one)
		return
	}
	rec.Steps = appendStep(m.steps, rec.Steps, one) // these are stored encoded
	if m.steps = rec.Steps[:0]; cap(m.steps) > wire.MaxScratch {
		m.steps = nil
	}
}

// isOfAttempt reports whether a step names the job's latest claim, if there is one.
func isOfAttempt(kind logv1.StepKind) bool {
	return kind < logv1.StepKind_STEP_KIND_REPAIRED && kind != logv1.StepKind_STEP_KIND_RETRIED_BY_HAND ||
		kind == logv1.StepKind_STEP_KIND_SUSPENDED || kind == logv1.StepKind_STEP_KIND_PARENT_CANCELLED
}

// appendStep returns a slice in the room, or a new one: the old one belongs to a record that others may read.
func appendStep(room, old, one []byte) []byte {
	head, kept := old, []byte(nil)
	if len(old) >= mostSteps*leastStep {
		if parts, err := readSteps(old, nil); err == nil && len(parts.steps) >= mostSteps {
			head, kept = parts.withoutSecond()
		}
	}
	out := slices.Grow(room[:0], len(head)+len(kept)+protowire.SizeTag(stepsStep)+protowire.SizeBytes(len(one)))
	out = append(append(out, head...), kept...)
	return protowire.AppendBytes(protowire.AppendTag(out, stepsStep, protowire.BytesType), one)
}

// stepParts are the fields of an encoded list, each with its tag.
type stepParts struct {
	dropped uint64
	steps   [][]byte
}

// withoutSecond gives what comes before the second step, with one more dropped, and what comes after it.
func (p stepParts) withoutSecond() (head, kept []byte) {
	head = append(wire.AppendNumber(nil, stepsDropped, p.dropped+1), p.steps[0]...)
	for _, s := range p.steps[2:] {
		kept = append(kept, s...)
	}
	return head, kept
}

// readable: every step holds the fields of a logv1.Step.
func (p stepParts) readable() bool {
	for _, s := range p.steps {
		_, _, tag := protowire.ConsumeTag(s)
		body, n := protowire.ConsumeBytes(s[tag:])
		for n >= 0 && len(body) > 0 {
			var field protowire.Number
			var kind protowire.Type
			if field, kind, n = protowire.ConsumeTag(body); n < 0 || (kind == protowire.BytesType) != (field == stepWorker || field == stepBy || field == stepFailedStep) {
				return false
			}
			if field > protowire.MaxValidNumber { // ConsumeTag accepts these, and Unmarshal does not
				return false
			}
			size := protowire.ConsumeFieldValue(field, kind, body[n:])
			if size < 0 {
				return false
			}
			if text, _ := protowire.ConsumeString(body[n:]); kind == protowire.BytesType && !utf8.ValidString(text) {
				return false
			}
			body = body[n+size:]
		}
		if n < 0 {
			return false
		}
	}
	return true
}

// readSteps takes an encoded list apart; a list that appendStep did not make is an error. The steps are
// appended to room.
func readSteps(b []byte, room [][]byte) (p stepParts, err error) {
	p.steps = room
	wrong := func() (stepParts, error) { return stepParts{}, fmt.Errorf("the steps of a job cannot be read") }
	for at := 0; at < len(b); {
		field, kind, n := protowire.ConsumeTag(b[at:])
		if n < 0 {
			return wrong()
		}
		size := protowire.ConsumeFieldValue(field, kind, b[at+n:])
		switch {
		case size < 0:
			return wrong()
		case field == stepsDropped && kind == protowire.VarintType && at == 0:
			p.dropped, _ = protowire.ConsumeVarint(b[n:])
		case field == stepsStep && kind == protowire.BytesType:
			p.steps = append(p.steps, b[at:at+n+size])
		default:
			return wrong()
		}
		at += n + size
	}
	return p, nil
}

// decide records why a claim gets its job. old is the job before it, j after it; turn is the user's last claim in the line before. The caller
// completes the record.
func (m *machine) decide(s *session, pick *choice, old, j *logv1.Job, turn uint64, waiting int) *logv1.DecisionRecord {
	if len(m.newDecisions) == 0 {
		m.newDecisions = make([]logv1.DecisionRecord, 31) // they expire in order too; 31 fill a size class
	}
	d := &m.newDecisions[0]
	m.newDecisions = m.newDecisions[1:]
	d.Epoch, d.Index, d.Place, d.Fence, d.Job, d.Queue, d.User, d.Worker = m.epoch, m.index, m.batch.place, j.Fence, j.Id, j.Queue, j.User, s.name
	d.Session, d.Lane, d.Line, d.Position, d.Turn = s.id, j.Lane, pick.Line, uint32(pick.Position), turn
	d.Priority, d.JobPlace, d.WaitedMs, d.OnlyUser, d.AtMs, d.Attempt = j.Priority, j.Place, m.waited(old), s.user != "", m.wall, j.Attempt
	if d.Waiting = uint64(waiting); pick.bypass != logv1.Bypass_BYPASS_UNSPECIFIED {
		d.Bypass, d.BypassedJob = pick.bypass, uint64(pick.bypassed)
	}
	m.decisions.Load(d.Fence, d)
	for m.decisions.Len() > mostDecisions {
		m.decisions.PopMin()
	}
	return d
}

// modeOf a line: of the queue, else the cluster's.
func (m *machine) modeOf(line string) logv1.Mode {
	if !m.settings.GetMultiUser() {
		return logv1.Mode_MODE_FIFO
	}
	if line == scheduler.Any {
		return m.settings.GetDefaultMode()
	}
	if mode := m.queueRecord(line).GetSettings().GetMode(); mode != logv1.Mode_MODE_UNSPECIFIED {
		return mode
	}
	return m.settings.GetDefaultMode()
}

func (m *machine) Decisions(index uint64) (list []*logv1.DecisionRecord, oldest, newest uint64) {
	n := m.decisions.Len()
	at := func(i int) *logv1.DecisionRecord {
		_, d, _ := m.decisions.GetAt(i)
		return d
	}
	first := sort.Search(n, func(i int) bool { return at(i).GetEpoch() >= m.epoch }) // fences rise with epoch and index
	if first == n {
		return nil, 0, 0
	}
	oldest, newest = at(first).GetIndex(), at(n-1).GetIndex()
	from := first + sort.Search(n-first, func(i int) bool { return at(first+i).GetIndex() >= index })
	for ; from < n && at(from).GetIndex() == index; from++ {
		list = append(list, at(from))
	}
	return list, oldest, newest
}
