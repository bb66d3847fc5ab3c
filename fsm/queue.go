package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// setQueue changes the settings that are present, and pauses or resumes. It makes the queue unless it pauses or resumes.
func (m *machine) setQueue(c *logv1.SetQueue, res *logv1.Result) {
	if !validQueue(m.rules, c.GetName()) {
		res.Refusal = invalid("name", c.GetName(), "name")
		return
	}
	if res.Refusal = queueBounds.check(c.GetSettings().ProtoReflect()); res.Refusal != nil {
		return
	}
	old, ok := m.queue(c.GetName())
	if !ok {
		if c.Paused != nil {
			res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_QUEUE, "queue", c.GetName())
			return
		}
		if res.Refusal = full("max_queues", m.queuesThere(), m.settings.GetMaxQueues()); res.Refusal != nil {
			return
		}
		old = &logv1.QueueRecord{Name: c.GetName(), Settings: &logv1.QueueSettings{}}
	}
	if m.batch.key != nil && old.GetPaused() == c.GetPaused() { // so an operator's pause stays the operator's
		res.Value = &logv1.Result_Queue{Queue: &logv1.QueueResult{Queue: m.queueView(old)}}
		return
	}
	settings := proto.CloneOf(old.GetSettings())
	if res.Refusal = m.unsetSettings(settings, c.GetUnset()); res.Refusal != nil {
		return
	}
	if c.GetSettings() != nil {
		proto.Merge(settings, c.GetSettings())
	}
	if lim := firstOf(checkLimits(settings.GetLimits()), checkQueueSettings(settings), m.checkQueueLimits(c)); lim != nil {
		res.Refusal = lim
		return
	}
	rec := &logv1.QueueRecord{Name: old.GetName(), Settings: settings, Paused: old.GetPaused(), PausedByTeam: old.GetPausedByTeam(), Creator: old.GetCreator()}
	if c.Paused != nil {
		rec.Paused, rec.PausedByTeam = c.GetPaused(), c.GetPaused() && m.batch.key != nil
	}
	if ok {
		m.queues.Set(rec.GetName(), rec)
		m.applyQueue(rec)
	} else {
		m.makeQueue(rec)
	}
	m.event(Event{Kind: QueueChanged, Queue: rec.GetName()})
	m.recordQueue(c)
	res.Value = &logv1.Result_Queue{Queue: &logv1.QueueResult{Queue: m.queueView(rec)}}
}

// unsetSettings clears the named fields of a queue's settings or of its limits.
func (m *machine) unsetSettings(s *logv1.QueueSettings, names []string) *logv1.Refusal {
	for _, name := range names {
		named := func(b bound) bool { return b.name == name && b.nested == nil && b.since <= m.rules }
		if at := slices.IndexFunc(queueBounds, named); at >= 0 {
			s.ProtoReflect().Clear(queueBounds[at].field)
			continue
		}
		at := slices.IndexFunc(limitBounds, named)
		if at < 0 {
			return invalid("unset", name, "a setting of a queue")
		}
		if s.GetLimits() != nil {
			s.GetLimits().ProtoReflect().Clear(limitBounds[at].field)
		}
	}
	return nil
}

func (m *machine) recordQueue(c *logv1.SetQueue) {
	if m.batch.key != nil {
		m.trimRecords(maxPauseRecords, "pause_queue", "resume_queue")
	}
	switch {
	case m.batch.rules < 7:
	case c.Paused == nil:
		about := append([]string{"queue", c.GetName()}, settingsOf(c.GetSettings().ProtoReflect(), "")...)
		if len(c.GetUnset()) > 0 {
			about = append(about, "unset", strings.Join(c.GetUnset(), ","))
		}
		m.record("set_queue", about...)
	case c.GetPaused():
		m.record("pause_queue", "queue", c.GetName())
	default:
		m.record("resume_queue", "queue", c.GetName())
	}
}

