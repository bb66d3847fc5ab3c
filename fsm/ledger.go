package fsm

import (
	"maps"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// holding is how much of each bounded resource one user or API key holds.
type holding [heldResources]int64

const (
	heldJobs        = iota // unfinished jobs: not final, or with a live claim
	heldJobBytes           // of those, as they were enqueued, and the errors of their attempts
	heldFinished           // jobs in the history
	heldOtherBytes         // of those, and of output, checkpoints, schedules and idempotency keys
	heldAnswerBytes        // of the stored answers of its sessions
	heldIdempotencyKeys
	heldQueues
	heldSchedules
	heldSessions
	heldUsers     // names that it introduced
	heldShapes    // different ones among its unfinished jobs
	heldLimitKeys // users and keys that limits track for it
	heldResources
)

func (h *holding) add(more *holding, by int64) {
	for i := range h {
		h[i] += by * more[i]
	}
}

// The names of the cluster-wide bounds, as refusals and Usage have them.
const (
	limitJobs            = "max_jobs"
	limitBytes           = "max_state_bytes"
	limitIdempotencyKeys = "max_idempotency_keys"
	limitQueues          = "max_queues"
	limitSchedules       = "max_schedules"
	limitSessions        = "max_sessions"
	limitUsers           = "max_users"
	limitShapes          = "job_shapes"
	limitScopes          = "worker_scopes"
	limitKeys            = "limit_keys"
)

// of returns the holder's part of a cluster-wide bound.
func (h *holding) of(limit string) int64 {
	switch limit {
	case limitJobs:
		return h[heldJobs] + h[heldFinished]
	case limitBytes:
		return h[heldJobBytes] + h[heldOtherBytes] + h[heldAnswerBytes]
	case limitIdempotencyKeys:
		return h[heldIdempotencyKeys]
	case limitQueues:
		return h[heldQueues]
	case limitSchedules:
		return h[heldSchedules]
	case limitSessions:
		return h[heldSessions]
	case limitUsers:
		return h[heldUsers]
	case limitShapes:
		return h[heldShapes]
	case limitKeys:
		return h[heldLimitKeys]
	}
	return 0
}

// holdings has no entry that is all zero.
type holdings map[string]*holding

func (t holdings) get(name string) (h holding) {
	if found := t[name]; found != nil {
		h = *found
	}
	return h
}

func (t holdings) add(name string, more *holding, by int64) {
	h := t[name]
	if h == nil {
		h = new(holding)
		t[name] = h
	}
	if h.add(more, by); *h == (holding{}) {
		delete(t, name)
	}
}

// keylessClients is the holder, among the keys, of all client sessions that no API key opened.
const keylessClients = ""

// ledger says who holds how much of the state, for quotas and the reserve. It is derived. The
// unfinished jobs of a user are in userLive instead, so that a waiting user needs no second record.
type ledger struct {
	users, keys holdings
	shapes      map[heldShape]int64 // unfinished jobs
	allShapes   int64
	checkpoints map[extrasHolder]int64 // bytes of those of unfinished jobs
	started     map[extrasHolder]int64 // the same and unfinished children: of all, of each user and of each key
	finishing   map[finishers]int64
	childJobs   map[generation]int64
	childBytes  map[generation]int64
}

type heldShape struct {
	by    uint8
	name  string
	shape shape
}

const (
	byAll = iota
	byUser
	byKey
	byQueue
)

func newLedger() *ledger {
	return &ledger{users: holdings{}, keys: holdings{}, shapes: map[heldShape]int64{}, checkpoints: map[extrasHolder]int64{},
		started: map[extrasHolder]int64{}, finishing: map[finishers]int64{}, childJobs: map[generation]int64{}, childBytes: map[generation]int64{}}
}

func (l *ledger) equal(other *ledger) bool {
	same := func(a, b *holding) bool { return *a == *b }
	return maps.EqualFunc(l.users, other.users, same) && maps.EqualFunc(l.keys, other.keys, same) &&
		maps.Equal(l.shapes, other.shapes) && l.allShapes == other.allShapes && maps.Equal(l.checkpoints, other.checkpoints) &&
		maps.Equal(l.started, other.started) && maps.Equal(l.finishing, other.finishing) &&
		maps.Equal(l.childJobs, other.childJobs) && maps.Equal(l.childBytes, other.childBytes)
}

// charge counts something for a user, and for the sender if that is an API key.
func (l *ledger) charge(user, sender string, h *holding, by int64) {
	l.users.add(user, h, by)
	l.chargeKey(sender, h, by)
}

func (l *ledger) chargeKey(sender string, h *holding, by int64) {
	if isKey(sender) {
		l.keys.add(sender, h, by)
	}
}

// enqueuedBytes is the size of a job for quotas. Whatever changes it calls countGrowth.
func enqueuedBytes(rec *jobRec) int64 {
	j := rec.Job
	return int64(jobstore.JobOverhead+len(j.Kind)+len(j.Queue)+len(j.User)+rec.Payload+len(j.Coordinator)) +
		jobstore.LabelBytes(j.Labels) + jobstore.OptionBytes(j.Limits) + jobstore.TraceBytes(j.Trace) +
		jobstore.ErrorBytes(rec.Errors.GetList())
}

func (l *ledger) countUnfinished(j *logv1.Job, bytes, by int64) {
	if j.By != "" {
		l.chargeKey(j.By, &holding{heldJobs: 1, heldJobBytes: bytes}, by)
	}
	if j.MemoryBytes != 0 || j.Limits != nil {
		l.countShape(j.User, j.By, shapeOf(j), by)
	}
	if j.Resume != nil {
		l.countCheckpoints(j, by*j.Resume.Bytes)
		l.countChild(j, by, by*bytes)
		if j.Resume.Finishing {
			l.countFinisher(j, by)
		}
	}
}

// countChild counts an unfinished job, or a change in its size, if it is a child.
func (l *ledger) countChild(j *logv1.Job, jobs, grown int64) {
	if j.Resume.GetParent() != 0 {
		l.countStarted(j, grown)
		l.countGenerations(j, jobs, grown)
	}
}

func (l *ledger) countStarted(j *logv1.Job, grown int64) {
	for _, h := range [...]extrasHolder{{of: byAll}, {byUser, j.User}, {byKey, keyName(j.By)}} {
		tally(l.started, h, grown)
	}
}

// countCheckpoints counts a change in the bytes of an unfinished job's checkpoints.
func (l *ledger) countCheckpoints(j *logv1.Job, grown int64) {
	if grown == 0 {
		return
	}
	l.countOutput(j, grown)
	l.countStarted(j, grown)
	for _, h := range quotaHolders(j) {
		tally(l.checkpoints, h, grown)
	}
}

func (l *ledger) countFinished(rec *jobRec, by int64) {
	j := rec.Job
	bytes := enqueuedBytes(rec) + rec.ResultBytes() + int64(len(j.Error)) + j.Resume.GetBytes()
	l.charge(j.User, j.By, &holding{heldFinished: 1, heldOtherBytes: bytes}, by)
}

func (l *ledger) countShape(user, sender string, s shape, by int64) {
	if s.isPlain() {
		return
	}
	for _, key := range holdersOf(user, sender, s) {
		l.countHeldShape(key, by)
	}
}

func holdersOf(user, sender string, s shape) [3]heldShape {
	return [3]heldShape{{byAll, "", s}, {byUser, user, s}, {byKey, keyName(sender), s}}
}

// countHeldShape counts a job of a shape, and the shape itself with its first and last job.
func (l *ledger) countHeldShape(key heldShape, by int64) {
	n := l.shapes[key] + by
	if l.shapes[key] = n; n == 0 {
		delete(l.shapes, key)
	}
	switch {
	case n != 0 && n != by:
	case key.by == byAll:
		l.allShapes += by
	case key.by == byUser:
		l.users.add(key.name, &holding{heldShapes: 1}, by)
	default:
		l.chargeKey(key.name, &holding{heldShapes: 1}, by)
	}
}

func (l *ledger) countOutput(j *logv1.Job, bytes int64) {
	if bytes != 0 {
		l.charge(j.User, j.By, &holding{heldOtherBytes: bytes}, 1)
	}
}

func (l *ledger) countIdempotencyKey(id string, k *logv1.KeyRecord, by int64) {
	l.charge(k.GetUser(), k.GetBy(), &holding{heldIdempotencyKeys: 1, heldOtherBytes: keyBytes(id)}, by)
}

// countLoggedKeys counts more or fewer keys of the keyLog, and returns the change in bytes.
func (l *ledger) countLoggedKeys(o keyOwner, by int64) int64 {
	l.charge(o.user, o.by, &holding{heldIdempotencyKeys: 1, heldOtherBytes: o.keyBytes()}, by)
	return by * o.keyBytes()
}

func (l *ledger) countQueue(q *logv1.QueueRecord, by int64) {
	if c := q.GetCreator(); c != nil {
		l.charge(c.GetUser(), c.GetKey(), &holding{heldQueues: 1}, by)
	}
}

func (l *ledger) countSchedule(r *scheduleRec, by int64) {
	l.charge(r.def.GetTemplate().GetUser(), r.by, &holding{heldSchedules: 1, heldOtherBytes: r.size()}, by)
}

func (l *ledger) countSession(s *session, by int64) {
	if isKey(s.by) {
		l.keys.add(s.by, &holding{heldSessions: 1}, by)
	} else if !s.worker {
		l.keys.add(keylessClients, &holding{heldSessions: 1}, by)
	}
}

// countRest counts all but the jobs themselves, from the facts.
func (l *ledger) countRest(f *facts) {
	f.keys.Scan(func(id string, k *logv1.KeyRecord) bool { l.countIdempotencyKey(id, k, 1); return true })
	f.keyLog.owners.Scan(func(_ string, o keysOwned) bool { l.countLoggedKeys(*o.keyOwner, o.keys); return true })
	f.queues.Scan(func(_ string, q *logv1.QueueRecord) bool { l.countQueue(q, 1); return true })
	f.schedules.Scan(func(_ string, r *scheduleRec) bool { l.countSchedule(r, 1); return true })
	f.sessions.Scan(func(_ uint64, s *session) bool { l.countSession(s, 1); return true })
	f.gates.Scan(func(g *gate) bool { l.countGate(g, 1); return true })
	f.introduced.Scan(func(_, key string) bool { l.chargeKey(key, &holding{heldUsers: 1}, 1); return true })
	for session, a := range f.answers {
		if s, live := f.sessions.Get(session); live {
			l.chargeKey(s.by, &holding{heldAnswerBytes: a.bytes}, 1)
		}
	}
	room := jobstore.NewRecord()
	output := func(p piece) bool {
		if rec, ok := f.jobs.Look(p.job, room); ok {
			l.countOutput(rec.Job, int64(p.data.Len()))
		}
		return true
	}
	f.chunks.Scan(output)
	f.streams.Scan(output)
}

// countUnfinished counts a job that was added (by 1) or has settled (by -1) in every quota.
func (m *machine) countUnfinished(rec *jobRec, q *queueLive, u *userLive, by int64) {
	bytes := enqueuedBytes(rec)
	q.bytes += by * bytes
	u.bytes += by * bytes
	m.ledger.countUnfinished(rec.Job, bytes, by)
}

// countGrowth counts a change of an unfinished job's enqueuedBytes in every quota.
func (m *machine) countGrowth(j *logv1.Job, grown int64) {
	m.liveQueue(j.Queue).bytes += grown
	m.userLive[j.User].bytes += grown
	m.ledger.chargeKey(j.By, &holding{heldJobBytes: grown}, 1)
	m.ledger.countChild(j, 0, grown)
}

// countAnswer counts the bytes of a stored answer. live is nil if its session has ended.
func (m *machine) countAnswer(live *sessionLive, bytes int64) {
	m.bytes += bytes
	// The session keeps its key's holding from being dropped.
	if len(m.apiKeyLive) > 0 && live != nil && live.holding != nil {
		live.holding[heldAnswerBytes] += bytes
	}
}

func (m *machine) linkHolding(s *session, live *sessionLive) {
	if isKey(s.by) {
		live.holding = m.ledger.keys[s.by]
	}
}
