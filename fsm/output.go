package fsm

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// output appends to the output of running jobs and notes how far they are. Each part stands alone and renews the lease of its claim.
func (m *machine) output(o *logv1.Output, r *outputReply) {
	res, out := r.result, &r.out
	if res.Refusal = checkOutput(o); res.Refusal != nil {
		return
	}
	s, refusal := m.touch(o.GetSession())
	if res.Refusal = refusal; refusal != nil {
		return
	}
	out.Statuses = make([]*logv1.OutputStatus, len(o.GetParts()))
	statuses := make([]logv1.OutputStatus, len(o.GetParts()))
	for i, p := range o.GetParts() {
		out.Statuses[i] = &statuses[i]
		m.outputPart(s.id, p, &statuses[i])
	}
	r.value.Output, res.Value = out, &r.value
}

func checkOutput(o *logv1.Output) *logv1.Refusal {
	if n := len(o.GetParts()); n > MaxAppendParts {
		return invalid("parts", decimal(int64(n)), "at most 1024")
	}
	size := 0
	for _, p := range o.GetParts() {
		size += len(p.GetData())
	}
	if size > MaxAppendBytes {
		return invalid("data", decimal(int64(size)), "at most 1048576 bytes together")
	}
	return nil
}

// outputPart stores all of a part or nothing; the lease is renewed in any case.
func (m *machine) outputPart(session uint64, p *logv1.OutputPart, out *logv1.OutputStatus) {
	c, old, ok := m.held(session, p.GetFence())
	if !ok {
		out.Status = logv1.ClaimStatus_CLAIM_STATUS_LOST
		return
	}
	j := old.Job
	last := m.lastPiece(j)
	out.Status, out.End = m.renew(p.GetFence(), c, old), last.end()
	if j.State == cancelled {
		return
	}
	fresh, refusal := beyond(out.End, p.GetOffset(), p.GetData())
	out.Refusal = firstOf(refusal, checkProgress(p.GetProgress()), m.roomForOutput(j, len(fresh), len(p.GetProgress().GetMessage())))
	if out.Refusal != nil {
		return
	}
	if len(fresh) > 0 {
		m.growOutput(j, last, fresh)
		out.End += uint64(len(fresh))
	}
	if p.GetProgress() != nil {
		rec := old.Edit()
		rec.Job.Progress = &logv1.Progress{Ppm: p.GetProgress().GetPpm(), Message: p.GetProgress().GetMessage(), AtMs: m.wall}
		m.put(old, rec)
	}
	if len(fresh) > 0 || p.GetProgress() != nil {
		m.batch.grown = append(m.batch.grown, j.Id)
	}
}

// beyond is what of data lies behind end: what was received before is ignored.
func beyond(end, offset uint64, data []byte) ([]byte, *logv1.Refusal) {
	if offset > end {
		return nil, refuse(logv1.Reason_REASON_OUTPUT_GAP, "offset", number(offset), "end", number(end))
	}
	return data[min(end-offset, uint64(len(data))):], nil
}

func checkProgress(p *logv1.Progress) *logv1.Refusal {
	switch {
	case p.GetPpm() > mostProgress:
		return invalid("ppm", number(uint64(p.GetPpm())), "0..1000000")
	case len(p.GetMessage()) > MaxProgressBytes || !utf8.ValidString(p.GetMessage()):
		return invalid("message", p.GetMessage(), "at most 1024 bytes of text")
	}
	return nil
}

// roomFor refuses more bytes than the state may hold.
func (m *machine) roomFor(who party, size int) *logv1.Refusal {
	if size == 0 {
		return nil
	}
	return m.roomForBytes(who, int64(size))
}

// roomForOutput also keeps the reserve from the output of a user or key that holds much of the state.
func (m *machine) roomForOutput(j *logv1.Job, size, progress int) *logv1.Refusal {
	most := m.settings.GetMaxStateBytes()
	if m.bytes+int64(size+progress) <= most-m.reserveOf(most) {
		return nil
	}
	who := m.partyOf(nil, j.By, j.User)
	if m.rules >= formatFull && size+progress > 0 {
		return m.roomForStarted(who, int64(size+progress), beginPercent)
	}
	return firstOf(m.roomFor(who, size+progress), m.checkReserve(who, limitBytes, m.usedFor(who, inBytes), int64(size), most))
}

// growOutput appends to the output of a job's attempt, and counts it for the job's owner.
func (m *machine) growOutput(j *logv1.Job, last piece, data []byte) {
	before := m.kept[j.Id]
	m.appendOutput(last, data)
	m.ledger.countOutput(j, m.kept[j.Id]-before)
	m.indexExtras(j)
}

