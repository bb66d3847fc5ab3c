package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// workerOf registers a worker with one lane of this chain and so many slots.
func (w *world) workerOf(n *Node, name string, slots uint32, chain ...string) uint64 {
	w.t.Helper()
	lanes := []*logv1.Lane{{Chain: chain, Slots: slots}}
	r := w.propose(n, &logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: name, Nonce: 1, Lanes: lanes}}})
	return r.GetSession().GetSession()
}

func numbered(c *logv1.Command, session, number uint64) *logv1.Command {
	c.Repeat = &logv1.Repeat{Session: session, Number: number, Lowest: 1}
	return c
}

func (w *world) later(n *Node, c *logv1.Command, wait time.Duration) *parkedClaim {
	p := &parkedClaim{done: make(chan struct{})}
	ctx := w.limit(hangLimit)
	go func() {
		defer close(p.done)
		p.result, p.parked, p.err = n.Claim(ctx, c, wait)
	}()
	return p
}

// The repeat of a claim that was answered gets its answer from the log at once, though nothing is there for a new claim.
func TestRepeatOfAnAnsweredClaimIsNotParked(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.worker(n, "w", 5)
	w.propose(n, enqueue(1))
	first := w.later(n, numbered(claim(session), session, 1), time.Minute)
	first.wait(t)
	again := w.later(n, numbered(claim(session), session, 1), time.Minute)
	again.wait(t)
	if first.err != nil || first.result.GetClaim().GetFence() == 0 || !proto.Equal(first.result, again.result) {
		t.Errorf("first %v %v, again %v %v", first.result, first.err, again.result, again.err)
	}
}

// A caller whose connection broke asks again while its first call is still parked: both get the one answer.
func TestParkedRepeatsGetOneAnswer(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.worker(n, "w", 5)
	first := w.later(n, numbered(claim(session), session, 1), time.Minute)
	w.parked(n, 1)
	again := w.later(n, numbered(claim(session), session, 1), time.Minute)
	w.parked(n, 2)
	w.propose(n, enqueue(1))
	first.wait(t)
	again.wait(t)
	if first.err != nil || first.result.GetClaim().GetFence() == 0 || !proto.Equal(first.result, again.result) {
		t.Errorf("first %v %v, again %v %v", first.result, first.err, again.result, again.err)
	}
}

// unseen puts jobs into the state past the proposer, so that it wakes nobody for them.
func (w *world) unseen(n *Node, queues ...string) {
	w.t.Helper()
	e := &logv1.Enqueue{}
	for _, queue := range queues {
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "k", Queue: queue, User: "ana"})
	}
	clock := n.config.Clock
	data, err := proto.Marshal(&logv1.Batch{
		Rules: fsm.Rules, NowMs: clock.WallMillis(), MonotonicMs: clock.MonotonicMillis(), Leadership: n.leading.Load().id,
		Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: e}}},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	if err := n.raft.Apply(data, 0).Error(); err != nil {
		w.t.Fatal(err)
	}
}

// A claim that is woken for one job and takes another, which its chain prefers, leaves the first to the next parked claim.
func TestAWishIsPassedOn(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	both := w.later(n, claim(w.workerOf(n, "both", 1, "two", "one")), time.Minute)
	w.parked(n, 1)
	one := w.later(n, claim(w.workerOf(n, "one", 1, "one")), time.Minute)
	w.parked(n, 2)
	w.unseen(n, "one", "two")
	l := n.leading.Load()
	l.mu.Lock()
	l.rouse(l.byAge[1], wish{Queue: "one", User: "ana", Count: 1})
	poke(l.work)
	l.mu.Unlock()
	both.wait(t)
	one.wait(t)
	if got := both.result.GetClaim().GetJob().GetQueue(); got != "two" {
		t.Errorf("the chain two>one got a job of %q", got)
	}
	if got := one.result.GetClaim().GetJob().GetQueue(); got != "one" {
		t.Errorf("the lane of queue one got a job of %q", got)
	}
}

