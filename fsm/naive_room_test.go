package fsm_test

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the naive machine's memory, resources, holds, back-offs and deadlines.

func countsOf(text string) map[string]int64 {
	counts := map[string]int64{}
	for part := range strings.SplitSeq(text, ",") {
		if name, digits, ok := strings.Cut(part, "="); ok {
			counts[name], _ = strconv.ParseInt(digits, 10, 64)
		}
	}
	return counts
}

func (j *naiveJob) memory() int64 {
	if j.exact {
		return int64(j.spec.GetMemoryBytes())
	}
	return int64(rounded(j.spec.GetMemoryBytes()))
}

func (j *naiveJob) needs() map[string]int64 { return countsOf(j.spec.GetLimits().GetNeeds()) }

// naiveLoad is a job in a lane.
type naiveLoad struct {
	lane uint32
	job  *naiveJob
}

func (n *naive) load(s *naiveSession) (load []naiveLoad) {
	for _, c := range n.claims {
		if c.session == s {
			load = append(load, naiveLoad{c.lane, c.job})
		}
	}
	return load
}

// naiveRoom is what is free for a lane.
type naiveRoom struct {
	slots, memory, used int64
	resources           map[string]int64
}

func (s *naiveSession) room(load []naiveLoad, lane uint32) naiveRoom {
	r := naiveRoom{slots: int64(s.lanes[lane].GetSlots()), memory: math.MaxInt64, resources: countsOf(s.resources)}
	used := make([]int64, len(s.lanes))
	for _, l := range load {
		used[l.lane] += l.job.memory()
		r.slots -= count(l.lane == lane)
		for name, need := range l.job.needs() {
			r.resources[name] -= need
		}
	}
	if s.memory > 0 {
		r.memory = int64(s.memory)
		for i, other := range s.lanes {
			r.memory -= count(i != int(lane)) * max(used[i], int64(other.GetReservedBytes()))
		}
	}
	if limit := int64(s.lanes[lane].GetMemoryBytes()); limit > 0 {
		r.memory = min(r.memory, limit)
	}
	r.memory, r.used = max(r.memory-used[lane], 0), used[lane]
	return r
}

func (r naiveRoom) fits(j *naiveJob) bool {
	for name, need := range j.needs() {
		if need > r.resources[name] {
			return false
		}
	}
	return j.memory() <= r.memory
}

// best is the job that a lane gets with this much room. With inTurn, neither a scarce limit nor an affinity changes that.
func (n *naive) best(s *naiveSession, lane uint32, r naiveRoom, inTurn bool) naivePick {
	var may []*naiveJob
	for _, id := range sortedKeys(n.jobs) {
		if j := n.jobs[id]; n.mayTake(j, s) && n.queueHasRoom(j) && r.fits(j) && n.isAdmitted(j) {
			may = append(may, j)
		}
	}
	for _, line := range s.lanes[lane].GetChain() {
		if j := n.first(naiveLine{name: line}, may); j != nil && inTurn {
			return naivePick{job: j, line: line}
		} else if j != nil {
			return n.prefer(s, lane, line, may)
		}
	}
	return naivePick{}
}

func (n *naive) queueHasRoom(j *naiveJob) bool {
	limit, running := n.queues[j.spec.GetQueue()].settings.GetMaxRunning(), int64(0)
	for _, c := range n.claims {
		running += count(c.job.spec.GetQueue() == j.spec.GetQueue())
	}
	return limit == 0 || running < limit
}

// next is best for a lane with a free slot, of a worker that may hold room.
func (n *naive) next(s *naiveSession, lane uint32) naivePick {
	load := n.load(s)
	r := s.room(load, lane)
	held := n.heldBy(s)
	if held == nil {
		return n.best(s, lane, r, false)
	}
	if held.holdLane == lane && r.fits(held) && n.queueHasRoom(held) && n.isAdmitted(held) {
		return naivePick{job: held, bypass: logv1.Bypass_BYPASS_HOLD, line: s.lanes[lane].GetChain()[slices.IndexFunc(s.lanes[lane].GetChain(), func(line string) bool {
			return line == "*" || line == held.spec.GetQueue()
		})]}
	}
	beside := s.room(append(load, naiveLoad{held.holdLane, held}), lane)
	if lane != held.holdLane {
		beside.memory = max(beside.memory, int64(s.lanes[lane].GetReservedBytes())-r.used)
	}
	if beside.slots <= 0 {
		return naivePick{}
	}
	return n.best(s, lane, beside, false)
}

// setting is a queue's, else the cluster's, else the default.
func (n *naive) setting(queue string, fallback int64, ofCluster *int64, ofQueue func(*logv1.QueueSettings) *int64) int64 {
	if q := n.queues[queue]; q != nil && ofQueue(q.settings) != nil {
		return *ofQueue(q.settings)
	}
	if ofCluster != nil {
		return *ofCluster
	}
	return fallback
}

