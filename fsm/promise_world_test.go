package fsm_test

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file simulates the users and workers of a random cluster for TestPromises. It knows what
// they did, and nothing of how the machine decides.

// The settings of every world.
const (
	worldHoldMs      = 2_000
	worldAffinityMs  = 2_000
	worldBackoffMs   = 1_000
	worldWindowMs    = 60_000
	worldHeartbeatMs = 2_000
	worldLeaseMs     = 6_000
	worldMaxRunMs    = 3_000
	worldMaxCost     = 200
)

// traits are what a world has. Each is drawn on its own.
type traits struct {
	affinities, failures, discards, deaths, singleAttempts, needs, twoQueues, shares bool
	// anyLanes: the mode is set on the queues, and the workers take from "*".
	anyLanes bool

	// The numbers of the limits; nil: there is no such limit.
	cluster, user, key           *logv1.LimitNumbers
	perUserInQueue, perUserTotal int64
	// The limit per cluster is paused from one time to another.
	pausedFrom, pausedUntil int64
}

func (t traits) String() string {
	type plain traits
	return fmt.Sprintf("%+v\nper cluster {%v}, user {%v}, key {%v}", plain(t), t.cluster, t.user, t.key)
}

// jobSort describes jobs of which a user always has some waiting.
type jobSort struct {
	spec         *logv1.NewJob
	runMs, count int
	// usedMs and starts count the attempts that have started.
	usedMs, starts int64
}

type worldJob struct {
	id        uint64
	sort      *jobSort
	pendingMs int64            // since when; 0: it is not pending
	place     uint64           // while it is pending
	failedOn  map[*worker]bool // including attempts that were lost
}

type worldRun struct {
	job   *worldJob
	lane  int
	fence uint64
	endMs int64
}

type worker struct {
	*logv1.Register
	session        uint64
	runs           []*worldRun
	diedMs, beatMs int64
	brokenUntil    int64
	failures       map[[2]string]int // in a row, by queue and kind
	lastFailureMs  map[[2]string]int64
}

type worldLane struct {
	*worker
	lane int
}

type world struct {
	still
	dice
	traits
	sorts   []*jobSort
	jobs    map[uint64]*worldJob // unfinished
	workers []*worker
	lanes   []worldLane // of live workers; whose turn it is first
	// watch, unless nil, is told of every batch.
	watch func(*logv1.Batch, fsm.Outcome) error
	err   error
}

func newWorld(seed uint64, m *fsm.Machine, watch func(*world, *logv1.Batch, fsm.Outcome) error) *world {
	w := &world{still: still{m: m, wall: 1_000_000, lead: 1}, dice: dice{seed}, jobs: map[uint64]*worldJob{}}
	if watch != nil {
		w.watch = func(b *logv1.Batch, out fsm.Outcome) error { return watch(w, b, out) }
	}
	w.drawTraits()
	w.anyLanes = seed%4 == 3 && !w.twoQueues
	w.configure()
	w.drawWorkers()
	w.drawSorts()
	return w
}

func (w *world) drawTraits() {
	w.traits = traits{affinities: w.one(2), failures: w.one(2), discards: w.one(3), deaths: w.one(3), singleAttempts: w.one(3), needs: w.one(3),
		twoQueues: w.one(4), shares: w.one(4), perUserInQueue: pick[int64](&w.dice, 0, 0, 0, 0, 1, 2), perUserTotal: pick[int64](&w.dice, 0, 0, 0, 0, 0, 1, 3)}
	numbers := func(most int) *logv1.LimitNumbers {
		n := int64(1 + w.below(most))
		return pick(&w.dice, &logv1.LimitNumbers{MaxRunning: &n}, &logv1.LimitNumbers{MaxRunning: &n},
			&logv1.LimitNumbers{Rate: &logv1.Rate{Amount: n, PeriodMs: int64(900 + w.below(900))}},
			&logv1.LimitNumbers{CostRate: &logv1.Rate{Amount: 100 * n, PeriodMs: int64(700 + w.below(700))}, CostBurst: proto.Int64(pick[int64](&w.dice, 20, 250))})
	}
	if !w.one(3) {
		w.cluster = numbers(3)
	}
	if w.one(2) {
		w.user = numbers(2)
	}
	if w.one(4) {
		w.key = numbers(1)
	}
	if w.cluster != nil && w.one(5) {
		w.pausedFrom = w.wall + int64(w.below(20_000))
		w.pausedUntil = w.pausedFrom + int64(w.below(30_000))
	}
}

