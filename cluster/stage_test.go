package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// stage is the leadership of a node whose batches go straight to its machine, past raft, one after the other when the test says so: its pack,
// settle and refuse are the real ones, and what happens between them is drawn. So a seed is a history.
type stage struct {
	t       testing.TB
	rng     *rand.Rand
	n       *Node
	l       *leadership
	clock   *stageClock
	index   uint64
	book    *dueBook
	line    *Line
	tickets []*Ticket  // claims of the line that may be unanswered
	calls   []*pending // claims of callers that block and may be unanswered
	numbers map[uint64]uint64
	weights []int
	queues  []string
	users   []string
	backlog int  // of jobs that wait, about
	refuses bool // raft refuses a batch now and then
	memory  bool // some lanes have a limit of memory
	shared  bool // with memory: workers have a budget and resources, and hold room soon
	kinds   bool // jobs are of several kinds, and some workers handle only some of them
	flow    bool // jobs have limits and affinities
	trace   []string

	// woken counts the claims that went into a batch after they had been parked, begun the jobs that were claimed.
	woken, begun int
}

type stageClock struct{ wall, mono int64 }

func (c *stageClock) WallMillis() int64      { return c.wall }
func (c *stageClock) MonotonicMillis() int64 { return c.mono }

func newStage(t testing.TB, seed uint64) *stage {
	clock := &stageClock{noon, 1_000_000}
	c := Config{Clock: clock, Logger: hclog.NewNullLogger(), KeepEvents: 16, KeepEventBytes: 1 << 20}
	c.Timing.SnapshotBytes = 1 << 40
	n := &Node{config: c, log: c.Logger, closing: make(chan struct{})}
	n.machine = newMachine(c, n.closing, func(err error) { panic(err) })
	n.life, n.end = context.WithCancel(context.Background())
	l := &leadership{node: n, id: 7, work: make(chan struct{}, 1), gathered: make(chan struct{}, 1), parking: newParking()}
	l.rules.Store(fsm.Rules)
	l.idle.Store(int64(time.Hour))
	l.ctx, l.cancel = context.WithCancel(n.life)
	l.fires = newFiring(l.ctx)
	l.nextTick = time.Now().Add(noTick)
	n.leading.Store(l)
	s := &stage{t: t, rng: rand.New(rand.NewPCG(seed, 0)), n: n, l: l, clock: clock, book: newDueBook(n.log), numbers: make(map[uint64]uint64)}
	s.openLine()
	return s
}

func (s *stage) openLine() {
	line, err := s.n.OpenLine(make(chan struct{}, 1))
	if err != nil {
		panic(err)
	}
	s.line = line
}

func (s *stage) one(n int) bool { return s.rng.IntN(n) == 0 }

func drawn[T any](s *stage, list ...T) T { return list[s.rng.IntN(len(list))] }

func (s *stage) note(format string, args ...any) {
	s.trace = append(s.trace, fmt.Sprintf("%d: ", s.index)+fmt.Sprintf(format, args...))
}

// submit a command whose caller does not look at the answer: what comes of it is read from the state.
func (s *stage) submit(c *logv1.Command) {
	s.note("submit %v", c)
	if err := s.l.submit(s.l.ctx, newPending(c)); err != nil {
		panic(err)
	}
}

