package fsm_test

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (n *naive) mode(queue string) logv1.Mode {
	if !n.settings.GetMultiUser() {
		return logv1.Mode_MODE_FIFO
	}
	if q := n.queues[queue]; q != nil && q.settings.GetMode() != logv1.Mode_MODE_UNSPECIFIED {
		return q.settings.GetMode()
	}
	return n.settings.GetDefaultMode()
}

func (n *naive) claim(session uint64, lane uint32) string {
	s, refusal := n.live(session)
	if refusal != "" {
		return refusal
	}
	for {
		switch empty, p := n.choose(s, lane); {
		case p.job == nil:
			return empty
		case n.isOverdue(p.job):
			n.expire(p.job)
		case n.holdsLimitInstead(p):
		case !n.holdsInstead(s, lane, p.job):
			return n.take(p, s, lane)
		}
	}
}

// choose is the rule of a claim; it changes nothing.
func (n *naive) choose(s *naiveSession, lane uint32) (empty string, p naivePick) {
	switch {
	case !s.worker:
		return "refused not_a_worker", p
	case int(lane) >= len(s.lanes):
		return "refused unknown_lane", p
	case s.draining:
		return "draining", p
	}
	if s.room(n.load(s), lane).slots == 0 {
		return "at_capacity", p
	}
	return "nothing", n.next(s, lane)
}

// mayTake says whether the job stands in a line for this worker now, memory, resources, whole limits and the queue's max_running aside.
func (n *naive) mayTake(j *naiveJob, s *naiveSession) bool {
	return n.stands(j) && !n.queues[j.spec.GetQueue()].paused && (s.user == "" || s.user == j.spec.GetUser()) && !n.isExcluded(j, s) &&
		s.handles(j) && !n.isBackedOff(j, s)
}

// stands is mayTake for any worker, also in a paused queue.
func (n *naive) stands(j *naiveJob) bool {
	q := n.queues[j.spec.GetQueue()]
	if j.state != logv1.State_STATE_PENDING || !n.coordinatorLets(j) || !n.ownGatesLet(j) {
		return false
	}
	var ofUserInQueue, ofUser int64
	for _, c := range n.claims {
		sameQueue, sameUser := c.job.spec.GetQueue() == j.spec.GetQueue(), c.job.spec.GetUser() == j.spec.GetUser()
		ofUser += count(sameUser)
		ofUserInQueue += count(sameQueue && sameUser)
	}
	room := func(limit *int64, used int64) bool { return limit == nil || *limit <= 0 || used < *limit }
	return room(q.settings.MaxRunningPerUser, ofUserInQueue) && room(n.settings.MaxRunningPerUser, ofUser)
}

func (s *naiveSession) handles(j *naiveJob) bool {
	if s.bound != nil && !allows(s.bound, j.spec.GetQueue(), j.spec.GetUser(), j.spec.GetKind()) {
		return false
	}
	return len(s.kinds) == 0 || slices.Contains(s.kinds, j.spec.GetKind())
}

