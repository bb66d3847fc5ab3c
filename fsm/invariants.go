package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

func (m *machine) CheckInvariants() error {
	c := &check{m: m, claims: map[uint64]uint64{}, queues: map[string]*queueLive{}, users: make(map[string]*userLive, len(m.userLive)), oldest: map[string]scheduler.Job{},
		numbers: map[uint64]bool{}, coordinators: map[string]*coordinatorCheck{}, ledger: newLedger(), dependencies: newDependencyCheck(),
		owned: map[*owner][byAge]int64{}, extras: newExtrasIndex(), resume: newResumeCheck()}
	for _, step := range []func() error{c.checkClaims, c.checkScheduleRecords, c.checkLimitRecords, c.checkJobs, c.checkQueues, c.checkUsers, c.checkSessions, c.checkCoordinators,
		c.checkDecisions, c.checkOutput, c.checkSchedules, c.checkKeys, c.checkHolds, c.checkTracks, c.checkGates, c.checkAccounts, c.checkMeters, c.checkWarmths,
		c.checkWaits, c.checkRefusals, c.checkDependencies, c.checkResume, c.checkValues, c.checkLedger, c.checkOwners, c.checkExtras, c.checkRevoked, c.checkBytes, c.checkIdentity} {
		if err := step(); err != nil {
			return fmt.Errorf("broken invariant: %w", err)
		}
	}
	return nil
}

type check struct {
	m         *machine
	claims    map[uint64]uint64 // job -> fence
	queues    map[string]*queueLive
	users     map[string]*userLive
	bytes     int64
	dues      int
	past      int
	ended     int // finishes
	wait      int
	lapses    int
	deadlines int
	rounded   int
	ledger    *ledger
	owned     map[*owner][byAge]int64
	extras    *extrasIndex
	flow      flowDerived
	oldest    map[string]scheduler.Job // pending, by queue

	lastName string     // of the queue that was asked for last
	last     *queueLive // that queue: neighbours are often of one

	schedules    map[uint64]*scheduleCount
	numbers      map[uint64]bool // of waiting ticks and tick records
	coordinators map[string]*coordinatorCheck
	dependencies dependencyCheck
	resume       resumeCheck
}

func (c *check) queue(name string) *queueLive {
	if c.last != nil && c.lastName == name {
		return c.last
	}
	q := c.queues[name]
	if q == nil {
		q = &queueLive{users: map[string]*queueUser{}}
		c.queues[name] = q
	}
	c.lastName, c.last = name, q
	return q
}

func (c *check) user(name string) *userLive {
	u := c.users[name]
	if u == nil {
		u = &userLive{}
		c.users[name] = u
	}
	return u
}

func (c *check) checkClaims() (err error) {
	m := c.m
	m.claims.Scan(func(fence uint64, cl claim) bool {
		rec, ok := m.jobs.Find(cl.job)
		switch {
		case !ok:
			err = fmt.Errorf("claim %d without its job", fence)
		case c.claims[cl.job] != 0:
			err = fmt.Errorf("job %d has two live claims", cl.job)
		case rec.Job.Fence != fence || rec.Job.State != running && rec.Job.State != cancelled:
			err = fmt.Errorf("claim %d of job %d, which is %v with fence %d", fence, cl.job, rec.Job.State, rec.Job.Fence)
		default:
			if !m.leaseEnds.Has(stamp{cl.end(), fence}) {
				err = fmt.Errorf("claim %d has no timer", fence)
			}
			c.claims[cl.job] = fence
			c.queue(rec.Job.Queue).running++
			c.queue(rec.Job.Queue).user(rec.Job.User).running++
			c.user(rec.Job.User).running++
			err = c.coordinatedClaim(fence, rec.Job)
		}
		return err == nil
	})
	if err == nil && m.leaseEnds.Len() != m.claims.Len() {
		err = fmt.Errorf("%d lease timers for %d claims", m.leaseEnds.Len(), m.claims.Len())
	}
	return err
}