// round packs, applies and settles one batch, with more happening between the steps. False: there was none.
func (s *stage) round(between func()) (bool, error) {
	b := s.l.pack()
	if b == nil {
		return false, nil
	}
	s.clock.wall++ // so that no two batches are of the same time
	between()
	if s.refuses && s.one(12) {
		s.note("refused: %v", b.entry.GetCommands())
		s.l.refuse(b, fmt.Errorf("%w: %w", ErrNotLeader, raft.ErrLeadershipTransferInProgress))
		s.l.nextTick = time.Now().Add(noTick)
		return true, s.check()
	}
	b.entry.Rules, b.entry.Leadership = fsm.Rules, s.l.id
	b.entry.NowMs, b.entry.MonotonicMs = s.clock.wall, s.clock.mono
	data, err := proto.Marshal(&b.entry)
	if err != nil {
		return false, err
	}
	s.index++
	for _, p := range b.pending {
		if p.claim != nil && p.age > 0 && p.waits {
			s.woken++
		}
	}
	s.n.machine.flight.Store(&flight{first: &data[0], batch: &b.entry})
	outcome, err := s.n.machine.apply(&raft.Log{Index: s.index, Data: data})
	if err != nil {
		return false, err
	}
	for i := range outcome.Events {
		if outcome.Events[i].Kind == fsm.JobClaimed {
			s.begun++
		}
	}
	s.note("batch")
	for i, p := range b.pending {
		s.note("    %v age %d wish %+v finder %v: %s", p.command, p.age, p.wish, p.finder, short(outcome.Results[i]))
	}
	s.note("  ready %+v freed %+v rescan %v", outcome.Ready, outcome.Freed, outcome.Rescan)
	between()
	s.l.settle(b, outcome)
	s.l.nextTick = time.Now().Add(noTick)
	if outcome.More {
		s.tick()
	}
	return true, s.check()
}

// tick makes the proposer send a batch though nobody asks for one.
func (s *stage) tick() { s.l.nextTick = time.Time{} }

func (s *stage) busy() bool {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	return s.l.hasOther() || s.l.nextTick.IsZero()
}

// rest lets the proposer go on until it has nothing to do.
func (s *stage) rest() error {
	reviewed := false
	for range 1000 {
		if !s.busy() && len(s.l.deferred) > 0 {
			s.note("the expected claims do not come")
			s.clock.mono += deferMillis
			s.tick()
		}
		if !s.busy() {
			err := s.checkIdle()
			if err == nil || reviewed || !s.exclusionHasLapsed() {
				return err
			}
			// A retry waits at most 3 s for another worker: 2 s of grace, and then until the next review.
			reviewed = true
			s.note("1000 ms pass until the review")
			s.clock.wall, s.clock.mono = s.clock.wall+1_000, s.clock.mono+1_000
			s.tick()
		}
		if _, err := s.round(func() {}); err != nil {
			return err
		}
	}
	return errors.New("the proposer is never done")
}

// exclusionHasLapsed reports whether a parked lane can now take a job that it was excluded from when the leader last looked.
func (s *stage) exclusionHasLapsed() (lapsed bool) {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	s.n.View(func(m *fsm.Machine) {
		for _, p := range s.l.byAge {
			lane := s.l.lane(p.lane())
			offer, _ := m.Offer(lane.ref.Session, lane.ref.Lane)
			for _, id := range lane.offer.Excluded {
				job, found := m.Job(id)
				lapsed = lapsed || found && job.GetState() == logv1.State_STATE_PENDING && !slices.Contains(offer.Excluded, id)
			}
		}
	})
	return lapsed
}

// check that what is counted of parked claims is what there is.
func (s *stage) check() error {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	return s.l.checkParking()
}

// checkIdle: nothing is on its way, so no claim is parked that the machine has an answer for.
func (s *stage) checkIdle() (err error) {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	if err := s.l.checkParking(); err != nil {
		return err
	}
	s.n.View(func(m *fsm.Machine) { err = s.l.checkNoneLeft(m) })
	return err
}

// gather forgets the claims that were answered.
func (s *stage) gather() {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	s.tickets = slices.DeleteFunc(s.tickets, func(t *Ticket) bool { return t.where == isAnswered })
	s.calls = slices.DeleteFunc(s.calls, func(p *pending) bool { return p.where == isAnswered })
	s.line.answered = nil
}