func (n *naive) holdAfter(j *naiveJob) int64 {
	return n.setting(j.spec.GetQueue(), 30_000, n.settings.HoldAfterMs, func(s *logv1.QueueSettings) *int64 { return s.HoldAfterMs })
}

func (n *naive) isHeld(j *naiveJob) bool {
	s := j.holder
	return s != nil && !s.ended && !s.draining && !n.isUnresponsive(s) && n.mayTake(j, s) && n.holdAfter(j) > 0 && !slices.ContainsFunc(n.gatesOf(j.spec), func(id naiveGateID) bool {
		g := n.flow.gates[id]
		return g.closed && (g.paused > n.wall || n.wall-g.changed >= n.holdAfter(j))
	})
}

func (n *naive) heldBy(s *naiveSession) *naiveJob {
	for _, j := range n.jobs {
		if j.holder == s && n.isHeld(j) {
			return j
		}
	}
	return nil
}

// holdsInstead stamps what a claim passes with its pick, and reports whether the worker begins a hold.
func (n *naive) holdsInstead(s *naiveSession, lane uint32, pick *naiveJob) bool {
	held := n.heldBy(s)
	if n.highest < 8 || held == pick {
		return false
	}
	var oldest *naiveJob
	var oldestLane uint32
	for i := range uint32(len(s.lanes)) {
		j := n.passedIn(s, i, lane, pick)
		switch {
		case j == nil:
		case !j.passed:
			j.passed, j.passedAt = true, n.lease
		case held == nil && !n.isHeld(j) && n.holdAfter(j) > 0 && n.lease-j.passedAt >= n.holdAfter(j) && (oldest == nil || j.passedAt < oldest.passedAt):
			oldest, oldestLane = j, i
		}
	}
	if oldest == nil {
		return false
	}
	for _, j := range n.jobs {
		if j.holder == s {
			j.holder = nil
		}
	}
	oldest.holder, oldest.holdLane = s, oldestLane
	return true
}

func (n *naive) passedIn(s *naiveSession, lane, claiming uint32, pick *naiveJob) *naiveJob {
	load := n.load(s)
	j := n.best(s, lane, s.room(nil, lane), true).job
	if j == nil || j == pick || s.room(load, lane).slots == 0 {
		return nil
	}
	if lane != claiming {
		load = append(load, naiveLoad{claiming, pick})
		competes := s.memory > 0 && j.memory() > 0 && pick.memory() > 0 && s.room(load, claiming).used > int64(s.lanes[claiming].GetReservedBytes())
		for name := range pick.needs() {
			competes = competes || j.needs()[name] > 0
		}
		if !competes {
			return nil
		}
	}
	if s.room(load, lane).fits(j) {
		return nil
	}
	return j
}

// endHolds runs at the end of a batch.
func (n *naive) endHolds() {
	for _, j := range n.jobs {
		if !n.isHeld(j) {
			j.holder = nil
		}
	}
}

// naiveTrack has all failures in a row of one queue and kind on a worker.
type naiveTrack struct {
	succeeded    bool
	failed       []*naiveJob
	pause, probe int64
}

func trackKey(j *naiveJob) [2]string { return [2]string{j.spec.GetQueue(), j.spec.GetKind()} }

// blames reports whether the failures speak against the worker for this user's jobs.
func (t *naiveTrack) blames(user string) bool {
	byUser, most := map[string]int{}, 0
	for _, j := range t.failed {
		byUser[j.spec.GetUser()]++
		most = max(most, byUser[j.spec.GetUser()])
	}
	return byUser[user] >= 3 || len(t.failed)-most >= 3
}

func (n *naive) firstPause(j *naiveJob) int64 {
	return n.setting(j.spec.GetQueue(), 10_000, n.settings.WorkerBackoffMs, func(s *logv1.QueueSettings) *int64 { return s.WorkerBackoffMs })
}

// witnessed reports whether another worker could run the job, and has failed at most so many since a success.
func (n *naive) witnessed(s *naiveSession, j *naiveJob, failures int) bool {
	for _, w := range n.sessions {
		t := w.tracks[trackKey(j)]
		if w == s || w.ended || w.draining || n.isUnresponsive(w) || t == nil || !t.succeeded || len(t.failed) > failures || !w.handles(j) || w.user != "" && w.user != j.spec.GetUser() {
			continue
		}
		for i, l := range w.lanes {
			if (slices.Contains(l.GetChain(), "*") || slices.Contains(l.GetChain(), j.spec.GetQueue())) && w.room(nil, uint32(i)).fits(j) {
				return true
			}
		}
	}
	return false
}