// takeRest appends what a finish brings of the output of its run. A refusal refuses the whole finish. Like the result it is not held
// against the bytes of the state: a job must be able to end.
func (m *machine) takeRest(r *logv1.OutputRest, j *logv1.Job) *logv1.Refusal {
	if r == nil || j.State == cancelled {
		return nil
	}
	if n := len(r.GetData()); n > MaxAppendBytes {
		return invalid("rest", decimal(int64(n)), "at most 1048576 bytes")
	}
	last := m.lastPiece(j)
	fresh, refusal := beyond(last.end(), r.GetOffset(), r.GetData())
	if refusal == nil && len(fresh) > 0 {
		m.growOutput(j, last, fresh)
		m.batch.grown = append(m.batch.grown, j.Id)
	}
	return refusal
}

// grown lists the jobs of the batch whose output or progress grew, once each.
func (m *machine) grown() []JobID {
	if len(m.batch.grown) == 0 {
		return nil
	}
	slices.Sort(m.batch.grown)
	out := make([]JobID, 0, len(m.batch.grown))
	for _, id := range slices.Compact(m.batch.grown) {
		out = append(out, JobID(id))
	}
	return out
}

// The output of one attempt of a job is its stream: whole pieces (chunks), and a last one that grows by being replaced until it is whole.
// A stream ends where its last piece ends, which is kept also when it is empty: so the end is known when nothing else is left. Of all
// streams of a job together the newest max_output_bytes are kept, or a little less, but never less than seven eighths of that.

// piece is a part of a stream. Its bytes never change, but a last piece can grow; see appendToLast.
// The job table keeps the data of chunks, and that of a last piece once its claim has ended.
type piece struct {
	job     uint64
	attempt int32
	offset  uint64
	data    jobstore.Value
}

func streamLess(a, b piece) bool { return a.job < b.job || a.job == b.job && a.attempt < b.attempt }

func chunkLess(a, b piece) bool {
	return streamLess(a, b) || a.job == b.job && a.attempt == b.attempt && a.offset < b.offset
}

func (p piece) end() uint64 { return p.offset + uint64(p.data.Len()) }

// pieceRecord returns a record that is valid until the buffer is used again.
func (f *facts) pieceRecord(p piece, buffer *[]byte) *logv1.ChunkRecord {
	return &logv1.ChunkRecord{Job: p.job, Attempt: p.attempt, Offset: p.offset, Data: f.jobs.Bytes(p.data, buffer)}
}

// lastPiece returns that of a job's newest attempt, which is empty if there is no stream yet.
func (m *machine) lastPiece(j *logv1.Job) piece {
	empty := piece{job: j.Id, attempt: j.Attempt}
	if last, known := m.streams.GetHint(empty, &m.streamHint); known {
		return last
	}
	return empty
}

// maxOutput bytes of one job are kept.
func (m *machine) maxOutput() int64 {
	if m.settings.MaxOutputBytes == nil {
		return DefaultOutputBytes
	}
	return max(0, min(m.settings.GetMaxOutputBytes(), MostOutputBytes))
}

// appendOutput puts data at the end of a stream. The data is copied: it belongs to the command.
func (m *machine) appendOutput(last piece, data []byte) {
	job := last.job
	if last.end() == 0 && !contained(m.streams, last) {
		m.makeStream(last)
	}
	most := m.maxOutput()
	// So at least seven eighths of what may be kept are.
	whole := int(max(leastChunk, min(mostChunk, most/chunkDivisor)))
	if over := int64(len(data)) - most; over > 0 { // what was before goes in any case
		last.offset, last.data = last.end()+uint64(over), jobstore.Value{}
		m.setLast(last)
		m.trimOutput(job, 0)
		data = data[over:]
	}
	tail := m.jobs.Bytes(last.data, nil)
	if last.data.IsKept() { // after a restore; the table's bytes must not be appended to
		tail = slices.Clip(tail)
	}
	for len(tail)+len(data) >= leastChunk {
		n := min(len(tail)+len(data), whole) - len(tail)
		chunk := last
		chunk.data = jobstore.ValueOf(joined(tail, data[:n]))
		tail, data = nil, data[n:]
		last.offset, last.data = chunk.end(), jobstore.Value{}
		m.setLast(last)
		m.addChunk(chunk)
	}
	if len(data) > 0 {
		last.data = jobstore.ValueOf(appendToLast(tail, data))
		m.setLast(last)
	}
	m.trimOutput(job, most)
}