func (w *world) configure() {
	s := &logv1.Settings{
		HoldAfterMs: proto.Int64(worldHoldMs), AffinityWaitMs: proto.Int64(worldAffinityMs), WorkerBackoffMs: proto.Int64(worldBackoffMs),
		RetentionMs: proto.Int64(0), MaxRunningPerUser: &w.perUserTotal,
		Limits: &logv1.Limits{LeaseMs: proto.Int64(worldLeaseMs), HeartbeatMs: proto.Int64(worldHeartbeatMs)},
	}
	if w.singleAttempts {
		s.Limits.MaxAttempts = proto.Int32(1)
	}
	ofQueues := &logv1.QueueSettings{MaxRunningPerUser: &w.perUserInQueue}
	switch {
	case w.anyLanes && w.shares:
		ofQueues.Mode = share.Enum()
	case w.anyLanes:
		s.DefaultMode, ofQueues.Mode = share.Enum(), inTurns.Enum()
	case w.shares:
		s.DefaultMode = share.Enum()
	}
	w.send(settingsCommand(s))
	for i, n := range []*logv1.LimitNumbers{w.cluster, w.user, w.key} {
		if n != nil {
			per := perCluster + logv1.LimitPer(i)
			w.send(limitCommand(&logv1.SetLimit{Name: []string{"api", "each", "site"}[i], Settings: &logv1.LimitSettings{Per: &per, Numbers: n}}))
		}
	}
	for _, queue := range []string{"q", "r"} {
		w.send(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: queue, Settings: proto.CloneOf(ofQueues)}}})
	}
}

// drawWorkers starts one worker that can run every job, and others that can run the usual ones.
func (w *world) drawWorkers() {
	lanes := fmt.Sprint("q:", pick(&w.dice, 1, 2, 4, 6))
	if w.twoQueues {
		lanes += " r:2"
	}
	w.start(&logv1.Register{Lanes: lanesOf(lanes), MemoryBytes: 16 * gib, Resources: "gpu=2", Warm: uint32(w.below(3))})
	for range w.below(3) {
		w.start(&logv1.Register{Lanes: lanesOf(pick(&w.dice, "q:1", "q:2@4GiB", "q:4")), Kinds: pick(&w.dice, nil, nil, []string{"k"}),
			Resources: pick(&w.dice, "", "", "gpu=1")})
	}
}

// drawSorts gives A and B jobs that differ only in run time and cost, so that their shares can be
// compared. C and D have two sorts each, of which one can pass the other.
func (w *world) drawSorts() {
	draw := func(user string, shared bool) *jobSort {
		l, limits := &logv1.Limits{Cost: proto.Int64(int64(20 + w.below(worldMaxCost-20)))}, ""
		s := &jobSort{spec: &logv1.NewJob{Kind: "k", Queue: "q", User: user, Limits: l}, runMs: 200 + w.below(worldMaxRunMs*2/3-200), count: pick(&w.dice, 1, 3, 3)}
		if shared && w.cluster != nil {
			limits = "api\n"
		}
		if w.user != nil && user >= "C" && !w.one(5) {
			limits += "each\n"
		}
		if w.key != nil && user >= "C" && !w.one(3) {
			limits += "site:" + pick(&w.dice, "a", "a", "b")
		}
		if l.LimitedBy = &limits; w.affinities {
			l.Affinity = proto.String(pick(&w.dice, "x", "x", "y", "z"))
		}
		if w.needs && user >= "C" && w.one(2) {
			s.spec.Kind, s.spec.MemoryBytes = pick(&w.dice, "k", "l"), pick[uint64](&w.dice, 0, 3*gib, 14*gib)
			l.Needs = proto.String(pick(&w.dice, "", "gpu=1", "gpu=2"))
		} else if w.needs {
			s.spec.MemoryBytes = gib
		}
		if w.twoQueues && user >= "C" && w.one(3) {
			s.spec.Queue = "r"
		}
		return s
	}
	a := draw("A", !w.one(4))
	a.count, a.runMs = 4, worldMaxRunMs*2/3
	b := &jobSort{spec: proto.CloneOf(a.spec), runMs: 200 + w.below(400), count: 4}
	b.spec.User, b.spec.Limits.Cost = "B", proto.Int64(20)
	w.sorts = []*jobSort{a, b, draw("C", true), draw("C", false), draw("D", w.one(2)), draw("D", w.one(2))}
	for _, s := range w.sorts {
		for range s.count {
			w.enqueue(s)
		}
	}
}