func (n *naive) track(c *naiveClaim, succeeded bool) {
	s, j := c.session, c.job
	if n.highest < 8 || s.ended {
		return
	}
	if s.tracks == nil {
		s.tracks = map[[2]string]*naiveTrack{}
	}
	t := s.tracks[trackKey(j)]
	if t == nil || succeeded {
		t = &naiveTrack{succeeded: succeeded}
		s.tracks[trackKey(j)] = t
	}
	if succeeded {
		return
	}
	if len(t.failed) == 0 || t.failed[len(t.failed)-1] != j {
		t.failed = append(t.failed, j)
	}
	switch first := n.firstPause(j); {
	case !t.blames(j.spec.GetUser()):
		return
	case first == 0 || !n.witnessed(s, j, 1):
		t.pause = 0
	case t.pause == 0 && n.witnessed(s, j, 0):
		t.pause = first
	case t.pause > 0 && n.lease >= t.probe:
		t.pause = min(2*t.pause, 32*first)
	default:
		return
	}
	t.probe = (n.lease + t.pause + 999) / 1000 * 1000
}

func (n *naive) isBackedOff(j *naiveJob, s *naiveSession) bool {
	t := s.tracks[trackKey(j)]
	if t == nil || t.pause == 0 || n.firstPause(j) == 0 || n.isLate(t, 64*n.firstPause(j)) || !t.blames(j.spec.GetUser()) || !n.witnessed(s, j, 1) {
		return false
	}
	probing := slices.ContainsFunc(n.load(s), func(l naiveLoad) bool { return trackKey(l.job) == trackKey(j) && t.blames(l.job.spec.GetUser()) })
	return n.lease < t.probe || probing || j.charged+1 >= int(n.limits(j).GetMaxAttempts()) && !n.isLate(t, t.pause)
}

// begin fixes the deadline of a job that may be pending for the first time.
func (n *naive) begin(j *naiveJob) {
	if within := n.limits(j).GetStartWithinMs(); within > 0 && j.attempt == 0 && j.startBy == 0 {
		j.startBy = n.wall + within
	}
}

func (n *naive) isOverdue(j *naiveJob) bool {
	return j.startBy != 0 && j.startBy <= n.wall && (j.state == logv1.State_STATE_PENDING || j.state == logv1.State_STATE_SCHEDULED)
}

func (n *naive) expire(j *naiveJob) {
	by := n.by
	n.by = ""
	n.step(j, nil, "expired", 0)
	j.loss = ""
	n.final(j, logv1.State_STATE_TIMED_OUT)
	n.by = by
}

func (n *naive) expireAll() {
	jobs := slices.SortedFunc(maps.Values(n.jobs), func(a, b *naiveJob) int {
		if a.startBy != b.startBy {
			return int(a.startBy - b.startBy)
		}
		return int(a.id) - int(b.id)
	})
	for _, j := range jobs {
		if n.isOverdue(j) {
			n.expire(j)
		}
	}
}

// sameRoom compares what jobs reserve, their deadlines, stamps and holds, and what workers have in use.
func sameRoom(m *fsm.Machine, n *naive, seen map[string]int) error {
	var got, want []string
	for _, p := range m.Passed(1000) {
		got = append(got, fmt.Sprint(p.Job.GetId(), p.PassedMs, " ", p.Holder))
	}
	for _, id := range sortedKeys(n.jobs) {
		j, _ := m.Job(fsm.JobID(id))
		own, holder := n.jobs[id], ""
		if int64(fsm.ReservedBytes(j)) != own.memory() || j.GetStartByMs() != own.startBy || j.GetBy() != own.by ||
			j.GetAffinityIgnored() != (own.affinity != j.GetLimits().GetAffinity()) {
			return fmt.Errorf("job %v, should reserve %d, start by %d, and be by %q", j, own.memory(), own.startBy, own.by)
		}
		if own.holder != nil {
			holder = own.holder.name
			seen["held"]++
		}
		if own.passed {
			want = append(want, fmt.Sprint(id, n.lease-own.passedAt, " ", holder))
		}
		seen["expired"] += int(count(own.startBy != 0 && own.state == logv1.State_STATE_TIMED_OUT))
	}
	for _, w := range m.Workers(0, 1000) {
		s := n.sessions[uint64(w.Session)]
		got, want = append(got, w.Affinities...), append(want, s.loaded...)
		for i, l := range w.Lanes {
			r := s.room(n.load(s), uint32(i))
			got, want = append(got, fmt.Sprint(l.UsedMemory)), append(want, fmt.Sprint(r.used))
			for _, own := range w.Resources {
				got, want = append(got, fmt.Sprint(own.Total-own.Used)), append(want, fmt.Sprint(r.resources[own.Name]))
			}
		}
		for _, b := range w.Backoffs {
			t := s.tracks[[2]string{b.Queue, b.Kind}]
			got = append(got, fmt.Sprint(b.Failures, b.ProbeMs, b.AllUsers))
			want = append(want, fmt.Sprint(len(t.failed), n.wall+max(t.probe-n.lease, 0), t.blames("anybody")))
			seen[fmt.Sprint("backed off from all users ", b.AllUsers)]++
		}
	}
	return sameLists("passed jobs, then workers", got, want)
}
