package fsm_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// limits of the job: its own, else its queue's, else the cluster's.
func (n *naive) limits(j *naiveJob) *logv1.Limits {
	l := proto.Clone(n.settings.GetLimits()).(*logv1.Limits)
	if q := n.queues[j.spec.GetQueue()]; q != nil && q.settings.GetLimits() != nil {
		proto.Merge(l, q.settings.GetLimits())
	}
	if j.spec.GetLimits() != nil {
		proto.Merge(l, j.spec.GetLimits())
	}
	n.yieldToSpecific(j, l)
	if q := n.queues[j.spec.GetQueue()]; q != nil {
		if most := q.settings.GetMaxRunCeilingMs(); most > 0 && (l.GetMaxRunMs() == 0 || l.GetMaxRunMs() > most) {
			l.MaxRunMs = &most
		}
		if most := q.settings.GetLeaseCeilingMs(); most > 0 && l.GetLeaseMs() > most {
			l.LeaseMs = &most
		}
		if most := q.settings.GetMaxAttemptsCeiling(); most > 0 && l.GetMaxAttempts() > most {
			l.MaxAttempts = &most
		}
	}
	return l
}

func (n *naive) enqueue(e *logv1.Enqueue) string {
	var out []string
	refused := false
	before := n.fork(e.GetAllOrNothing())
	n.unborn = (n.nextJob + 1) * uint64(count(e.GetAllOrNothing()))
	for _, spec := range e.GetJobs() {
		text := n.enqueueOne(proto.Clone(n.filled(spec)).(*logv1.NewJob))
		refused = refused || strings.HasPrefix(text, "(")
		out = append(out, text)
	}
	if refused && e.GetAllOrNothing() {
		before()
		for i, text := range out {
			if !strings.HasPrefix(text, "(") {
				out[i] = "(refused not_all)"
			}
		}
	}
	for ; len(n.deferred) > 0; n.deferred = n.deferred[1:] {
		n.deferred[0]()
	}
	return "jobs " + strings.Join(out, " ")
}

// fork returns a function that undoes what enqueues do after it.
func (n *naive) fork(wanted bool) func() {
	if !wanted {
		return func() {}
	}
	place, next := n.place, n.nextJob
	queues, keys := map[string]bool{}, map[string]bool{}
	for name := range n.queues {
		queues[name] = true
	}
	for key := range n.keys {
		keys[key] = true
	}
	users, minutes, turns := maps.Clone(n.users), maps.Clone(n.minutes), maps.Clone(n.turns)
	gates, accounts := maps.Clone(n.flow.gates), maps.Clone(n.accounts)
	undoLinks := n.forkLinks()
	return func() {
		undoLinks()
		n.users, n.minutes, n.turns, n.flow.gates, n.accounts = users, minutes, turns, gates, accounts
		for id := next + 1; id <= n.nextJob; id++ {
			delete(n.jobs, id)
		}
		n.place, n.nextJob = place, next
		for name := range n.queues {
			if !queues[name] {
				delete(n.queues, name)
			}
		}
		for key := range n.keys {
			if !keys[key] {
				delete(n.keys, key)
			}
		}
	}
}

func (n *naive) enqueueOne(spec *logv1.NewJob) string {
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(spec)
	if err != nil {
		panic(err)
	}
	if spec.GetCoordinator() != "" && !validName(spec.GetCoordinator()) || isContradictory(spec) {
		return "(refused invalid)"
	}
	if !n.mayEnqueue(spec) {
		return "(refused outside_key)"
	}
	if spec.GetQueue() == "" {
		spec.Queue = "default"
	}
	key := spec.GetUser() + "\x00" + spec.GetIdempotencyKey()
	if spec.GetIdempotencyKey() != "" {
		if k, ok := n.keys[key]; ok {
			if k.body != string(body) {
				return "(refused key_reused)"
			}
			return fmt.Sprintf("%d(deduplicated)", k.job)
		}
	}
	if spec.GetIdempotencyKey() != "" && n.isFull("max_idempotency_keys", n.settings.MaxIdempotencyKeys) {
		return "(refused state_full)"
	}
	j, refusal, suffix := n.holderOf(spec), n.checkReferences(spec), ""
	switch {
	case refusal != "":
	case j != nil:
		refusal, suffix = n.duplicate(j, spec), "(deduplicated)"
	default:
		j, refusal = n.create(spec)
	}
	if refusal != "" {
		return "(refused " + refusal + ")"
	}
	if spec.GetIdempotencyKey() != "" {
		n.keys[key] = &naiveKey{j.id, string(body), n.wall, naiveOwner{user: spec.GetUser()}, n.highest >= 10}
		if n.highest >= 8 {
			n.keys[key].owner.by = n.by
		}
	}
	return fmt.Sprint(j.id) + suffix
}