func (c *check) checkJobs() (err error) {
	m := c.m
	look := func(final bool) func(uint64, *jobRec) bool {
		return func(id uint64, r *jobRec) bool {
			err = c.checkJob(id, r, final)
			return err == nil
		}
	}
	m.jobs.Scan(false, false, look(false))
	if err == nil {
		m.jobs.Scan(true, false, look(true))
	}
	if err == nil {
		err = m.jobs.CheckIndex()
	}
	switch {
	case err != nil:
	case m.dues.Len() != c.dues:
		err = fmt.Errorf("%d due times for %d scheduled jobs", m.dues.Len(), c.dues)
	case m.history.Len() != c.past:
		err = fmt.Errorf("%d jobs in the history, %d indexed", c.past, m.history.Len())
	case m.finishes.n != c.ended:
		err = fmt.Errorf("%d finishes, %d indexed", c.ended, m.finishes.n)
	case m.excluded.Len() != c.lapses:
		err = fmt.Errorf("%d exclusions, %d indexed", c.lapses, m.excluded.Len())
	case m.rounded.Len() != c.rounded:
		err = fmt.Errorf("%d pending jobs have rounded memory, %d indexed", c.rounded, m.rounded.Len())
	case m.board.Waiting() != c.wait:
		err = fmt.Errorf("%d pending jobs, %d on the board", c.wait, m.board.Waiting())
	}
	return err
}

func (c *check) checkJob(id uint64, r *jobRec, final bool) error {
	m, j := c.m, r.Job
	_, claimed := c.claims[id]
	onBoard := m.board.Has(JobID(id))
	q := c.queue(j.Queue)
	q.counts[j.State]++
	q.countRetried(j, 1)
	c.bytes += r.Size()
	for f := range r.Finished {
		c.ended++
		if job, _ := m.finishes.get(f.GetFence()); job != id {
			return fmt.Errorf("the finish of job %d is not indexed", id)
		}
	}
	if j.Id != id || isFinal(j.State) != final || j.Id > m.lastJob || j.Place > arrivalOf(j) || arrivalOf(j) > m.lastPlace {
		return fmt.Errorf("job %d is stored as %d, %v, place %d", j.Id, id, j.State, j.Place)
	}
	if onBoard != (j.State == pending) || (j.State == running) != (claimed && !final) {
		return fmt.Errorf("job %d is %v, claimed %v, on the board %v", id, j.State, claimed, onBoard)
	}
	if due := m.dues.Has(stamp{j.DueMs, id}); due != isDelayed(j) {
		return fmt.Errorf("job %d is %v, with a due time %v", id, j.State, due)
	}
	if j.State == scheduled {
		if isDelayed(j) {
			c.dues++
		}
		q.delay(j, 1)
	}
	if j.State == pending {
		c.wait++
		if ReservedBytes(j) != j.MemoryBytes {
			c.rounded++
		}
		q.user(j.User).waits++
		arrival := scheduler.Place(arrivalOf(j))
		if first, any := c.oldest[j.Queue]; !any || arrival < first.Place || arrival == first.Place && JobID(j.Id) < first.ID {
			c.oldest[j.Queue] = scheduler.Job{ID: JobID(j.Id), Place: arrival}
		}
	}
	for _, x := range r.Exclusions {
		c.lapses++
		if _, ok := m.excluded.Get(lapse{x.GetWorker(), x.GetAge(), id}); final || !ok {
			return fmt.Errorf("an exclusion of job %d is not indexed", id)
		}
	}
	if err := checkSteps(r); err != nil {
		return err
	}
	if err := cmp.Or(c.checkInstance(j), c.checkShape(j), c.checkErrors(r), c.resumableJob(j), c.dependentJob(r, final && !claimed)); err != nil {
		return err
	}
	if j.ValuesDropped && (m.rules < formatFull || !final || claimed || isFailure(j.State) || r.Payload > 0 || r.ResultBytes()+m.kept[id] > 0) {
		return fmt.Errorf("job %d cannot have lost its values", id)
	}
	if final && !claimed {
		c.ledger.countFinished(r, 1)
		if m.isKept(j) {
			if m.rules < formatFull {
				return nil
			}
			return c.ownedJob(m.classes.of[neededClass], r)
		}
		c.past++
		if !c.m.history.Has(stamp{j.FinishedMs, id}) {
			return fmt.Errorf("final job %d is not in the history", id)
		}
		if !m.queueLive[j.Queue].shelfOf(j).Has(stamp{j.FinishedMs, id}) {
			return fmt.Errorf("final job %d is not in the history of its queue", id)
		}
		return c.ownedJob(m.ownersOf(j), r)
	}
	c.extras.set(j, m.extrasBytes(j))
	u, bytes := c.user(j.User), enqueuedBytes(r)
	u.busy++
	u.bytes += bytes
	q.bytes += bytes
	c.ledger.countUnfinished(j, bytes, 1)
	c.coordinatedJob(j)
	return c.limitedJob(j, claimed)
}

