package fsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// snapshot is the implementation of [Snapshot].
type snapshot struct {
	facts
}

func (m *machine) Snapshot() *snapshot {
	f := m.facts
	m.snapshots++
	f.queues, f.jobs, f.claims = m.queues.Copy(), m.jobs.Copy(), m.claims.Copy()
	f.sessions, f.pulses, f.ended = m.sessions.Copy(), m.pulses.Copy(), m.ended.Copy()
	f.keys, f.turns, f.users, f.nodes = m.keys.Copy(), m.turns.Copy(), m.users.Copy(), m.nodes.Copy()
	f.decisions, f.chunks, f.streams = m.decisions.Copy(), m.chunks.Copy(), m.streams.Copy()
	f.schedules, f.waiting, f.ticks = m.schedules.Copy(), m.waiting.Copy(), m.ticks.Copy()
	f.apiKeys, f.revoked, f.audit = m.apiKeys.Copy(), m.revoked.Copy(), m.audit.Copy()
	f.passed, f.tracks, f.userSettings, f.introduced = m.passed.Copy(), m.tracks.Copy(), m.userSettings.Copy(), m.introduced.Copy()
	f.flowFacts, f.dependencyFacts, f.checkpoints = m.flowFacts.copy(), m.dependencyFacts.copy(), m.checkpoints.Copy()
	f.keyLog, f.depths = m.keyLog.copy(), m.depths.Copy()
	return &snapshot{f}
}

func (s *snapshot) Index() uint64 { return s.index }

func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	e := newEncoder(w, s.rules)
	s.write(e)
	return e.finish()
}

func (s *snapshot) Digest() ([32]byte, error) {
	_, sum, err := s.Measure()
	return sum, err
}

func (s *snapshot) Measure() (size int64, sum [32]byte, err error) {
	e := newEncoder(io.Discard, s.rules)
	s.write(e)
	if size, err = e.finish(); err != nil {
		return 0, sum, err
	}
	return size, [32]byte(e.sum.Sum(nil)), nil
}