// A claim that was woken, for a job or for the room of its lane, leaves before the next batch: another one is woken in its place.
func TestAnAbandonedWakeIsPassedOn(t *testing.T) {
	for name, wake := range map[string]func(*pending){
		"for a job":  func(p *pending) { p.wish = wish{Queue: "default", User: "ana", Count: 1} },
		"for a lane": func(p *pending) { p.finder = p.lane() },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, raftstore.WAL, 1, nil)
			n := w.nodes[0]
			session := w.worker(n, "w", 3)
			waits := w.later(n, claim(session), time.Minute)
			w.parked(n, 1)
			w.unseen(n, "default")
			gone := newPending(claim(session))
			gone.where = isWoken
			wake(gone)
			n.leading.Load().abandon(gone, context.Canceled)
			waits.wait(t)
			if waits.result.GetClaim().GetJob() == nil {
				t.Errorf("the claim behind it got %v %v", waits.result, waits.err)
			}
		})
	}
}

// Of the jobs of one coordinator only the first wakes a claim; the next one does when the first is done.
func TestJobsBehindACoordinatorsHeadWakeNobody(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	type held struct {
		*parkedClaim
		session uint64
	}
	answers := make(chan held, 3)
	for _, name := range []string{"a", "b", "c"} {
		c := held{session: w.worker(n, name, 1)}
		c.parkedClaim = w.later(n, claim(c.session), time.Minute)
		go func() {
			<-c.done
			answers <- c
		}()
	}
	w.parked(n, 3)
	recording, err := n.Record()
	if err != nil {
		t.Fatal(err)
	}
	const count = 3
	jobs := enqueue(count)
	for _, job := range jobs.GetEnqueue().GetJobs() {
		job.Coordinator = "ledger"
	}
	first := w.propose(n, jobs).GetEnqueue().GetOutcomes()[0].GetJob()
	for i := range uint64(count) {
		if i == 1 { // one more, while one of them runs
			w.propose(n, enqueueOf("ledger"))
		}
		c := <-answers
		got := c.result.GetClaim()
		if c.err != nil || got.GetJob().GetId() != first+i {
			t.Fatalf("claim %v %v, want job %d", c.result, c.err, first+i)
		}
		w.propose(n, finish(c.session, got.GetFence()))
	}
	_, claims := claimsLogged(t, recording)
	if claims != count {
		t.Errorf("%d claims went through the log for %d jobs that run one after the other", claims, count)
	}
}

func enqueueOf(coordinator string) *logv1.Command {
	c := enqueue(1)
	c.GetEnqueue().Jobs[0].Coordinator = coordinator
	return c
}

// lane registers a worker with one lane on the stage.
func (s *stage) lane(slots uint32) uint64 {
	s.submit(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: slots}}}}})
	s.settled()
	w, _ := s.worker()
	return uint64(w.Session)
}

// settled lets the proposer go on until it has nothing to do; then no job may wait for a parked claim.
func (s *stage) settled() {
	s.t.Helper()
	if err := s.rest(); err != nil {
		s.t.Fatal(err)
	}
}

// batch is the next one, which must be there.
func (s *stage) batch(between func()) {
	s.t.Helper()
	if more, err := s.round(between); err != nil || !more {
		s.t.Fatal(more, err)
	}
}

func (s *stage) parks(commands ...*logv1.Command) []*Ticket {
	var tickets []*Ticket
	for _, c := range commands {
		tickets = append(tickets, &Ticket{Command: c, Waits: true})
	}
	s.line.Submit(s.l.ctx, tickets)
	return tickets
}

func (s *stage) paused(paused bool) {
	s.submit(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Paused: &paused}}})
}

func onStage(t *testing.T) *stage {
	s := newStage(t, 1)
	t.Cleanup(s.close)
	return s
}