func count(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// isExcluded: the worker failed or lost the job, the window is open, and another live worker could take it.
func (n *naive) isExcluded(j *naiveJob, s *naiveSession) bool {
	active := func(name string) bool { x := j.excl[name]; return x != nil && x.until > n.wall }
	if !active(s.name) {
		return false
	}
	for _, other := range n.sessions {
		if n.highest >= 9 {
			if !active(other.name) && n.isAlternative(j, other, j.excl[s.name].until-n.limits(j).GetExclusionWindowMs()) {
				return true
			}
			continue
		}
		if !other.worker || other.ended || other.replaced || other.draining || active(other.name) || other.user != "" && other.user != j.spec.GetUser() ||
			!other.handles(j) {
			continue
		}
		for _, l := range other.lanes {
			for _, name := range l.GetChain() {
				if name == "*" || name == j.spec.GetQueue() {
					return true
				}
			}
		}
	}
	return false
}

// first is the next job of the line among those that may be taken.
func (n *naive) first(of naiveLine, may []*naiveJob) *naiveJob {
	var best *naiveJob
	line, mode, better := of.name, n.mode(of.name), (*naiveJob).goesBefore
	if of.limit != "" {
		mode = share
	}
	users := map[string]*naiveJob{} // best job of each user
	parts := map[string]*naiveJob{} // best job of each user, queue and size
	for _, j := range may {
		if line != "*" && j.spec.GetQueue() != line || of.limit != "" && !strings.HasPrefix(j.spec.GetLimits().GetLimitedBy(), of.limit+"\n") {
			continue
		}
		if best == nil || better(j, best) {
			best = j
		}
		if u := j.spec.GetUser(); users[u] == nil || better(j, users[u]) {
			users[u] = j
		}
		part := j.part()
		if parts[part] == nil || better(j, parts[part]) {
			parts[part] = j
		}
	}
	if mode == logv1.Mode_MODE_FIFO || best == nil {
		return best
	}
	var next string
	var least []uint64
	for user := range users {
		turn, place := n.turns[line+"\x00"+user], ^uint64(0)
		for part, j := range parts {
			if strings.HasPrefix(part, user+"\x00") {
				place = min(place, j.place)
			}
		}
		rank := []uint64{uint64(count(mode == share) * n.balance(of, user)), turn * uint64(count(of.limit == "")), place}
		if least == nil || slices.Compare(rank, least) < 0 {
			next, least = user, rank
		}
	}
	return users[next]
}

func (n *naive) take(p naivePick, s *naiveSession, lane uint32) string {
	j, line := p.job, p.line
	n.counter++
	fence := 1<<40 | n.counter
	l := n.limits(j)
	c := &naiveClaim{fence: fence, job: j, session: s, lane: lane, length: l.GetLeaseMs(), ends: n.lease + l.GetLeaseMs()}
	if l.GetMaxRunMs() > 0 {
		c.runEnd = n.lease + l.GetMaxRunMs()
	}
	n.decide(p, s, lane, fence, n.charge(c, p))
	n.claims[fence] = c
	s.load(lane, p, n.lease)
	if n.rules >= 6 && j.outcome != "" {
		j.earlier = append(j.earlier, naiveFinish{j.last, j.outcome, j.answer})
		j.earlier = j.earlier[max(0, len(j.earlier)-8):]
	}
	j.state, j.last, j.outcome, j.progress = logv1.State_STATE_RUNNING, fence, "", ""
	j.passed, j.holder = false, nil
	n.leftLine(j)
	for _, id := range []uint64{p.overtook, p.bypassed * uint64(count(p.bypass == logv1.Bypass_BYPASS_AFFINITY))} {
		if _, known := n.overtaken[n.jobs[id]]; id != 0 && !known && n.highest >= 9 {
			n.overtaken[n.jobs[id]] = n.lease
		}
	}
	j.attempt++
	j.ownsKey = j.ownsKey && j.spec.GetLimits().GetUniqueUntil() == logv1.UniqueUntil_UNIQUE_UNTIL_ENDED
	c.attempt = j.attempt
	n.spend(c)
	n.step(j, c, "claimed", 0)
	n.jobStarted(j)
	if s.user == "" {
		n.turns[line+"\x00"+j.spec.GetUser()] = fence
	}
	return describeClaim(&logv1.ClaimResult{Fence: fence, Lane: lane, LeaseMs: l.GetLeaseMs(), HeartbeatMs: min(l.GetHeartbeatMs(), l.GetLeaseMs()/3), MaxRunMs: l.GetMaxRunMs(),
		Job: &logv1.Job{Id: j.id, Kind: j.spec.GetKind(), Queue: j.spec.GetQueue(), User: j.spec.GetUser(), Attempt: int32(j.attempt)}})
}

// held returns the session's live claim with this number.
func (n *naive) held(s *naiveSession, fence uint64) *naiveClaim {
	if c := n.claims[fence]; c != nil && c.session == s {
		return c
	}
	return nil
}

func (n *naive) heartbeat(h *logv1.Heartbeat) string {
	s, refusal := n.live(h.GetSession())
	if refusal != "" {
		return refusal
	}
	res := &logv1.HeartbeatResult{Draining: s.draining}
	listed := map[uint64]bool{}
	for _, fence := range h.GetFences() {
		listed[fence] = true
		status := logv1.ClaimStatus_CLAIM_STATUS_LOST
		if c := n.held(s, fence); c != nil {
			status = logv1.ClaimStatus_CLAIM_STATUS_OK
			if c.job.state == logv1.State_STATE_CANCELLED {
				status = logv1.ClaimStatus_CLAIM_STATUS_CANCELLED
			}
			c.ends = n.lease + c.length
			n.chargeRun(c, false)
		}
		res.Statuses = append(res.Statuses, status)
	}
	for _, fence := range sortedKeys(n.claims) {
		if n.claims[fence].session == s && !listed[fence] {
			res.Unlisted = append(res.Unlisted, fence)
		}
	}
	return describeValue(&logv1.Result{Value: &logv1.Result_Heartbeat{Heartbeat: res}})
}

func (n *naive) release(r *logv1.Release) string {
	s, refusal := n.live(r.GetSession())
	if refusal != "" {
		return refusal
	}
	out := "release"
	for _, fence := range r.GetFences() {
		out += n.releaseOne(s, fence)
	}
	return out
}

func (n *naive) releaseOne(s *naiveSession, fence uint64) string {
	c := n.held(s, fence)
	if c == nil {
		return " lost"
	}
	n.drop(c)
	if c.job.state == logv1.State_STATE_CANCELLED {
		n.step(c.job, c, "let_go", 0)
		n.jobSettled(c.job)
		return " cancelled"
	}
	n.step(c.job, c, "released", 0)
	n.pend(c.job, false)
	return " ok"
}

func (n *naive) finish(f *logv1.Finish, part func(func() string)) string {
	s, refusal := n.live(f.GetSession())
	if refusal != "" {
		return refusal
	}
	if c := n.held(s, f.GetFence()); c != nil && !n.takeRest(c, f.GetRest()) {
		return "refused output_gap"
	}
	if f.GetNext() != nil {
		part(func() string { return ", next: " + n.claim(f.GetSession(), f.GetNext().GetLane()) })
	}
	outcome := bodyOf(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Outcome: f.GetOutcome()}}})
	c := n.held(s, f.GetFence())
	if c == nil {
		for _, j := range n.jobs { // the same whole outcome again, of whichever session
			for _, done := range append([]naiveFinish{{j.last, j.outcome, j.answer}}, j.earlier...) {
				if f.GetFence() != 0 && done.fence == f.GetFence() && done.outcome == outcome {
					return done.answer
				}
			}
		}
		return "refused lost_claim"
	}
	j := c.job
	if a := &j.attempts[c.attempt-1]; f.Cost != nil && n.highest >= 9 {
		a.Cost, a.HasCost = f.GetCost(), true
	}
	paused := n.report(f, c)
	n.drop(c)
	cancelled := j.state == logv1.State_STATE_CANCELLED
	switch {
	case cancelled:
		n.step(j, c, "let_go", 0)
		n.jobSettled(j)
	case paused > 0:
		n.step(j, c, "rate_limited", paused)
		n.pend(j, false)
	default:
		n.outcome(f, c)
	}
	j.outcome = outcome
	j.answer = describeFinish(&logv1.FinishResult{State: j.state, Cancelled: cancelled})
	return j.answer
}

