package fsm

import (
	"slices"
	"sort"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// queueLive is derived from the jobs and claims of a queue.
type queueLive struct {
	name     string
	counts   [cancelled + 1]int64 // jobs by state
	retried  [2]int64             // failed and timed-out jobs that have a retry
	running  int64                // live claims, whatever the job's state
	bytes    int64                // of its unfinished jobs, as they were enqueued
	users    map[string]*queueUser
	delayed  map[string]int64   // scheduled jobs by user; none is 0
	retries  map[string]int64   // those of them that are retrying; none is 0
	retrying int64              // the sum of retries
	closed   bool               // paused, or running is at the limit
	rec      *logv1.QueueRecord // as in queues

	// (finished, job) of final jobs without a live claim: those for which needsRepair is true, and the others.
	failures, history timeline

	retain   int64 // its entry in retainEnds
	retained bool  // it has one

	keptResults int64 // settled jobs that are not in history; see kept_results.go
	evictions   Evictions
}

// liveQueue returns m.queueLive[name]. A command asks for its job's queue many times, so that one is
// found without hashing.
func (m *machine) liveQueue(name string) *queueLive {
	if q := m.recentQueue; q != nil && q.name == name {
		return q
	}
	return m.queueLive[name]
}

// queueRecord returns the record in m.queues, or nil.
func (m *machine) queueRecord(name string) *logv1.QueueRecord {
	if q := m.recentQueue; q != nil && q.name == name {
		return q.rec
	}
	rec, _ := m.queues.Get(name)
	return rec
}

// settledJobs counts the final jobs without a live claim.
func (q *queueLive) settledJobs() int64 { return int64(q.historyLen()) + q.keptResults }

func (q *queueLive) historyLen() int { return q.history.Len() + q.failures.Len() }

// shelfOf returns the part of the queue's history in which a job belongs.
func (q *queueLive) shelfOf(j *logv1.Job) *timeline {
	if needsRepair(j) {
		return &q.failures
	}
	return &q.history
}

// queueUser is derived from the jobs and claims of a user in a queue. It is kept while one of the counts is not 0.
type queueUser struct {
	running int64 // live claims
	waits   int64 // pending jobs
	shut    bool  // running is at the limit in this queue
}

// userLoad is a copy of a user's counts in one queue.
type userLoad struct {
	user           string
	waits, running int64
}

// appendLoads appends the counts of the queue's users, in no particular order.
func (q *queueLive) appendLoads(loads []userLoad) []userLoad {
	loads = slices.Grow(loads, len(q.users))
	for user, in := range q.users { // the callers sum or sort, so the order does not show
		loads = append(loads, userLoad{user, in.waits, in.running})
	}
	return loads
}

// userLive is derived from the jobs and claims of a user.
type userLive struct {
	name    string
	busy    int64 // jobs that are not final, or whose claim lives; 0: no entry
	bytes   int64 // of those, as they were enqueued
	running int64 // live claims
	closed  bool  // running is at the limit
}

// userWorks counts one more job that is not history.
func (m *machine) userWorks(name string) *userLive {
	u := m.userLive[name]
	if u == nil {
		u = &userLive{name: name}
		m.userLive[name] = u
		if since, known := m.users.Get(name); known && since != 0 {
			m.idleEnds.Delete(nameStamp{later(since, idleLife), name})
		}
		m.users.Set(name, 0)
	}
	u.busy++
	return u
}

func (m *machine) userRests(u *userLive) {
	name := u.name
	if u.busy--; u.busy > 0 {
		return
	}
	delete(m.userLive, name)
	since := max(m.wall, 1)
	m.users.Set(name, since)
	m.idleEnds.Set(nameStamp{later(since, idleLife), name})
}

// forgetUser drops the turns of a user who was idle for long.
func (m *machine) forgetUser(end nameStamp) {
	m.idleEnds.Delete(end)
	m.users.Delete(end.name)
	if key, known := m.introduced.Delete(end.name); known {
		m.ledger.chargeKey(key, &holding{heldUsers: 1}, -1)
	}
	m.dropAccounts(end.name)
	var gone []turn
	m.turns.Ascend(turn{user: end.name}, func(t turn) bool {
		if t.user == end.name {
			gone = append(gone, t)
		}
		return t.user == end.name
	})
	for _, t := range gone {
		if m.turns.Delete(t); t.kept != nil {
			m.board.SetKept(t.line, t.user, nil)
		}
	}
}

// countRunning counts a live claim that came or went.
func (m *machine) countRunning(queue, user string, by int64) {
	q, u := m.liveQueue(queue), m.userLive[user]
	in := q.user(user)
	q.running += by
	in.running += by
	u.running += by
	m.gateQueue(queue, q)
	m.gateUserIn(queue, q, user, in)
	opened := m.gateUser(user, u) // of any queue, so no queue can be named
	if by < 0 {
		q.forget(user, in)
		m.noteRoom(queue, q, opened)
	}
}

func reached(limit, n int64) bool { return limit > 0 && n >= limit }

// The gates close what reached its limit, or open it, and report whether they opened it.

func (m *machine) gateQueue(name string, q *queueLive) (opened bool) {
	closed := q.rec.GetPaused() || reached(q.rec.GetSettings().GetMaxRunning(), q.running)
	if closed == q.closed {
		return false
	}
	if q.closed = closed; closed {
		m.shutGates++
		m.board.CloseQueue(name)
		return false
	}
	m.shutGates--
	m.board.OpenQueue(name)
	return true
}

func (m *machine) gateUserIn(queue string, q *queueLive, user string, in *queueUser) (opened bool) {
	closed := reached(q.rec.GetSettings().GetMaxRunningPerUser(), in.running)
	if closed == in.shut {
		return false
	}
	if in.shut = closed; closed {
		m.shutGates++
		m.board.CloseUserIn(queue, user)
		return false
	}
	m.shutGates--
	m.board.OpenUserIn(queue, user)
	return true
}

func (m *machine) gateUser(name string, u *userLive) (opened bool) {
	closed := reached(m.settings.GetMaxRunningPerUser(), u.running)
	if closed == u.closed {
		return false
	}
	if u.closed = closed; closed {
		m.shutGates++
		m.board.CloseUser(name)
		return false
	}
	m.shutGates--
	m.board.OpenUser(name)
	return true
}

// noteRoom: a claim ended, so where limits count one more job may go: whichever is next in the line of the queue.
func (m *machine) noteRoom(queue string, q *queueLive, opened bool) {
	if q.rec.GetSettings().GetMaxRunning() > 0 || q.rec.GetSettings().GetMaxRunningPerUser() > 0 {
		m.batch.room = append(m.batch.room, queue)
	}
	if opened && m.board.Waiting() > 0 {
		m.batch.out.Rescan = true
	}
}

// gated: jobs of this queue and user do not stand in the lines now.
func (m *machine) gated(queue, user string) bool {
	q := m.liveQueue(queue)
	if q.closed || m.settings.GetMaxRunningPerUser() == 0 && q.rec.GetSettings().GetMaxRunningPerUser() == 0 {
		return q.closed // no user has a limit
	}
	if u := m.userLive[user]; u != nil && u.closed {
		return true
	}
	in := q.users[user]
	return in != nil && in.shut
}

// IsRetrying reports whether a job is scheduled, has a failed attempt and is not suspended.
func IsRetrying(j *logv1.Job) bool {
	return j.GetState() == scheduled && j.GetCharged() > 0 && !IsSuspended(j)
}

// delay counts a scheduled job that came or went.
func (q *queueLive) delay(j *logv1.Job, by int64) {
	addCount(&q.delayed, j.User, by)
	if IsRetrying(j) {
		addCount(&q.retries, j.User, by)
		q.retrying += by
	}
}

func addCount(counts *map[string]int64, user string, by int64) {
	if *counts == nil {
		*counts = map[string]int64{}
	}
	if (*counts)[user] += by; (*counts)[user] == 0 {
		delete(*counts, user)
	}
}

func (m *machine) Own(queue string, users []string) *logv1.Counts {
	out := &logv1.Counts{}
	add := func(q *queueLive) {
		for _, user := range users {
			out.Scheduled += q.delayed[user]
			if in := q.users[user]; in != nil {
				out.Pending += in.waits
				out.Running += in.running
			}
		}
	}
	if queue != "" {
		if q := m.queueLive[queue]; q != nil {
			add(q)
		}
		return out
	}
	for _, q := range m.queueLive { // a sum, so the order does not show
		add(q)
	}
	return out
}

func (m *machine) OwnWhere(queue string, owned func(queue, user string) bool) *logv1.Counts {
	out := &logv1.Counts{}
	for name, q := range m.queueOrAll(queue) { // sums, so the order does not show
		for user, n := range q.delayed {
			if owned(name, user) {
				out.Scheduled += n
			}
		}
		for user, in := range q.users {
			if owned(name, user) {
				out.Pending += in.waits
				out.Running += in.running
			}
		}
	}
	return out
}

func (m *machine) RetryingWhere(queue string, owned func(queue, user string) bool) (count int64) {
	for name, q := range m.queueOrAll(queue) { // a sum, so the order does not show
		for user, n := range q.retries {
			if owned(name, user) {
				count += n
			}
		}
	}
	return count
}

// queueOrAll returns the named queue, or all queues if the name is empty.
func (m *machine) queueOrAll(name string) map[string]*queueLive {
	if name == "" {
		return m.queueLive
	}
	if q := m.queueLive[name]; q != nil {
		return map[string]*queueLive{name: q}
	}
	return nil
}

func (m *machine) countsOf(name string) *logv1.Counts {
	c := &m.queueLive[name].counts
	return &logv1.Counts{Scheduled: c[scheduled], Pending: c[pending], Running: c[running], Succeeded: c[succeeded], Failed: c[failed],
		TimedOut: c[timedOut], Cancelled: c[cancelled]}
}

func sortedKeys[V any](set map[string]V) []string {
	out := make([]string, 0, len(set))
	for name := range set {
		out = append(out, name)
	}
	sort.Strings(out)
	return out
}
