package fsm

import (
	"crypto/sha256"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// answerBytes is what a stored answer holds alive.
func answerBytes(res *logv1.Result) int64 {
	n := int64(answerOverhead)
	claim := res.GetClaim()
	if f := res.GetFinish(); f != nil {
		claim = f.GetNext()
	}
	if j := claim.GetJob(); j != nil {
		n += jobstore.JobBytes(j)
	}
	return n + enqueueOutcomeBytes*int64(len(res.GetEnqueue().GetOutcomes())) +
		manyOutcomeBytes*int64(len(res.GetMany().GetOutcomes()))
}

var deterministic = proto.MarshalOptions{Deterministic: true}

func (m *machine) hashOf(format uint32, msg proto.Message) digest {
	data, err := deterministic.MarshalAppend(m.scratch[:0], msg)
	if err != nil {
		panic("broken invariant: a message of the log cannot be encoded: " + err.Error())
	}
	return m.sum(format, data)
}

// sum of what was encoded into the scratch room.
func (m *machine) sum(format uint32, data []byte) digest {
	if cap(data) <= wire.MaxScratch {
		m.scratch = data[:0]
	}
	if format >= formatFull && len(data) >= minSummarized {
		return checksums(data)
	}
	return sha256.Sum256(data)
}

// commandHash tells a repeated command from another one. What the leader computes for each attempt, like a draw, is left out.
// So are trace contexts, which one leader may drop and the next one keep.
func (m *machine) commandHash(format uint32, c *logv1.Command) digest {
	if data, ok := appendCommand(m.scratch[:0], c); ok {
		return m.sum(format, data)
	}
	asked := &logv1.Command{Op: WithoutTraces(c).GetOp()}
	switch op := c.GetOp().(type) {
	case *logv1.Command_PutSchedule:
		asked.Op = &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{Schedule: op.PutSchedule.GetSchedule(),
			ExpectedRevision: op.PutSchedule.GetExpectedRevision()}}
	case *logv1.Command_ResumeSchedule:
		asked.Op = &logv1.Command_ResumeSchedule{ResumeSchedule: &logv1.ResumeSchedule{Name: op.ResumeSchedule.GetName()}}
	case *logv1.Command_BackfillSchedule:
		asked.Op = &logv1.Command_BackfillSchedule{BackfillSchedule: &logv1.BackfillSchedule{Name: op.BackfillSchedule.GetName(),
			FromMs: op.BackfillSchedule.GetFromMs(), ToMs: op.BackfillSchedule.GetToMs()}}
	}
	return m.hashOf(format, asked)
}

// isOutdated: the leader computed the command from something that is not there any more. It computes again and sends it under the same number, so
// this is no answer of the call.
func isOutdated(r *logv1.Refusal) bool {
	if r.GetReason() != logv1.Reason_REASON_STALE_REVISION {
		return false
	}
	for _, p := range r.GetParams() {
		if p.GetKey() == paramComputedFrom {
			return true
		}
	}
	return false
}

// repeated finds the stored answer of a number, or says why the call is refused; neither: it runs. The lowest number only rises, and the
// answers below it go.
func (m *machine) repeated(c *logv1.Command, hash *digest) (*reply, *logv1.Refusal) {
	r := c.GetRepeat()
	live, refusal := m.hear(r.GetSession())
	if refusal != nil {
		return nil, refusal
	}
	if r.GetLowest() > live.pulse.lowest {
		m.ownPulse(live).lowest = r.GetLowest()
		m.dropAnswers(live, r.GetLowest())
	}
	p := live.pulse
	if r.GetNumber() < p.lowest {
		return nil, refuse(logv1.Reason_REASON_TOO_OLD, "number", number(r.GetNumber()), "lowest", number(p.lowest))
	}
	if a := p.answerTo(r.GetNumber()); a != nil {
		if a.hash != *hash && !m.hashedEarlier(a.hash[:], func(format uint32) []byte { return new(m.requestHash(format, c))[:] }) {
			return nil, refuse(logv1.Reason_REASON_NUMBER_REUSED, "number", number(r.GetNumber()))
		}
		return a.whole(), nil
	}
	if r.GetNumber()-p.lowest >= mostOpen {
		return nil, refuse(logv1.Reason_REASON_TOO_MANY_OPEN, "number", number(r.GetNumber()), "lowest", number(p.lowest), "most", strconv.Itoa(mostOpen))
	}
	return nil, nil
}