// queue finds a queue that is not deleted.
func (f *facts) queue(name string) (*logv1.QueueRecord, bool) {
	rec, ok := f.queues.Get(name)
	if !ok || rec.GetDeleted() {
		return nil, false
	}
	return rec, true
}

func (f *facts) hasQueue(name string) bool {
	_, ok := f.queue(name)
	return ok
}

// queuesThere counts the queues that are not deleted.
func (m *machine) queuesThere() int64 { return int64(m.queues.Len() - m.deletedQueues) }

// makeQueue adds a queue. The jobs that ended in a deleted one of the same name are of it from now on.
func (m *machine) makeQueue(rec *logv1.QueueRecord) {
	m.ledger.countQueue(rec, 1)
	m.queues.Set(rec.GetName(), rec)
	if m.queueLive[rec.GetName()] != nil {
		m.deletedQueues--
		m.applyQueue(rec)
		return
	}
	m.enlistQueue(rec)
}

// enlistQueue builds the derived parts of a queue.
func (m *machine) enlistQueue(rec *logv1.QueueRecord) {
	m.queueLive[rec.GetName()] = &queueLive{name: rec.GetName(), users: map[string]*queueUser{}}
	if rec.GetDeleted() {
		m.deletedQueues++
	}
	m.applyQueue(rec)
}

// applyQueue brings board, gates and retention in line with the queue's settings and the cluster's.
func (m *machine) applyQueue(rec *logv1.QueueRecord) {
	name := rec.GetName()
	q := m.queueLive[name]
	before := q.rec.GetSettings().GetMaxRunningPerUser()
	q.rec, m.batch.review = rec, true
	switch mode := rec.GetSettings().GetMode(); {
	case mode == logv1.Mode_MODE_UNSPECIFIED || !m.settings.GetMultiUser():
		m.board.ClearMode(name)
	default:
		m.board.SetMode(name, boardMode(mode))
	}
	opened := m.gateQueue(name, q)
	if most := rec.GetSettings().GetMaxRunningPerUser(); most != before { // else the gates of the users stay, however many wait
		for _, user := range q.usersToGate(most) {
			opened = m.gateUserIn(name, q, user, q.users[user]) || opened
		}
	}
	if opened && m.board.WaitingIn(name) > 0 {
		m.batch.out.Rescan = true
	}
	m.indexRetention(name, q)
}

// usersToGate are those whose gate is not as a limit on the claims of each wants it, sorted.
func (q *queueLive) usersToGate(most int64) (names []string) {
	for user, in := range q.users {
		if in.shut != reached(most, in.running) {
			names = append(names, user)
		}
	}
	slices.Sort(names)
	return names
}

func boardMode(mode logv1.Mode) scheduler.Mode {
	switch mode {
	case logv1.Mode_MODE_FIFO:
		return scheduler.FIFO
	case logv1.Mode_MODE_SHARE:
		return scheduler.Share
	}
	return scheduler.RoundRobin
}

// defaultMode is that of the line "*" and of queues without one of their own. With a single user every line is fifo.
func (m *machine) defaultMode() scheduler.Mode {
	if !m.settings.GetMultiUser() {
		return scheduler.FIFO
	}
	return boardMode(m.settings.GetDefaultMode())
}