// send applies one batch at the current time, and follows its events.
func (w *world) send(commands ...*logv1.Command) []*logv1.Result {
	w.index++
	b := &logv1.Batch{Rules: fsm.Rules, NowMs: w.wall, MonotonicMs: w.mono, Leadership: w.lead, Commands: commands}
	out := w.m.Apply(w.index, b)
	for i, res := range out.Results {
		if r := cmp.Or(res.GetRefusal(), res.GetFinish().GetRefusal()); r != nil {
			w.err = cmp.Or(w.err, fmt.Errorf("%v is refused: %v", commands[i], r))
		}
		for _, o := range res.GetEnqueue().GetOutcomes() {
			w.jobs[o.GetJob()] = &worldJob{id: o.GetJob(), failedOn: map[*worker]bool{}}
		}
	}
	for _, e := range out.Events {
		switch j := w.jobs[uint64(e.Job)]; e.Kind {
		case fsm.JobReady:
			j.pendingMs, j.place = w.wall, w.index<<16+uint64(e.Place)
		case fsm.JobFinished:
			delete(w.jobs, uint64(e.Job))
		case fsm.LeaseEnded:
			lost := w.workers[slices.IndexFunc(w.workers, func(k *worker) bool { return k.session == uint64(e.Session) })]
			lost.runs = slices.DeleteFunc(lost.runs, func(r *worldRun) bool { return r.fence == uint64(e.Fence) })
		}
	}
	if w.watch != nil && w.err == nil {
		w.err = w.watch(b, out)
	}
	return out.Results
}

func (w *world) enqueue(s *jobSort) {
	res := w.send(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{proto.CloneOf(s.spec)}}}})
	w.jobs[res[0].GetEnqueue().GetOutcomes()[0].GetJob()].sort = s
}

func (w *world) start(r *logv1.Register) {
	r = proto.CloneOf(r)
	r.Name, r.Nonce = fmt.Sprint("w", len(w.workers)), 1
	if w.anyLanes {
		r.Lanes[0].Chain = []string{"*"}
	}
	k := &worker{Register: r, beatMs: w.wall + worldHeartbeatMs, failures: map[[2]string]int{}, lastFailureMs: map[[2]string]int64{}}
	k.session = w.send(&logv1.Command{Op: &logv1.Command_Register{Register: r}})[0].GetSession().GetSession()
	w.workers = append(w.workers, k)
	for lane := range r.GetLanes() {
		w.lanes = append(w.lanes, worldLane{k, lane})
	}
}

// advance moves to the next moment at which something happens, at the latest to a time, and lets it happen.
func (w *world) advance(until int64) {
	next := min(until, w.wall/500*500+500)
	wallDue, leaseDue, hasWall, hasLease := w.m.NextTimers()
	if _, lease := w.m.Clocks(); hasLease {
		next = min(next, w.wall+leaseDue-lease)
	}
	if hasWall {
		next = min(next, wallDue)
	}
	for _, l := range w.lanes {
		for _, r := range l.runs {
			next = min(next, r.endMs)
		}
	}
	before := w.wall
	w.wall, w.mono = max(next, w.wall+1), w.mono+max(next-w.wall, 1)
	var holders []fsm.LaneRef
	for _, o := range w.m.DueOpenings(w.wall) {
		holders = append(holders, o.Holders...)
	}
	w.send()
	if before < w.pausedFrom && w.pausedFrom <= w.wall && w.wall < w.pausedUntil {
		w.pausedFrom = w.wall
		w.send(&logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: &logv1.PauseLimit{Name: "api", ForMs: w.pausedUntil - w.wall}}})
	}
	for _, k := range w.workers {
		if k.diedMs == 0 {
			w.work(k, before/1000 != w.wall/1000)
		}
	}
	w.fill(holders)
}