// A claim that is woken for its lane and refused, because its number is too old, leaves what it was woken for to the others of the lane.
func TestARefusedFirstIsFollowed(t *testing.T) {
	s := onStage(t)
	session := s.lane(5)
	s.submit(enqueue(1))
	s.submit(claim(session))
	s.settled()
	s.paused(true)
	s.submit(enqueue(1))
	s.settled()
	s.parks(numbered(claim(session), session, 1), claim(session))
	s.settled()
	late := numbered(claim(session), session, 2)
	late.Repeat.Lowest = 2
	s.submit(late)
	s.settled()
	s.paused(false)
	s.settled()
	if left := len(s.l.byAge); left != 0 {
		t.Errorf("%d claims are parked", left)
	}
}

// Raft refuses the batch of a woken claim, and the leadership goes on: another claim gets the job.
func TestWokenClaimsOfARefusedBatchAreFollowed(t *testing.T) {
	s := onStage(t)
	session := s.lane(5)
	s.submit(enqueue(1))
	s.submit(claim(session))
	s.settled()
	s.parks(claim(session))
	call := newPending(claim(session))
	call.waits = true
	if err := s.l.submit(s.l.ctx, call); err != nil {
		t.Fatal(err)
	}
	s.settled()
	s.paused(true)
	s.submit(enqueue(1))
	s.settled()
	s.paused(false)
	s.batch(func() {})
	b := s.l.pack()
	if len(b.pending) != 1 || b.pending[0].claim == nil {
		t.Fatalf("the batch after the resume: %v", b.entry.GetCommands())
	}
	s.l.refuse(b, ErrNotLeader)
	s.settled()
	if call.where != isAnswered || call.outcome.result.GetClaim().GetJob() == nil {
		t.Errorf("the claim behind it: %d %v", call.where, call.outcome)
	}
}

// A claim that is woken for one job gets another of the same kind, which became ready in the same batch and goes first: the one that it was woken
// for does not wait for the next that happens.
func TestAJobThatIsOvertakenIsClaimed(t *testing.T) {
	s := onStage(t)
	session := s.lane(5)
	s.parks(claims(session, 2)...)
	s.settled()
	for _, delay := range []int64{500, 600} {
		c := enqueue(1)
		c.GetEnqueue().Jobs[0].DelayMs, c.GetEnqueue().Jobs[0].Priority = delay, int32(delay)
		s.submit(c)
	}
	s.settled()
	pass := func() { s.clock.wall += 500 }
	pass()
	s.tick()
	s.batch(func() {}) // the first is ready and wakes a claim
	pass()
	s.settled() // in the batch of that claim the second is ready too
	if left := len(s.l.byAge); left != 0 {
		t.Errorf("%d claims are parked", left)
	}
}

// laneOf registers a worker with one lane.
func (w *world) laneOf(n *Node, name string, lane *logv1.Lane) uint64 {
	w.t.Helper()
	r := w.propose(n, &logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: name, Nonce: 1, Lanes: []*logv1.Lane{lane}}}})
	return r.GetSession().GetSession()
}

// claimsLogged counts the claims of a recording that was stopped.
func claimsLogged(t testing.TB, recording *Recording) (entries, claims int) {
	t.Helper()
	recording.Stop()
	for {
		e, err := recording.Next(t.Context())
		if err != nil {
			return entries, claims
		}
		b := &logv1.Batch{}
		if err := proto.Unmarshal(e.Batch, b); err != nil {
			t.Fatal(err)
		}
		entries++
		for _, c := range b.GetCommands() {
			if c.GetClaim() != nil {
				claims++
			}
		}
	}
}

