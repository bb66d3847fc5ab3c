package scheduler

import (
	"cmp"
	"slices"
)

// Pick is the answer of Next.
type Pick struct {
	Job      Job
	Line     string // the line it was found in: a queue's name or Any
	Position int    // of that line in the offer's chain
	// Passed is the job that the line would have given without kept turns; 0: this one.
	Passed JobID
	// Delegated: the line "*" chose a job of Sponsor in a queue with its own mode, and that queue's
	// line then chose Job. The claim spends Sponsor's turn in "*", and that of Job's user in the queue.
	Delegated bool
	Sponsor   string
}

// TurnOf returns the user whose turn in Line the pick spends.
func (p *Pick) TurnOf() string {
	if p.Delegated {
		return p.Sponsor
	}
	return p.Job.User
}

// Next returns the job that the offer gets: the chain is tried left to right.
// It takes nothing and changes nothing. Cost: queues in the chain x shapes in use,
// plus the queues in which the chosen user waits (for "*"), plus exclusions;
// never the backlog.
func (b *Board) Next(offer Offer) (pick Pick, found bool) {
	if offer.Scope != nil {
		return b.nextIn(offer)
	}
	s := search{board: b, offer: offer}
	s.prepare()
	for position, line := range offer.Chain {
		if pick.Line, pick.Position = line, position; s.inLine(&pick) {
			return pick, true
		}
	}
	return Pick{}, false
}

// inLine completes a pick that names a line, and reports whether that line has a job.
func (s *search) inLine(pick *Pick) bool {
	b := s.board
	var q *queue
	var next *standing
	if pick.Line == Any {
		next = s.inStar()
	} else if q = b.queues[pick.Line]; q != nil && !q.closed {
		next = s.inQueue(q)
	}
	if next == nil {
		return false
	}
	best := s.inTurn(q, next)
	if best.id != next.id {
		pick.Passed = next.id
	}
	if q == nil && b.roll.honorsModes && !s.offer.OnlyUser {
		best = s.delegate(pick, best)
	}
	pick.Job = b.jobOf(best)
	return true
}

// delegate returns the job that starts when the line "*" has chosen one.
func (s *search) delegate(pick *Pick, chosen *standing) *standing {
	g := s.board.group(chosen.group)
	q := s.board.part(g).queue
	if !q.hasMode {
		return chosen
	}
	next := cmp.Or(s.inQueue(q), chosen) // a filter looks only so far
	best := s.inTurn(q, next)
	if pick.Delegated, pick.Sponsor = true, s.board.roll.users.get(g.user).name; best.id != next.id {
		pick.Passed = next.id
	} else if pick.Passed != 0 && s.board.roll.queueOf(s.board.group(s.board.inLines(pick.Passed).group)) == q {
		pick.Passed = 0 // the queue would have been served anyway
	}
	return best
}

// candidate is a user with the best job that an offer may take in a part.
type candidate struct {
	user    uint32
	account int64     // in the line that is searched, if its mode is Share
	turn    Fence     // in that line
	best    *standing // nil: none
}

// isDueBefore compares users whatever their jobs are.
func (c candidate) isDueBefore(other candidate) bool {
	return c.account < other.account || c.account == other.account && c.turn < other.turn
}

// before is the order between users: the lower account goes first, then who was served longer ago.
// line.stand counts by the same order.
func (c candidate) before(other candidate, mode Mode) bool {
	if mode == FIFO {
		return c.best.ahead(other.best)
	}
	if c.account != other.account || c.turn != other.turn {
		return c.isDueBefore(other)
	}
	return c.best.older(other.best)
}

// search is one call of Next. Groups that have excluded jobs ("touched") do not
// stand where their heaps say; they are skipped in the heaps and looked at one by one.
type search struct {
	board         *Board
	offer         Offer
	excluded      map[JobID]struct{}
	touched       map[uint32]*standing // best job left, by group; nil: none
	touchedGroups []uint32             // the keys, in the order of the exclusions
	touchedParts  []*part
	filtered      map[uint32]filteredBest // by group; nil: the offer has no filter
	opened        *queue                  // counts as open; nil: none
	lifted        *limit                  // likewise
}