// trimOutput keeps the newest bytes of a job's output: at most this many, and at least seven eighths of that.
func (m *machine) trimOutput(job uint64, most int64) {
	for m.kept[job] > most && m.dropOldest(job, m.kept[job]-most, most/chunkDivisor) {
	}
}

// joined returns a new slice without spare capacity.
func joined(a, b []byte) []byte {
	return append(append(make([]byte, 0, len(a)+len(b)), a...), b...)
}

// appendToLast appends to the data of a last piece, in place if it can: snapshots and readers share only
// the bytes that were there before. The spare capacity is small, because it stays with a finished job.
func appendToLast(last, data []byte) []byte {
	if size := len(last) + len(data); size > cap(last) {
		last = append(slices.Grow([]byte(nil), min(size+len(last)/4, leastChunk)), last...)
	}
	return append(last, data...)
}

// count pieces that came (or went, below 0) in what is kept of the job and in the state.
func (m *machine) count(job uint64, bytes, overhead int) {
	m.kept[job] += int64(bytes)
	m.bytes += int64(bytes + overhead)
}

// setLast stores a last piece with new data.
func (m *machine) setLast(last piece) {
	old, _ := m.streams.SetHint(last, &m.streamHint)
	m.jobs.Free(old.data)
	m.count(last.job, last.data.Len()-old.data.Len(), 0)
}

// closeStream moves the last piece of an attempt that has ended out of memory.
func (m *machine) closeStream(j *logv1.Job) {
	if m.kept[j.Id] == 0 {
		return
	}
	if last := m.lastPiece(j); !last.data.IsKept() {
		if last.data = m.jobs.Keep(last.data); last.data.IsKept() {
			m.setLast(last)
		}
	}
}

func (m *machine) addChunk(p piece) {
	p.data = m.jobs.Keep(p.data)
	m.chunks.Set(p)
	m.count(p.job, p.data.Len(), chunkOverhead)
}

// withoutFirst returns a piece without its first n bytes, in memory.
func (m *machine) withoutFirst(p piece, n int64) piece {
	var rest []byte
	if n < int64(p.data.Len()) {
		rest = bytes.Clone(m.jobs.Bytes(p.data, nil)[n:])
	}
	p.offset, p.data = p.offset+uint64(n), jobstore.ValueOf(rest)
	return p
}

// makeStream makes room for one more stream of the job, and the stream.
func (m *machine) makeStream(last piece) {
	var all []piece
	m.streams.Ascend(piece{job: last.job}, func(p piece) bool {
		if p.job == last.job {
			all = append(all, p)
		}
		return p.job == last.job
	})
	if len(all) >= mostStreams {
		m.dropStream(all[0])
	}
	m.streams.Set(last)
	m.count(last.job, 0, streamOverhead)
}

// dropOldest makes the oldest output of a job go: a whole chunk if it is a small part of what may be kept, else as much of the oldest piece
// as is over. False: nothing is left.
func (m *machine) dropOldest(job uint64, over, small int64) bool {
	var last piece // the first that is not empty
	m.streams.Ascend(piece{job: job}, func(p piece) bool {
		if p.job == job && p.data.Len() > 0 {
			last = p
		}
		return p.job == job && p.data.Len() == 0
	})
	var chunk piece
	m.chunks.Ascend(piece{job: job}, func(p piece) bool { chunk = p; return false })
	switch {
	case chunk.job == job && chunk.data.Len() > 0 && (last.data.Len() == 0 || chunk.attempt <= last.attempt):
		if size := int64(chunk.data.Len()); size > over && size > small {
			m.addChunk(m.withoutFirst(chunk, over))
		}
		m.dropChunk(chunk)
	case last.data.Len() > 0:
		rest := m.withoutFirst(last, min(over, int64(last.data.Len())))
		if last.data.IsKept() {
			rest.data = m.jobs.Keep(rest.data)
		}
		m.setLast(rest)
	default:
		return false
	}
	return true
}

func (m *machine) dropChunk(p piece) {
	m.chunks.Delete(p)
	m.jobs.Free(p.data)
	m.count(p.job, -p.data.Len(), -chunkOverhead)
}