// deleteQueue deletes a queue in which no job waits or runs, and that no schedule names. The jobs that ended in it stay as long as its settings
// say. Before rules 6 it must not have any.
func (m *machine) deleteQueue(name string, res *logv1.Result) {
	rec, ok := m.queue(name)
	if !ok {
		res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_QUEUE, "queue", name)
		return
	}
	q := m.queueLive[name]
	var jobs int64
	for _, n := range q.counts {
		jobs += n
	}
	if m.batch.rules >= 6 {
		jobs -= q.settledJobs()
	}
	if jobs > 0 {
		res.Refusal = refuse(logv1.Reason_REASON_QUEUE_NOT_EMPTY, "queue", name, "jobs", decimal(jobs))
		return
	}
	if n := m.schedulesOf[name]; n > 0 {
		res.Refusal = refuse(logv1.Reason_REASON_QUEUE_NOT_EMPTY, "queue", name, "schedules", decimal(int64(n)))
		return
	}
	m.ledger.countQueue(rec, -1)
	m.dropLines(func(l scheduler.Line) bool { return l.Name == name })
	if q.settledJobs() == 0 {
		m.dropQueue(name)
	} else {
		kept := rec.GetSettings()
		rec = &logv1.QueueRecord{Name: name, Deleted: true, Settings: &logv1.QueueSettings{RetentionMs: kept.RetentionMs, RetentionJobs: kept.RetentionJobs}}
		m.queues.Set(name, rec)
		m.deletedQueues++
		m.applyQueue(rec)
	}
	m.event(Event{Kind: QueueChanged, Queue: name})
	m.record("delete_queue", "queue", name)
}

// dropQueue forgets a queue of which there are no jobs.
func (m *machine) dropQueue(name string) {
	if m.queueLive[name].rec.GetDeleted() {
		m.deletedQueues--
	}
	if m.queueLive[name].closed {
		m.shutGates--
	}
	m.queues.Delete(name)
	m.depths.Delete(name)
	delete(m.queueLive, name)
	m.recentQueue = nil
	m.board.DropQueue(name)
}

func (m *machine) queueView(rec *logv1.QueueRecord) *logv1.Queue {
	return &logv1.Queue{Name: rec.GetName(), Settings: rec.GetSettings(), Paused: rec.GetPaused(), PausedByTeam: rec.GetPausedByTeam(), Counts: m.countsOf(rec.GetName())}
}

// QueueStatus is a queue with what waits and runs in it. All of it is kept, so the cost does not grow with the jobs.
type QueueStatus struct {
	Queue *logv1.Queue
	// Users have waiting or running jobs.
	Users int64
	// LiveClaims are the running jobs, and cancelled ones whose worker has not let go.
	LiveClaims int64
	// OldestWaitMs is how long the job has waited that is in the lines for longest, held back or not; -1: none waits. Oldest is that job, without its payload.
	OldestWaitMs int64
	Oldest       *logv1.Job
	// HasWork: a lane that takes this queue alone, without limits of its own, would find a job now, or would start a hold on its limit.
	HasWork bool
	// Retrying counts the scheduled jobs that have a failed attempt.
	Retrying int64
	// Retried counts the failed jobs, and then the timed-out ones, that have a manual retry.
	Retried [2]int64
	// History is zero before format version 10.
	History HistoryDepth
}

func (m *machine) QueueStatus(name string) (QueueStatus, bool) {
	rec, ok := m.queue(name)
	if !ok {
		return QueueStatus{}, false
	}
	return m.statusOf(rec), true
}

func (m *machine) QueueStatuses() []QueueStatus {
	out := make([]QueueStatus, 0, m.queuesThere())
	m.queues.Scan(func(_ string, rec *logv1.QueueRecord) bool {
		if !rec.GetDeleted() {
			out = append(out, m.statusOf(rec))
		}
		return true
	})
	return out
}

func (m *machine) statusOf(rec *logv1.QueueRecord) QueueStatus {
	name := rec.GetName()
	q := m.queueLive[name]
	s := QueueStatus{Queue: m.queueView(rec), Users: int64(len(q.users)), LiveClaims: q.running, Retrying: q.retrying, Retried: q.retried, OldestWaitMs: -1}
	if id, waits := m.board.Oldest(name); waits {
		oldest, _ := m.jobs.FindActive(uint64(id))
		s.Oldest, s.OldestWaitMs = oldest.Job, m.waited(oldest.Job)
	}
	s.History, _ = m.depths.Get(name)
	_, s.HasWork = m.board.Next(scheduler.Offer{Chain: []string{name}})
	return s
}