func (c *check) checkQueues() error {
	m := c.m
	past, deleted := 0, 0
	for _, name := range sortedKeys(m.queueLive) {
		want, have := c.queue(name), m.queueLive[name]
		rec, ok := m.queues.Get(name)
		if !ok || want.counts != have.counts || want.retried != have.retried || want.running != have.running || want.bytes != have.bytes || want.keptResults != have.keptResults || have.rec != rec {
			return fmt.Errorf("queue %s counts %v, %d claims; it has %v, %d", name, have.counts, have.running, want.counts, want.running)
		}
		first, waits := c.oldest[name]
		if id, ok := m.board.Oldest(name); ok != waits || id != first.ID {
			return fmt.Errorf("queue %s: the oldest job is %d, should be %d", name, id, first.ID)
		}
		if !maps.Equal(want.retries, have.retries) || want.retrying != have.retrying {
			return fmt.Errorf("queue %s has retrying jobs of %v, counted %v and %d in total", name, want.retries, have.retries, have.retrying)
		}
		if !maps.Equal(want.delayed, have.delayed) {
			return fmt.Errorf("queue %s has scheduled jobs of %v, counted %v", name, want.delayed, have.delayed)
		}
		if err := want.sameUsers(have); err != nil {
			return fmt.Errorf("queue %s: %w", name, err)
		}
		for _, user := range sortedKeys(have.users) {
			if in := have.users[user]; reached(rec.GetSettings().GetMaxRunningPerUser(), in.running) != in.shut {
				return fmt.Errorf("queue %s, user %s: %d claims, shut %v", name, user, in.running, in.shut)
			}
		}
		if have.closed != (rec.GetPaused() || reached(rec.GetSettings().GetMaxRunning(), have.running)) {
			return fmt.Errorf("queue %s is closed: %v", name, have.closed)
		}
		if rec.GetDeleted() {
			deleted++
			if live := have.counts[scheduled] + have.counts[pending] + have.counts[running]; live+have.running > 0 || have.settledJobs() == 0 {
				return fmt.Errorf("queue %s is deleted and has %d jobs, %d claims, %d jobs in its history", name, live, have.running, have.historyLen())
			}
		}
		if have.retained != (have.historyLen() > 0) {
			return fmt.Errorf("queue %s has history without a timer", name)
		}
		past += have.historyLen()
	}
	if deleted != m.deletedQueues {
		return fmt.Errorf("%d deleted queues, counted %d", deleted, m.deletedQueues)
	}
	if len(m.queueLive) != m.queues.Len() || len(c.queues) != m.queues.Len() || past != c.past {
		return fmt.Errorf("%d queues, %d derived, %d named; history %d of %d", m.queues.Len(), len(m.queueLive), len(c.queues), past, c.past)
	}
	return nil
}

func (c *check) checkUsers() error {
	m := c.m
	for _, name := range sortedKeys(c.users) {
		want, have := c.users[name], m.userLive[name]
		since, known := m.users.Get(name)
		if have == nil || have.busy != want.busy || have.bytes != want.bytes || have.running != want.running || !known || since != 0 {
			return fmt.Errorf("user %s: %+v, should be %+v, idle since %d", name, have, want, since)
		}
		if have.closed != reached(m.settings.GetMaxRunningPerUser(), have.running) {
			return fmt.Errorf("user %s is closed: %v", name, have.closed)
		}
	}
	if len(c.users) != len(m.userLive) || m.idleEnds.Len()+len(c.users) != m.users.Len() {
		return fmt.Errorf("%d busy users, %d derived, %d idle, %d in all", len(c.users), len(m.userLive), m.idleEnds.Len(), m.users.Len())
	}
	return nil
}