// dropStream forgets a stream and says how many pieces it had.
func (m *machine) dropStream(last piece) int {
	var gone []piece
	m.chunks.Ascend(piece{job: last.job, attempt: last.attempt}, func(p piece) bool {
		mine := p.job == last.job && p.attempt == last.attempt
		if mine {
			gone = append(gone, p)
		}
		return mine
	})
	for _, p := range gone {
		m.dropChunk(p)
	}
	m.streams.Delete(last)
	m.jobs.Free(last.data)
	m.count(last.job, -last.data.Len(), -streamOverhead)
	return 1 + len(gone)
}

// deleteOutput forgets all output of a job and says how many pieces that were.
func (m *machine) deleteOutput(job uint64) (pieces int) {
	if _, any := m.kept[job]; !any {
		return 0
	}
	var all []piece
	m.streams.Ascend(piece{job: job}, func(p piece) bool {
		if p.job == job {
			all = append(all, p)
		}
		return p.job == job
	})
	for _, last := range all {
		pieces += m.dropStream(last)
	}
	delete(m.kept, job)
	return pieces
}

// rebuildOutput counts what a snapshot brought. Another machine may append to the same last pieces,
// so these lose their spare capacity.
func (m *machine) rebuildOutput() {
	m.chunks.Scan(func(p piece) bool { m.count(p.job, p.data.Len(), chunkOverhead); return true })
	streams := newTree(streamLess)
	m.streams.Scan(func(p piece) bool {
		m.count(p.job, p.data.Len(), streamOverhead)
		if !p.data.IsKept() {
			p.data = jobstore.ValueOf(slices.Clip(m.jobs.Bytes(p.data, nil)))
		}
		streams.Load(p)
		return true
	})
	m.streams = streams
}

// OutputPiece is a part of the output of one attempt of a job, and how far the job is.
type OutputPiece struct {
	Attempt  int32    // whose output this is
	Offset   uint64   // of Data
	Data     [][]byte // must not be changed; at most as many bytes as were asked for
	Skipped  uint64   // bytes between the asked offset and Offset that are no longer kept
	End      uint64   // end of this attempt's output so far
	Newest   int32    // Job.Attempt now; 0: it was never claimed
	State    logv1.State
	Progress *logv1.Progress   // nil: none
	Waiting  *logv1.Suspension // nil: the job is not suspended
	Resumes  bool              // the job uses checkpoints
}

func (m *machine) Output(id JobID, attempt int32, offset uint64, most int) (OutputPiece, bool) {
	rec, ok := m.jobs.Find(uint64(id))
	if !ok {
		return OutputPiece{}, false
	}
	j := rec.Job
	if attempt == 0 {
		attempt = j.Attempt
	}
	last, _ := m.streams.Get(piece{job: j.Id, attempt: attempt})
	out := OutputPiece{Attempt: attempt, End: last.end(), Newest: j.Attempt, State: j.State, Progress: j.Progress,
		Waiting: j.Resume.GetSuspension(), Resumes: j.Resume.GetResumes()}
	offset = min(offset, out.End)
	out.Offset = m.firstKept(j.Id, attempt, last, offset)
	out.Skipped = out.Offset - offset
	m.readPieces(&out, j.Id, last, most)
	return out, true
}

// firstKept is the first byte at or after an offset that is kept, or the end.
func (m *machine) firstKept(job uint64, attempt int32, last piece, offset uint64) uint64 {
	first := last.offset
	m.chunks.Ascend(piece{job: job, attempt: attempt}, func(p piece) bool { // the oldest chunk: what is kept has no holes
		if p.job == job && p.attempt == attempt {
			first = p.offset
		}
		return false
	})
	return max(offset, first)
}

func (m *machine) readPieces(out *OutputPiece, job uint64, last piece, most int) {
	at := out.Offset
	take := func(p piece) bool {
		if most <= 0 { // The caller asks only where the output ends.
			return false
		}
		data := m.jobs.Bytes(p.data, nil)[at-p.offset:]
		data = data[:min(len(data), most)]
		if len(data) > 0 {
			out.Data = append(out.Data, data[:len(data):len(data)])
		}
		at, most = at+uint64(len(data)), most-len(data)
		return most > 0
	}
	from := piece{job: job, attempt: out.Attempt, offset: at}
	m.chunks.Descend(from, func(p piece) bool { // the chunk that holds the offset may begin before it
		if p.job == job && p.attempt == out.Attempt && at < p.end() {
			from.offset = p.offset
		}
		return false
	})
	more := true
	m.chunks.Ascend(from, func(p piece) bool {
		mine := p.job == job && p.attempt == out.Attempt
		more = !mine || take(p)
		return mine && more
	})
	if more && at >= last.offset && at < last.end() {
		take(last)
	}
}
