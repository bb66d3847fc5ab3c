package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// mostPreviewed is how many jobs a preview shows, so that it never stops Apply for long.
const mostPreviewed = 1000

// OrderedJob is a job of a preview. The message must not be changed.
type OrderedJob struct {
	Job *logv1.Job
	// Line in which it is found, and its position in the lane's chain.
	Line     string
	Position int
	WaitMs   int64
	// Passed: later jobs have started first because it did not fit. Held: a worker holds room for it.
	Passed, Held bool
	// Estimated: the position depends on how long earlier jobs run, what they cost, or when they start.
	Estimated bool
}

func (m *machine) OrderOfQueue(queue string, n int) ([]OrderedJob, bool) {
	if !m.hasQueue(queue) {
		return nil, false
	}
	r := m.rehearse(nil, 0)
	defer r.undo()
	return r.ordered(r.picks(scheduler.Offer{Chain: []string{queue}}, n)), true
}

func (m *machine) OrderOfLane(worker string, lane uint32, n int) ([]OrderedJob, bool) {
	id, live := m.byName[worker]
	if !live {
		return nil, false
	}
	s, _ := m.sessions.Get(id)
	empty, refusal := m.lane(s, lane)
	if refusal != nil || empty == logv1.Empty_EMPTY_DRAINING {
		return nil, refusal == nil
	}
	r, use := m.rehearse(s, lane), &m.live[id].workerUse
	defer r.undo()
	if empty == logv1.Empty_EMPTY_AT_CAPACITY {
		use = r.endOldest()
	}
	return r.ordered(r.lanePicks(use, n)), true
}

// rehearsal makes claims on the machine's own board, and on copies of its turns and accounts, while
// the clocks stand still. Each job runs for its user's estimate and costs what it declares.
type rehearsal struct {
	m       *machine
	session *session // nil: a lane that stays cold
	lane    uint32
	warmth  *warmth

	turns    *btree.BTreeG[turn] // these three are the machine's own
	accounts *btree.BTreeG[account]
	lines    *btree.BTreeG[lineState]

	gates   map[gateID]*gate // as they were
	taken   []choice
	unsure  JobID            // the first of them instead of which a lane may hold its slot for a rate; 0: none
	holds   []scheduler.Hold // that would begin or end
	touched map[account]bool // only users and lines
	ended   uint64           // the fence of a claim that seems to have ended; 0: none
}

func (m *machine) rehearse(s *session, lane uint32) *rehearsal {
	r := &rehearsal{m: m, session: s, lane: lane, turns: m.turns, accounts: m.accounts, lines: m.lines,
		gates: map[gateID]*gate{}, touched: map[account]bool{}}
	if s != nil {
		r.warmth = m.live[s.id].warmth
	}
	m.turns, m.accounts, m.lines = m.turns.Copy(), m.accounts.Copy(), m.lines.Copy()
	return r
}

// undo leaves the machine as it was before the rehearsal.
func (r *rehearsal) undo() {
	m := r.m
	m.turns, m.accounts, m.lines = r.turns, r.accounts, r.lines
	for _, g := range r.gates { // in any order: a board does not depend on it
		r.putGate(g)
	}
	for _, h := range r.holds {
		stored, _ := m.limitHolds.Get(limitHold{Hold: h})
		m.board.SetHold(h, stored.stops)
	}
	for i := len(r.taken) - 1; i >= 0; i-- {
		job := r.taken[i].Job
		job.Kind = m.kindOf(job.ID)
		m.board.Add(job)
	}
	for a := range r.touched {
		if a.line.Limit == "" {
			m.board.Served(a.line.Name, a.user)
			m.board.SetKept(a.line.Name, a.user, m.keptTurns(a.line.Name, a.user))
		}
		m.charged(a.line, a.user, turnsOf{m}.Account(a.line, a.user))
	}
	if c, ended := m.claims.Get(r.ended); ended {
		j := m.claimed(c).Job
		m.countRunning(j.Queue, j.User, 1)
		m.occupy(r.ended, j)
		m.countLimited(j, gateUse{running: 1})
		m.batch = current{} // nothing became ready
	}
}

// endOldest ends the oldest claim of a full lane, and returns what the worker then uses.
func (r *rehearsal) endOldest() *workerUse {
	m, live := r.m, r.m.live[r.session.id]
	for _, fence := range live.fences {
		c, _ := m.claims.Get(fence)
		if c.lane != r.lane {
			continue
		}
		j := m.claimed(c).Job
		r.ended = fence
		m.countRunning(j.Queue, j.User, -1)
		m.vacate(j)
		m.countLimited(j, gateUse{running: -1})
		if c.charges != nil {
			r.changeGates(j, nil)
			r.settle(proto.CloneOf(c.charges), j, m.lease)
		}
		job := boardJob(j)
		for _, h := range m.holdsOn(&job) {
			if h.stops && !m.keepsStopping(&h) {
				r.setHold(h.Hold, false)
			}
		}
		uses := usesOf(j)
		return live.with(r.session, r.lane, &uses, -1)
	}
	panic("broken invariant: a lane is full without a claim")
}

// changeGates opens or closes a job's gates, after charging a start unless that is nil.
func (r *rehearsal) changeGates(j *logv1.Job, start *logv1.Charges) {
	m := r.m
	for per, id := range namedIn(j).gates(j.User) {
		live := m.gateLive[id]
		r.gates[id] = cmp.Or(r.gates[id], live.rec)
		g := m.refilled(live.rec, m.wall)
		if start != nil {
			g.spend(1, start.Costs[per])
			g.taken = m.wall
		}
		if g.closed = g.isShut(live.running); g.closed != live.rec.closed {
			g.changed = max(m.wall, 1)
		}
		r.putGate(g)
	}
}