func (n *naive) create(spec *logv1.NewJob) (j *naiveJob, refusal string) {
	if refusal := n.admit(spec, n.by, false); refusal != "" {
		return nil, refusal
	}
	j = n.newJob(spec, 0, n.by)
	spec = proto.CloneOf(spec)
	spec.DelayMs += spec.GetLimits().GetDebounceMs()
	n.join(j, spec)
	due := spec.GetRunAtMs()
	if spec.GetDelayMs() > 0 {
		due = n.wall + spec.GetDelayMs()
	}
	if waits := n.link(j); waits || due > n.wall {
		j.state, j.due, j.placed, j.startBy = logv1.State_STATE_SCHEDULED, due*count(due > n.wall), 0, 0
		n.step(j, nil, map[bool]string{true: "blocked", false: "delayed"}[waits], j.due)
	} else {
		n.step(j, nil, "enqueued", 0)
		n.startsWaiting(j)
	}
	return j, ""
}

func (n *naive) priorityOf(spec *logv1.NewJob, atFront bool) int32 {
	prio := spec.GetPriority()
	if atFront {
		top, found := n.frontPriority(spec.GetQueue(), spec.GetUser())
		if !found {
			top = 0
		}
		prio = int32(min(int64(top)+1, 1<<31-1))
	}
	if most := n.queues[spec.GetQueue()].settings.PriorityCeiling; most != nil {
		prio = min(prio, *most)
	}
	return prio
}

func (n *naive) newJob(spec *logv1.NewJob, retryOf uint64, by string) *naiveJob {
	prio := n.priorityOf(spec, spec.GetInsertFront() && retryOf == 0)
	n.nextJob++
	n.place++
	j := &naiveJob{id: n.nextJob, spec: spec, prio: prio, place: n.place, state: logv1.State_STATE_PENDING, excl: map[string]*naiveExclusion{}, retryOf: retryOf,
		made: n.wall, placed: n.wall, streams: map[int][]byte{}, by: by, exact: n.highest >= 8}
	n.begin(j)
	n.keepAffinity(j)
	n.jobs[j.id] = j
	n.review(n.gatesOf(spec)...)
	return j
}

func (n *naive) frontPriority(queue, user string) (top int32, found bool) {
	fifo := n.mode(queue) == logv1.Mode_MODE_FIFO
	for _, j := range n.jobs {
		if j.state == logv1.State_STATE_PENDING && j.spec.GetQueue() == queue && (!found || j.prio > top) &&
			((fifo || j.spec.GetUser() == user) && n.coordinatorLets(j) || n.rules >= 6 && j.coordinator != "") {
			top, found = j.prio, true
		}
	}
	return top, found
}

// pend puts the job into its line again; every exclusion of it counts anew.
func (n *naive) pend(j *naiveJob, newPlace bool) {
	if n.endsSuperseded(j) {
		return
	}
	if newPlace {
		n.place++
		j.place, j.placed = n.place, n.wall
	}
	j.state, j.due = logv1.State_STATE_PENDING, 0
	n.begin(j)
	n.startsWaiting(j)
	for _, x := range j.excl {
		x.until = n.wall + n.limits(j).GetExclusionWindowMs()
	}
}

// final ends the job for good.
func (n *naive) final(j *naiveJob, s logv1.State) {
	j.state, j.finished, j.passed, j.holder = s, n.wall, false, nil
	n.leftLine(j)
	n.jobEnded(j)
}

func isFinal(s logv1.State) bool { return s >= logv1.State_STATE_SUCCEEDED }

// exclude notes that the worker failed or lost the job; beyond 100 its oldest is lifted.
func (n *naive) exclude(j *naiveJob, worker string) {
	n.excluded++
	j.excl[worker] = &naiveExclusion{until: 1 << 62, age: n.excluded}
	var held []*naiveJob
	for _, other := range n.jobs {
		if other.excl[worker] != nil && !isFinal(other.state) {
			held = append(held, other)
		}
	}
	sort.Slice(held, func(a, b int) bool { return held[a].excl[worker].age < held[b].excl[worker].age })
	for ; len(held) > 100; held = held[1:] {
		delete(held[0].excl, worker)
	}
}