func (s *search) prepare() {
	if s.offer.Filter != nil {
		s.filter()
	}
	if len(s.offer.Excluded) > 0 {
		s.exclude(s.offer.Excluded)
	}
}

func (s *search) exclude(ids []JobID) {
	b := s.board
	for _, id := range ids {
		e := b.inLines(id)
		if e == nil {
			continue
		}
		if s.excluded == nil {
			s.excluded = make(map[JobID]struct{}, len(ids))
			s.touched = make(map[uint32]*standing, len(ids))
			s.touchedGroups = make([]uint32, 0, len(ids))
		}
		s.excluded[id] = struct{}{}
		if !s.isTouched(e.group) {
			s.touched[e.group] = nil
			s.touchedGroups = append(s.touchedGroups, e.group)
			if p := b.part(b.group(e.group)); !s.isTouchedPart(p) {
				s.touchedParts = append(s.touchedParts, p)
			}
		}
	}
	for _, number := range s.touchedGroups {
		s.touched[number] = b.group(number).jobs.topExcept(&b.roll.jobs, byRank, s.isExcluded)
	}
}

func (s *search) isExcluded(id JobID) bool {
	_, excluded := s.excluded[id]
	return excluded
}

func (s *search) isTouched(group uint32) bool {
	_, touched := s.touched[group]
	return touched
}

func (s *search) isTouchedItem(item waitingGroup) bool { return s.isTouched(item.number) }

func (s *search) isTouchedPart(p *part) bool { return slices.Contains(s.touchedParts, p) }

// bestOf returns the best job of a group that the offer may take, or nil.
func (s *search) bestOf(number uint32) *standing {
	if number == none {
		return nil
	}
	if g := s.board.group(number); !g.isClosed() {
		return s.bestIn(number, g)
	}
	return nil
}

// bestIn is bestOf for a group that counts as open.
func (s *search) bestIn(number uint32, g *group) *standing {
	p := s.board.part(g)
	switch {
	case p.queue.closed && p.queue != s.opened || !s.takes(p.line):
		return nil
	case s.isFiltered(p):
		return s.bestFiltered(number).best
	}
	return s.bestUnfiltered(number, g)
}

func (s *search) bestUnfiltered(number uint32, g *group) *standing {
	if best, touched := s.touched[number]; touched {
		return best
	}
	return &g.best
}

// inQueue returns the job that the line of an open queue gives.
func (s *search) inQueue(q *queue) *standing {
	if s.offer.OnlyUser {
		if user, known := s.board.users[s.offer.User]; known {
			return s.ofUserIn(q, user)
		}
		return nil
	}
	var first candidate
	mode := q.mode
	for _, p := range q.parts {
		if !s.takes(p.line) {
			continue
		}
		line := &p.own
		if s.offer.Only != nil && s.offer.Only.Limit != "" {
			line, mode = &p.scarce, limitMode
		}
		if c := s.first(p, line); c.best != nil && (first.best == nil || c.before(first, mode)) {
			first = c
		}
	}
	if first.best == nil || mode == FIFO {
		return first.best
	}
	return s.ofUserIn(q, first.user)
}

// inStar returns the job that the line "*" gives.
func (s *search) inStar() *standing {
	b := s.board
	if s.offer.OnlyUser {
		if user, known := b.users[s.offer.User]; known {
			return s.ofUser(user)
		}
		return nil
	}
	var first candidate
	consider := func(c candidate) {
		if c.best != nil && (first.best == nil || c.before(first, b.roll.mode)) {
			first = c
		}
	}
	for _, line := range b.star {
		if !s.takes(line) {
			continue
		}
		if s.touched == nil {
			if p := line.top(); p != nil {
				consider(p.star.order.candidate(p.star.items[0]))
			}
		} else if p, found := line.bestExcept(0, s.isTouchedPart); found {
			consider(p.star.order.candidate(p.star.items[0]))
		}
	}
	for _, p := range s.touchedParts {
		if !p.queue.closed && s.takes(p.line) {
			consider(s.first(p, &p.star))
		}
	}
	if first.best == nil || b.roll.mode == FIFO {
		return first.best
	}
	return s.ofUser(first.user)
}