func (n *naive) outcome(f *logv1.Finish, c *naiveClaim) {
	switch o := f.GetOutcome().(type) {
	case *logv1.Finish_Failure:
		if !o.Failure.GetDiscard() || n.highest < 9 {
			n.track(c, false)
		}
		c.job.loss = ""
		defer n.keepError(c, o.Failure.GetError())
		n.again(c, func() int64 {
			if o.Failure.RetryAfterMs != nil {
				return o.Failure.GetRetryAfterMs()
			}
			return n.backoff(c.job)
		}, logv1.State_STATE_FAILED, o.Failure.GetDiscard(), "failed_retry", map[bool]string{true: "discarded", false: "failed"}[o.Failure.GetDiscard()])
	case *logv1.Finish_Snooze:
		name, _, _ := strings.Cut(o.Snooze.GetLimit(), ":")
		named := func(entry string) bool { return strings.Split(entry, ":")[0] == name }
		if o.Snooze.GetLimit() != "" && !slices.ContainsFunc(strings.Fields(c.job.spec.GetLimits().GetLimitedBy()), named) {
			c.job.loss = "" // the error now says that the limit is not the job's
		}
		if delay := cmp.Or(o.Snooze.GetDelayMs(), 1000*count(o.Snooze.GetLimit() != "")); delay > 0 {
			n.step(c.job, c, "snoozed", n.wall+delay)
			if !n.endsSuperseded(c.job) {
				c.job.state, c.job.due = logv1.State_STATE_SCHEDULED, n.wall+delay
			}
			return
		}
		n.step(c.job, c, "snoozed", 0)
		n.pend(c.job, true)
	default:
		c.job.loss = ""
		n.track(c, true)
		n.step(c.job, c, "succeeded", 0)
		n.final(c.job, logv1.State_STATE_SUCCEEDED)
	}
}

