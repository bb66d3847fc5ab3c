package fsm

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A broken worker fails jobs much faster than a healthy one finishes them, and would use up the
// attempts of a whole backlog. So each live worker has a track for each queue and kind. A worker that
// fails several jobs in a row is backed off from the jobs that a witness could run: another worker
// whose latest jobs there succeeded. After a pause it gets one job as a probe, and a success clears
// the track. Without a witness the jobs may be at fault, and they are retried as usual.
//
// A probe should not use up a job, so it is one with an attempt to spare. From format version 9, any
// job will do if none has come for another pause, and a back-off that no probe renews expires.

type track = logv1.TrackRecord

func isWitness(t *track) bool { return t.Succeeded && t.Failures < witnessFailures }

// trackLess puts the witnesses of each queue and kind first.
func trackLess(a, b *track) bool {
	if order := compareTracks(a, b); order != 0 {
		return order < 0
	}
	if isWitness(a) != isWitness(b) {
		return isWitness(a)
	}
	return a.Session < b.Session
}

func compareTracks(a, b *track) int {
	return cmp.Or(strings.Compare(a.Queue, b.Queue), strings.Compare(a.Kind, b.Kind))
}

// suspects says whose jobs the failures speak against: everybody's, one user's, or nobody's yet.
func suspects(users []string) (user string, all, some bool) {
	most := 0
	for _, name := range users {
		if n := countOf(users, name); n > most {
			user, most = name, n
		}
	}
	if len(users)-most >= suspectFailures {
		return "", true, true
	}
	return user, false, most >= suspectFailures
}

func countOf(names []string, name string) (n int) {
	for _, other := range names {
		if other == name {
			n++
		}
	}
	return n
}

func (f *facts) workerBackoff(queue string) int64 {
	q, _ := f.queues.Get(queue)
	if q == nil { // a track can outlive its queue
		return 0
	}
	return inherited(DefaultWorkerBackoffMs, q.GetSettings().WorkerBackoffMs, f.settings.WorkerBackoffMs)
}

// trackOf returns the track for a job, or nil.
func (live *sessionLive) trackOf(j *logv1.Job) *track {
	for _, t := range live.tracks {
		if t.Kind == j.Kind && t.Queue == j.Queue {
			return t
		}
	}
	return nil
}

// trackSuccess notes that the claim of a job ended well.
func (m *machine) trackSuccess(session uint64, j *logv1.Job) {
	if m.rules < 8 {
		return
	}
	live := m.live[session]
	if old := live.trackOf(j); old == nil || old.Failures > 0 {
		m.setTrack(live, old, &track{Session: session, Queue: j.Queue, Kind: j.Kind, Succeeded: true, Changed: j.Fence})
	}
}

// trackFailure notes that the claim of a job failed or was lost.
func (m *machine) trackFailure(session uint64, j *logv1.Job) {
	live := m.live[session]
	if m.rules < 8 || live == nil {
		return
	}
	old := live.trackOf(j)
	t := &track{Session: session, Queue: j.Queue, Kind: j.Kind}
	if old != nil {
		t = proto.CloneOf(old)
	}
	if t.LastJob != j.Id { // one job that fails again and again says nothing new
		t.Failures = min(t.Failures+1, mostAttempts)
		if _, all, _ := suspects(t.Users); !all && countOf(t.Users, j.User) < suspectFailures {
			t.Users = append(t.Users, j.User)
		}
	}
	t.LastJob, t.Changed = j.Id, j.Fence
	m.pause(t, j)
	m.setTrack(live, old, t)
}