// finish answers everybody; nothing may be left of it.
func (s *stage) finish() error {
	s.line.Close()
	for _, p := range s.calls {
		s.l.abandon(p, context.Canceled)
	}
	if err := s.rest(); err != nil {
		return err
	}
	l := s.l
	if n := len(l.byAge) + len(l.sessions) + len(l.numbered) + l.waiters.Len() - len(l.expected) + l.bound; n > 0 {
		return fmt.Errorf("nothing is parked, but %d things are counted", n)
	}
	return nil
}

func (s *stage) close() {
	s.l.cancel()
	s.n.end()
	s.l.close(ErrNotLeader)
}

func short(r *logv1.Result) string {
	text := r.String()
	return text[:min(len(text), 300)]
}

const mostStageClaims = 8

// play a history of so many steps. What is drawn how often differs from seed to seed.
func (s *stage) play(steps int) error {
	s.refuses, s.memory, s.kinds = s.one(4), s.one(3), s.one(2)
	s.queues, s.users = []string{"p", "q", "r"}[:1+s.rng.IntN(3)], []string{"ana", "bo"}[:1+s.rng.IntN(2)]
	s.backlog = drawn(s, 3, 6, 12)
	s.shared = s.memory && !s.one(3)
	s.flow = s.one(3)
	s.setLimits()
	total := 0
	for i := range stageDraws {
		w := 0
		if i < 6 || !s.one(3) {
			w = 1 + s.rng.IntN(6)
		}
		s.weights, total = append(s.weights, w), total+w
	}
	s.submit(&logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{
		MultiUser: proto.Bool(!s.one(4)), Limits: &logv1.Limits{LeaseMs: proto.Int64(3_000), HeartbeatMs: proto.Int64(1_000)},
		HoldAfterMs: proto.Int64(drawn[int64](s, 1, 500)), WorkerBackoffMs: proto.Int64(1_000)}}}})
	for range 1 + s.rng.IntN(3) {
		s.register()
	}
	if err := s.rest(); err != nil {
		return err
	}
	act := func() {
		at := s.rng.IntN(total)
		for i, w := range s.weights {
			if at -= w; at < 0 {
				stageDraws[i](s)
				return
			}
		}
	}
	meanwhile := func() {
		for s.one(2) {
			act()
		}
	}
	for range steps {
		s.gather()
		for range 1 + s.rng.IntN(4) {
			act()
		}
		for s.busy() && !s.one(4) {
			meanwhile() // woken claims are not packed yet
			if _, err := s.round(meanwhile); err != nil {
				return err
			}
		}
		if s.one(3) {
			continue
		}
		if err := s.rest(); err != nil {
			return err
		}
	}
	return s.finish()
}

// stageDraws are what may happen; the first few may in every history.
var stageDraws = []func(*stage){
	(*stage).parkOnLine, (*stage).parkCall, (*stage).enqueue, (*stage).finishOne, (*stage).finishOne, (*stage).enqueue,
	(*stage).parkOnLine, (*stage).leave, (*stage).leave, (*stage).leave, (*stage).parkCall, (*stage).stopWaiting, (*stage).closeLine, (*stage).claimNow,
	(*stage).release, (*stage).heartbeat, (*stage).cancel, (*stage).retry, (*stage).pause, (*stage).pause, (*stage).limitQueue, (*stage).settings,
	(*stage).drain, (*stage).deregister, (*stage).register, (*stage).pass, (*stage).pass, (*stage).pass, (*stage).setBack, (*stage).schedule, (*stage).fire,
	(*stage).fire, (*stage).deleteQueue, (*stage).setLimits,
}

func (s *stage) queue() string { return drawn(s, s.queues...) }
func (s *stage) user() string  { return drawn(s, s.users...) }