func number(n uint64) string { return strconv.FormatUint(n, 10) }

// storeAnswer keeps the answer, unless the command ended its own session.
func (m *machine) storeAnswer(r *logv1.Repeat, hash *digest, res *reply) {
	live := m.live[r.GetSession()]
	if live == nil {
		return
	}
	res.hash, res.bytes = *hash, answerBytes(res.result)
	m.ownPulse(live).store(answer{r.GetNumber(), res.short()})
	m.countAnswer(live, res.bytes)
}

func (m *machine) Answered(s SessionID, number uint64) bool {
	p, ok := m.pulses.Get(uint64(s))
	return ok && p.answerTo(number) != nil
}

// reply is the result of one command, with what is kept of it when it is stored as an answer. The machine allocates the parts of a frequent
// kind of result together: three nodes make one for each command.
type reply struct {
	result *logv1.Result
	hash   digest // of the command without its Repeat
	bytes  int64  // what it counts in the bytes of the state; 0: it is not stored
	// open: its claim part has not run, so it is this batch's own and may change. A snapshot, and a machine made of it, share those that are not.
	open bool
	// jobs, if not 0, says that result is short for one with so many outcomes: see short.
	jobs uint32
}

// short is the reply as it is stored. An enqueue of many jobs has a message for each. If their numbers follow each other, as they do unless one was
// refused or known, the first stands for all: the last answer of a caller is kept for as long as its session lives.
func (r *reply) short() *reply {
	enqueue := r.result.GetEnqueue()
	outcomes := enqueue.GetOutcomes()
	if len(outcomes) < 2 || r.result.GetRefusal() != nil || !wire.IsKnown(r.result) || !wire.IsKnown(enqueue) {
		return r
	}
	for i, o := range outcomes {
		if o.GetRefusal() != nil || o.GetDeduplicated() || o.GetJob() != outcomes[0].GetJob()+uint64(i) || !wire.IsKnown(o) {
			return r
		}
	}
	next := &enqueueReply{reply: reply{hash: r.hash, bytes: r.bytes, jobs: uint32(len(outcomes))}}
	next.result = &next.own
	next.own.Index, next.own.Place = r.result.Index, r.result.Place
	next.outcomes(1)[0].Job = outcomes[0].GetJob()
	return &next.reply
}

// whole is a stored reply with its whole result.
func (r *reply) whole() *reply {
	if r.jobs == 0 {
		return r
	}
	next := &enqueueReply{reply: reply{hash: r.hash, bytes: r.bytes}}
	next.result = &next.own
	next.own.Index, next.own.Place = r.result.Index, r.result.Place
	first := r.result.GetEnqueue().GetOutcomes()[0].GetJob()
	for i, o := range next.outcomes(int(r.jobs)) {
		o.Job = first + uint64(i)
	}
	return &next.reply
}

// digest is a SHA-256.
type digest [sha256.Size]byte

type claimReply struct {
	reply
	own   logv1.Result
	value logv1.Result_Claim
	out   logv1.ClaimResult
}

type finishReply struct {
	reply
	own   logv1.Result
	value logv1.Result_Finish
	out   logv1.FinishResult
}

type finishNextReply struct {
	finishReply
	next logv1.ClaimResult
}

type enqueueReply struct {
	reply
	own   logv1.Result
	value logv1.Result_Enqueue
	out   logv1.EnqueueResult
	list  [1]*logv1.EnqueueOutcome
	one   logv1.EnqueueOutcome
}

type outputReply struct {
	reply
	own   logv1.Result
	value logv1.Result_Output
	out   logv1.OutputResult
}

type heartbeatReply struct {
	reply
	own      logv1.Result
	value    logv1.Result_Heartbeat
	out      logv1.HeartbeatResult
	statuses [8]logv1.ClaimStatus
}

// claimPart is the part of a finish that is left for the last phase of a batch; nil next: there is none.
type claimPart struct {
	reply *reply
	next  *logv1.ClaimResult // where it is answered
}

// outcomes of n jobs, all there and empty.
func (r *enqueueReply) outcomes(n int) []*logv1.EnqueueOutcome {
	if r.value.Enqueue, r.own.Value = &r.out, &r.value; n == 1 {
		r.list[0] = &r.one
		r.out.Outcomes = r.list[:]
		return r.out.Outcomes
	}
	room := make([]logv1.EnqueueOutcome, n)
	r.out.Outcomes = make([]*logv1.EnqueueOutcome, n)
	for i := range room {
		r.out.Outcomes[i] = &room[i]
	}
	return r.out.Outcomes
}