// pause begins, extends or ends the back-off of a track after a job failed.
func (m *machine) pause(t *track, j *logv1.Job) {
	user, all, some := suspects(t.Users)
	if !some || !all && user != j.User {
		return
	}
	uses := usesOf(j)
	witnessed, clean := false, false
	for _, w := range m.witnessesOf(t) {
		if w.couldRun(j.Queue, j.User, j.Kind, &uses) {
			witnessed, clean = true, clean || w.failures == 0
		}
	}
	first := m.workerBackoff(j.Queue)
	switch {
	case first == 0 || !witnessed:
		t.PauseMs, t.ProbeMs = 0, 0
		return
	case t.PauseMs == 0 && clean:
		t.PauseMs = first
	case t.PauseMs > 0 && m.lease >= t.ProbeMs:
		t.PauseMs = min(pauseGrowth*t.PauseMs, maxPauseFactor*first)
	default: // there is no proof yet, or the job was already running when the pause began
		return
	}
	t.ProbeMs = (later(m.lease, t.PauseMs) + reviewMillis - 1) / reviewMillis * reviewMillis
}

// setTrack replaces a track (nil: none). A new one that exceeds a bound replaces the worker's least
// recently changed track, sparing back-offs if it can.
func (m *machine) setTrack(live *sessionLive, old, t *track) {
	if old == nil && (len(live.tracks) >= maxOwnTracks || m.tracks.Len() >= maxTracks) {
		if len(live.tracks) == 0 {
			return
		}
		old = slices.MinFunc(live.tracks, func(a, b *track) int {
			return cmp.Or(cmp.Compare(min(a.PauseMs, 1), min(b.PauseMs, 1)), cmp.Compare(a.Changed, b.Changed))
		})
	}
	if old != nil {
		m.tracks.Delete(old)
		live.tracks = slices.DeleteFunc(live.tracks, func(other *track) bool { return other == old })
	}
	m.tracks.Set(t)
	if live.suspect {
		m.reoffer(t.Session)
	}
	m.enlistTrack(live, t)
	m.batch.review = true
}

func (m *machine) enlistTrack(live *sessionLive, t *track) {
	at, _ := slices.BinarySearchFunc(live.tracks, t, compareTracks)
	live.tracks = slices.Insert(live.tracks, at, t)
	if live.suspect = slices.ContainsFunc(live.tracks, func(t *track) bool { return t.PauseMs > 0 }); live.suspect {
		m.suspects.Insert(t.Session)
	} else {
		m.suspects.Delete(t.Session)
	}
}

func (m *machine) dropTracks(session uint64) {
	for _, t := range m.live[session].tracks {
		m.tracks.Delete(t)
	}
	m.suspects.Delete(session)
}

// reviewSuspects has the leader look at the lanes of backed-off workers again: a probe may be due, a
// witness may be gone, or a job that they can take may have moved up.
func (m *machine) reviewSuspects(leaseBefore int64) {
	if m.suspects.Len() > 0 && (m.batch.review || leaseBefore/reviewMillis != m.lease/reviewMillis) {
		m.suspects.Scan(func(id uint64) bool { m.reoffer(id); return true })
	}
}

// witness is a worker whose latest jobs of a queue and kind succeeded.
type witness struct {
	*session
	failures uint32
}

func (f *facts) witnessesOf(t *track) (list []witness) {
	f.tracks.Ascend(&track{Queue: t.Queue, Kind: t.Kind, Succeeded: true}, func(other *track) bool {
		if compareTracks(t, other) != 0 || !isWitness(other) {
			return false
		}
		if s, _ := f.sessions.Get(other.Session); s.id != t.Session && !s.draining && !f.isUnresponsive(s.id) {
			list = append(list, witness{s, other.Failures})
		}
		return len(list) < maxWitnesses
	})
	return list
}

// backoff is a track that keeps jobs from its worker now.
type backoff struct {
	*track
	user      string // whose jobs, unless all
	all       bool
	probing   bool // the worker may take one job that has an attempt to spare
	anyProbe  bool // or one that has none
	witnesses []witness
}