func (s *stage) register() {
	r := &logv1.Register{Name: drawn(s, "u", "v", "w"), Nonce: s.rng.Uint64(), FormerGone: s.one(3)}
	for range 1 + s.rng.IntN(3) {
		lane := &logv1.Lane{Slots: uint32(1 + s.rng.IntN(3))}
		for _, name := range s.queues {
			if s.one(2) {
				lane.Chain = append(lane.Chain, name)
			}
		}
		s.rng.Shuffle(len(lane.Chain), func(i, j int) { lane.Chain[i], lane.Chain[j] = lane.Chain[j], lane.Chain[i] })
		if len(lane.Chain) == 0 || s.one(3) {
			lane.Chain = append(lane.Chain, "*")
		}
		if s.memory && !s.one(3) {
			lane.MemoryBytes = drawn[uint64](s, 1<<20, 3<<20, 8<<20)
		}
		r.Lanes = append(r.Lanes, lane)
	}
	if s.shared && !s.one(4) {
		r.MemoryBytes, r.Resources = drawn[uint64](s, 4<<20, 7<<20), drawn(s, "", "gpu=2")
		if r.Lanes[0].MemoryBytes > 0 && s.one(2) {
			r.Lanes[0].ReservedBytes = 1 << 20
		}
	}
	if s.one(4) {
		r.User = s.user()
	}
	if s.kinds && !s.one(3) {
		r.Kinds = drawn(s, []string{"k"}, []string{"l"}, []string{"k", "l"}, []string{"l", "m"})
	}
	s.submit(&logv1.Command{Op: &logv1.Command_Register{Register: r}})
}

// worker draws a live one.
func (s *stage) worker() (w fsm.WorkerView, ok bool) {
	s.n.View(func(m *fsm.Machine) {
		if all := m.Workers(0, 100); len(all) > 0 {
			w, ok = all[s.rng.IntN(len(all))], true
		}
	})
	return w, ok
}

// claim draws one, numbered or not; now and then of a session that is gone.
func (s *stage) claim() *logv1.Command {
	w, ok := s.worker()
	if !ok || len(s.tickets)+len(s.calls) >= mostStageClaims {
		return nil
	}
	session := uint64(w.Session)
	if s.one(40) {
		session = 1
	}
	c := claim(session)
	c.GetClaim().Lane = uint32(s.rng.IntN(len(w.Lanes)))
	if s.one(3) {
		if !s.one(4) || s.numbers[session] == 0 { // else the same call again
			s.numbers[session]++
		}
		c = numbered(c, session, s.numbers[session])
		if s.one(6) {
			c.Repeat.Lowest = c.Repeat.Number
		}
	}
	return c
}

func (s *stage) parkOnLine() {
	var some []*Ticket
	for range 1 + s.rng.IntN(4) {
		if c := s.claim(); c != nil {
			t := &Ticket{Command: c, Waits: true}
			some, s.tickets = append(some, t), append(s.tickets, t)
			s.note("line %v", c)
		}
	}
	s.line.Submit(s.l.ctx, some)
}

func (s *stage) parkCall() {
	if c := s.claim(); c != nil {
		p := newPending(c)
		p.waits = true
		s.note("call %v", c)
		if s.l.submit(s.l.ctx, p) == nil {
			s.calls = append(s.calls, p)
		}
	}
}

// claimNow does not wait.
func (s *stage) claimNow() {
	if c := s.claim(); c != nil && s.one(3) {
		s.submit(c)
	}
}

// leave: the caller of a claim does not wait for the answer.
func (s *stage) leave() {
	if len(s.calls) > 0 {
		i := s.rng.IntN(len(s.calls))
		if on := slices.IndexFunc(s.calls, func(p *pending) bool { return p.where == isWoken || p.where == inFlight }); on >= 0 && !s.one(3) {
			i = on
		}
		s.note("leaves %v age %d where %d", s.calls[i].command, s.calls[i].age, s.calls[i].where)
		s.l.abandon(s.calls[i], context.Canceled)
		s.calls = slices.Delete(s.calls, i, i+1)
	}
}