// claimOf a running job; nil: it does not run.
func (n *naive) claimOf(j *naiveJob) *naiveClaim {
	for _, c := range n.claims {
		if c.job == j {
			return c
		}
	}
	return nil
}

// step notes a transition, about a claim if one is concerned, in the form of stepText.
func (n *naive) step(j *naiveJob, c *naiveClaim, kind string, until int64) {
	out := fmt.Sprintf("%s index=%d at=%d", kind, n.index, n.wall)
	if c != nil {
		n.noteAttempt(c, kind)
		out += fmt.Sprintf(" worker=%s lane=%d fence=%s attempt=%d", c.session.name, c.lane, fenceText(c.fence), c.attempt)
	}
	if until > 0 {
		out += fmt.Sprintf(" until=%d", until)
	}
	if j.steps = append(j.steps, out+byText(n.by)); len(j.steps) > 64 {
		j.steps = slices.Delete(j.steps, 1, 2)
		j.dropped++
	}
}

// decide notes why j goes to the lane; j is as it was before.
func (n *naive) decide(p naivePick, s *naiveSession, lane uint32, fence uint64, aheadMs int64) {
	j, line, waiting := p.job, p.line, 0
	for _, other := range n.jobs {
		waiting += int(count(other.state == logv1.State_STATE_PENDING))
	}
	mode := n.mode(line)
	if line == "*" {
		mode = n.mode("")
	}
	placed := j.placed
	if placed == 0 {
		placed = j.made
	}
	d := &logv1.DecisionRecord{Epoch: 1, Index: n.index, Fence: fence, Job: j.id, Queue: j.spec.GetQueue(), User: j.spec.GetUser(), Worker: s.name,
		Session: s.id, Lane: lane, Line: line, Position: uint32(slices.Index(s.lanes[lane].GetChain(), line)), Mode: mode,
		Turn: n.turns[line+"\x00"+j.spec.GetUser()], Priority: j.prio, JobPlace: j.place, WaitedMs: max(0, n.wall-placed), AtMs: n.wall,
		Attempt: int32(j.attempt + 1), Waiting: uint64(waiting), OnlyUser: s.user != "", AccountMs: aheadMs, Bypass: p.bypass, BypassedJob: p.bypassed}
	n.decisions = append(n.decisions, decisionText(d))
}

// write appends to the output of the claim's attempt what is new of data; false: there is a gap.
func (n *naive) write(c *naiveClaim, offset uint64, data []byte) bool {
	all := c.job.streams[c.attempt]
	if offset > uint64(len(all)) {
		return false
	}
	if end := offset + uint64(len(data)); end > uint64(len(all)) {
		c.job.streams[c.attempt] = slices.Concat(all, data[uint64(len(all))-offset:])
		n.grown[c.job.id] = true
	}
	return true
}

func (n *naive) takeRest(c *naiveClaim, r *logv1.OutputRest) bool {
	return r == nil || c.job.state == logv1.State_STATE_CANCELLED || n.write(c, r.GetOffset(), r.GetData())
}

func (n *naive) output(o *logv1.Output) string {
	s, refusal := n.live(o.GetSession())
	if refusal != "" {
		return refusal
	}
	out := "output"
	for _, p := range o.GetParts() {
		out += n.outputPart(s, p)
	}
	return out
}

func (n *naive) outputPart(s *naiveSession, p *logv1.OutputPart) string {
	c := n.held(s, p.GetFence())
	if c == nil {
		return " lost end=0"
	}
	c.ends = n.lease + c.length
	n.chargeRun(c, false)
	refused := ""
	switch end := uint64(len(c.job.streams[c.attempt])); {
	case c.job.state == logv1.State_STATE_CANCELLED:
		return fmt.Sprintf(" cancelled end=%d", end)
	case p.GetOffset() > end:
		refused = " (refused output_gap)"
	case p.GetProgress().GetPpm() > 1_000_000:
		refused = " (refused invalid)"
	default:
		n.write(c, p.GetOffset(), p.GetData())
		if p.GetProgress() != nil {
			c.job.progress = fmt.Sprintf("%d %q %d", p.GetProgress().GetPpm(), p.GetProgress().GetMessage(), n.wall)
			n.grown[c.job.id] = true
		}
	}
	return fmt.Sprintf(" ok end=%d%s", len(c.job.streams[c.attempt]), refused)
}