// waited is for how many milliseconds a job has had its place in the lines. A place that was drawn while the clock stood at 0 counts from the enqueue.
func (f *facts) waited(j *logv1.Job) int64 {
	since := j.GetPlacedMs()
	if since == 0 {
		since = j.GetEnqueuedMs()
	}
	return max(f.wall-since, 0)
}

// countWaiting counts a pending job that came or went.
func (m *machine) countWaiting(j *logv1.Job, by int64) {
	q := m.liveQueue(j.Queue)
	in := q.user(j.User)
	if in.waits += by; by < 0 {
		q.forget(j.User, in)
	}
	if isLimited(j) {
		m.countLimited(j, gateUse{pending: by})
	}
}

// user is a user of the queue, made if it is new. The caller counts something of it, and calls forget after it counted down.
func (q *queueLive) user(name string) *queueUser {
	in := q.users[name]
	if in == nil {
		in = &queueUser{}
		q.users[name] = in
	}
	return in
}

func (q *queueLive) forget(name string, in *queueUser) {
	if in.waits == 0 && in.running == 0 {
		delete(q.users, name)
	}
}

// sameUsers compares counts that were made anew with those that are kept.
func (q *queueLive) sameUsers(kept *queueLive) error {
	same := func(a, b *queueUser) bool { return a.running == b.running && a.waits == b.waits }
	if !maps.EqualFunc(q.users, kept.users, same) {
		return fmt.Errorf("%d users wait or run, or not as many times as counted; counted %d", len(q.users), len(kept.users))
	}
	return nil
}

// QueueUser is what a user has in a queue.
type QueueUser struct {
	User string
	// Pending jobs wait in the queue, Running are its live claims there.
	Pending, Running int64
	// OldestWaitMs is how long the job has waited that is in the lines for longest; -1: none waits.
	OldestWaitMs int64
	// AtLimit: the user gets nothing of this queue until one of its claims ends.
	AtLimit bool
	// LastTurn is the fence of its last claim in the line of this queue; 0: never.
	LastTurn Fence
}

func (i *insight) QueueUsers(queue, after string, limit int) (users []QueueUser, next string, ok bool) {
	rec, ok := i.queue(queue)
	if !ok {
		return nil, "", false
	}
	limit = max(limit, 2) // a page that ends with the user "" could not be followed by another
	running, everywhere := i.runningIn(queue)
	for _, w := range i.roll.UsersIn(queue, after, limit+1) {
		oldest, _ := i.jobs.FindActive(uint64(w.Oldest))
		users = append(users, QueueUser{User: w.User, Pending: int64(w.Jobs), OldestWaitMs: i.waited(oldest.Job)})
	}
	waiting := slices.Clone(users) // by name
	for _, user := range sortedKeys(running) {
		_, waits := slices.BinarySearchFunc(waiting, user, func(u QueueUser, name string) int { return strings.Compare(u.User, name) })
		if !waits && (after == "" || user > after) {
			users = append(users, QueueUser{User: user, OldestWaitMs: -1})
		}
	}
	slices.SortFunc(users, func(a, b QueueUser) int { return strings.Compare(a.User, b.User) })
	if len(users) > limit {
		users = users[:limit]
		next = users[limit-1].User
	}
	turns := turnsOf{i.reader()}
	for at := range users {
		u := &users[at]
		u.Running, u.LastTurn = running[u.User], turns.Turn(queue, u.User)
		u.AtLimit = reached(rec.GetSettings().GetMaxRunningPerUser(), u.Running) || reached(i.settings.GetMaxRunningPerUser(), everywhere[u.User])
	}
	return users, next, true
}

func (m *machine) QueueTurns(queue string, limit int) (users []QueueUser, ok bool) {
	rest, ok := m.QueueTurnsLater(queue, limit)
	if !ok {
		return nil, false
	}
	return rest(), true
}