// write puts every record into its frame, kind after kind, in key order.
func (s *snapshot) write(e *encoder) {
	e.frame(kindHeader, &logv1.HeaderRecord{Epoch: s.epoch, Index: s.index, WallMs: s.wall, LeaseMs: s.lease, Leadership: s.leadership,
		MonotonicMs: s.monotonic, Started: s.started, LastJob: s.lastJob, LastPlace: s.lastPlace, LastClaim: s.lastClaim,
		LastSession: s.lastSession, LastExclusion: s.lastExcluded, Finished: s.finished, Rules: headerRules(s.rules), Settings: s.settings,
		LastSchedule: s.lastSchedule, LastTick: s.lastTick, SkippedJobs: s.skippedJobs, ClockSetMs: s.clockSet, KeyOffsets: s.keyOffsets,
		ClusterId: s.clusterID, ClusterName: s.clusterName, RemovedNodes: s.removed, DeletedRevision: s.deletedRev})
	s.queues.Scan(func(_ string, q *logv1.QueueRecord) bool { return e.frame(kindQueue, s.withDepth(q)) })
	user, job := &logv1.UserRecord{}, &logv1.JobRecord{} // used again: there may be a million of each
	s.users.Scan(func(name string, since int64) bool {
		user.Name, user.IdleSinceMs = name, since
		user.By, _ = s.introduced.Get(name)
		return e.frame(kindUser, user)
	})
	s.jobs.Scan(false, true, func(_ uint64, r *jobRec) bool { return e.job(kindJob, r, job) })
	s.jobs.Scan(true, true, func(_ uint64, r *jobRec) bool { return e.job(kindFinal, r, job) })
	s.sessions.Scan(func(id uint64, one *session) bool {
		p, _ := s.pulses.Get(id)
		return e.frame(kindSession, one.record(p))
	})
	s.ended.Scan(func(_ uint64, one *session) bool { return e.frame(kindEnded, one.record(&pulse{})) })
	s.claims.Scan(func(fence uint64, c claim) bool {
		return e.frame(kindClaim, &logv1.ClaimRecord{Fence: fence, Job: c.job, Session: c.session, Lane: c.lane, LeaseMs: c.lease, EndsMs: c.ends,
			RunEndsMs: c.runEnds, Charges: c.charges})
	})
	s.answers(func(session uint64, a answer) bool {
		return e.frame(kindAnswer, &logv1.AnswerRecord{Session: session, Number: a.number, Hash: a.hash[:], Result: a.whole().result})
	})
	s.keys.Scan(func(_ string, k *logv1.KeyRecord) bool { return e.frame(kindKey, k) })
	s.keyLog.write(e)
	s.turns.Scan(func(t turn) bool {
		return e.frame(kindTurn, t.record())
	})
	s.nodes.Scan(func(_ string, n *logv1.SetNode) bool { return e.frame(kindNode, n) })
	s.decisions.Scan(func(_ uint64, d *logv1.DecisionRecord) bool { return e.frame(kindDecision, d) })
	var value, output []byte // buffers for reads from the store
	s.chunks.Scan(func(p piece) bool { return e.frame(kindChunk, s.pieceRecord(p, &value)) })
	s.streams.Scan(func(p piece) bool { return e.frame(kindStream, s.pieceRecord(p, &value)) })
	s.schedules.Scan(func(_ string, r *scheduleRec) bool { return e.frame(kindSchedule, r.record()) })
	s.waiting.Scan(func(t waitingTick) bool { return e.frame(kindWaiting, t.record()) })
	s.ticks.Scan(func(t *logv1.TickRecord) bool { return e.frame(kindTick, t) })
	s.apiKeys.Scan(func(_ string, k *logv1.ApiKey) bool { return e.frame(kindAPIKey, k) })
	s.audit.Scan(func(a *logv1.AuditRecord) bool { return e.frame(kindAudit, a) })
	s.passed.Scan(func(job uint64, b bypass) bool {
		return e.frame(kindBypass, &logv1.BypassRecord{Job: job, PassedMs: b.passed, Session: b.session, Lane: b.lane, ForRate: b.forRate})
	})
	s.tracks.Scan(func(t *track) bool { return e.frame(kindTrack, t) })
	s.userSettings.Scan(func(name string, own *logv1.UserSettings) bool {
		return e.frame(kindUserSettings, &logv1.UserSettingsRecord{Name: name, Settings: own})
	})
	s.flowFacts.write(e)
	s.dependencyFacts.write(e)
	s.writeWaits(e)
	s.revoked.Scan(func(_ string, k *logv1.ApiKey) bool { return e.frame(kindRevokedKey, k) })
	s.writeRepairs(e)
	s.checkpoints.Scan(func(c *checkpoint) bool { return e.frame(kindCheckpoint, s.wholeCheckpoint(c, &value, &output)) })
	s.refusals.Scan(func(r refusals) bool { return e.frame(kindRefusals, r.record()) })
}

// headerRules: 1 is not written.
func headerRules(rules uint32) uint32 {
	if rules < 2 {
		return 0
	}
	return rules
}

func (s *session) record(p *pulse) proto.Message {
	return &logv1.SessionRecord{Id: s.id, Name: s.name, Nonce: s.nonce, Worker: s.worker, User: s.user, Lanes: s.lanes, Draining: s.draining,
		Ended: s.ended, Replaced: s.replaced, HeardMs: p.heard, Lowest: p.lowest, Kinds: s.scope.Kinds(), By: s.by, Queues: s.scope.Queues(), Users: s.scope.Users(),
		MemoryBytes: s.memory, Resources: s.declared, Prefix: s.scope.Prefix(), Warm: s.warm, Resumable: s.resumable}
}