// The commands of every job's life are encoded by hand for their hash: protobuf needs several times as long. What comes out is what protobuf makes of
// them without trace contexts, byte for byte, since hashes are kept in snapshots. A command with a field that is not written here is left to protobuf.

// appendCommand encodes a command without its Repeat, if it is of a frequent kind. False: it is not, and nothing was appended.
func appendCommand(b []byte, c *logv1.Command) ([]byte, bool) {
	start, ok := len(b), false
	switch op := c.GetOp().(type) {
	case *logv1.Command_Enqueue:
		b = wire.OpenMessage(b, 6)
		at := len(b)
		b, ok = appendEnqueue(b, op.Enqueue)
		b = wire.CloseMessage(b, at)
	case *logv1.Command_Claim:
		b = wire.OpenMessage(b, 7)
		at := len(b)
		b = wire.AppendNumber(b, 1, op.Claim.GetSession())
		b = wire.AppendNumber(b, 2, uint64(op.Claim.GetLane()))
		b, ok = wire.CloseMessage(b, at), wire.IsKnown(op.Claim)
	case *logv1.Command_Finish:
		b = wire.OpenMessage(b, 9)
		at := len(b)
		b, ok = appendFinish(b, op.Finish)
		b = wire.CloseMessage(b, at)
	}
	if !ok {
		return b[:start], false
	}
	return b, true
}

func appendEnqueue(b []byte, e *logv1.Enqueue) ([]byte, bool) {
	payloads := 0
	for _, n := range e.GetJobs() {
		payloads += len(n.GetPayload())
	}
	b = slices.Grow(b, payloads) // append alone would copy a large command many times
	for _, n := range e.GetJobs() {
		if len(n.GetLabels()) > 0 || n.GetLimits() != nil || !wire.IsKnown(n) {
			return b, false
		}
		b = wire.OpenMessage(b, 1)
		at := len(b)
		b = wire.AppendText(b, 1, n.GetKind())
		b = wire.AppendText(b, 2, n.GetQueue())
		b = wire.AppendText(b, 3, n.GetUser())
		b = wire.AppendNumber(b, 4, uint64(int64(n.GetPriority())))
		b = wire.AppendText(b, 5, n.GetPayload())
		b = wire.AppendFlag(b, 6, n.GetPayloadIsJson())
		b = wire.AppendNumber(b, 7, n.GetMemoryBytes())
		b = wire.AppendNumber(b, 8, uint64(n.GetDelayMs()))
		b = wire.AppendNumber(b, 9, uint64(n.GetRunAtMs()))
		b = wire.AppendText(b, 10, n.GetIdempotencyKey())
		b = wire.AppendFlag(b, 13, n.GetInsertFront())
		b = wire.AppendText(b, 14, n.GetCoordinator())
		b = wire.CloseMessage(b, at)
	}
	return wire.AppendFlag(b, 2, e.GetAllOrNothing()), wire.IsKnown(e)
}

func appendFinish(b []byte, f *logv1.Finish) ([]byte, bool) {
	if f.GetRest() != nil || f != nil && f.Cost != nil {
		return b, false
	}
	b = wire.AppendNumber(b, 1, f.GetSession())
	b = wire.AppendNumber(b, 2, f.GetFence())
	if next := f.GetNext(); next != nil {
		b = wire.OpenMessage(b, 6)
		at := len(b)
		b = wire.CloseMessage(wire.AppendNumber(b, 1, uint64(next.GetLane())), at)
		if !wire.IsKnown(next) {
			return b, false
		}
	}
	b, ok := appendOutcome(b, f) // protobuf writes a oneof behind the other fields
	return b, ok && wire.IsKnown(f)
}

// appendOutcome is a Finish with nothing but its outcome.
func appendOutcome(b []byte, f *logv1.Finish) ([]byte, bool) {
	o, ok := f.GetOutcome().(*logv1.Finish_Success)
	if !ok || !wire.IsKnown(o.Success) {
		return b, false
	}
	b = wire.OpenMessage(b, 3)
	at := len(b)
	return wire.CloseMessage(wire.AppendText(b, 1, o.Success.GetResult()), at), true
}