func (m *machine) QueueTurnsLater(queue string, limit int) (rest func() []QueueUser, ok bool) {
	rec, ok := m.queue(queue)
	if !ok {
		return nil, false
	}
	var users []QueueUser
	q, turns := m.queueLive[queue], turnsOf{m}
	known := make(map[string]bool, limit)
	add := func(user string) {
		if known[user] || len(users) == limit {
			return
		}
		known[user] = true
		in := q.users[user]
		everywhere := int64(0)
		if u := m.userLive[user]; u != nil {
			everywhere = u.running
		}
		users = append(users, QueueUser{User: user, Pending: in.waits, Running: in.running, LastTurn: turns.Turn(queue, user),
			AtLimit: reached(rec.GetSettings().GetMaxRunningPerUser(), in.running) || reached(m.settings.GetMaxRunningPerUser(), everywhere)})
	}
	r := m.rehearse(nil, 0)
	picks := r.picks(scheduler.Offer{Chain: []string{queue}}, 4*limit)
	r.undo()
	for _, pick := range picks {
		add(pick.Job.User)
	}
	if len(users) == limit {
		return func() []QueueUser { return users }, true
	}
	loads, insight := q.appendLoads(nil), m.Insight()
	return func() []QueueUser { return append(users, insight.laterTurns(rec, loads, known, limit-len(users))...) }, true
}

// laterTurns returns the first n waiting users of a queue that are not yet listed: by their last
// turn, and those at a limit last.
func (i *insight) laterTurns(rec *logv1.QueueRecord, loads []userLoad, listed map[string]bool, n int) (users []QueueUser) {
	turns, everywhere := turnsOf{i.reader()}, map[string]int64(nil)
	if i.settings.GetMaxRunningPerUser() > 0 {
		_, everywhere = i.runningIn(rec.GetName())
	}
	order := func(a, b QueueUser) int {
		if a.AtLimit != b.AtLimit {
			if a.AtLimit {
				return 1
			}
			return -1
		}
		return cmp.Or(cmp.Compare(a.LastTurn, b.LastTurn), cmp.Compare(b.Pending, a.Pending), strings.Compare(a.User, b.User))
	}
	for _, load := range loads {
		if load.waits == 0 || listed[load.user] {
			continue
		}
		atLimit := reached(rec.GetSettings().GetMaxRunningPerUser(), load.running) || reached(i.settings.GetMaxRunningPerUser(), everywhere[load.user])
		user := QueueUser{User: load.user, Pending: load.waits, Running: load.running, LastTurn: turns.Turn(rec.GetName(), load.user), AtLimit: atLimit}
		users = keepFirst(users, user, n, order)
	}
	return users
}

func (i *insight) OldestOf(queue string, users []QueueUser) {
	names, oldest := make(map[string]int, len(users)), make([]*logv1.Job, len(users))
	for at, u := range users {
		names[u.User], users[at].OldestWaitMs = at, -1
	}
	i.roll.OldestIn(queue, func(user string) bool { _, asked := names[user]; return asked }, func(user string, id JobID) {
		rec, _ := i.jobs.FindActive(uint64(id))
		if at := names[user]; oldest[at] == nil || arrivalOf(rec.Job) < arrivalOf(oldest[at]) {
			oldest[at], users[at].OldestWaitMs = rec.Job, i.waited(rec.Job)
		}
	})
}

// runningIn counts live claims by user: those of one queue, and all.
func (i *insight) runningIn(queue string) (in, everywhere map[string]int64) {
	in, everywhere = map[string]int64{}, map[string]int64{}
	m := i.reader()
	i.claims.Scan(func(_ uint64, c claim) bool {
		j := m.claimed(c).Job
		if j.Queue == queue {
			in[j.User]++
		}
		everywhere[j.User]++
		return true
	})
	return in, everywhere
}