// A snapshot is: magic of 8 bytes, version as 4 bytes, frames. The version is that of the highest rules of all batches, so a binary that does not
// know them refuses it; 1 is a state before its first batch. A frame is: kind (1 byte), length (4), CRC32C of kind, length and body (4),
// body. Numbers are big-endian. The last frame holds the number of frames before it and the SHA-256 of everything before it.
const (
	magic        = "FAIRLANE"
	mostFrame    = 64 << 20
	frameHead    = 9
	fileHeadSize = len(magic) + 4
)

type kind byte

const (
	kindHeader kind = iota + 1
	kindQueue
	kindUser
	kindJob
	kindFinal
	kindSession
	kindEnded
	kindClaim
	kindAnswer
	kindKey
	kindTurn
	kindNode
	kindDecision
	kindChunk
	kindStream
	kindSchedule // this and what follows: since version 5
	kindWaiting
	kindTick
	kindAPIKey // this and what follows: since version 7
	kindAudit
	kindBypass // this and what follows: since version 8
	kindTrack
	kindUserSettings
	kindLimit
	kindOverride
	kindGate
	kindLine
	kindAccount
	kindWarm
	kindEdge
	kindFollowUp
	kindOvertaken // this and what follows: since version 9
	kindLimitHold
	kindRevokedKey
	kindCountedRetry
	kindVisit
	kindRepair
	kindCheckpoint
	kindRefusals      // since version 10
	kindEnd      kind = 255
)

// DamagedError says that a snapshot is not what was written, and where that was noticed.
type DamagedError struct {
	Offset  int64 // of the frame
	Frame   int
	Why     string
	Version uint32 // if it is one that this binary does not read; else 0
}

func (e *DamagedError) Error() string {
	if e.Version != 0 {
		return "the snapshot has " + unknownRules(e.Version)
	}
	return fmt.Sprintf("the snapshot is corrupt in frame %d at byte %d: %s; use another copy, or another node's snapshot", e.Frame, e.Offset, e.Why)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func frameSum(head, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(head[:5], castagnoli), castagnoli, body)
}

// encoder writes frames. The first error stays.
type encoder struct {
	w       io.Writer
	sum     hash.Hash // of all that was written
	written int64
	frames  uint64
	buf     []byte // frames that are not written yet
	err     error
}

// flushBytes of frames are hashed and written at once.
const flushBytes = 64 << 10

func newEncoder(w io.Writer, version uint32) *encoder {
	return &encoder{w: w, sum: sha256.New(), buf: binary.BigEndian.AppendUint32([]byte(magic), version)}
}

func (e *encoder) flush() {
	if e.err == nil && len(e.buf) > 0 {
		e.sum.Write(e.buf)
		var n int
		n, e.err = e.w.Write(e.buf)
		e.written += int64(n)
	}
	e.buf = e.buf[:0]
}

// frame writes one record and reports whether to go on.
func (e *encoder) frame(k kind, msg proto.Message) bool {
	if e.err != nil {
		return false
	}
	start := e.openFrame()
	e.buf, e.err = deterministic.MarshalAppend(e.buf, msg)
	return e.err == nil && e.closeFrame(k, start)
}

// job is frame for the record of a job. It may overwrite room.
func (e *encoder) job(k kind, r *jobRec, room *logv1.JobRecord) bool {
	if !jobstore.IsPlainRecord(r) {
		return e.frame(k, r.Message(room))
	}
	start := e.openFrame()
	e.buf = jobstore.AppendJobRecord(e.buf, r)
	return e.closeFrame(k, start)
}

// openFrame leaves room for the head of a frame, which closeFrame fills in.
func (e *encoder) openFrame() (start int) {
	e.buf = append(e.buf, make([]byte, frameHead)...)
	return len(e.buf) - frameHead
}

func (e *encoder) closeFrame(k kind, start int) bool {
	head, body := e.buf[start:start+frameHead], e.buf[start+frameHead:]
	head[0] = byte(k)
	binary.BigEndian.PutUint32(head[1:], uint32(len(body)))
	binary.BigEndian.PutUint32(head[5:], frameSum(head, body))
	if e.frames++; len(e.buf) >= flushBytes {
		e.flush()
	}
	return e.err == nil
}