// again is what follows a failed or lost run: another attempt after delay, or the state last.
func (n *naive) again(c *naiveClaim, delay func() int64, last logv1.State, never bool, retry, end string) {
	j := c.job
	j.charged++
	if never || j.charged >= int(n.limits(j).GetMaxAttempts()) {
		n.step(j, c, end, 0)
		n.final(j, last)
		return
	}
	n.exclude(j, c.session.name)
	d := delay()
	if d > 0 {
		n.step(j, c, retry, n.wall+d)
		if !n.endsSuperseded(j) {
			j.state, j.due = logv1.State_STATE_SCHEDULED, n.wall+d
		}
		return
	}
	n.step(j, c, retry, 0)
	n.pend(j, true)
}

func (n *naive) backoff(j *naiveJob) int64 {
	l := n.limits(j)
	d := l.GetBackoffFirstMs()
	for range j.charged - 1 {
		d = min(d*int64(l.GetBackoffFactorPercent())/100, l.GetBackoffMostMs())
	}
	return min(d, l.GetBackoffMostMs())
}

func (n *naive) cancel(id uint64) string {
	j, ok := n.jobs[id]
	if !ok {
		return "refused unknown_job"
	}
	did := n.cancelJob(j, "cancelled")
	return fmt.Sprintf("cancel did=%v state=%s", did, stateText(j.state))
}

func (n *naive) retry(id uint64, payload *logv1.Payload) string {
	j, ok := n.jobs[id]
	if !ok {
		return "refused unknown_job"
	}
	switch j.state {
	case logv1.State_STATE_FAILED, logv1.State_STATE_TIMED_OUT, logv1.State_STATE_CANCELLED:
	default:
		return "refused wrong_state"
	}
	spec := proto.Clone(j.spec).(*logv1.NewJob)
	spec.Priority = j.prio
	spec.IdempotencyKey = ""
	if payload != nil {
		spec.Payload = payload.GetData()
		if !n.mayEnqueue(spec) {
			return "refused outside_key"
		}
		if refusal := n.limit(proto.CloneOf(spec), n.key, true); refusal != "" {
			return "refused " + refusal
		}
	}
	if refusal := n.admit(spec, n.by, true); refusal != "" {
		return "refused " + refusal
	}
	made := n.newJob(spec, j.id, n.by)
	if made.startBy != 0 {
		made.startBy, spec.Limits = 0, cmp.Or(spec.Limits, &logv1.Limits{})
		spec.Limits.StartWithinMs = proto.Int64(0)
	}
	made.coordinator, made.firstDue = j.coordinator, n.wall
	n.step(made, nil, "enqueued", 0)
	n.startsWaiting(made)
	n.step(j, nil, "retried_by_hand", 0)
	j.retried = true
	return fmt.Sprintf("retried as job %d", made.id)
}

func (n *naive) setQueue(c *logv1.SetQueue) string {
	q := n.queues[c.GetName()]
	if q == nil {
		if c.Paused != nil {
			return "refused unknown_queue"
		}
		if n.isFull("max_queues", n.settings.MaxQueues) {
			return "refused state_full"
		}
		q = &naiveQueue{name: c.GetName(), settings: &logv1.QueueSettings{}}
	}
	if _, refusal := n.resolve(c.GetSettings().GetLimits().GetLimitedBy(), q.name, false, nil, false); refusal != "" {
		return "refused " + refusal
	}
	n.queues[q.name] = q
	if c.GetSettings() != nil {
		proto.Merge(q.settings, c.GetSettings())
	}
	if c.Paused != nil {
		q.paused = c.GetPaused()
		q.operatorPaused = q.paused && (q.operatorPaused || n.key == nil)
	}
	counts := map[logv1.State]int64{}
	for _, j := range n.jobs {
		if j.spec.GetQueue() == q.name {
			counts[j.state]++
		}
	}
	return "queue " + queueText(&logv1.Queue{Name: q.name, Paused: q.paused, Counts: &logv1.Counts{
		Scheduled: counts[1], Pending: counts[2], Running: counts[3], Succeeded: counts[4], Failed: counts[5], TimedOut: counts[6], Cancelled: counts[7]}})
}