// However many claims of a lane are parked, each job of a coordinator wakes one when its turn comes.
func TestACoordinatorsNextJobWakesOneClaimOfItsLane(t *testing.T) {
	const parked, jobs = 50, 10
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	for name, memory := range map[string]uint64{"free": 0, "limited": 1 << 30} {
		session := w.laneOf(n, name, &logv1.Lane{Chain: []string{"*"}, Slots: parked + jobs, MemoryBytes: memory})
		x := w.line(n)
		x.submit(true, claims(session, parked)...)
		w.parked(n, parked)
		recording, err := n.Record()
		if err != nil {
			t.Fatal(err)
		}
		c := enqueue(jobs)
		for _, j := range c.GetEnqueue().GetJobs() {
			j.Coordinator = "ledger"
		}
		w.propose(n, c)
		for i := range jobs {
			x.take(i + 1)
			w.propose(n, finish(session, x.got[i].Result.GetClaim().GetFence()))
		}
		most := jobs
		if memory > 0 {
			most = 2 * jobs // what a lane with more memory may take is not known
		}
		if _, logged := claimsLogged(t, recording); logged > most {
			t.Errorf("%s: %d claims went through the log for %d jobs", name, logged, jobs)
		}
		x.Close()
		w.parked(n, 0)
	}
}

// A claim that is woken while its lane is full keeps its place until the lane frees something.
func TestAWokenClaimOfAFullLaneStaysParked(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.worker(n, "w", 1)
	x := w.line(n)
	x.submit(true, claims(session, 3)...)
	w.parked(n, 3)
	w.propose(n, enqueue(3)) // wakes all three into its batch
	for i := range 3 {
		x.take(i + 1)
		got := x.got[i].Result.GetClaim()
		if got.GetJob() == nil {
			t.Fatalf("claim %d got %v", i, x.got[i].Result)
		}
		w.parked(n, 2-i)
		w.propose(n, finish(session, got.GetFence()))
	}
}

// A job that could be claimed while its lane was full, and that no enqueue told of, is claimed when the lane has room.
func TestAFullLaneIsLookedAtAgain(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.worker(n, "w", 1)
	x := w.line(n)
	x.submit(true, claims(session, 2)...)
	w.parked(n, 2)
	w.propose(n, enqueue(1))
	x.take(1)
	pause := func(paused bool) {
		w.propose(n, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Paused: &paused}}})
	}
	pause(true)
	w.unseen(n, "default")
	pause(false)
	l := n.leading.Load()
	w.until("the parked claims to be looked at", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return !l.hasWakes()
	})
	w.propose(n, finish(session, x.got[0].Result.GetClaim().GetFence()))
	x.take(2)
}

// A large job that ends makes room for many small ones: all are claimed, though one claim alone is woken for the room.
func TestRoomForManyWakesMany(t *testing.T) {
	const small = 20
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.laneOf(n, "w", &logv1.Lane{Chain: []string{"*"}, Slots: 100, MemoryBytes: 32 << 20})
	large := enqueue(1)
	large.GetEnqueue().Jobs[0].MemoryBytes = 32 << 20
	w.propose(n, large)
	x := w.line(n)
	x.submit(true, claim(session))
	x.take(1)
	x.submit(true, claims(session, 30)...)
	w.parked(n, 30)
	many := enqueue(small)
	for _, j := range many.GetEnqueue().GetJobs() {
		j.MemoryBytes = 1 << 20
	}
	w.propose(n, many)
	w.parked(n, 30)
	w.propose(n, finish(session, x.got[0].Result.GetClaim().GetFence()))
	x.take(1 + small)
	w.parked(n, 30-small)
}

// TestNoParkedClaimIsLeft: whatever happens, no claim stays parked while it would get a job, and all that is counted of the parked ones is 0 in
// the end.
func TestNoParkedClaimIsLeft(t *testing.T) {
	rng := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	w := newWorld(t, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	r := &restless{w: w, n: n, rng: rng, line: w.line(n)}
	for i, lane := range []*logv1.Lane{
		{Chain: []string{"p"}, Slots: 2}, {Chain: []string{"q", "p"}, Slots: 4}, {Chain: []string{"q"}, Slots: 20, MemoryBytes: 8 << 20},
		{Chain: []string{"*"}, Slots: 3, MemoryBytes: 4 << 20},
	} {
		r.sessions = append(r.sessions, w.laneOf(n, string(rune('a'+i)), lane))
	}
	r.enqueue(2)
	for i := range 1000 {
		r.step(i/25%2 == 0)
		if rng.IntN(2) == 0 {
			w.until("claims that would get a job to be woken", r.noneLeft)
		}
	}
	r.line.Close()
	w.parked(n, 0)
	l := n.leading.Load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sessions)+len(l.numbered)+l.waiters.Len()+l.bound > 0 {
		t.Errorf("nothing is parked, but %d sessions are kept, %d calls, %d waiters", len(l.sessions), len(l.numbered), l.waiters.Len())
	}
}