func (c *check) checkSessions() (err error) {
	m := c.m
	if m.sessions.Len() > m.pulses.Len() || m.sessions.Len() != len(m.live) || m.sessions.Len() != m.sessionEnds.Len() ||
		m.sessions.Len() != len(m.byName)+len(m.byClient) {
		return fmt.Errorf("%d sessions, %d pulses, %d derived, %d timers", m.sessions.Len(), m.pulses.Len(), len(m.live), m.sessionEnds.Len())
	}
	cover := map[coverKey]int{}
	m.sessions.Scan(func(id uint64, s *session) bool {
		use := idleWorker.clone(s)
		live := m.live[id]
		if p, _ := m.pulses.Get(id); live.session != s || live.pulse != p || len(live.leases) != len(live.fences) {
			err = fmt.Errorf("the derived state of session %d is out of date", id)
			return false
		}
		for _, fence := range live.fences {
			cl, ok := m.claims.Get(fence)
			if !ok || cl.session != id {
				err = fmt.Errorf("session %d lists claim %d", id, fence)
				return false
			}
			rec, _ := m.jobs.Find(cl.job)
			uses := usesOf(rec.Job)
			use.count(&s.capacity, cl.lane, &uses, 1)
		}
		if err = checkUse(s, use, &live.workerUse); err != nil {
			return false
		}
		for _, queue := range served(s) {
			if !s.draining {
				cover[coverKey{queue, s.user, s.scope.ID()}]++
			}
		}
		return true
	})
	for key, n := range cover {
		if m.cover[key] != n && err == nil {
			err = fmt.Errorf("%d workers serve a queue, %d counted", n, m.cover[key])
		}
	}
	if err == nil && len(cover) != len(m.cover) {
		err = fmt.Errorf("%d sorts of workers, %d counted", len(cover), len(m.cover))
	}
	return err
}

func (c *check) checkBytes() error {
	m := c.m
	for _, a := range m.answers {
		c.bytes += answerBytes(a.whole().result)
	}
	m.keys.Scan(func(id string, _ *logv1.KeyRecord) bool { c.bytes += keyBytes(id); return true })
	c.bytes += m.keyLog.bytes()
	if c.bytes != m.bytes || m.keyEnds.Len() != m.keys.Len() || m.keyLog.index.Len() != m.keyLog.len() {
		return fmt.Errorf("%d bytes, counted %d; %d keys, %d timers", c.bytes, m.bytes, m.keys.Len(), m.keyEnds.Len())
	}
	return nil
}

// coordinatorCheck is a coordinator counted anew.
type coordinatorCheck struct {
	coordination
	line []scheduler.Job // pending
}

func (c *check) coordinator(name string) *coordinatorCheck {
	if c.coordinators[name] == nil {
		c.coordinators[name] = &coordinatorCheck{}
	}
	return c.coordinators[name]
}

// coordinatedClaim notes a live claim: there is at most one of a coordinator (I10).
func (c *check) coordinatedClaim(fence uint64, j *logv1.Job) error {
	if j.Coordinator == "" {
		return nil
	}
	one := c.coordinator(j.Coordinator)
	if one.busy != 0 {
		return fmt.Errorf("coordinator %s has two live claims, %d and %d", j.Coordinator, one.busy, fence)
	}
	one.busy = fence
	return nil
}

// coordinatedJob notes a job that is not settled.
func (c *check) coordinatedJob(j *logv1.Job) {
	if j.Coordinator == "" {
		return
	}
	one := c.coordinator(j.Coordinator)
	one.jobs++
	if j.State == pending {
		one.line = append(one.line, boardJob(j))
	}
}

// checkCoordinators compares what is kept, and the board's view, with the jobs, the claims and the members.
func (c *check) checkCoordinators() error {
	m := c.m
	m.members.Scan(func(x membership) bool { c.coordinator(x.coordinator).members++; return true })
	for _, name := range sortedKeys(c.coordinators) {
		want := c.coordinators[name]
		if have, _ := m.coordinators.Get(name); have != want.coordination {
			return fmt.Errorf("coordinator %s is %+v, should be %+v", name, have, want.coordination)
		}
		slices.SortFunc(want.line, func(a, b scheduler.Job) int {
			return cmp.Or(cmp.Compare(a.Due, b.Due), cmp.Compare(a.ID, b.ID))
		})
		if m.board.WaitingOf(name) != len(want.line) {
			return fmt.Errorf("coordinator %s: %d jobs wait, %d on the board", name, len(want.line), m.board.WaitingOf(name))
		}
		for i, j := range want.line {
			if stands := i == 0 && want.busy == 0; m.board.Stands(j.ID) != stands && (j.Key == "" || !stands) {
				return fmt.Errorf("coordinator %s: job %d is number %d, busy with %d, and stands in the lines: %v", name, j.ID, i+1, want.busy, !stands)
			}
		}
		if head, stands, found := m.board.Head(name); found != (len(want.line) > 0) || found && (head != want.line[0].ID || stands != (want.busy == 0)) {
			return fmt.Errorf("coordinator %s: the head is %d, %v", name, head, stands)
		}
	}
	if len(c.coordinators) != m.coordinators.Len() {
		return fmt.Errorf("%d coordinators, %d derived", len(c.coordinators), m.coordinators.Len())
	}
	return nil
}