func (n *naive) deleteQueue(name string) string {
	if n.queues[name] == nil {
		return "refused unknown_queue"
	}
	for _, j := range n.jobs {
		if j.spec.GetQueue() == name && (n.rules < 6 || !isFinal(j.state) || n.claimOf(j) != nil) {
			return "refused queue_not_empty"
		}
	}
	for _, s := range n.schedules {
		if t := s.def.GetTemplate().GetQueue(); t == name || t == "" && name == "default" {
			return "refused queue_not_empty"
		}
	}
	kept := n.queues[name].settings
	n.deleted[name] = &naiveQueue{name: name, settings: &logv1.QueueSettings{RetentionMs: kept.RetentionMs, RetentionJobs: kept.RetentionJobs}}
	delete(n.queues, name)
	n.dropLines(func(l naiveLine) bool { return l.name == name })
	return "done"
}

// open registers a worker or opens a client's session; fresh holds what the caller said.
func (n *naive) open(fresh *naiveSession, gone bool) string {
	foreign := func(s *naiveSession) bool { return n.key != nil && s.by != n.by }
	for _, s := range n.sessions {
		if !s.ended && s.worker && fresh.worker && s.name == fresh.name && foreign(s) && s.by != "" {
			return "refused not_yours"
		}
	}
	for _, id := range sortedKeys(n.sessions) {
		s := n.sessions[id]
		if s.worker != fresh.worker || s.name != fresh.name || s.ended && !s.replaced && s.nonce == fresh.nonce {
			continue
		}
		if s.nonce == fresh.nonce {
			if s.replaced {
				return "refused session_replaced"
			}
			if foreign(s) && s.worker {
				continue
			} else if foreign(s) {
				return "refused not_yours"
			}
			s.heard = n.lease
			return describeValue(&logv1.Result{Value: &logv1.Result_Session{Session: &logv1.SessionResult{
				Session: s.id, Existing: true, Fences: n.fencesOf(s), Lanes: s.lanes}}})
		}
	}
	replaces := false
	for _, s := range n.sessions {
		replaces = replaces || !s.ended && s.worker && fresh.worker && s.name == fresh.name
	}
	if !replaces && n.overQuota("max_sessions", n.by, n.key.GetQuota().GetMaxSessions()) {
		return "refused quota_exceeded"
	}
	if fresh.worker {
		if refusal := n.bind(fresh); refusal != "" {
			return refusal
		}
	}
	for _, id := range sortedKeys(n.sessions) {
		s := n.sessions[id]
		if !fresh.worker || !s.worker || s.name != fresh.name || s.ended && foreign(s) && s.by != "" {
			continue
		}
		if !s.ended && !s.replaced && gone {
			for _, fence := range n.fencesOf(s) {
				n.lose(n.claims[fence], "worker_gone")
			}
		}
		s.ended = true
		s.replaced = s.replaced || s.nonce != fresh.nonce
	}
	n.nextSession++
	fresh.by = n.by
	fresh.id, fresh.heard, fresh.lowest, fresh.answers = n.nextSession, n.lease, 0, map[uint64]*naiveAnswer{}
	n.sessions[fresh.id] = fresh
	return fmt.Sprintf("session %d", fresh.id)
}

func (n *naive) fencesOf(s *naiveSession) (out []uint64) {
	for _, fence := range sortedKeys(n.claims) {
		if n.claims[fence].session == s {
			out = append(out, fence)
		}
	}
	return out
}

func (n *naive) drain(d *logv1.Drain) string {
	s, refusal := n.live(d.GetSession())
	if refusal != "" {
		return refusal
	}
	if !s.worker {
		return "refused not_a_worker"
	}
	s.draining = !d.GetUndo()
	return fmt.Sprintf("drain running=%d", len(n.fencesOf(s)))
}

func (n *naive) deregister(id uint64) string {
	s, refusal := n.live(id)
	if refusal != "" {
		return refusal
	}
	out := "release"
	for _, fence := range n.fencesOf(s) {
		out += n.releaseOne(s, fence)
	}
	s.ended = true
	if out == "release" {
		return "done"
	}
	return out
}