// restless parks claims, and enqueues and ends jobs, at random.
type restless struct {
	w        *world
	n        *Node
	rng      *rand.Rand
	line     *testLine
	sessions []uint64
	open     []*Ticket // claims that may be parked
	held     []held
}

type held struct{ session, fence uint64 }

// step once. While it is calm claims gather, more than there are slots; else jobs come and end.
func (r *restless) step(calm bool) {
	r.gather()
	enqueues, ends := 8, 10
	if calm {
		enqueues, ends = 1, 8
	}
	switch k := r.rng.IntN(20); {
	case k < enqueues:
		r.enqueue(1 + r.rng.IntN(5))
	case k < enqueues+ends:
		for range 1 + r.rng.IntN(2) {
			r.end()
		}
	case r.rng.IntN(20) == 0:
		name, paused := r.queue(), r.rng.IntN(2) == 0
		r.w.propose(r.n, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: name, Paused: &paused}}})
	case r.rng.IntN(10) == 0 && len(r.open) > 0:
		i := r.rng.IntN(len(r.open))
		r.line.Settle(r.open[i : i+1])
	default:
		r.open = append(r.open, r.line.submit(true, claims(r.sessions[r.rng.IntN(len(r.sessions))], 1+r.rng.IntN(4))...)...)
	}
}

func (r *restless) queue() string { return []string{"p", "q"}[r.rng.IntN(2)] }

func (r *restless) enqueue(count int) {
	c := enqueue(count)
	for i, j := range c.GetEnqueue().GetJobs() {
		j.Queue, j.MemoryBytes = []string{"p", "q"}[i%2], []uint64{0, 1 << 20, 4 << 20, 8 << 20}[r.rng.IntN(4)]
		if r.rng.IntN(4) == 0 {
			j.Coordinator = []string{"x", "y"}[r.rng.IntN(2)]
		}
	}
	r.w.propose(r.n, c)
}

// end a claim that is held, if there is one.
func (r *restless) end() {
	if len(r.held) == 0 {
		return
	}
	i := r.rng.IntN(len(r.held))
	h := r.held[i]
	r.held = slices.Delete(r.held, i, i+1)
	if r.rng.IntN(8) == 0 {
		r.w.propose(r.n, &logv1.Command{Op: &logv1.Command_Release{Release: &logv1.Release{Session: h.session, Fences: []uint64{h.fence}}}})
		return
	}
	c := finish(h.session, h.fence)
	if r.rng.IntN(4) == 0 {
		c.GetFinish().Next = &logv1.NextClaim{}
	}
	if fence := r.w.propose(r.n, c).GetFinish().GetNext().GetFence(); fence != 0 {
		r.held = append(r.held, held{h.session, fence})
	}
}

// gather what was answered.
func (r *restless) gather() {
	r.w.t.Helper()
	got, err := r.line.Take(nil)
	if err != nil {
		r.w.t.Fatal(err)
	}
	for _, ticket := range got {
		if fence := ticket.Result.GetClaim().GetFence(); fence != 0 {
			r.held = append(r.held, held{ticket.Command.GetClaim().GetSession(), fence})
		}
	}
	r.open = slices.DeleteFunc(r.open, func(t *Ticket) bool { return slices.Contains(got, t) })
}

func (r *restless) noneLeft() bool {
	l := r.n.leading.Load()
	l.mu.Lock()
	defer l.mu.Unlock()
	left := 0
	r.n.View(func(m *fsm.Machine) {
		for _, p := range l.byAge {
			if finds(p.lane(), m.Peek(p.lane().Session, p.lane().Lane)) {
				left++
			}
		}
	})
	return left == 0
}