func (n *naive) many(jobs []uint64, one func(id uint64) string) string {
	if len(jobs) == 0 || len(jobs) > 1000 {
		return "refused invalid"
	}
	out := "many"
	for _, id := range jobs {
		out += one(id)
	}
	return out
}

func (n *naive) cancelOfMany(id uint64) string {
	if !n.mayChange(id) {
		return fmt.Sprintf(" %d(refused not_yours)", id)
	}
	text := n.cancel(id)
	if strings.HasPrefix(text, "refused") {
		return fmt.Sprintf(" %d(%s)", id, text)
	}
	return fmt.Sprintf(" %d:%v/%s", id, strings.HasPrefix(text, "cancel did=true"), stateText(n.jobs[id].state))
}

func (n *naive) retryOfMany(id uint64) string {
	if !n.mayChange(id) {
		return fmt.Sprintf(" %d(refused not_yours)", id)
	}
	text := "refused wrong_state"
	if j := n.jobs[id]; j == nil || !j.retried {
		text = n.retry(id, nil)
	}
	state := ""
	if j := n.jobs[id]; j != nil {
		state = "/" + stateText(j.state)
	}
	if strings.HasPrefix(text, "refused") {
		return fmt.Sprintf(" %d(%s)%s", id, text, state)
	}
	return fmt.Sprintf(" %d->%d%s", id, n.nextJob, state)
}

// sameOutput compares what is kept of the output of a job: the naive machine knows all of it, so what is kept must be its end, whole.
func sameOutput(m *fsm.Machine, j *naiveJob) error {
	for attempt := 1; attempt <= j.attempt; attempt++ {
		all := j.streams[attempt]
		got, _ := m.Output(fsm.JobID(j.id), int32(attempt), 0, 1<<30)
		if data := bytes.Join(got.Data, nil); got.End != uint64(len(all)) || got.Skipped != got.Offset || !bytes.Equal(data, all[got.Offset:]) {
			return fmt.Errorf("attempt %d of job %d: %d bytes at %d, end %d, should end at %d", attempt, j.id, len(data), got.Offset, got.End, len(all))
		}
	}
	return nil
}

// sameFacts compares, after a batch: steps, decisions, times of places, progress, output.
func sameFacts(m *fsm.Machine, n *naive, index uint64, out fsm.Outcome) error {
	list, _, _ := m.Decisions(index)
	for i := range max(len(list), len(n.decisions)) {
		got, want := "none", "none"
		if i < len(list) {
			got = decisionText(list[i])
		}
		if i < len(n.decisions) {
			want = n.decisions[i]
		}
		if _, rest, _ := strings.Cut(got, " "); !strings.HasSuffix(want, rest) { // the place in the batch is not in the naive machine
			return fmt.Errorf("decision %d:\nmachine %s\nnaive   %s", i, got, want)
		}
	}
	var grown []uint64
	for _, id := range out.Outputs {
		grown = append(grown, uint64(id))
	}
	if !slices.Equal(grown, sortedKeys(n.grown)) {
		return fmt.Errorf("output of %v grew, should be %v", grown, sortedKeys(n.grown))
	}
	insight := m.Insight()
	for _, id := range sortedKeys(n.jobs) {
		want := n.jobs[id]
		j, _ := m.Job(fsm.JobID(id))
		progress := ""
		if p := j.GetProgress(); p != nil {
			progress = fmt.Sprintf("%d %q %d", p.GetPpm(), p.GetMessage(), p.GetAtMs())
		}
		if j.GetPlacedMs() != want.placed || progress != want.progress {
			return fmt.Errorf("job %d: placed %d, progress %q; should be %d, %q", id, j.GetPlacedMs(), progress, want.placed, want.progress)
		}
		var steps []string
		all := insight.Steps(fsm.JobID(id))
		for _, s := range all.GetSteps() {
			steps = append(steps, stepText(s))
		}
		if !slices.Equal(steps, want.steps) || int(all.GetDropped()) != want.dropped {
			return fmt.Errorf("job %d: steps, %d dropped:\n%s\nshould be, %d dropped:\n%s", id, all.GetDropped(), strings.Join(steps, "\n"), want.dropped,
				strings.Join(want.steps, "\n"))
		}
		if err := cmp.Or(sameOutput(m, want), sameAttempts(m, want)); err != nil {
			return err
		}
	}
	return nil
}