// work sends what a live worker has to report. Once a second it may break or be killed.
func (w *world) work(k *worker, newSecond bool) {
	if newSecond && w.deaths && w.one(40) {
		k.diedMs = w.wall
		w.lanes = slices.DeleteFunc(w.lanes, func(l worldLane) bool { return l.worker == k })
		if k.GetMemoryBytes() > 0 || !w.one(4) {
			w.start(k.Register)
		}
		return
	}
	if newSecond && w.failures && w.one(40) {
		k.brokenUntil = w.wall + int64(w.below(8_000))
	}
	if k.beatMs <= w.wall {
		beat := &logv1.Heartbeat{Session: k.session}
		for _, r := range k.runs {
			beat.Fences = append(beat.Fences, r.fence)
		}
		k.beatMs = w.wall + worldHeartbeatMs - 500
		w.send(&logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: beat}})
	}
	for _, r := range slices.Clone(k.runs) {
		if r.endMs <= w.wall {
			w.finish(k, r)
		}
	}
}

func (w *world) finish(k *worker, r *worldRun) {
	f, of := &logv1.Finish{Session: k.session, Fence: r.fence}, r.job.sort.track()
	switch {
	case k.brokenUntil > w.wall || w.failures && w.one(12):
		f.Outcome, r.job.failedOn[k], k.lastFailureMs[of] = &logv1.Finish_Failure{Failure: &logv1.Failure{}}, true, w.wall
		k.failures[of]++
	case w.discards && w.wall/5_000%3 == int64(k.session%3):
		f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Discard: true}}
	default:
		f.Outcome, k.failures[of] = &logv1.Finish_Success{Success: &logv1.Success{}}, 0
	}
	k.runs = slices.DeleteFunc(k.runs, func(other *worldRun) bool { return other == r })
	w.send(&logv1.Command{Op: &logv1.Command_Finish{Finish: f}})
}

func (s *jobSort) track() [2]string { return [2]string{s.spec.GetQueue(), s.spec.GetKind()} }

// fill claims until no lane gets a job. As the leader arranges it, the lanes take turns, after those
// that hold a slot for a rate that has just opened.
func (w *world) fill(holders []fsm.LaneRef) {
	holds := func(l worldLane) int64 {
		return count(slices.Contains(holders, fsm.LaneRef{Session: fsm.SessionID(l.session), Lane: uint32(l.lane)}))
	}
	slices.SortStableFunc(w.lanes, func(a, b worldLane) int { return cmp.Compare(holds(b), holds(a)) })
	for w.err == nil {
		at := slices.IndexFunc(w.lanes, func(l worldLane) bool { return w.m.Peek(fsm.SessionID(l.session), uint32(l.lane)) == fsm.PeekJob })
		if at < 0 {
			return
		}
		l := w.lanes[at]
		c := w.send(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: l.session, Lane: uint32(l.lane)}}})[0].GetClaim()
		if c.GetJob() == nil { // it began a hold
			continue
		}
		j := w.jobs[c.GetJob().GetId()]
		s, runMs := j.sort, int64(j.sort.runMs/2+w.below(j.sort.runMs))
		w.lanes = append(slices.Delete(w.lanes, at, at+1), l)
		l.runs = append(l.runs, &worldRun{job: j, lane: l.lane, fence: c.GetFence(), endMs: w.wall + runMs})
		if j.pendingMs, s.usedMs, s.starts = 0, s.usedMs+runMs, s.starts+1; c.GetJob().GetAttempt() == 1 {
			w.enqueue(s)
		}
	}
}

// takes reports whether a lane serves a job, and has room for it beside some of its worker's runs.
func (l worldLane) takes(spec *logv1.NewJob, runs []*worldRun) bool {
	var load []naiveLoad
	for _, r := range runs {
		load = append(load, naiveLoad{uint32(r.lane), &naiveJob{spec: r.job.sort.spec, exact: true}})
	}
	room := (&naiveSession{lanes: l.GetLanes(), memory: l.GetMemoryBytes(), resources: l.GetResources()}).room(load, uint32(l.lane))
	line := l.GetLanes()[l.lane].GetChain()[0]
	return (line == "*" || line == spec.GetQueue()) && (len(l.GetKinds()) == 0 || slices.Contains(l.GetKinds(), spec.GetKind())) &&
		room.slots > 0 && room.fits(&naiveJob{spec: spec, exact: true})
}