// stopWaiting: wait_ms of a claim is over.
func (s *stage) stopWaiting() {
	if len(s.calls) > 0 && s.one(2) {
		p := s.calls[s.rng.IntN(len(s.calls))]
		s.note("is over %v age %d where %d", p.command, p.age, p.where)
		s.l.waitOver(p)
	} else if len(s.tickets) > 0 {
		i := s.rng.IntN(len(s.tickets))
		s.note("settle %v age %d where %d", s.tickets[i].command, s.tickets[i].age, s.tickets[i].where)
		s.line.Settle(s.tickets[i : i+1])
	}
}

func (s *stage) closeLine() {
	if s.one(4) || s.line.err != nil {
		s.note("close line")
		s.line.Close()
		s.tickets = nil
		s.openLine()
	}
}

func (s *stage) limits() *logv1.Limits {
	return &logv1.Limits{
		MaxAttempts: proto.Int32(1 + int32(s.rng.IntN(3))), BackoffFirstMs: proto.Int64(drawn[int64](s, 0, 500)), BackoffMostMs: proto.Int64(1_000),
		MaxRunMs: proto.Int64(drawn[int64](s, 0, 1_500)), ExclusionWindowMs: proto.Int64(drawn[int64](s, 0, 2_000)),
	}
}

func (s *stage) job() *logv1.NewJob {
	j := &logv1.NewJob{Kind: "k", Queue: s.queue(), User: s.user(), Priority: int32(s.rng.IntN(3))}
	if s.kinds {
		j.Kind = drawn(s, "k", "k", "l", "m")
	}
	if s.memory {
		j.MemoryBytes = drawn[uint64](s, 0, 1<<20, 1<<20, 3<<19, 3<<20, 4<<20)
	}
	if s.one(3) {
		j.DelayMs = drawn[int64](s, 1, 500, 500, 1_000)
	}
	if s.one(4) {
		j.Coordinator = drawn(s, "x", "y")
	}
	if s.one(2) {
		j.Limits = s.limits()
	}
	if s.shared && s.one(3) {
		j.Limits = &logv1.Limits{Needs: proto.String(drawn(s, "gpu=1", "gpu=2")), StartWithinMs: proto.Int64(drawn[int64](s, 0, 2_000))}
	}
	s.addFlow(j)
	return j
}

func (s *stage) enqueue() {
	var wait int64
	s.n.View(func(m *fsm.Machine) {
		for _, q := range m.Queues() {
			wait += q.GetCounts().GetPending() + q.GetCounts().GetScheduled()
		}
	})
	if wait >= int64(s.backlog) { // where much waits, what one claim misses the next one finds
		return
	}
	e := &logv1.Enqueue{AllOrNothing: s.one(6)}
	for range 1 + s.rng.IntN(1+s.rng.IntN(6)) {
		e.Jobs = append(e.Jobs, s.job())
	}
	s.submit(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})
}

func (s *stage) finishOne() {
	w, ok := s.worker()
	if !ok || len(w.Fences) == 0 {
		return
	}
	f := &logv1.Finish{Session: uint64(w.Session), Fence: w.Fences[s.rng.IntN(len(w.Fences))], Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}}
	outcome := s.rng.IntN(8)
	if w.Name == "u" && !s.one(8) { // a broken worker, which is backed off
		outcome = 0
	}
	switch outcome {
	case 0, 1:
		f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "e", Discard: s.one(5)}}
	case 2:
		f.Outcome = &logv1.Finish_Snooze{Snooze: &logv1.Snooze{DelayMs: int64(s.rng.IntN(3) * 500)}}
	}
	if s.one(3) {
		f.Next = &logv1.NextClaim{Lane: uint32(s.rng.IntN(len(w.Lanes)))}
	}
	s.addReport(f)
	s.submit(&logv1.Command{Op: &logv1.Command_Finish{Finish: f}})
}

func (s *stage) release() {
	if w, ok := s.worker(); ok && len(w.Fences) > 0 {
		s.submit(&logv1.Command{Op: &logv1.Command_Release{Release: &logv1.Release{
			Session: uint64(w.Session), Fences: w.Fences[:1+s.rng.IntN(len(w.Fences))]}}})
	}
}