// backoffsOf returns the back-offs of a worker with these tracks and live claims. It reads only facts.
func (m *machine) backoffsOf(tracks []*track, fences []uint64) (list []backoff) {
	for _, t := range tracks {
		first := m.workerBackoff(t.Queue)
		if t.PauseMs == 0 || first == 0 || m.isProbeLate(t, expiryFactor*first) {
			continue
		}
		b := backoff{track: t, witnesses: m.witnessesOf(t), anyProbe: m.isProbeLate(t, t.PauseMs)}
		if len(b.witnesses) == 0 {
			continue
		}
		b.user, b.all, _ = suspects(t.Users)
		b.probing = m.lease >= t.ProbeMs && !slices.ContainsFunc(fences, func(fence uint64) bool {
			c, _ := m.claims.Get(fence)
			j := m.claimed(c).Job
			return j.Queue == t.Queue && j.Kind == t.Kind && (b.all || j.User == b.user)
		})
		list = append(list, b)
	}
	return list
}

// isProbeLate reports whether the probe of a track had been due for this long at the last review.
func (f *facts) isProbeLate(t *track, ms int64) bool {
	return f.rules >= formatBounds && f.lease-f.lease%reviewMillis-t.ProbeMs >= ms
}

// covers reports whether the back-off applies to such jobs of its kind.
func (b *backoff) covers(queue, user string, uses *scheduler.Shape) bool {
	return queue == b.Queue && (b.all || user == b.user) && slices.ContainsFunc(b.witnesses, func(w witness) bool {
		return w.couldRun(queue, user, b.Kind, uses)
	})
}

// hasSpareAttempt reports whether a job would be retried if its next attempt failed.
func (m *machine) hasSpareAttempt(j *logv1.Job) bool {
	return j.Charged+1 < m.limitsOf(j).maxAttempts()
}

// backoffFrom returns the back-off that keeps a job from the worker, or nil.
func (m *machine) backoffFrom(list []backoff, j *logv1.Job) *backoff {
	for i := range list {
		b, uses := &list[i], usesOf(j)
		if b.Kind == j.Kind && b.covers(j.Queue, j.User, &uses) && (!b.probing || !b.anyProbe && !m.hasSpareAttempt(j)) {
			return b
		}
	}
	return nil
}

// filterOf is backoffFrom for the board; nil: nothing is skipped.
func (m *machine) filterOf(list []backoff) *scheduler.Filter {
	if len(list) == 0 {
		return nil
	}
	var queues []string
	for _, b := range list {
		queues = append(queues, b.Queue)
	}
	skips := func(queue, user string, uses *scheduler.Shape) func(JobID) bool {
		var covering []*backoff
		for i := range list {
			if list[i].covers(queue, user, uses) {
				covering = append(covering, &list[i])
			}
		}
		if covering == nil {
			return nil
		}
		return func(id JobID) bool {
			kind := m.kindOf(id)
			at := slices.IndexFunc(covering, func(b *backoff) bool { return b.Kind == kind })
			if at < 0 || !covering[at].probing {
				return at >= 0
			}
			rec, _ := m.jobs.FindActive(uint64(id))
			return !covering[at].anyProbe && !m.hasSpareAttempt(rec.Job)
		}
	}
	return &scheduler.Filter{Queues: slices.Compact(queues), Skips: skips}
}

// BackoffView says that a worker gets only probes of one queue and kind.
type BackoffView struct {
	// User is the one whose jobs it covers, unless AllUsers.
	Queue, Kind, User string
	AllUsers          bool
	// Failures in a row.
	Failures uint32
	// ProbeMs is the wall clock at which the next probe is due.
	ProbeMs int64
}

func (m *machine) backoffViews(live *sessionLive) (list []BackoffView) {
	for _, b := range m.backoffsOf(live.tracks, live.fences) {
		list = append(list, BackoffView{Queue: b.Queue, Kind: b.Kind, User: b.user, AllUsers: b.all, Failures: b.Failures,
			ProbeMs: m.probeTime(b.track)})
	}
	return list
}

func (f *facts) probeTime(t *track) int64 { return later(f.wall, max(t.ProbeMs-f.lease, 0)) }

func (m *machine) BackedOff() (list []WorkerView) {
	m.suspects.Scan(func(id uint64) bool {
		if v := m.Workers(SessionID(id-1), 1)[0]; len(v.Backoffs) > 0 {
			list = append(list, v)
		}
		return true
	})
	return list
}