// farOffset is beyond every offset that output reaches.
const farOffset = uint64(1) << 62

// checkOutput: every stream belongs to a job and an attempt that was, its chunks follow each other up to its last piece, and what is kept
// is counted.
func (c *check) checkOutput() (err error) {
	m := c.m
	kept, streams := map[uint64]int64{}, map[uint64]int{}
	var chunks []piece
	m.chunks.Scan(func(p piece) bool { chunks = append(chunks, p); return true })
	m.streams.Scan(func(last piece) bool {
		rec, ok := m.jobs.Find(last.job)
		if !ok || last.attempt < 1 || last.attempt > rec.Job.Attempt || last.data.Len() >= leastChunk || last.offset >= farOffset {
			err = fmt.Errorf("a stream of attempt %d of job %d, with a last piece of %d bytes at %d", last.attempt, last.job, last.data.Len(), last.offset)
			return false
		}
		for i := 0; len(chunks) > 0 && !streamLess(last, chunks[0]); i++ {
			p, next := chunks[0], last
			if chunks = chunks[1:]; len(chunks) > 0 && !streamLess(last, chunks[0]) {
				next = chunks[0]
			}
			if streamLess(p, last) || p.data.Len() == 0 || p.data.Len() > mostChunk || p.offset >= farOffset || p.end() != next.offset {
				err = fmt.Errorf("chunk %d of attempt %d of job %d holds %d bytes at %d", i, p.attempt, p.job, p.data.Len(), p.offset)
				return false
			}
			kept[p.job] += int64(p.data.Len())
			c.bytes += int64(p.data.Len() + chunkOverhead)
		}
		kept[last.job] += int64(last.data.Len())
		c.bytes += int64(last.data.Len() + streamOverhead)
		if streams[last.job]++; streams[last.job] > mostStreams {
			err = fmt.Errorf("job %d has %d streams", last.job, streams[last.job])
		}
		return err == nil
	})
	if err != nil {
		return err
	}
	for job, n := range kept {
		if have, ok := m.kept[job]; !ok || have != n {
			return fmt.Errorf("job %d keeps %d bytes of output, %d are counted", job, n, have)
		}
	}
	if len(chunks) > 0 || len(kept) != len(m.kept) {
		return fmt.Errorf("%d chunks without a stream; %d jobs have output, %d are counted", len(chunks), len(kept), len(m.kept))
	}
	return nil
}

// checkDecisions: fences rise with epoch and index, which Decisions rests on.
func (c *check) checkDecisions() (err error) {
	m := c.m
	var epoch uint32
	var index uint64
	m.decisions.Scan(func(fence uint64, d *logv1.DecisionRecord) bool {
		if d.GetEpoch() != epoch {
			index = 0
		}
		mine := d.GetEpoch() == m.epoch
		if uint64(d.GetEpoch()) != fence>>fenceBits || d.GetEpoch() > m.epoch || d.GetIndex() < index ||
			mine && (d.GetIndex() > m.index || fence&(1<<fenceBits-1) > m.lastClaim) {
			err = fmt.Errorf("a decision about claim %d in epoch %d at %d", fence, d.GetEpoch(), d.GetIndex())
		}
		epoch, index = d.GetEpoch(), d.GetIndex()
		return err == nil
	})
	if err == nil && m.decisions.Len() > mostDecisions {
		err = fmt.Errorf("%d decisions", m.decisions.Len())
	}
	return err
}

// checkSteps of one job.
func checkSteps(r *jobRec) error {
	if len(r.Steps) == 0 {
		return nil
	}
	if p, err := readSteps(r.Steps, make([][]byte, 0, 4)); err != nil || len(p.steps) > mostSteps || len(p.steps) == 0 {
		return fmt.Errorf("job %d has %d steps: %v", r.Job.Id, len(p.steps), err)
	} else if !p.readable() {
		return fmt.Errorf("a step of job %d cannot be read", r.Job.Id)
	}
	return nil
}