func (e *encoder) finish() (int64, error) {
	e.flush()
	e.frame(kindEnd, &logv1.EndRecord{Records: e.frames, Sha256: e.sum.Sum(nil)})
	e.flush()
	return e.written, e.err
}

// decoder reads frames and checks them.
type decoder struct {
	r       *bufio.Reader
	sum     hash.Hash // nil with a verifiedReader
	version uint32
	offset  int64
	frames  int
	ended   bool
	buf     []byte // of the last frame, head and body
}

// verifiedReader marks the source of RestoreVerified.
type verifiedReader struct{ io.Reader }

func newDecoder(r io.Reader) (*decoder, error) {
	d := &decoder{r: bufio.NewReaderSize(r, 64<<10)}
	head := make([]byte, fileHeadSize)
	if err := d.read(head); err != nil {
		return nil, err
	}
	if string(head[:len(magic)]) != magic {
		return nil, d.damaged("it does not start with a snapshot header")
	}
	switch d.version = binary.BigEndian.Uint32(head[len(magic):]); {
	case d.version == 0:
		return nil, d.damaged("it has no version")
	case d.version != 1 && d.version != reopenedRules && d.version != KnownRules(d.version):
		return nil, &DamagedError{Version: d.version}
	}
	if _, verified := r.(verifiedReader); !verified {
		d.sum = sha256.New()
		d.sum.Write(head)
	}
	d.offset += int64(len(head))
	return d, nil
}

func (d *decoder) damaged(why string) error {
	return &DamagedError{Offset: d.offset, Frame: d.frames, Why: why}
}

// read passes the reader's own errors on; an early end is damage.
func (d *decoder) read(into []byte) error {
	_, err := io.ReadFull(d.r, into)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return d.damaged("it is truncated")
	}
	return err
}

// next returns one frame, whose body is valid until the next call; after the last one d.ended is set.
func (d *decoder) next() (kind, []byte, error) {
	d.buf = append(d.buf[:0], make([]byte, frameHead)...)
	if err := d.read(d.buf); err != nil {
		return 0, nil, err
	}
	size := binary.BigEndian.Uint32(d.buf[1:])
	if size > mostFrame {
		return 0, nil, d.damaged("a frame exceeds the maximum size")
	}
	if err := d.body(int(size)); err != nil {
		return 0, nil, err
	}
	head, body := d.buf[:frameHead], d.buf[frameHead:]
	if binary.BigEndian.Uint32(head[5:]) != frameSum(head, body) {
		return 0, nil, d.damaged("the frame's checksum does not match")
	}
	if kind(head[0]) == kindEnd {
		return kindEnd, nil, d.end(body)
	}
	if d.sum != nil {
		d.sum.Write(d.buf)
	}
	d.offset += int64(len(d.buf))
	d.frames++
	return kind(head[0]), body, nil
}

// body appends the body to the buffer, piece by piece: a damaged length must not allocate much.
func (d *decoder) body(size int) error {
	const piece = 1 << 20
	for left := size; left > 0; {
		n := min(piece, left)
		at := len(d.buf)
		d.buf = slices.Grow(d.buf, n)[:at+n]
		if err := d.read(d.buf[at:]); err != nil {
			return err
		}
		left -= n
	}
	return nil
}

func (d *decoder) end(body []byte) error {
	end := &logv1.EndRecord{}
	if err := proto.Unmarshal(body, end); err != nil {
		return d.damaged("the last frame cannot be read")
	}
	if end.GetRecords() != uint64(d.frames) || d.sum != nil && !bytes.Equal(end.GetSha256(), d.sum.Sum(nil)) {
		return d.damaged("the overall checksum does not match")
	}
	if _, err := d.r.ReadByte(); err == nil {
		return d.damaged("it has unexpected data at the end")
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	d.ended = true
	return nil
}