// first returns the user that a line serves first in a part.
func (s *search) first(p *part, line *userHeap) (first candidate) {
	if s.touched == nil {
		if len(line.items) > 0 {
			first = line.order.candidate(line.items[0])
		}
		return first
	}
	if s.isFiltered(p) {
		return s.firstFiltered(line)
	}
	if item, found := line.bestExcept(0, s.isTouchedItem); found {
		first = line.order.candidate(item)
	}
	for _, number := range s.touchedGroups {
		g := s.board.group(number)
		if g.part != p.number || g.isClosed() {
			continue
		}
		c := line.order.candidate(line.order.item(number))
		if c.best = s.bestOf(number); c.best != nil && (first.best == nil || c.before(first, *line.order.mode)) {
			first = c
		}
	}
	return first
}

// ofUserIn returns a user's best job in a queue, over the shapes that fit.
func (s *search) ofUserIn(q *queue, user uint32) (best *standing) {
	for _, p := range q.parts {
		if found := s.bestOf(s.board.find(p, user)); found != nil && (best == nil || found.ahead(best)) {
			best = found
		}
	}
	return best
}

// ofUser returns a user's best job over all open queues and the shapes that fit.
func (s *search) ofUser(user uint32) (best *standing) {
	for number := s.board.roll.users.get(user).groups; number != none; number = s.board.group(number).next {
		if found := s.bestOf(number); found != nil && (best == nil || found.ahead(best)) {
			best = found
		}
	}
	return best
}

// Preview returns the next picks of the offer, at most n, as if each job ended before the next
// claim and nothing else happened: after a job of a coordinator the next one of it stands in the
// lines. It borrows the board: jobs are really taken, under turns of its own, and put back;
// afterwards the board answers as before. So it needs the board alone, like a change. A pick costs
// what a claim and an enqueue cost. Accounts, gates and kept turns stay as they are, and only the
// turns of each pick's Line change.
func (b *Board) Preview(offer Offer, n int) []Pick {
	facts := b.turns
	later := &laterTurns{Turns: facts, later: make(map[lineUser]Fence)}
	b.turns = later
	var picks []Pick
	for len(picks) < n {
		pick, found := b.Next(offer)
		if !found {
			break
		}
		picks = append(picks, pick)
		b.Remove(pick.Job.ID)
		if !offer.OnlyUser {
			later.serve(pick.Line, pick.TurnOf())
			b.Served(pick.Line, pick.TurnOf())
		}
	}
	b.turns = facts
	for _, pick := range slices.Backward(picks) {
		if len(b.views) > 0 {
			pick.Job.Kind = b.kindOf(pick.Job.ID)
		}
		b.Add(pick.Job)
	}
	for _, pick := range picks {
		b.Served(pick.Line, pick.TurnOf())
	}
	return picks
}

type lineUser struct{ line, user string }

// laterTurns are turns after claims that only seem to be made.
type laterTurns struct {
	Turns
	later map[lineUser]Fence
	last  Fence
}

// afterAll is above every fence: those have 63 bits.
const afterAll Fence = 1 << 63

func (t *laterTurns) Turn(line, user string) Fence {
	if fence, served := t.later[lineUser{line, user}]; served {
		return fence
	}
	return t.Turns.Turn(line, user)
}

func (t *laterTurns) Account(line Line, user string) int64 { return accountOf(t.Turns, line, user) }

func (t *laterTurns) serve(line, user string) {
	t.last++
	t.later[lineUser{line, user}] = afterAll + t.last
}