// putGate shows a gate to the board and to the rules for scarce and held limits, without storing it.
func (r *rehearsal) putGate(g *gate) {
	live := r.m.gateLive[g.gateID]
	if g.closed != live.rec.closed {
		r.m.setGate(g.gateID, g.closed)
	}
	live.rec = g
}

func (r *rehearsal) setHold(h scheduler.Hold, stops bool) {
	r.holds = append(r.holds, h)
	r.m.board.SetHold(h, stops)
}

func (r *rehearsal) settle(c *logv1.Charges, j *logv1.Job, now int64) {
	r.m.settleAccounts(c, j, now)
	for run := c; run.GetLine() != ""; run = run.Any {
		r.touched[account{user: j.User, line: scheduler.Line{Name: run.Line}}] = true
	}
	if c.LimitCharge != 0 {
		r.touched[account{user: j.User, line: sharedLine(j)}] = true
	}
}

// lanePicks is for a lane with a free slot. The job for which it holds room comes first, unless others can start beside the hold
// while it does not fit.
func (r *rehearsal) lanePicks(use *workerUse, n int) []choice {
	m, s, lane := r.m, r.session, r.lane
	live := m.live[s.id]
	o := m.offerWith(s, live, use, lane)
	h := m.holdOf(s, live)
	if h == nil {
		return r.picks(o, n)
	}
	if beside := o; !m.startsHeld(h, &o, lane) && h.setAside(&beside, s, use, lane) {
		if list := r.picks(beside, n); len(list) > 0 {
			return list
		}
	}
	if h.lane != lane || n < 1 {
		return nil
	}
	o.Excluded = append(o.Excluded, h.job.ID)
	return append([]choice{h.pick(o.Chain)}, r.picks(o, min(n, mostPreviewed)-1)...)
}

// picks takes the next jobs of an offer.
func (r *rehearsal) picks(o scheduler.Offer, n int) []choice {
	m := r.m
	for len(r.taken) < min(n, mostPreviewed) {
		c, found := m.choose(o, r.warmth, r.lane)
		if !found {
			break
		}
		if list := m.holdsAgainst(&c); len(list) > 0 && list[len(list)-1].stops {
			r.setHold(list[len(list)-1].Hold, true)
			continue
		}
		if r.unsure == 0 && m.shutGates > 0 {
			if _, waits := m.firstBehindRate(o, LaneRef{}); waits {
				r.unsure = c.Job.ID
			}
		}
		r.taken = append(r.taken, c)
		order := m.orderOf(&c.Pick)
		m.spendTurns(&o, &c, order, uint64(m.LastFence())+uint64(len(r.taken)))
		m.board.Remove(c.Job.ID)
		r.touched[account{user: c.TurnOf(), line: scheduler.Line{Name: c.Line}}] = true
		r.touched[account{user: c.Job.User, line: scheduler.Line{Name: order}}] = true
		if r.session != nil {
			r.warmth = m.warmthAfter(r.warmth, r.session, r.lane, &c)
		}
		rec, _ := m.jobs.FindActive(uint64(c.Job.ID))
		j := rec.Job
		s, lane := r.laneFor(j)
		if charges, _ := m.chargeAccounts(&c, j, order, m.modeOf(order), s, lane); charges != nil {
			r.changeGates(j, charges)
			a, _ := m.accountOf(scheduler.Line{Name: cmp.Or(charges.Line, order)}, j.User)
			if charges.LimitSinceMs != 0 {
				a, _ = m.accountOf(sharedLine(j), j.User)
			}
			r.settle(charges, j, m.lease+a.estimate)
		}
	}
	return r.taken
}

// laneFor returns the lane whose slots a job is charged for: that of the rehearsal, or else one that
// could run the job.
func (r *rehearsal) laneFor(j *logv1.Job) (s *session, lane uint32) {
	if r.session != nil {
		return r.session, r.lane
	}
	s = &session{lanes: []*logv1.Lane{nil}}
	if uses := usesOf(j); r.m.modeOf(j.Queue) == logv1.Mode_MODE_SHARE && (uses.MemoryBytes > 0 || len(uses.Needs) > 0) {
		scopes := slices.SortedFunc(slices.Values(r.m.board.ScopesFor(j.Queue, j.User, j.Kind)), func(a, b *scheduler.Scope) int {
			x, y := a.ID(), b.ID()
			return bytes.Compare(x[:], y[:]) // so that all nodes choose the same worker
		})
		anyCouldRun(r.m.servers, scopes, j, func(worker *session) bool {
			if worker.user == "" {
				s = worker
				lane = uint32(slices.IndexFunc(s.lanes, func(l *logv1.Lane) bool { return lineFor(l.GetChain(), j.Queue) >= 0 }))
			}
			return s == worker
		})
	}
	return s, lane
}

func (r *rehearsal) ordered(picks []choice) []OrderedJob {
	m, out, depends := r.m, make([]OrderedJob, len(picks)), false
	onlyUser := cmp.Or(r.session, &session{}).user != ""
	for i, pick := range picks {
		rec, _ := m.jobs.FindActive(uint64(pick.Job.ID))
		b, passed := m.passed.Get(rec.Job.Id)
		shares := m.modeOf(pick.Line) == logv1.Mode_MODE_SHARE || m.modeOf(m.orderOf(&pick.Pick)) == logv1.Mode_MODE_SHARE
		depends = depends || pick.Job.ID == r.unsure || pick.Job.Uses().Flow != nil || !onlyUser && shares
		out[i] = OrderedJob{Job: m.jobs.Whole(rec), Line: pick.Line, Position: pick.Position, WaitMs: m.waited(rec.Job), Passed: passed,
			Held: b.session != 0, Estimated: depends && i > 0 || pick.Job.ID == r.unsure}
	}
	return out
}