func (s *stage) heartbeat() {
	if w, ok := s.worker(); ok {
		s.submit(&logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: uint64(w.Session), Fences: w.Fences}}})
	}
}

// some job, most often a young one.
func (s *stage) some() uint64 {
	var last uint64
	s.n.View(func(m *fsm.Machine) { last = m.Totals().Enqueued })
	return max(1, last-min(last, uint64(s.rng.IntN(15))))
}

func (s *stage) cancel() {
	s.submit(&logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: s.some()}}})
}

func (s *stage) retry() {
	s.submit(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: s.some()}}})
}

func (s *stage) pause() {
	s.submit(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: s.queue(), Paused: proto.Bool(s.one(2))}}})
}

func (s *stage) limitQueue() {
	settings := &logv1.QueueSettings{}
	if s.one(2) {
		settings.MaxRunning = proto.Int64(int64(s.rng.IntN(4)))
	}
	if s.one(2) {
		settings.MaxRunningPerUser = proto.Int64(int64(s.rng.IntN(3)))
	}
	if s.one(3) {
		settings.Mode = drawn(s, logv1.Mode_MODE_FIFO, logv1.Mode_MODE_ROUND_ROBIN).Enum()
	}
	s.submit(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: s.queue(), Settings: settings}}})
}

func (s *stage) settings() {
	settings := &logv1.Settings{}
	switch s.rng.IntN(3) {
	case 0:
		settings.MultiUser = proto.Bool(s.one(2))
	case 1:
		settings.DefaultMode = drawn(s, logv1.Mode_MODE_FIFO, logv1.Mode_MODE_ROUND_ROBIN).Enum()
	default:
		settings.MaxRunningPerUser = proto.Int64(int64(s.rng.IntN(4)))
	}
	s.submit(&logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: settings}}})
}

func (s *stage) drain() {
	if w, ok := s.worker(); ok {
		s.submit(&logv1.Command{Op: &logv1.Command_Drain{Drain: &logv1.Drain{Session: uint64(w.Session), Undo: !s.one(4)}}})
	}
}

func (s *stage) deregister() {
	if w, ok := s.worker(); ok && s.one(4) {
		s.submit(&logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: uint64(w.Session)}}})
	}
}

func (s *stage) deleteQueue() {
	s.submit(&logv1.Command{Op: &logv1.Command_DeleteQueue{DeleteQueue: &logv1.DeleteQueue{Name: s.queue()}}})
}

// pass some time: delays come due, leases, limits of runs, exclusions and sessions end.
func (s *stage) pass() {
	d := drawn[int64](s, 1, 100, 500, 1_000, 1_000)
	s.note("%d ms pass", d)
	s.clock.wall += d
	s.clock.mono += d
	s.tick()
}

// setBack the clock of the machine, and the node's, which was wrong.
func (s *stage) setBack() {
	if s.one(4) {
		s.clock.wall -= 1_500
		s.submit(&logv1.Command{Op: &logv1.Command_SetClock{SetClock: &logv1.SetClock{NowMs: s.clock.wall}}})
	}
}

func (s *stage) schedule() {
	d := minutely(drawn(s, "a", "b"), s.clock.wall-1000)
	d.Spec, d.MaxInstances, d.Template = drawn(s, "@every 1s", "@every 2s"), int32(1+s.rng.IntN(3)), s.job()
	d.Template.DelayMs = 0
	if s.one(2) {
		d.Overlap = logv1.Overlap_OVERLAP_QUEUE
	}
	s.submit(putOf(s.t, d, 0, s.n.Now()))
}

// fire what is due, as the leader's duty does.
func (s *stage) fire() {
	if fire, _ := s.l.nextFire(s.book); fire != nil {
		s.note("fire %v", fire.command)
		s.l.mu.Lock()
		s.l.fires.next = fire
		s.l.mu.Unlock()
	}
}