// lose ends a claim whose lease or run limit ended, or whose worker is gone.
func (n *naive) lose(c *naiveClaim, why string) {
	n.drop(c)
	if c.job.state != logv1.State_STATE_RUNNING {
		n.step(c.job, c, why, 0)
		n.jobSettled(c.job)
		return
	}
	if why != "worker_gone" {
		n.track(c, false)
	}
	if n.highest >= 9 {
		c.job.loss = lossErrors[why]
	}
	fail := n.limits(c.job).GetOnTimeout() == logv1.OnTimeout_ON_TIMEOUT_FAIL
	n.again(c, func() int64 { return 0 }, logv1.State_STATE_TIMED_OUT, fail, why+"_retry", why)
}

// timers runs what is due: by (end, fence), (end, session), (end, job), then retention.
func (n *naive) timers() {
	type end struct {
		at int64
		id uint64
	}
	var claims, sessions, jobs []end
	n.reviewAll()
	n.reviewLimitHolds(true, func(_ naiveHoldID, h *naiveHold) bool { return h.due != 0 && h.due <= n.lease })
	for fence, c := range n.claims {
		at := c.ends
		if c.runEnd > 0 {
			at = min(at, c.runEnd)
		}
		claims = append(claims, end{at, fence})
	}
	for id, s := range n.sessions {
		longest := n.settings.GetLimits().GetLeaseMs()
		for _, fence := range n.fencesOf(s) {
			longest = max(longest, n.claims[fence].length)
		}
		if !s.ended {
			sessions = append(sessions, end{s.heard + 3*longest, id})
		}
	}
	for id, j := range n.jobs {
		if j.state == logv1.State_STATE_SCHEDULED && !j.isBlocked() {
			jobs = append(jobs, end{j.due, id})
		}
	}
	run := func(list []end, clock int64, do func(uint64)) {
		sort.Slice(list, func(i, k int) bool {
			return list[i].at < list[k].at || list[i].at == list[k].at && list[i].id < list[k].id
		})
		for _, e := range list {
			if e.at <= clock {
				do(e.id)
			}
		}
	}
	run(claims, n.lease, func(fence uint64) {
		why := "lease_ended"
		if c := n.claims[fence]; c.runEnd > 0 && c.runEnd <= c.ends {
			why = "run_limit"
		}
		n.lose(n.claims[fence], why)
	})
	run(sessions, n.lease, func(id uint64) { n.sessions[id].ended = true })
	n.expireAll()
	n.expireUnsealed()
	run(jobs, n.wall, func(id uint64) {
		if isFinal(n.jobs[id].state) { // it has just expired
			return
		}
		n.step(n.jobs[id], nil, "due", 0)
		n.pend(n.jobs[id], true)
	})
	n.expireKeys()
	for key, k := range n.keys {
		if k.made+86_400_000 <= n.wall {
			delete(n.keys, key)
		}
	}
	n.retain()
}

// retain deletes final jobs without a live claim by age, then the oldest beyond the number of their queue.
func (n *naive) retain() {
	for before := -1; before != len(n.jobs); n.retainOnce() { // a deleted job releases its prerequisites
		before = len(n.jobs)
	}
}

func (n *naive) retainOnce() {
	live := map[uint64]bool{}
	for _, c := range n.claims {
		live[c.job.id] = true
	}
	queues := slices.Collect(maps.Values(n.queues))
	for name, q := range n.deleted {
		if n.queues[name] == nil {
			queues = append(queues, q)
		}
	}
	for _, q := range queues {
		age, number := n.settings.GetRetentionMs(), n.settings.GetRetentionJobs()
		if q.settings.RetentionMs != nil {
			age = q.settings.GetRetentionMs()
		}
		if q.settings.RetentionJobs != nil {
			number = q.settings.GetRetentionJobs()
		}
		var final []*naiveJob
		for _, j := range n.jobs {
			if j.spec.GetQueue() == q.name && isFinal(j.state) && !live[j.id] && !n.isKept(j) {
				final = append(final, j)
			}
		}
		sort.Slice(final, func(i, k int) bool {
			return final[i].finished < final[k].finished || final[i].finished == final[k].finished && final[i].id < final[k].id
		})
		newer := map[bool]int64{}
		for _, j := range slices.Backward(final) {
			failure := n.highest >= 10 && (j.state == logv1.State_STATE_FAILED || j.state == logv1.State_STATE_TIMED_OUT || j.blamed != 0)
			newer[failure]++
			old := j.finished+age <= n.wall || newer[failure] > number
			if old && (n.highest < 6 || j.finished+10_000 <= n.wall) {
				n.remove(j)
			}
		}
	}
}
